"""`from_environment` connects and logs in as pyetcdctl does."""

import os
import subprocess
import sys
from itertools import product
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from pyetcd.client import AsyncClient, Client, Refused, client_folder
from pyetcd.client.endpoints import Ranked
from pyetcd.client.environment import read_settings
from pyetcd.client.errors import BadSetting
from pyetcd.client.settings import ConnectionSettings
from pyetcd.ctl.main import pyetcdctl
from pyetcd.testing import Server

DEFAULTS = ConnectionSettings(command_timeout=5)
FLAGS = [flag for flag in pyetcdctl.params if flag.name in vars(DEFAULTS)]


@pytest.fixture(autouse=True)
def environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Hide the variables and client folders of whoever runs the tests."""
    for name in [*os.environ]:
        if name.startswith(("ETCDCTL_", "PYETCDCTL_")):
            monkeypatch.delenv(name)
    monkeypatch.setattr(client_folder, "SYSTEM_FOLDER", str(tmp_path / "system"))
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.chdir(tmp_path)


def assert_same_settings() -> None:
    flags = pyetcdctl.make_context("pyetcdctl", ["get"]).params
    flags |= {"tls_hint": "", "flags": frozenset()}
    assert vars(read_settings(DEFAULTS)) == {name: flags[name] for name in vars(DEFAULTS)}


@pytest.mark.parametrize("flag", FLAGS, ids=lambda flag: flag.name)
def test_variables_have_the_same_names_order_and_syntax_as_in_pyetcdctl(flag, monkeypatch) -> None:
    texts = {
        str: ["a:1, b:2", "a:1 b:2\n", " ", "x"],
        bool: ["true", "False", "1", "0", "t", "f", "y", "n", "YES", "no", "on", " off "],
        int: ["0", "1m30s", "500ms", "1d"],
    }[type(getattr(DEFAULTS, flag.name))]
    assert_same_settings()
    # Each variable is set while the ones that rank lower have another value.
    for variable in reversed(flag.envvar):
        for text in ["", *texts]:
            monkeypatch.setenv(variable, text)
            assert_same_settings()


@pytest.mark.parametrize(
    ("variable", "text", "message"),
    [
        ("ETCDCTL_USER", "ann", "the user ann has no password; set ETCDCTL_PASSWORD"),
        ("ETCDCTL_TOTAL_TIMEOUT", "5", "ETCDCTL_TOTAL_TIMEOUT='5': expected a duration"),
        ("ETCDCTL_COMMAND_TIMEOUT", "-1s", "expected a duration"),
        ("ETCDCTL_INSECURE_TRANSPORT", "flase", "='flase': expected true or false"),
        ("ETCDCTL_CACERT", "missing.pem", "cannot use the CA file missing.pem"),
        ("PYETCDCTL_DIR", "missing", "set PYETCDCTL_DIR to a client folder"),
    ],
)
def test_invalid_variable_is_reported(monkeypatch, variable: str, text: str, message: str) -> None:
    monkeypatch.setenv(variable, text)
    with pytest.raises(BadSetting, match=message):
        AsyncClient.from_environment()


@pytest.mark.parametrize("flag", ["cacert", "cert", "key"])
def test_any_tls_file_makes_https_the_default(flag: str) -> None:
    assert ConnectionSettings(**{flag: "file.pem"}).default_scheme == "https"


@pytest.mark.parametrize(
    ("user", "password", "expected"),
    [("a:b:c", "", ("a", "b:c")), ("a:b", "c", ("a:b", "c")), ("a", "c", ("a", "c"))],
)
def test_user_is_split_at_a_colon_only_without_a_password(
    user: str, password: str, expected: tuple[str, str]
) -> None:
    settings = ConnectionSettings(user=user, password=password)
    assert (settings.given_user, settings.has_password) == (expected, True)


@pytest.mark.parametrize("skips", [False, True])
@pytest.mark.parametrize("url", ["http://127.0.0.1:1", "https://127.0.0.1:1"])
def test_skipping_verification_applies_only_to_https_endpoints(skips: bool, url: str) -> None:
    context = ConnectionSettings(insecure_skip_tls_verify=skips).find_tls([url], "ann")
    assert (context is not None) == (skips and url.startswith("https"))


def test_untrusted_current_directory_is_ignored_with_a_warning() -> None:
    Path(client_folder.ENDPOINTS).write_text("https://10.0.0.9:2379")
    with pytest.warns(RuntimeWarning, match="your own pyetcd init did not write") as warnings:
        assert repr(AsyncClient.from_environment()) == "<AsyncClient http://127.0.0.1:2379>"
    assert warnings[0].filename == __file__


def test_variable_overrides_the_timeout(monkeypatch) -> None:
    assert AsyncClient.from_environment(timeout_seconds=1)._endpoints.timeout_seconds == 1
    monkeypatch.setenv("ETCDCTL_COMMAND_TIMEOUT", "2s")
    assert AsyncClient.from_environment(timeout_seconds=1)._endpoints.timeout_seconds == 2


@pytest.mark.asyncio
async def test_dns_discovery_works_inside_an_event_loop(monkeypatch) -> None:
    async def discover(domain: str, *, suffix: str) -> Ranked:
        return Ranked(f"http://{suffix}{number}.{domain}:1" for number in (2, 1))

    monkeypatch.setattr("pyetcd.client.settings.discover", discover)
    monkeypatch.setenv("ETCDCTL_DISCOVERY_SRV", "test")
    monkeypatch.setenv("ETCDCTL_DISCOVERY_SRV_NAME", "a")
    assert repr(AsyncClient.from_environment()).endswith(" http://a2.test:1, http://a1.test:1>")


LATE_DISCOVERY = """
import threading

async def discover(domain, *, suffix):
    return [f"http://a.{domain}:1"]

def work():
    threading.main_thread().join()
    import pyetcd.client.v2
    pyetcd.client.v2.discover = discover
    print(pyetcd.client.AsyncClient.from_environment())

threading.Thread(target=work).start()
"""


@pytest.mark.slow
def test_import_and_dns_discovery_work_after_the_main_thread_has_returned(monkeypatch) -> None:
    monkeypatch.setenv("ETCDCTL_DISCOVERY_SRV", "test")
    command = [sys.executable, "-c", LATE_DISCOVERY]
    done = subprocess.run(command, capture_output=True, text=True, check=True)
    assert "http://a.test:1" in done.stdout, done.stderr


@pytest.mark.parametrize("schemes", [*product(("http", "https"), repeat=2)])
def test_secure_discovery_never_yields_a_plain_endpoint(monkeypatch, schemes) -> None:
    urls = Ranked(f"{scheme}://a.test:{port}" for port, scheme in enumerate(schemes, 1))
    monkeypatch.setattr("pyetcd.client.settings.discover", AsyncMock(return_value=urls))
    settings, warnings = ConnectionSettings(discovery_srv="test", insecure_discovery=False), []
    found = settings.find_endpoints(["default"], warnings.append)
    assert [*found] == [url for url in urls if url.startswith("https")]
    assert len(warnings) == schemes.count("http")


@pytest.mark.slow
@pytest.mark.asyncio
async def test_clients_log_in_with_a_password_or_a_token(monkeypatch) -> None:
    with Server("--bcrypt-cost=4") as server:
        server.client.user_add("root", "se:cret")
        server.client.user_grant_role("root", "root")
        server.client.auth_enable()
        monkeypatch.setenv("ETCDCTL_ENDPOINTS", server.url)
        with Client.from_environment() as client, pytest.raises(Refused, match="name is empty"):
            client.get("k")
        async with AsyncClient(server.url, username="root", password="se:cret") as root:
            await root.put("k", "v")
        for variables in (
            {"ETCDCTL_USER": "root:se:cret"},
            {"ETCDCTL_USER": "root", "ETCDCTL_PASSWORD": "se:cret"},
            {"ETCDCTL_AUTH_JWT_TOKEN": root._endpoints.authorization},
        ):
            with monkeypatch.context() as patch:
                for name, text in variables.items():
                    patch.setenv(name, text)
                with Client.from_environment() as client, client.lock("l"):
                    assert client.get_value("k") == b"v"
                async with AsyncClient.from_environment() as async_client:
                    assert await async_client.get_value("k") == b"v"
