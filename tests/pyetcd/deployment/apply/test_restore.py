"""Which data `pyetcd apply --restore` chooses, and where it puts it."""

import re
import tarfile
from pathlib import Path
from unittest.mock import Mock

import pytest

from pyetcd.backup.move import LogEnd
from pyetcd.deployment import InitError
from pyetcd.deployment.apply import move
from pyetcd.server.branches.revision_floor import Revisions
from pyetcd.server.cluster.membership import Member
from tests.pyetcd.deployment.apply.lab import Lab

MOVE = "--bump-revision=0"
MEMBERS = [Member(number, f"node{number}", ()) for number in (1, 2, 3)]


@pytest.fixture
def logs(monkeypatch: pytest.MonkeyPatch) -> dict[str, LogEnd]:
    """What is found in each member's data, by its name, and in the data that is "restored"."""
    ends: dict[str, LogEnd] = {}

    def read_log_end(directory: Path) -> LogEnd | None:
        name = directory.name.partition("@")[0]
        (directory / "content").write_text(f"a backup that is the data of {name}")
        return ends[name]._replace(directory=directory) if name in ends else None

    monkeypatch.setattr(move, "read_log_end", read_log_end)
    return ends


def log(member: int, revision: int) -> LogEnd:
    revisions = Revisions(1, revision)
    return LogEnd(Path(), 1, member, (1, revision), revisions, MEMBERS, False, 1, False)


def moved_members(lab: Lab) -> list[bytes]:
    return re.findall(rb"the data of (\w+)", lab.restore_upload)


@pytest.mark.sampled
@pytest.mark.usefixtures("logs")
@pytest.mark.parametrize(
    ("flags", "passed"),
    [
        ("", ""),
        ("--from full.db --at @1700000000", "--from=full.db --at=@1700000000.0"),
        ("--bump-revision 1000", "--mark-compacted --bump-revision=1000"),
        ("--bump-revision clock", "--bump-revision=clock"),
        ("--bump-revision=", "--bump-revision="),
        ("--bump-revision 00 --from full.db", f"--from=full.db {MOVE}"),
    ],
)
def test_the_trial_and_the_restore_get_exactly_the_flags_and_the_access_to_s3(
    lab: Lab, flags: str, passed: str
) -> None:
    lab.deploy(1)
    access = ["AWS_SECRET_ACCESS_KEY=secret", "HTTPS_PROXY=http://proxy"]
    lab.set("\n".join([*access, "ETCD_BACKUP_DIR=s3://bucket"]))
    lab.apply(f"--restore {flags}")
    token = lab.world.host(1).variables["ETCD_INITIAL_CLUSTER_TOKEN"]
    cluster = f"--initial-cluster=node1=https://10.0.0.1:2380 --initial-cluster-token={token}"
    for step, own in (("try_restore", passed.removesuffix(MOVE)), ("restore", passed)):
        expected = f"-- {cluster} --data-dir=restored/node1.etcd {own} s3://bucket".split()
        found = [word for word in lab.arguments[f"{step} node1"] if not word.startswith("TZ=")]
        del found[3]  # The job
        assert found == [*access, *expected]


@pytest.mark.slow
def test_every_machine_supplies_its_own_backups_and_keeps_its_own_directories(lab: Lab) -> None:
    lab.deploy(5)
    lab.init("remove node4")
    lab.init("remove node5")
    lab.init("revoke node2")
    lab.set("ETCD_DATA_DIR=data\nETCD_WAL_DIR=wal\nETCD_BACKUP_DIR=./old", "members/node2.env")
    lab.set("ETCD_DATA_DIR=\nETCD_BACKUP_DIR=\nETCD_IF_BACKUPS_EXIST=", "members/node3.env")
    lab.world.host(5).process = None  # It would start again after a reboot.
    lab.apply("--restore")
    lab.check_converged()
    home, usual = "/var/lib/pyetcd", "/var/backups/pyetcd"
    assert re.findall(r"a backup from (.*)", lab.restore_upload.decode()) == [
        f"10.0.0.{number}:{path} as node{number}@10.0.0.{number}"
        for number, path in {1: usual, 2: f"{home}/old", 4: usual, 5: usual}.items()
    ]
    assert lab.arguments["place node2"] == (f"{home}/data", f"{home}/wal")
    assert lab.arguments["place node3"] == (f"{home}/node3.etcd", "")


@pytest.mark.slow
def test_all_given_locations_are_used_and_no_others(lab: Lab) -> None:
    lab.deploy(2)
    lab.set("ETCD_BACKUP_DIR=s3://own", "members/node2.env")
    for folder in map(Path, ("first/copy", "second/copy")):
        folder.mkdir(parents=True)
        (folder / "content").write_text("a backup")
    events = lab.apply("--restore first/copy second/copy s3://a S3://b").events
    assert "share node1" not in events
    assert lab.restore_arguments[-3:] == ("--data-dir=restored/", "S3://b", "s3://a")
    assert (
        lab.restore_upload
        == "".join(
            f"a backup as @{Path.cwd()}/{name}/copy\n" for name in ("first", "second")
        ).encode()
    )


@pytest.mark.slow
@pytest.mark.parametrize("newest", [1, 2, 3], ids=["staying", "stopped", "leaving"])
def test_a_planned_move_continues_from_the_newest_log_and_needs_no_backups(
    lab: Lab, logs: dict[str, LogEnd], newest: int
) -> None:
    lab.deploy()
    lab.init("move node3=10.0.0.4")
    lab.set("ETCD_BACKUP_DIR=\nETCD_IF_BACKUPS_EXIST=")
    lab.world.host(2).stop()
    logs |= {f"node{number}": log(number, 5 + (number == newest)) for number in (1, 2, 3)}
    events = lab.apply(f"--restore {MOVE}").events
    assert moved_members(lab) == [b"node%d" % newest]
    assert {MOVE, "is_complete=yes"} <= {*lab.restore_arguments}
    assert events.index("stop node3") < events.index("send_files node1")


@pytest.mark.slow
@pytest.mark.parametrize("source", ["", "copy", "--at @1700000000", "--from full.db"])
def test_a_planned_move_from_a_backup_must_have_every_members_last_write(
    lab: Lab, logs: dict[str, LogEnd], source: str
) -> None:
    lab.deploy()
    Path("copy").write_text("a backup")
    # Without another source, the backups are used only if too few logs are intact.
    logs |= {"restored": log(0, 5), "node3": log(3, 6)} | ({"node1": log(1, 5)} if source else {})
    assert "node3@10.0.0.3 has later writes" in lab.fail(f"--restore {source} {MOVE}").output
    lab.wait()
    assert [host.set_aside for host in lab.world.quorum()] == [[]] * 3
    logs["restored"] = log(0, 6)
    lab.apply(f"--restore {source} {MOVE}")
    assert (moved_members(lab), "is_complete=yes" in lab.restore_arguments) == ([], False)


@pytest.mark.slow
@pytest.mark.parametrize("was_interrupted", [False, True])
def test_only_an_interrupted_move_trusts_a_copy_that_has_never_run(
    lab: Lab, logs: dict[str, LogEnd], was_interrupted: bool
) -> None:
    lab.deploy()
    if was_interrupted:
        lab.world.host(2).failing_steps = ("place",)
        lab.fail("--restore")
        lab.world.host(2).failing_steps = ()
    logs |= {"node1": log(1, 5)._replace(is_moved_copy=True), "node2": log(2, 6)}
    lab.apply(f"--restore {MOVE}")
    assert moved_members(lab) == [b"node1" if was_interrupted else b"node2"]


@pytest.mark.sampled
@pytest.mark.parametrize("step", ["stop", "share"])
@pytest.mark.parametrize("number", [2, 3], ids=["staying", "leaving"])
def test_no_data_is_replaced_unless_every_machine_stops_and_sends_its_backups(
    lab: Lab, step: str, number: int
) -> None:
    lab.deploy()
    lab.init("remove node3")
    lab.world.host(number).failing_steps = (step,)
    assert "restore node1" not in lab.fail("--restore").events


@pytest.mark.sampled
@pytest.mark.parametrize("running", [(), (2,), (3,)], ids=["none", "staying", "leaving"])
def test_the_backup_is_tested_first_if_any_member_is_running(lab: Lab, running) -> None:
    lab.deploy()
    lab.init("remove node3")
    lab.set("ETCD_BACKUP_DIR=\nETCD_IF_BACKUPS_EXIST=", "members/node1.env")
    for number in {1, 2, 3} - {*running}:
        lab.world.host(number).stop()
    lab.wait()
    events = lab.apply("--restore").events
    assert ("try_restore node1" in events[: events.index("stop node1")]) == bool(running)


@pytest.mark.slow
def test_the_plan_names_every_machine_that_changes_and_needs_all_listed_ones(lab: Lab) -> None:
    lab.deploy()
    for change in ("remove node1", "move node3=10.0.0.4"):
        lab.init(change)
    lab.power_off(1, 2)
    assert "cannot reach node2" in lab.refuse("--restore")
    lab.power_on(2)
    lab.world.blocked["10.0.0.4"] = "No route to host"
    assert "node2 cannot reach node3" in lab.refuse("--restore", unless="--ignore-health")
    output = lab.apply("--restore --ignore-health --dry-run").output
    steps = re.findall(r"(\d)\): .*(replace the data|uninstall)", output)
    assert steps == [("2", "replace the data"), ("4", "replace the data"), ("3", "uninstall")]


@pytest.mark.sampled
@pytest.mark.parametrize("error", [InitError, OSError, tarfile.TarError])
def test_a_move_that_fails_on_this_machine_starts_the_old_cluster_again(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, error: type[Exception]
) -> None:
    lab.deploy(1)
    monkeypatch.setattr(move, "read_log_end", Mock(side_effect=error))
    assert lab.fail(f"--restore {MOVE}").events[-1] == "start node1"
