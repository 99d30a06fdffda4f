"""`pyetcd init` writes usable, private files, and overwrites nothing by surprise."""

import logging
import os
import re
import shlex
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest
from cryptography import x509

import pyetcd.deployment
from pyetcd.client import client_folder
from pyetcd.config import parse
from pyetcd.deployment.command import USAGE, main
from tests.deploy import cis
from tests.pyetcd.deployment.clusters import (
    ADMIN,
    APP,
    CLUSTER,
    MEMBERS,
    NODE1,
    OVERRIDES,
    append,
    change,
    connects,
    contents,
    create,
    init,
    refusal,
    restore,
    settings,
)

pytestmark = pytest.mark.usefixtures("empty_directory")


@pytest.mark.slow
def test_install_script_is_executable() -> None:
    init(*MEMBERS)
    assert (CLUSTER / "node1/install.sh").stat().st_mode & 0o100


@pytest.mark.slow
def test_ca_key_is_durable(monkeypatch: pytest.MonkeyPatch) -> None:
    flushed: set[int] = set()
    monkeypatch.setattr(
        "pyetcd.base.system.files._flush", lambda file: flushed.add(os.fstat(file).st_ino)
    )
    init("a=10.0.0.1")
    assert {path.stat().st_ino for path in (ADMIN, ADMIN / "ca-key.pem")} <= flushed


@pytest.mark.sampled
def test_every_directory_is_flushed_after_its_last_change(monkeypatch: pytest.MonkeyPatch) -> None:
    flushed: dict[int, set[str]] = {}

    def flush(descriptor: int) -> None:
        with suppress(NotADirectoryError):
            flushed[os.fstat(descriptor).st_ino] = {*os.listdir(descriptor)}

    monkeypatch.setattr("pyetcd.base.system.files._flush", flush)
    init("a=10.0.0.1")
    for folder in (Path(), CLUSTER, ADMIN, CLUSTER / "a"):
        assert flushed[folder.stat().st_ino] == {*os.listdir(folder)}


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["node1", "node2", "node3"])
def test_member_accepts_its_settings_without_warnings(name: str) -> None:
    init(*MEMBERS)
    variables = {
        variable: value.replace("/etc/pyetcd", str(CLUSTER / name))
        for variable, value in settings(name).items()
    }
    config = parse([], variables)
    assert [note.text for note in config.notes if note.level >= logging.WARNING] == []


@pytest.mark.slow
def test_new_cluster_meets_the_cis_benchmark_and_has_an_audit_log() -> None:
    create()
    assert cis.failed_checks(settings("node1")) == []
    assert settings("node1")["ETCD_AUDIT_LOG"] == "true"
    assert settings("node1")["ETCD_AUTO_COMPACTION_BYTES"] == "64MiB"


@pytest.mark.slow
def test_peer_addresses_are_checked_only_if_all_are_known() -> None:
    create()
    assert "ADDRESS_MATCH" not in str(settings("node1")) + init("add", "node4=db4")
    shutil.rmtree(CLUSTER)
    init("a=10.0.0.1", "b=fd00::2")
    assert settings("a")["ETCD_PEER_REQUIRE_ADDRESS_MATCH"] == "true"
    assert "ADDRESS_MATCH" not in init("add", "c=10.0.0.3")
    assert "only from an address that db resolves to" in init("move", "c=db")


@pytest.mark.slow
def test_unit_in_deploy_matches_the_packaged_one() -> None:
    unit = Path(__file__).parents[3] / "deploy" / "pyetcd.service"
    assert unit.is_symlink()
    assert unit.read_text() == Path(pyetcd.deployment.__path__[0], unit.name).read_text()


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("typed", "advertised", "listening"),
    [
        ("a=DB.Example.com.", "db.example.com", "0.0.0.0"),
        ("a=localhost", "localhost", "localhost"),
        ("a=[FD00:0::1]", "[fd00::1]", "[fd00::1]"),
        ("a=::ffff:10.0.0.1", "10.0.0.1", "10.0.0.1"),
        ("\u00a0a=10.0.0.1, b=10.0.0.2,\r", "10.0.0.1", "10.0.0.1"),
    ],
)
def test_hosts_are_normalized(typed: str, advertised: str, listening: str) -> None:
    init(typed)
    assert settings("a")["ETCD_ADVERTISE_CLIENT_URLS"] == f"https://{advertised}:2379"
    assert settings("a")["ETCD_LISTEN_PEER_URLS"] == f"https://{listening}:2380"


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("typed", "error"),
    [
        ("10.0.0.1", "expected NAME=HOST"),
        ("a=", "expected NAME=HOST"),
        ("--dir=x", "specify members"),
        ("../a=10.0.0.1", "invalid name"),
        ("a;b=10.0.0.1", "invalid name"),
        ("a/b=10.0.0.1", "invalid name"),
        ("..=10.0.0.1", "invalid name"),
        ("clients=10.0.0.1", "reserved"),
        ("a=-v", "invalid host"),
        ("a=db b=db2 c=db", "needs its own machine"),
        ("a=db b=db2 c=db2", "needs its own machine"),
        ("Admin=10.0.0.1", "reserved"),
        ("a=10.0.0.256", "invalid host"),
        ("a=010.0.0.1", "invalid host"),
        ("a=10.0.1", "invalid host"),
        ("a=admin@10.0.0.1", "set it in ~/.ssh/config"),
        ("a=$(id)", "invalid host"),
        ("a=\N{KELVIN SIGN}afka", "invalid host"),
        ("a=10.0.0.1:2380", "without a scheme or port"),
        ("a=https://db", "without a scheme or port"),
        ("a=0.0.0.0", "not the address of a machine"),
        ("a=224.0.0.1", "not the address of a machine"),
        ("a=fe80::1", "only one link"),
        ("a=fd00::1%$(id)", "only one link"),
        ("a=10.0.0.1 A=10.0.0.2", "already a member a"),
        ("a=fd00::1 b=[fd00:0::1]", "needs its own machine"),
        ("a=10.0.0.1 b=localhost", "cannot reach b"),
        ("a=db --backup-dir=backups", "absolute path"),
        ("a=db --backup-dir=/mnt/$x", "special characters"),
        ("a=db --backup-dir=gs://x", "unsupported location"),
        ("a=db --dir=", "--dir is empty"),
        ("a=db --force", "unrecognized arguments: --force"),
        ("add a=db b=db2", "add takes one NAME=HOST"),
        ("renew --backup-dir=/mnt", "only to a new cluster"),
        ("renew", "there is no cluster in this directory or ./cluster"),
        ("move", "move takes one NAME=HOST"),
        ("rotate now", "rotate takes no arguments"),
        ("remove", "remove takes one member name"),
        ("delete node3", "finish-rotation, rebuild-folder or NAME=HOST, not 'delete'"),
    ],
)
def test_invalid_input_writes_nothing(typed: str, error: str) -> None:
    assert error in refusal(*typed.split())


@pytest.mark.slow
def test_usage_is_an_error_only_without_arguments(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == 2
    assert capsys.readouterr() == ("", f"{USAGE}\n")
    assert main([*MEMBERS, "--help"]) == 0
    assert capsys.readouterr() == (f"{USAGE}\n", "")
    assert contents() == {}


@pytest.mark.slow
def test_unusable_directory_is_named_in_the_error() -> None:
    CLUSTER.touch()
    assert refusal(*MEMBERS).startswith("pyetcd: cannot use cluster")


@pytest.mark.slow
def test_existing_empty_directory_is_accepted() -> None:
    CLUSTER.mkdir()
    init(*MEMBERS)


@pytest.mark.slow
def test_edited_member_list_is_validated() -> None:
    init(*MEMBERS)
    shared = ADMIN / "shared.env"
    shared.write_text(shared.read_text().replace("db2.example.com", "10.0.0.1"))
    assert "needs its own machine" in refusal("renew")


@pytest.mark.slow
def test_existing_cluster_member_or_client_is_not_overwritten() -> None:
    init(*MEMBERS)
    init("client", "app")
    (CLUSTER / "notes").touch()
    assert "is not empty" in refusal(*MEMBERS)
    assert "already a member node1" in refusal("add", "node1=10.0.0.4")
    assert "needs its own machine" in refusal("add", "node4=10.0.0.1")
    assert "already exists" in refusal("add", "notes=10.0.0.4")
    assert "already exists" in refusal("client", "app")
    assert "invalid name" in refusal("client", "../admin")
    (CLUSTER / "clients/web").mkdir()
    assert "already exists" in refusal("client", "web")


@pytest.mark.slow
def test_administrators_folder_is_not_overwritten_once_the_others_are_deleted() -> None:
    init("a=10.0.0.1")
    shutil.rmtree(CLUSTER / "a")
    (CLUSTER / ".gitignore").unlink()
    assert "is not empty" in refusal("a=10.0.0.1")


@pytest.mark.slow
def test_new_member_gets_the_shared_settings_and_others_keep_theirs() -> None:
    init(*MEMBERS, "--backup-dir", "s3://bucket/prefix/")
    for path, line in ((ADMIN / "shared.env", "A=shared"), (CLUSTER / "node1/pyetcd.env", "A=own")):
        path.write_text(path.read_text() + line)
    init("add", "node4=10.0.0.4", "--dir", str(ADMIN))
    old, new = settings("node1"), settings("node4")
    assert (old["A"], new["A"]) == ("own", "shared")
    assert new["ETCD_BACKUP_DIR"] == "s3://bucket/prefix"
    assert old["ETCD_INITIAL_CLUSTER"] == new["ETCD_INITIAL_CLUSTER"]
    assert old["ETCD_INITIAL_CLUSTER"].endswith("[fd00::3]:2380,node4=https://10.0.0.4:2380")
    assert "https://10.0.0.4:2379" in (ADMIN / "pyetcdctl.endpoints").read_text()


@pytest.mark.slow
def test_renewal_replaces_exactly_the_issued_certificates_and_keys() -> None:
    init(*MEMBERS)
    init("client", "app")
    before = contents()
    init("renew")
    changed = {path for path, content in contents().items() if before[path] != content}
    issued = {path for path in before if path.match("*.pem") and not re.search("ca|crl", path.name)}
    records = ADMIN / "state.json", ADMIN / "ledger.jsonl", *CLUSTER.rglob(".generated.json")
    assert changed == {*issued, *records}


@pytest.mark.slow
def test_renewal_needs_only_the_administrators_folder_and_follows_its_list() -> None:
    create()
    (CLUSTER / "node1").rename("delivered")
    shared = ADMIN / "shared.env"
    shared.write_text(shared.read_text().replace(",node3=https://[fd00::3]:2380", ""))
    init("renew")
    assert connects(Path("delivered/peer"), CLUSTER / "node1/peer", "10.0.0.1", "peer-ca.pem")
    assert (CLUSTER / "node1/member").read_text() == Path("delivered/member").read_text()
    assert "node3" not in settings("node2")["ETCD_INITIAL_CLUSTER"]


@pytest.mark.slow
def test_renewal_follows_the_list_of_clients_and_keeps_their_users() -> None:
    init(*MEMBERS)
    clients = CLUSTER / "clients"
    for user in ("app", "web"):
        init("client", user)
    shutil.rmtree(clients / "app")
    copies = [shutil.copytree(clients / "web", clients / name) for name in ("web.bak", "w" * 65)]
    key = (clients / "web/client-key.pem").read_bytes()
    init("renew")
    for user in ("app", "web"):
        issued = x509.load_pem_x509_certificate((clients / user / "client.pem").read_bytes())
        assert issued.subject.rfc4514_string() == f"CN={user}"
    assert [(copy / "client-key.pem").read_bytes() for copy in copies] == [key, key]
    (ADMIN / "clients.txt").write_text("app\n../admin\n")
    assert "clients.txt: invalid name" in refusal("renew")


@pytest.mark.slow
def test_mistyped_member_can_be_added_again() -> None:
    create()
    shared = (ADMIN / "shared.env").read_text()
    init("add", "node4=10.0.0.44")
    assert "To undo an earlier add" in refusal("add", "node4=10.0.0.4")
    (ADMIN / "shared.env").write_text(shared)
    shutil.rmtree(CLUSTER / "node4")
    init("add", "node4=10.0.0.4")
    assert settings("node1")["ETCD_INITIAL_CLUSTER"].endswith(":2380,node4=https://10.0.0.4:2380")


@pytest.mark.slow
@pytest.mark.parametrize("directory", [CLUSTER, ADMIN])
def test_forgetting_add_creates_no_second_cluster(
    monkeypatch: pytest.MonkeyPatch, directory: Path
) -> None:
    create()
    monkeypatch.chdir(directory)
    assert "pyetcd init add" in refusal("node4=10.0.0.4")
    init("node4=10.0.0.4", "--dir=second")


@pytest.mark.slow
def test_pyetcdctl_trusts_a_members_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    init(*MEMBERS)
    monkeypatch.delenv(client_folder.VARIABLE, raising=False)
    monkeypatch.chdir(CLUSTER / "node1")
    assert client_folder.find("", warn=pytest.fail) is not None


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("renew", "This revokes nothing"),
        ("renew --by-hand", "delete each copied folder"),
        ("add node4=10.0.0.4 --by-hand", "give the other machines the new list"),
        ("renew", "expire in 730 days"),
        ("move node1=10.0.0.1", "node1 is already at 10.0.0.1"),
        ("move node1=10.0.0.9", "To move the member, run `pyetcd apply`"),
        ("remove node1", "Failures tolerated: 0"),
        ("rotate --dir=cluster/admin", "`pyetcd apply --dir cluster/admin/.. --finish-rotation`"),
        ("client web", "Endpoints: https://10.0.0.1:2379,"),
    ],
)
def test_output_says_what_remains_to_be_done(command: str, advice: str) -> None:
    create()
    assert advice in init(*command.split())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("members", "commands"),
    [
        ("a=10.0.0.1", ["pyetcd apply --source ARCHIVE"]),
        (
            "a=127.0.0.1 b=::1",
            [
                "pyetcd start cluster/a",
                "pyetcd start cluster/b",
                "PYETCDCTL_DIR=cluster/admin pyetcdctl health --wait",
            ],
        ),
    ],
)
def test_only_the_next_step_is_printed(members: str, commands: list[str]) -> None:
    lines = init(*members.split()).splitlines()
    assert [line.strip() for line in lines if line.startswith(" ")] == commands
    assert "scp" not in init("renew")


@pytest.mark.slow
def test_printed_commands_quote_paths() -> None:
    directory = "my $cluster; x"
    output = init("a=10.0.0.1", "--dir", directory, "--by-hand")
    lines = output.splitlines()
    commands = [shlex.split(line) for line in lines if line.startswith("  ")]
    assert ["scp", "-r", f"{directory}/a", f"{directory}/pyetcd.tar.gz", "10.0.0.1:"] in commands
    assert ["cd", f"{directory}/admin"] in commands


@pytest.mark.sampled
@pytest.mark.parametrize(("directory", "printed"), [("-x", "./-x"), ("a:b", "./a:b"), ("x", "x")])
def test_printed_paths_cannot_be_mistaken_for_flags_or_remote_paths(
    directory: str, printed: str
) -> None:
    output = init("a=10.0.0.1", f"--dir={directory}", "--by-hand")
    assert f"scp -r {printed}/a " in output


@pytest.mark.slow
def test_absolute_path_with_a_colon_is_printed_unchanged() -> None:
    directory = Path("a:b").resolve()
    output = init("a=10.0.0.1", f"--dir={directory}", "--by-hand")
    assert f"scp -r {directory}/a " in output


@pytest.mark.sampled
@pytest.mark.parametrize(("count", "warns"), [(1, True), (3, False), (4, True)])
def test_cluster_size_with_poor_fault_tolerance_is_pointed_out(count: int, warns: bool) -> None:
    output = init(*(f"node{number}=10.0.0.{number}" for number in range(1, count + 1)))
    assert ("Failures tolerated" in output) == warns


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_git_ignores_every_written_file() -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    init(*MEMBERS)
    init("client", "app")
    Path("notes").touch()
    untracked = ["git", "ls-files", "--others", "--exclude-per-directory=.gitignore"]
    assert subprocess.check_output(untracked, text=True) == "notes\n"


@pytest.mark.slow
def test_unwritable_home_directory_fails_with_advice(
    tmp_path: Path,
) -> None:
    (tmp_path / "config").touch()
    output = init(*MEMBERS)
    assert f"export PYETCDCTL_DIR={ADMIN.resolve()}" in output


@pytest.mark.slow
def test_suggested_apply_names_a_cluster_that_it_would_not_find(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    create()
    monkeypatch.chdir(CLUSTER)
    assert " pyetcd apply --dir cluster --source" in init("a=10.0.0.1", "--dir=cluster")


@pytest.mark.slow
def test_steps_of_add_copy_only_folders_that_exist() -> None:
    create()
    shutil.rmtree(NODE1)
    commands = map(str.split, init("add", "node4=10.0.0.4", "--by-hand").splitlines())
    copied = [Path(words[2]) for words in commands if words[:1] == ["scp"]]
    assert NODE1 in copied
    assert all(folder.is_dir() for folder in copied)


@pytest.mark.slow
def test_moved_member_gets_matching_settings_and_certificates() -> None:
    create()
    identity = (NODE1 / "member").read_text()
    assert "still has the address" not in init("move", "node1=10.0.0.11")
    assert connects(APP / "client", NODE1 / "server", "10.0.0.11")
    assert connects(CLUSTER / "node2/peer", NODE1 / "peer", "10.0.0.11", "peer-ca.pem")
    assert [path for path, content in contents().items() if b"//10.0.0.1:" in content] == []
    assert (NODE1 / "member").read_text() == identity


@pytest.mark.slow
def test_move_points_out_an_override_with_the_old_address() -> None:
    create()
    append(OVERRIDES, "ETCD_LISTEN_METRICS_URLS=http://10.0.0.1:2381\n")
    assert f"still has the address 10.0.0.1; change it in {OVERRIDES}" in init("move", "node1=db1")


@pytest.mark.slow
def test_removed_member_leaves_all_lists_but_its_edits_stay() -> None:
    create()
    append(NODE1 / "pyetcd.env", "ETCD_UI=off\n")
    append(NODE1 / "pyetcd.service", "Nice=1\n")
    assert f"{NODE1 / 'pyetcd.service'} is kept" in init("remove", "node1")
    assert sorted(path.name for path in NODE1.glob("[!.]*")) == ["pyetcd.env", "pyetcd.service"]
    (NODE1 / "pyetcd.env").unlink()
    mentions = {path.name for path, text in contents().items() if b"10.0.0.1" in text}
    assert mentions == {"state.json", "ledger.jsonl"}
    init("remove", "node2")
    init("add", "node2=10.0.0.2")


@pytest.mark.slow
def test_impossible_move_or_removal_is_refused() -> None:
    init("a=10.0.0.1", "b=10.0.0.2")
    assert "there is no member 'c'; the members are a, b" in refusal("move", "c=10.0.0.3")
    assert "there is no member 'c'" in refusal("remove", "c")
    assert "needs its own machine" in refusal("move", "a=10.0.0.2")
    init("remove", "b")
    assert "only member; to remove it, use pyetcd apply --uninstall" in refusal("remove", "a")


@pytest.mark.slow
def test_only_member_on_loopback_is_removed_without_apply() -> None:
    init("a=127.0.0.1")
    assert "only member; to remove it, stop it and delete its data" in refusal("remove", "a")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("add c=127.0.0.3", "--peer-urls=https://127.0.0.3:2380\n  pyetcd start cluster/c\n"),
        ("move b=127.0.0.2", "b is already at 127.0.0.2"),
        ("move b=127.0.0.3", "member update ID --peer-urls=https://127.0.0.3:2380\n"),
        ("remove b", "member remove ID\n"),
        ("client web --prefix web/", "user grant-role web web\n"),
        ("balancer lb.example.com", "without a restart"),
        ("revoke b", "without a restart"),
        ("renew", "without a restart"),
        ("rotate", "  pyetcd init finish-rotation\n"),
    ],
)
def test_apply_is_suggested_on_loopback_only_once_it_has_run(command: str, advice: str) -> None:
    init("a=127.0.0.1", "b=127.0.0.2")
    files = contents(CLUSTER)
    output = init(*command.split())
    assert advice in output
    assert "apply" not in output
    restore(files)
    change(lambda folder: folder.state.runs.append("1"))
    assert "`pyetcd apply`" in init(*command.split())


def test_installing_by_hand_suggests_the_archive_before_the_sources() -> None:
    output = init("a=10.0.0.1", "--dir", "other", "--by-hand")
    before, _, command = output.partition("  git archive -o ")
    assert f"`make archive` builds in a clone of pyetcd to {command.split()[0]}." in before
