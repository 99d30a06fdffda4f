"""`pyetcd init` writes usable, private files, and overwrites nothing by surprise."""

import logging
import os
import shlex
import shutil
import ssl
import subprocess
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509

import pyetcd.deployment
from pyetcd.client import client_folder
from pyetcd.config import parse
from pyetcd.deployment import authority
from pyetcd.deployment.command import USAGE, main

MEMBERS = ("node1=10.0.0.1", "node2=db2.example.com", "node3=fd00::3")
CLUSTER = Path("cluster")
ADMIN = CLUSTER / "admin"

Refusal = Callable[..., str]

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "work").mkdir()
    monkeypatch.chdir(tmp_path / "work")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    # Flushing hundreds of files would take most of the time.
    monkeypatch.setattr("os.fsync", lambda _: None)


@pytest.fixture
def refusal(capsys: pytest.CaptureFixture[str]) -> Refusal:
    """Runs a command that must fail without changing a file, and returns its error."""

    def run(*arguments: str) -> str:
        before = contents()
        assert main(arguments) == 1
        assert contents() == before
        return capsys.readouterr().err

    return run


def init(*arguments: str) -> None:
    assert main(arguments) == 0


def contents() -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in Path().rglob("*") if path.is_file()}


def settings(name: str) -> dict[str, str]:
    lines = (CLUSTER / name / "pyetcd.env").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines)


def handshake(server_pair: Path, host: str, client_pair: Path, ca: Path) -> None:
    """Connect with the strict checks that are the default since Python 3.13. Raises SSLError."""
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    contexts = []
    for purpose, pair in (
        (ssl.Purpose.SERVER_AUTH, client_pair),
        (ssl.Purpose.CLIENT_AUTH, server_pair),
    ):
        context = ssl.create_default_context(purpose, cafile=ca)
        context.verify_flags |= ssl.VERIFY_X509_STRICT
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_cert_chain(f"{pair}.pem", f"{pair}-key.pem")
        contexts.append(context)
    client = contexts[0].wrap_bio(back, there, server_hostname=host)
    server = contexts[1].wrap_bio(there, back, server_side=True)
    for side in (client, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()
    server.do_handshake()


@pytest.mark.parametrize("member", MEMBERS)
def test_certificates_pass_strict_verification_only_for_their_purpose(member: str) -> None:
    init(*MEMBERS)
    name, host = member.split("=")
    server, peer, client = (CLUSTER / name / pair for pair in ("server", "peer", "client"))
    handshake(server, host, client, ADMIN / "ca.pem")
    handshake(peer, host, peer, CLUSTER / name / "peer-ca.pem")
    handshake(peer, host, peer, ADMIN / "peer-ca.pem")
    for wrong in (
        (server, "10.0.0.9", client, ADMIN / "ca.pem"),
        (server, host, server, ADMIN / "ca.pem"),
        (peer, host, client, ADMIN / "peer-ca.pem"),
    ):
        with pytest.raises(ssl.SSLCertVerificationError):
            handshake(*wrong)


def test_files_are_private_and_ca_keys_stay_with_the_administrator() -> None:
    init(*MEMBERS)
    init("client", "app")
    assert [path for path in Path().rglob("*") if path.stat().st_mode & 0o077] == []
    for key in (ADMIN / "ca-key.pem", ADMIN / "peer-ca-key.pem"):
        assert [path for path, text in contents().items() if key.read_bytes() in text] == [key]
    assert not (CLUSTER / "clients" / "app" / "root-password").exists()


def test_install_script_is_executable() -> None:
    init(*MEMBERS)
    assert (CLUSTER / "node1/install.sh").stat().st_mode & 0o100


def test_ca_key_is_durable(monkeypatch: pytest.MonkeyPatch) -> None:
    flushed: set[int] = set()
    monkeypatch.setattr(
        "pyetcd.system.files._flush", lambda file: flushed.add(os.fstat(file).st_ino)
    )
    init("a=10.0.0.1")
    assert {path.stat().st_ino for path in (ADMIN, ADMIN / "ca-key.pem")} <= flushed


@pytest.mark.parametrize("name", ["node1", "node2", "node3"])
def test_member_accepts_its_settings_without_warnings(name: str) -> None:
    init(*MEMBERS)
    variables = {
        variable: value.replace("/etc/pyetcd", str(CLUSTER / name))
        for variable, value in settings(name).items()
    }
    config = parse([], variables)
    assert [note.text for note in config.notes if note.level >= logging.WARNING] == []


def test_unit_in_deploy_matches_the_packaged_one() -> None:
    unit = Path(__file__).parents[3] / "deploy" / "pyetcd.service"
    assert unit.is_symlink()
    assert unit.read_text() == Path(pyetcd.deployment.__path__[0], unit.name).read_text()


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


@pytest.mark.parametrize(
    ("typed", "error"),
    [
        ("10.0.0.1", "expected NAME=HOST"),
        ("a=", "expected NAME=HOST"),
        ("--dir=x", "specify members"),
        ("../a=10.0.0.1", "invalid name"),
        ("a;b=10.0.0.1", "invalid name"),
        ("Admin=10.0.0.1", "reserved"),
        ("a=10.0.0.256", "invalid host"),
        ("a=010.0.0.1", "invalid host"),
        ("a=10.0.1", "invalid host"),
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
        ("remove", "remove takes one member name"),
        ("delete node3", "renew, rotate or NAME=HOST, not 'delete'"),
    ],
)
def test_invalid_input_writes_nothing(refusal: Refusal, typed: str, error: str) -> None:
    assert error in refusal(*typed.split())


def test_usage_is_an_error_only_without_arguments(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == 2
    assert capsys.readouterr() == ("", f"{USAGE}\n")
    assert main([*MEMBERS, "--help"]) == 0
    assert capsys.readouterr() == (f"{USAGE}\n", "")
    assert contents() == {}


def test_unusable_directory_is_named_in_the_error(refusal: Refusal) -> None:
    CLUSTER.touch()
    assert refusal(*MEMBERS).startswith("pyetcd: cannot use cluster")


def test_existing_empty_directory_is_accepted() -> None:
    CLUSTER.mkdir()
    init(*MEMBERS)


def test_edited_member_list_is_validated(refusal: Refusal) -> None:
    init(*MEMBERS)
    shared = ADMIN / "shared.env"
    shared.write_text(shared.read_text().replace("db2.example.com", "10.0.0.1"))
    assert "needs its own machine" in refusal("renew")


def test_existing_cluster_member_or_client_is_not_overwritten(refusal: Refusal) -> None:
    init(*MEMBERS)
    init("client", "app")
    (CLUSTER / "notes").touch()
    assert "is not empty" in refusal(*MEMBERS)
    assert "already a member node1" in refusal("add", "node1=10.0.0.4")
    assert "needs its own machine" in refusal("add", "node4=10.0.0.1")
    assert "already exists" in refusal("add", "notes=10.0.0.4")
    assert "already exists" in refusal("client", "app")
    assert "invalid name" in refusal("client", "../admin")


def test_damaged_ca_is_reported_until_it_is_restored(refusal: Refusal) -> None:
    init(*MEMBERS)
    key = (ADMIN / "ca-key.pem").read_bytes()
    (ADMIN / "ca-key.pem").write_bytes((ADMIN / "peer-ca-key.pem").read_bytes())
    assert "does not match" in refusal("renew")
    (ADMIN / "ca-key.pem").write_bytes(key)
    init("renew")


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


def test_renewal_replaces_exactly_the_issued_certificates_and_keys() -> None:
    init(*MEMBERS)
    init("client", "app")
    before = contents()
    init("renew")
    changed = {path for path, content in contents().items() if before[path] != content}
    issued = {path for path in before if path.suffix == ".pem" and "ca" not in path.name}
    assert changed == {*issued, ADMIN / "state.json"}


def test_renewal_needs_only_the_administrators_folder_and_follows_its_list() -> None:
    init(*MEMBERS)
    (CLUSTER / "node1").rename("delivered")
    shared = ADMIN / "shared.env"
    shared.write_text(shared.read_text().replace(",node3=https://[fd00::3]:2380", ""))
    init("renew")
    handshake(CLUSTER / "node1/peer", "10.0.0.1", Path("delivered/peer"), ADMIN / "peer-ca.pem")
    assert (CLUSTER / "node1/member").read_text() == Path("delivered/member").read_text()
    assert "node3" not in settings("node2")["ETCD_INITIAL_CLUSTER"]


def test_renewal_follows_the_list_of_clients_and_keeps_their_users(refusal: Refusal) -> None:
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


def test_mistyped_member_can_be_added_again(refusal: Refusal) -> None:
    init(*MEMBERS)
    shared = (ADMIN / "shared.env").read_text()
    init("add", "node4=10.0.0.44")
    assert "To undo an earlier add" in refusal("add", "node4=10.0.0.4")
    (ADMIN / "shared.env").write_text(shared)
    shutil.rmtree(CLUSTER / "node4")
    init("add", "node4=10.0.0.4")
    assert settings("node1")["ETCD_INITIAL_CLUSTER"].endswith(":2380,node4=https://10.0.0.4:2380")


@pytest.mark.parametrize("directory", [CLUSTER, ADMIN])
def test_forgetting_add_creates_no_second_cluster(
    refusal: Refusal, monkeypatch: pytest.MonkeyPatch, directory: Path
) -> None:
    init(*MEMBERS)
    monkeypatch.chdir(directory)
    assert "pyetcd init add" in refusal("node4=10.0.0.4")
    init("node4=10.0.0.4", "--dir=second")


def test_pyetcdctl_trusts_a_members_folder(monkeypatch: pytest.MonkeyPatch) -> None:
    init(*MEMBERS)
    monkeypatch.delenv(client_folder.VARIABLE, raising=False)
    monkeypatch.chdir(CLUSTER / "node1")
    assert client_folder.find("", warn=pytest.fail) is not None


@pytest.mark.parametrize(
    ("command", "advice"),
    [
        ("renew", "This revokes nothing"),
        ("renew", "delete each copied folder"),
        ("add node4=10.0.0.4", "systemctl restart pyetcd"),
        ("client app", "Endpoints: https://10.0.0.1:2379,"),
    ],
)
def test_output_says_what_remains_to_be_done(
    capsys: pytest.CaptureFixture[str], command: str, advice: str
) -> None:
    init(*MEMBERS)
    capsys.readouterr()
    init(*command.split())
    assert advice in capsys.readouterr().out


def test_printed_commands_quote_paths(capsys: pytest.CaptureFixture[str]) -> None:
    directory = "my $cluster; x"
    init("a=10.0.0.1", "--dir", directory)
    lines = capsys.readouterr().out.splitlines()
    commands = [shlex.split(line) for line in lines if line.startswith("  ")]
    assert ["scp", "-r", f"{directory}/a", f"{directory}/pyetcd.tar.gz", "10.0.0.1:"] in commands
    assert ["cd", f"{directory}/admin"] in commands


@pytest.mark.parametrize(("directory", "printed"), [("-x", "./-x"), ("a:b", "./a:b"), ("x", "x")])
def test_printed_paths_cannot_be_mistaken_for_flags_or_remote_paths(
    capsys: pytest.CaptureFixture[str], directory: str, printed: str
) -> None:
    init("a=10.0.0.1", f"--dir={directory}")
    assert f"scp -r {printed}/a " in capsys.readouterr().out


def test_absolute_path_with_a_colon_is_printed_unchanged(
    capsys: pytest.CaptureFixture[str],
) -> None:
    directory = Path("a:b").resolve()
    init("a=10.0.0.1", f"--dir={directory}")
    assert f"scp -r {directory}/a " in capsys.readouterr().out


@pytest.mark.parametrize(("count", "warns"), [(1, True), (3, False), (4, True)])
def test_cluster_size_with_poor_fault_tolerance_is_pointed_out(
    capsys: pytest.CaptureFixture[str], count: int, warns: bool
) -> None:
    init(*(f"node{number}=10.0.0.{number}" for number in range(1, count + 1)))
    assert ("Failures tolerated" in capsys.readouterr().out) == warns


@pytest.mark.skipif(not shutil.which("git"), reason="needs git")
def test_git_ignores_every_written_file() -> None:
    subprocess.run(["git", "init", "-q"], check=True)
    init(*MEMBERS)
    init("client", "app")
    Path("notes").touch()
    untracked = ["git", "ls-files", "--others", "--exclude-per-directory=.gitignore"]
    assert subprocess.check_output(untracked, text=True) == "notes\n"


def test_renewal_extends_an_expiring_ca_without_breaking_trust(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with monkeypatch.context() as patch:
        patch.setattr(authority, "CA_LIFETIME", timedelta(days=10))
        init(*MEMBERS)
    old = Path("old")
    (CLUSTER / "node2").rename(old)
    init("renew")
    for name in ("ca.pem", "peer-ca.pem"):
        ca = x509.load_pem_x509_certificate((ADMIN / name).read_bytes())
        assert ca.not_valid_after_utc > datetime.now(UTC) + authority.LIFETIME
    for ca_file in (old / "ca.pem", ADMIN / "ca.pem"):
        handshake(CLUSTER / "node1/server", "10.0.0.1", old / "client", ca_file)


def test_unwritable_home_directory_fails_with_advice(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "config").touch()
    init(*MEMBERS)
    assert f"export PYETCDCTL_DIR={ADMIN.resolve()}" in capsys.readouterr().out
