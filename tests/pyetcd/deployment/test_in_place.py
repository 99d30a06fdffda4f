"""The settings with which `pyetcd start` runs a member. The service tutorial runs such members."""

import shutil
import socket
import stat
import subprocess
import sys
from pathlib import Path

import pytest

from pyetcd.config import ConfigError, ShowAndExit
from pyetcd.deployment import InitError
from pyetcd.deployment.apply.command import main as apply
from pyetcd.deployment.in_place import is_running, prepare
from raft import StorageConfig, lock_storage
from tests.pyetcd.deployment.clusters import CLUSTER, append, contents, init, refusal, running

pytestmark = pytest.mark.usefixtures("empty_directory")


def variables_of(word: str) -> dict[str, str]:
    variables: dict[str, str] = {}
    prepare(word, [], variables)
    return variables


@pytest.mark.slow
def test_all_paths_lead_into_the_folder() -> None:
    init("a=127.0.0.1", "--dir", "my cluster")
    folder = Path("my cluster/a").absolute()
    variables = {"ETCD_DATA_DIR": "/inherited", "ETCD_TRUSTED_CA_FILE": "/inherited"}
    config = prepare("my cluster/a/", [], variables)
    assert config.data_dir == folder / "data/a.etcd"
    assert variables["ETCD_BACKUP_DIR"] == str(folder / "backups")
    paths = [Path(text) for text in variables.values() if text.startswith("/")]
    assert all(path.is_relative_to(folder) for path in paths)
    assert [path for path in paths if not path.exists()] == [config.data_dir]
    assert stat.S_IMODE((folder / "backups").stat().st_mode) == 0o700


@pytest.mark.slow
@pytest.mark.parametrize(
    ("flag", "output"),
    [("--help", "usage: pyetcd"), ("--version", "etcd Version"), ("--nmae=a", "not defined")],
)
def test_flag_that_starts_no_member_writes_nothing(flag: str, output: str) -> None:
    init("a=127.0.0.1")
    paths = {*CLUSTER.rglob("*")}
    command = [sys.executable, "-m", "pyetcd", "start", "cluster/a", flag]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert output in done.stdout + done.stderr
    assert {*CLUSTER.rglob("*")} == paths


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "written", "used"),
    [
        ("ETCD_WAL_DIR", "wal", "{}/data/wal"),
        ("ETCD_DATA_DIR", "memory:", "memory:"),
        ("ETCD_BACKUP_DIR", "s3://bucket/a", "s3://bucket/a"),
        ("ETCD_BACKUP_DIR", '"/var/backups/pyetcd 2"', "/var/backups/pyetcd 2"),
        ("AWS_REGION", "'eu-west-1'", "eu-west-1"),
    ],
)
def test_own_settings_are_read_as_systemd_reads_them(name: str, written: str, used: str) -> None:
    init("a=localhost")
    append(CLUSTER / "a/pyetcd.env", f"{name}={written}\n")
    assert variables_of("cluster/a")[name] == used.format(CLUSTER.absolute() / "a")


def test_missing_backup_directory_outside_the_folder_is_named() -> None:
    backups = Path("backups").absolute()
    assert "Create the backup" not in init("a=127.0.0.1", "--dir=other")
    assert f"Create the backup directory {backups}" in init(
        "a=127.0.0.1", f"--backup-dir={backups}"
    )
    for exists in (False, True):
        notes = [note.text for note in prepare("cluster/a", [], {}).notes]
        assert any(f"{backups} does not exist" in text for text in notes) != exists
        backups.mkdir(exist_ok=True)


def test_name_that_does_not_resolve_is_named(monkeypatch) -> None:
    def fail(*_, **__):
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")

    init("a=localhost")
    monkeypatch.setattr(socket, "getaddrinfo", fail)
    monkeypatch.setattr("pyetcd.deployment.in_place.is_own_address", lambda _: False)
    with pytest.raises(ConfigError, match="cannot resolve localhost"):
        variables_of("cluster/a")


@pytest.mark.sampled
def test_member_of_another_machine_is_refused_until_it_has_moved_here() -> None:
    init("a=192.0.2.1")
    with pytest.raises(ConfigError, match=r"192\.0\.2\.1:2380 is not an address of this machine"):
        variables_of("cluster/a")
    assert not (CLUSTER / "a/backups").exists()
    init("move", "a=127.0.0.1")
    assert variables_of("cluster/a")["ETCD_NAME"] == "a"
    for second, error in (("https://192.0.2.1:2380", "not an address"), ("x", "invalid peer URL")):
        line = f"ETCD_INITIAL_ADVERTISE_PEER_URLS=https://127.0.0.1:2380,{second}\n"
        append(CLUSTER / "a/pyetcd.env", line)
        with pytest.raises(ConfigError, match=error):
            variables_of("cluster/a")


@pytest.mark.slow
def test_init_leaves_the_data_alone() -> None:
    init("a=127.0.0.1", "b=127.0.0.2")
    backups = Path(variables_of("cluster/a")["ETCD_BACKUP_DIR"])
    (backups / "saved").write_bytes(b"keys")
    init("renew")
    init("remove", "a")
    assert list(contents(backups).values()) == [b"keys"]


@pytest.mark.slow
def test_member_keeps_its_certificates_until_it_has_stopped() -> None:
    init("a=127.0.0.1", "b=127.0.0.2", "c=127.0.0.3")
    with running("a"):
        with running("b"):
            assert "b is running; first look up its ID and remove it" in refusal("remove", "b")
            assert "Took c off the member lists" in init("remove", "c")
        assert "Took b off the member lists" in init("remove", "b")


@pytest.mark.sampled
@pytest.mark.parametrize("used", ["first", "second"])
def test_member_runs_if_any_of_its_data_directories_is_in_use(used: str) -> None:
    storages = {name: StorageConfig(Path("a/data", name)) for name in ("first", "second")}
    for storage in storages.values():
        storage.wal_path.mkdir(parents=True)
    with lock_storage(storages[used]):
        assert is_running(Path("a"))
    assert not is_running(Path("a"))


@pytest.mark.slow
def test_member_keeps_its_address_until_it_has_stopped() -> None:
    init("a=127.0.0.1", "b=127.0.0.2")
    with running("a"):
        with running("b"):
            assert "b is running; first look up its ID" in refusal("move", "b=127.0.0.9")
            assert "b is already at" in init("move", "b=127.0.0.2")
        assert "first move it back" in init("move", "b=127.0.0.9")


@pytest.mark.slow
def test_apply_installs_no_second_copy_of_a_running_member(capsys, monkeypatch) -> None:
    init("a=127.0.0.1", "b=127.0.0.2")

    def connect(*_arguments: object, **_options: object) -> None:
        raise InitError("reached SSH")

    monkeypatch.setattr("pyetcd.deployment.apply.command.Connections", connect)
    with running("b"):
        assert apply([]) == 1
    assert "these members run with pyetcd start" in capsys.readouterr().err
    assert apply([]) == 1
    assert "reached SSH" in capsys.readouterr().err


@pytest.mark.sampled
@pytest.mark.parametrize("word", ["", "cluster", "cluster/admin", "--name=a"])
def test_anything_but_a_members_folder_is_refused(word: str) -> None:
    init("a=127.0.0.1")
    with pytest.raises(ConfigError, match="as in pyetcd start cluster/node1"):
        variables_of(word)


@pytest.mark.slow
def test_help_needs_no_folder() -> None:
    with pytest.raises(ShowAndExit, match="usage: pyetcd start"):
        prepare("--help", [], {})


@pytest.mark.slow
def test_revocation_tells_how_it_reaches_members_that_were_installed_by_hand() -> None:
    init("a=127.0.0.1", "--by-hand")
    init("client", "app")
    assert "only once you install their folders" in init("revoke", "app")


@pytest.mark.sampled
@pytest.mark.parametrize("file", ["shared.env", "secrets.env", "members/a.env"])
def test_edit_in_the_administrators_folder_applies_at_the_next_start(file: str) -> None:
    init("a=127.0.0.1")
    append(CLUSTER / "admin" / file, "ETCD_UI=off\nETCD_AUDIT_LOG=\nETCD_MAX_WALS=7\n")
    append(CLUSTER / "a/pyetcd.env", "ETCD_MAX_WALS=8\n")
    before, variables = contents(), variables_of("cluster/a")
    assert (variables["ETCD_UI"], variables["ETCD_MAX_WALS"]) == ("off", "8")
    assert "ETCD_AUDIT_LOG" not in variables
    assert contents() == before
    append(CLUSTER / "admin" / file, "nonsense\n")
    assert "ETCD_UI" not in variables_of("cluster/a")
    assert f"{file}, line" in str(prepare("cluster/a", [], {}).notes[-1])


@pytest.mark.slow
def test_secret_settings_that_a_clone_lacks_stay_in_effect() -> None:
    init("a=127.0.0.1")
    append(CLUSTER / "admin/secrets.env", "ETCD_PEER_CERT_ALLOWED_CN=a\n")
    init("renew")
    (CLUSTER / "admin/secrets.env").unlink()
    assert variables_of("cluster/a")["ETCD_PEER_CERT_ALLOWED_CN"] == "a"


@pytest.mark.slow
def test_folder_runs_without_its_administrator_and_ignores_another_one() -> None:
    init("a=127.0.0.1")
    expected = variables_of("cluster/a")
    (CLUSTER / "admin").rename("elsewhere")
    assert variables_of("cluster/a") == expected
    init("a=127.0.0.2", "--dir", "other")
    Path("other/admin").rename(CLUSTER / "admin")
    assert variables_of("cluster/a") == expected


@pytest.mark.slow
@pytest.mark.parametrize("holder", ["app", "b"])
def test_pulled_revocation_is_reported_until_the_member_has_it(holder: str) -> None:
    def warnings() -> list[bool]:
        outputs = (init("list"), str(prepare("cluster/a", [], {}).notes))
        return ["a still accepts revoked certificates" in output for output in outputs]

    init("a=127.0.0.1", "b=127.0.0.2")
    init("client", "app")
    assert warnings() == [False, False]
    shutil.copytree(CLUSTER / "admin", "other/admin")
    subprocess.run(["git", "init", "-q", "other/admin"], check=True, timeout=30)
    assert "pull this change there" in init("revoke", holder, "--dir", "other")
    for name in ("crl.pem", "peer-crl.pem", "clients.txt", "ledger.jsonl", "state.json"):
        shutil.copy(f"other/admin/{name}", CLUSTER / "admin")
    assert warnings() == [True, True]
    init("renew")
    assert warnings() == [False, False]


@pytest.mark.slow
@pytest.mark.parametrize("host", ["127.0.0.1", "localhost"])
def test_local_members_share_an_address(host: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert "lacks" not in init(f"a={host}", f"b={host}:3379")
    assert f"--peer-urls=https://{host}:4380" in init("add", f"c={host}:4379")
    assert "still has the address" not in init("move", f"b={host}:5379")
    variables = variables_of("cluster/b")
    assert variables["ETCD_LISTEN_CLIENT_URLS"] == f"https://{host}:5379"
    assert variables["ETCD_LISTEN_PEER_URLS"] == f"https://{host}:5380"
    peers = f"a=https://{host}:2380,b=https://{host}:5380,c=https://{host}:4380"
    assert variables["ETCD_INITIAL_CLUSTER"] == peers
    for port in (2378, 2379, 2380):
        assert "its own port and the next one" in refusal("add", f"d={host}:{port}")
    for port in (0, 65535):
        assert "invalid port" in refusal("add", f"d={host}:{port}")
    assert apply(["--source", "missing"]) == 1
    assert "cannot be installed; use pyetcd start" in capsys.readouterr().err


@pytest.mark.slow
def test_missing_loopback_address_is_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("pyetcd.deployment.command.is_own_address", "127.0.0.1".__eq__)
    printed = init("a=127.0.0.1", "b=127.0.0.2")
    assert "this machine lacks 127.0.0.2." in printed
    assert "node2=127.0.0.1:3379" in printed
