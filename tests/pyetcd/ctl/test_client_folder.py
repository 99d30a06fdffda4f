"""pyetcdctl connects without flags through a client folder, but only through a trusted one."""

import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from pyetcd.client import Client, Unavailable, client_folder
from pyetcd.client.client_folder import CA, ENDPOINTS, KEY, VARIABLE
from pyetcd.client.environment import read_settings
from pyetcd.client.errors import BadSetting
from pyetcd.client.settings import ConnectionSettings
from pyetcd.ctl.main import run
from pyetcd.ctl.settings import Failed, Settings, with_client_folder
from pyetcd.testing import Server

URLS = "https://10.0.0.1:2379,https://10.0.0.2:2379"
NO_FLAGS = Settings()


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A trusted folder, which is the current directory."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.delenv(VARIABLE, raising=False)
    monkeypatch.setattr(client_folder, "SYSTEM_FOLDER", str(tmp_path / "system"))
    path = tmp_path / "admin"
    path.mkdir()
    for name, text in ((ENDPOINTS, f"{URLS}\n"), (CA, "ca"), (KEY, "key")):
        (path / name).write_text(text)
    client_folder.trust(str(path))
    monkeypatch.chdir(path)
    return path


def complete(settings: Settings) -> Settings:
    return with_client_folder(settings, warn=pytest.fail)


@pytest.mark.parametrize(
    "endpoints",
    [
        *("", "10.0.0.2", "10.0.0.2:2379", "https://10.0.0.2:2379/"),
        *("https://10.0.0.2:2379/ui/#/keys", "10.0.0.2/ui"),
    ],
)
def test_folder_supplies_what_the_flags_omit(folder: Path, endpoints: str) -> None:
    found = complete(Settings(endpoints=endpoints))
    assert (found.endpoints, found.key) == (endpoints or URLS, str(folder / KEY))
    assert (found.cacert, found.cert) == (str(folder / CA), str(folder / "client.pem"))


@pytest.mark.parametrize(
    "given",
    [
        Settings(endpoints="127.0.0.1:2379"),
        Settings(endpoints="10.0.0.1:2379,10.0.0.9:2379"),
        Settings(endpoints="http://10.0.0.1:2379"),
        Settings(endpoints="https://10.0.0.1"),
        Settings(endpoints="10.0.0.1:2380"),
        Settings(endpoints="https://10.0.0.9:2379/10.0.0.1:2379"),
        Settings(endpoints="https://10.0.0.1:2379@10.0.0.9:2379/ui"),
        Settings(discovery_srv="example.com"),
        Settings(cacert="other.pem"),
        Settings(cert="other.pem", key="other-key.pem"),
        Settings(cert="other.pem"),
        Settings(key="other-key.pem"),
        Settings(insecure_skip_tls_verify=True),
    ],
)
def test_flags_for_another_cluster_are_left_alone(given: Settings) -> None:
    found = complete(given)
    assert vars(found) == {**vars(given), "tls_hint": found.tls_hint}
    assert bool(found.tls_hint) == bool(given.endpoints)


@pytest.mark.slow
def test_only_tls_errors_name_a_folder_that_was_skipped(
    folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    def errors_for(url: str) -> Iterator[str]:
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", url)
        with Client.from_environment() as client, pytest.raises(Unavailable) as raised:
            client.get("k")
        yield str(raised.value)
        for command in ("get k", "lock l", "health", "endpoint status", "ls"):
            assert run(command.split())
            yield capsys.readouterr().err

    monkeypatch.delenv("ETCDCTL_API", raising=False)
    monkeypatch.setenv(VARIABLE, "")
    hint = f"\nthe client folder {folder} was skipped, because it is only for {URLS}; use those"
    with Server(tls=True) as server:
        for url in (server.url, server.url.removeprefix("https://")):
            for text in errors_for(url):
                assert hint in text
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", server.url)
    with Client.from_environment() as client, pytest.raises(Unavailable, match=r"refused$"):
        client.get("k")


@pytest.mark.parametrize("chosen", [VARIABLE, "the current directory"])
@pytest.mark.parametrize(
    "variables",
    [
        "ENDPOINTS=127.0.0.1:1",
        "PEERS=10.0.0.1:2379,127.0.0.1:1",
        "ENDPOINTS=http://127.0.0.1:1 CACERT=ca.pem",
        "ENDPOINTS=127.0.0.1:1 CACERT=client-key.pem",
        "ENDPOINTS=127.0.0.1:1 CACERT=ca.pem INSECURE_SKIP_TLS_VERIFY=true",
        "DISCOVERY_SRV=example.invalid",
        "CACERT=client-key.pem",
    ],
)
def test_variable_that_contradicts_the_folder_is_an_error(
    folder: Path, monkeypatch: pytest.MonkeyPatch, chosen: str, variables: str
) -> None:
    for variable in variables.split():
        monkeypatch.setenv(*f"ETCDCTL_{variable}".split("="))
    if chosen == VARIABLE:
        monkeypatch.setenv(VARIABLE, str(folder))
    settings = read_settings(ConnectionSettings())
    with pytest.raises(BadSetting, match=f"ETCDCTL_{variables.split('=')[0]} contradicts {chosen}"):
        settings.with_client_folder(pytest.fail)
    monkeypatch.setenv(VARIABLE, "")
    assert settings.with_client_folder(pytest.fail).endpoints == settings.endpoints


@pytest.mark.parametrize(("endpoints", "cacert"), [("10.0.0.2", ""), ("balancer:443", "../copy")])
def test_variable_may_name_an_address_of_the_folders_cluster(
    folder: Path, monkeypatch: pytest.MonkeyPatch, endpoints: str, cacert: str
) -> None:
    shutil.copy(CA, "../copy")
    monkeypatch.setenv(VARIABLE, str(folder))
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", endpoints)
    monkeypatch.setenv("ETCDCTL_CACERT", cacert)
    settings = read_settings(ConnectionSettings()).with_client_folder(pytest.fail)
    assert settings.endpoints == endpoints


def test_only_the_flag_overrides_the_folder(
    etcd: Server, folder: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv(VARIABLE, str(folder))
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", etcd.url)
    monkeypatch.delenv("ETCDCTL_API", raising=False)
    assert run(["put", "k", "v"]) == 1
    assert f"ETCDCTL_ENDPOINTS contradicts {VARIABLE}" in capsys.readouterr().err
    assert etcd.client.get("k") is None
    assert run(["--endpoints", etcd.url, "put", "k", "v"]) == 0
    assert run(["put", "k", "v", "--endpoints", etcd.url]) == 0


@pytest.mark.parametrize("planted", [ENDPOINTS, CA, KEY, "link"])
def test_planted_files_are_ignored_until_the_user_opts_in(
    folder: Path, monkeypatch: pytest.MonkeyPatch, planted: str
) -> None:
    copy = shutil.copytree(folder, folder.with_name("download"))
    monkeypatch.chdir(copy)
    given = Settings(user="root:secret")
    assert complete(given).endpoints == URLS
    if planted == "link":
        (copy / KEY).unlink()
        (copy / KEY).symlink_to(folder / KEY)
    else:
        (copy / planted).write_text("https://10.0.0.9:2379")
    warnings: list[str] = []
    assert with_client_folder(given, warnings.append) is given
    assert VARIABLE in warnings[0]
    monkeypatch.setenv(VARIABLE, str(copy))
    assert complete(given).key == str(copy / KEY)


def test_planted_pipe_does_not_block_the_command(folder: Path) -> None:
    (folder / CA).unlink()
    os.mkfifo(folder / CA)
    assert with_client_folder(NO_FLAGS, lambda _: None) is NO_FLAGS


def test_folder_cannot_mark_itself_as_trusted(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (folder.parent / "config").rename(folder / "config")
    monkeypatch.setenv("XDG_CONFIG_HOME", "config")
    monkeypatch.setenv("HOME", str(folder.parent))
    assert with_client_folder(NO_FLAGS, lambda _: None) is NO_FLAGS


def test_system_wide_folder_applies_in_any_other_directory(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(folder.parent)
    assert complete(NO_FLAGS) is NO_FLAGS
    system = shutil.copytree(folder, Path(client_folder.SYSTEM_FOLDER))
    assert complete(Settings()).key == str(system / KEY)
    monkeypatch.chdir(folder)
    assert complete(Settings()).key == str(folder / KEY)


def test_only_an_unreadable_system_wide_key_suggests_sudo(
    folder: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (folder / "client.pem").touch()
    shutil.copytree(folder, client_folder.SYSTEM_FOLDER)
    monkeypatch.chdir(folder.parent)
    with pytest.raises(BadSetting, match=CA):  # The file is read, but holds no certificate.
        complete(Settings()).create_tls_context()
    monkeypatch.setattr("os.access", lambda *_: False)  # The tests may run as root.
    with pytest.raises(BadSetting, match=r"other\.pem"):
        Settings(cacert="other.pem").create_tls_context()
    with pytest.raises(BadSetting, match="use sudo, or pass --endpoints"):
        complete(Settings()).create_tls_context()


@pytest.mark.parametrize("content", [None, "", "http://10.0.0.1:2379", f"{URLS},http://a"])
def test_unusable_folder_is_an_error(
    folder: Path, monkeypatch: pytest.MonkeyPatch, content: str | None
) -> None:
    monkeypatch.setenv(VARIABLE, str(folder))
    (folder / ENDPOINTS).unlink()
    if content is not None:
        (folder / ENDPOINTS).write_text(content)
    with pytest.raises(Failed, match=ENDPOINTS):
        complete(Settings())


def test_only_a_missing_certificate_of_a_folder_comes_with_advice(folder: Path) -> None:
    with pytest.raises(BadSetting, match=r"client\.pem does not exist; .*`pyetcd apply`"):
        Client.from_environment()
    (folder / "client.pem").write_text("damaged")
    for path in (folder / "client.pem", folder / "other.pem", folder.parent / "client.pem"):
        with pytest.raises(BadSetting, match="cannot use the certificate"):
            Settings(cert=str(path), key=KEY).create_tls_context()


def test_variable_outranks_the_current_directory(folder: Path, monkeypatch) -> None:
    other = shutil.copytree(folder, folder.with_name("other"))
    monkeypatch.setenv(VARIABLE, str(other))
    assert complete(NO_FLAGS).key == str(other / KEY)


def test_trust_is_recorded_privately_and_only_in_an_absolute_home(folder: Path, monkeypatch):
    monkeypatch.delenv("XDG_CONFIG_HOME")
    monkeypatch.setenv("HOME", "home")
    with pytest.raises(OSError, match="no home directory"):
        client_folder.trust(str(folder))
    monkeypatch.setenv("HOME", str(folder.parent))
    for _ in range(2):
        client_folder.trust(str(folder))
    assert complete(NO_FLAGS).endpoints == URLS
    assert (folder.parent / ".config/pyetcd/trusted").stat().st_mode & 0o077 == 0


@pytest.mark.parametrize("host", ["[::1]", "1", "name"])
def test_any_host_without_a_port_means_the_client_port(folder: Path, host: str) -> None:
    (folder / ENDPOINTS).write_text(f"https://{host}:2379")
    client_folder.trust(str(folder))
    assert complete(Settings(endpoints=host)).key == str(folder / KEY)
