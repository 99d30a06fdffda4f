"""What `pyetcd apply` prints and asks, and the input that it rejects."""

import subprocess
import tarfile
import time
from io import StringIO
from pathlib import Path

import pytest

from pyetcd.deployment.apply.command import USAGE
from pyetcd.deployment.draft import locked
from tests.pyetcd.deployment.apply.lab import Lab, members, overrides_except, source
from tests.pyetcd.deployment.apply.model import ADMIN

SETTING = "ETCD_SNAPSHOT_COUNT=5000"


class Terminal(StringIO):
    def isatty(self) -> bool:
        return True


@pytest.mark.slow
def test_a_run_shows_its_plan_asks_and_shows_its_progress(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.deploy()
    lab.set(SETTING)
    monkeypatch.setattr("sys.stdin", Terminal("y\n"))
    assert lab.run().output.splitlines() == [
        "Connecting to node1 (10.0.0.1)",
        "Connecting to node2 (10.0.0.2)",
        "Connecting to node3 (10.0.0.3)",
        "",
        "Plan:",
        "  node2 (10.0.0.2): change ETCD_SNAPSHOT_COUNT; restart the member",
        "  node3 (10.0.0.3): change ETCD_SNAPSHOT_COUNT; restart the member",
        "  node1 (10.0.0.1): change ETCD_SNAPSHOT_COUNT; restart the member, which is the leader",
        "",
        "Settings:",
        "  ETCD_SNAPSHOT_COUNT: (not set) -> 5000 on node1, node2, node3",
        "",
        "Apply this plan? [y/N] Preparing node2",
        "Preparing node3",
        "Preparing node1",
        "[1/3] node2 (10.0.0.2): change ETCD_SNAPSHOT_COUNT; restart the member",
        "  node2 is up",
        "[2/3] node3 (10.0.0.3): change ETCD_SNAPSHOT_COUNT; restart the member",
        "  node3 is up",
        "[3/3] node1 (10.0.0.1): change ETCD_SNAPSHOT_COUNT; restart the member, which is the"
        " leader",
        "  node1 is up",
        "All machines match the folder.",
        "HEALTHY: 3 members are up.",
    ]
    # Without a plan, there is no question, and so no need for a terminal.
    monkeypatch.setattr("sys.stdin", StringIO())
    assert lab.run().status == 0


@pytest.mark.slow
@pytest.mark.parametrize("mode", ["", "--finish-rotation", "--restore", "--uninstall"])
def test_nothing_is_written_anywhere_without_consent(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, mode: str
) -> None:
    lab.deploy()
    if mode == "--finish-rotation":
        lab.init("rotate")
        lab.apply()
    else:
        lab.edit(2, SETTING)
    flags = mode or source("2.6")
    before, paths = lab.state(), {*Path().rglob("*")}
    for extra, answer, status, text in (
        ("--dry-run --yes", StringIO(), 0, "This was a dry run"),
        *(("", Terminal(line), 1, "cancelled") for line in ("", "\n", "no\n", "yikes\n")),
        (overrides_except(), Terminal("n\n"), 1, "cancelled"),
        ("", StringIO("y\n"), 1, "pass --yes"),
    ):
        monkeypatch.setattr("sys.stdin", answer)
        result = lab.run(f"{flags} {extra}")
        assert (result.status, result.events) == (status, [])
        assert "Plan:" in result.output
        assert text in result.output
        assert (lab.state(), {*Path().rglob("*")}) == (before, paths)


@pytest.mark.sampled
def test_a_removal_that_only_the_regained_quorum_reveals_needs_consent_too(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.deploy()
    lab.init("remove node3")
    for number in (1, 2):
        lab.world.host(number).stop()
    lab.wait()
    monkeypatch.setattr("sys.stdin", Terminal("y\nn\n"))
    assert "cancelled" in lab.run().output
    assert len(lab.world.quorum()) == 3


@pytest.mark.slow
def test_old_cas_are_dropped_after_one_question_even_if_nothing_else_remains(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(moment: str) -> None:
        if moment == "after confirm node1":
            raise KeyboardInterrupt

    lab.deploy(1)
    lab.init("rotate")
    lab.apply()
    lab.observer = interrupt
    assert lab.run("--yes --finish-rotation").status == 130
    lab.observer = lambda _: None
    monkeypatch.setattr("sys.stdin", Terminal("y\n"))
    output = lab.run("--finish-rotation").output
    assert "[y/N] \nDropping the old CAs" in output
    assert output.count("[y/N]") == 1
    assert "Clients trust the old CA too" in output
    lab.init("renew")
    assert "The folder has no old CAs left" in lab.apply("--finish-rotation").output
    lab.check_converged()


@pytest.mark.slow
def test_a_dry_run_fails_if_it_cannot_see_every_machine(lab: Lab) -> None:
    lab.deploy()
    lab.world.host(3).has_ssh = False
    assert "cannot reach node3 (10.0.0.3), so this plan is incomplete" in lab.refuse("--dry-run")


@pytest.mark.slow
def test_ctrl_c_releases_the_locks_and_says_how_to_continue(lab: Lab) -> None:
    def interrupt(_: str) -> None:
        raise KeyboardInterrupt

    lab.deploy()
    lab.observer = interrupt
    result = lab.run()
    assert (result.status, lab.locks) == (130, {})
    assert "interrupted; run this again" in result.output


@pytest.mark.sampled
def test_bad_input_is_rejected_before_any_machine_is_contacted(lab: Lab) -> None:
    assert lab.run("--help").output == f"{USAGE}\n"
    assert "there is no cluster in" in lab.refuse()
    lab.init(members(1))
    for folder in ("two", "damaged"):
        Path(folder).mkdir()
    for version in ("2.5", "2.6"):
        wheel = Path(source(version).split()[1])
        wheel.rename("two" / wheel)
    Path("damaged/pyetcd_server-2.5-py3-none-any.whl").write_text("no archive")
    Path("notes.txt").write_text("no archive")
    with tarfile.open("other.tar.gz", "w:gz") as archive:
        archive.add("notes.txt")
    for flags, problem in {
        "--force": "unrecognized arguments: --force",
        "--timeout soon": "invalid time 'soon'",
        "--timeout 0": "invalid time '0'",
        "--at 14:30": "--at and --from require --restore",
        "--from file": "--at and --from require --restore",
        "--bump-revision 0": "--at and --from require --restore",
        "--restore --bump-revision x": "invalid --bump-revision",
        "--restore two missing": "cannot restore 'missing'",
        "--unin": "unrecognized arguments",
        "--restore --at tomorrow": 'invalid time "tomorrow"',
        "--restore missing": "cannot restore 'missing'",
        "--restore --uninstall": "not allowed with",
        "--uninstall --source two": "--source has no effect",
        "--source=": "--source is empty",
        "--source missing": "cannot use missing",
        "--source two": "several wheels of pyetcd",
        "--source damaged": "cannot find pyetcd in",
        "--source notes.txt": "cannot find pyetcd in",
        "--source other.tar.gz": "cannot find pyetcd in",
    }.items():
        output = lab.refuse(flags)
        assert output.startswith("pyetcd: ")
        assert problem in output
    with locked(ADMIN.parent):
        assert "another pyetcd init or pyetcd apply" in lab.refuse()


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("file", "line", "problem"),
    [
        ("shared.env", "ETCD_SNAPSHOT_COUNT=many", "invalid settings for node1"),
        ("shared.env", "ETCD_SNAPSHOT_CONT=1", "ETCD_SNAPSHOT_CONT"),
        ("shared.env", "ETCD_BACKUP_DIR=nas:/exports", "would be a local directory"),
        ("members/node2.env", "ETCD_QUOTA_BACKEND_BYTES=2048", "invalid settings for node2"),
        ("../node1/pyetcd.env", "ETCD_WAL_DIR=~/wal", "Correct cluster/node1/pyetcd.env, "),
        ("shared.env", "MAX_WALS=1", "did you mean ETCD_MAX_WALS?"),
        ("shared.env", "etcd_max_wals=1", "did you mean ETCD_MAX_WALS?"),
        ("shared.env", "ETCD_NAME=foo", "ETCD_NAME is 'foo'"),
        ("shared.env", "ETCD_ADVERTISE_CLIENT_URLS=https://lb:2379", "for another member too"),
        ("members/node1.env", "no assignment", "line 1: expected NAME=VALUE"),
        ("program/notes.txt", "no archive", "cannot find pyetcd in"),
        ("../node2/install.sh", "exit", "install.sh has been edited"),
    ],
)
def test_a_bad_folder_is_rejected_before_any_machine_is_contacted(
    lab: Lab, file: str, line: str, problem: str
) -> None:
    lab.init(members(1, 2))
    lab.set(line, file)
    output = lab.refuse()
    assert output.startswith("pyetcd: ")
    assert problem in output


@pytest.mark.slow
def test_an_edit_on_a_machine_is_validated_as_a_setting_in_use(lab: Lab) -> None:
    lab.deploy(1)
    original = lab.world.host(1).files
    lab.edit(1, "ETCD_BACKUP_DIR=nas:/exports")
    assert "Correct /etc/pyetcd.env on 10.0.0.1, " in lab.refuse()
    lab.world.host(1).files = original
    lab.world.edits.clear()
    lab.edit(1, "ETCD_BACKUP_DIR=backups")
    assert "Warning: ETCD_BACKUP_DIR=backups: " in lab.apply("--allow-downtime").output


@pytest.mark.sampled
def test_edits_without_the_obvious_effect_are_pointed_out(lab: Lab) -> None:
    lab.deploy(1)
    lab.set("", "../node1/extra.pem")
    lab.set("longer", "root-password")
    lab.set("ETCD_INITIAL_CLUSTER_TOKEN=another\nTZ=UTC\nhttps_proxy=http://proxy")
    output = lab.apply("--dry-run --allow-downtime").output
    for text in (
        "extra.pem is not installed",
        "user passwd root",
        "neither creates another",
        "TOKEN more than once",
    ):
        assert text in output


@pytest.mark.slow
def test_a_restore_shows_times_in_the_administrators_time_zone(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    lab.deploy(1)
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "IST-5:30")
        time.tzset()
        result = lab.run("--yes --restore --at @1700000000")
    time.tzset()
    assert "with their backups as of 2023-11-15 03:43:20 IST" in result.output
    assert "TZ=LOCAL-5:30" in lab.restore_arguments


@pytest.mark.slow
def test_a_clone_is_installed_as_of_its_last_commit(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    Path("clone/pyetcd").mkdir(parents=True)
    Path("clone/pyetcd/version.py").touch()
    with tarfile.open("archive", "w:gz") as archive:
        archive.add("clone")
    outputs = {
        "status": b" M README.md",
        "rev-parse": b"1a2b3c4d5e6f",
        "archive": Path("archive").read_bytes(),
    }

    def git(command: list[str], **_: object) -> subprocess.CompletedProcess[bytes]:
        output = outputs.get(command[3])
        return subprocess.CompletedProcess(command, int(output is None), output, b"not a clone")

    monkeypatch.setattr(subprocess, "run", git)
    lab.init(members(1))
    assert "pass --source" in lab.fail().output
    output = lab.apply("--dry-run --source clone").output
    assert "The uncommitted changes in clone are not installed" in output
    assert "install pyetcd-1a2b3c4d.tar.gz; set up the service; start the member" in output
    outputs.clear()
    assert "cannot pack clone (not a clone)" in lab.refuse("--source clone")


@pytest.mark.sampled
def test_a_warning_is_shown_once_even_if_the_run_fails_before_its_plan(lab: Lab) -> None:
    lab.deploy(1)
    lab.set("ETCD_AUTH_TOKEN_TTL=5")
    for result in (lab.fail(), lab.apply("--allow-downtime")):
        assert result.output.count("Warning: ETCD_AUTH_TOKEN_TTL=5") == 1
