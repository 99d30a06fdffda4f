"""Every connection of every kind of command uses the certificates and the login of the flags."""

import re
import ssl
from contextlib import closing
from unittest import mock

import pytest

from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import BadSetting
from pyetcd.ctl.local_ui.server import LocalServer
from pyetcd.ctl.main import run
from pyetcd.ctl.settings import Failed
from pyetcd.ctl.v3.check import LOADS, Load
from pyetcd.proxy.forwarding import Relay
from pyetcd.testing import Server
from pyetcd.testing.certificates import Authority, certificates
from tests.pyetcd.proxy.proxies import LIMITS

pytestmark = pytest.mark.slow

# One command for each place that creates a client, by the value of ETCDCTL_API
PUBLIC = [("3", "downgrade status"), ("2", "cluster-health")]
RESTRICTED = [
    *(
        ("3", line)
        for line in ("put k v", "lock job true", "snapshot save file", "ui --no-browser")
    ),
    *(("3", line) for line in ("defrag", "defrag --cluster", "check datascale --auto-defrag")),
    ("3", "move-leader {id:x}"),
    ("3", "mirror --once --prefix=a/ --dest-prefix=b/ {url} {destination}"),
    *(("2", line) for line in ("ls empty", "--no-sync set k v", "user add u:p")),
]


@pytest.fixture(scope="module")
def clients(tmp_path_factory) -> Authority:
    return Authority(tmp_path_factory.mktemp("clients"))


@pytest.fixture(scope="module")
def identity(clients) -> str:
    """The flags for a client certificate, whose user may do nothing."""
    return "--cert={} --key={}".format(*clients.issue("nobody"))


@pytest.fixture(scope="module")
def secured(clients, identity):
    flags = "--client-cert-auth", f"--trusted-ca-file={clients.path}", "--bcrypt-cost=4"
    with Server(*flags, tls=True) as server, pytest.MonkeyPatch.context() as patch:
        for api, lines in (
            ("2", ["mkdir empty", "role add guest", "user add root:pw", "auth enable"]),
            ("3", ["user add root:pw", "auth enable"]),
        ):
            patch.setenv("ETCDCTL_API", api)
            for line in lines:
                words = f"--endpoints={server.url} --cacert={server.ca_file} {identity} {line}"
                assert run(words.split()) == 0
        patch.undo()
        yield server


@pytest.fixture
def ctl(secured, clients, identity, monkeypatch, tmp_path):
    start = LocalServer.start

    async def write_and_exit(server, port):
        base = (await start(server, port)).removesuffix("/ui/")
        url = f"{base}/members/{secured.url.encode().hex()}/v3/kv/put"
        browser = Relay(LIMITS)
        with closing(await browser.send("POST", url, (), b'{"key": "aw=="}')) as response:
            await browser.close()
            raise Failed(response.status != 200)

    def command(api: str, line: str, flags: str) -> int:
        monkeypatch.setenv("ETCDCTL_API", api)
        destination = f" {identity} {flags}".replace(" --", " --dest-")
        line = line.format(id=secured.member_id, url=secured.url, destination=destination)
        timeouts = "--dial-timeout=1m --command-timeout=1m"
        return run(f"--endpoints={secured.url} {timeouts} {identity} {flags} {line}".split())

    monkeypatch.chdir(tmp_path)
    # A snapshot that seems to lack the v2 data is fetched again, on another connection.
    monkeypatch.setattr("pyetcd.backup.backup.EXTRA", b"missing")
    monkeypatch.setattr(LocalServer, "start", write_and_exit)
    monkeypatch.setitem(LOADS, "s", Load(clients=1, writes_per_second=1, keys=1))
    # Replace the system's CAs, which are slow to load.
    monkeypatch.setenv("SSL_CERT_FILE", clients.path)
    return command


@pytest.fixture
def handshakes(monkeypatch) -> list[tuple]:
    """Record whom each outgoing connection trusts."""
    recorded = []

    def recording(wrap):
        def record(context, *arguments, **options):
            if options.get("server_hostname"):
                recorded.append(
                    (context.verify_mode, context.check_hostname, context.get_ca_certs())
                )
            return wrap(context, *arguments, **options)

        return record

    for name in ("wrap_socket", "wrap_bio"):
        monkeypatch.setattr(ssl.SSLContext, name, recording(getattr(ssl.SSLContext, name)))
    return recorded


@pytest.mark.parametrize(("api", "line"), PUBLIC + RESTRICTED)
def test_command_verifies_the_server_and_logs_in(secured, ctl, handshakes, api, line):
    assert ctl(api, line, f"--cacert={secured.ca_file} --user=root --password=pw") == 0
    strict = ssl.CERT_REQUIRED, True, certificates().context().get_ca_certs()
    assert handshakes == [strict] * max(len(handshakes), 1)


@pytest.mark.parametrize(("api", "line"), [("3", "put k v"), ("2", "set k v")])
def test_server_of_an_unknown_ca_is_accepted_only_on_request(secured, ctl, clients, api, line):
    for trust in ("", f"--cacert={clients.path}", "--insecure-transport --insecure-discovery"):
        assert ctl(api, line, f"--user=root:pw {trust}") != 0
    assert ctl(api, line, "--user=root:pw --insecure-skip-tls-verify=false") != 0
    assert ctl(api, line, "--user=root:pw --insecure-skip-tls-verify") == 0
    assert ctl(api, line, "--insecure-skip-tls-verify") != 0


def test_destination_of_a_mirror_inherits_neither_trust_nor_certificate(secured, ctl, identity):
    mirror = "mirror --once --prefix=a/ --dest-prefix=b/ {url} --dest-user=root:pw"
    own_identity = f" {identity}".replace(" --", " --dest-")
    for trust in ("--insecure-skip-tls-verify", f"--cacert={secured.ca_file}"):
        for own in (own_identity, f"--dest-cacert={secured.ca_file}"):
            assert ctl("3", f"{mirror} {own}", f"--user=root:pw {trust}") == 1


@pytest.mark.parametrize("line", ["put k v", "lock job true", "set k v"])
def test_password_is_not_sent_without_tls_if_a_ca_is_given(etcd, monkeypatch, capsys, line):
    monkeypatch.delenv("ETCDCTL_API")
    flags = [f"--endpoints={etcd.url}", f"--cacert={certificates().ca_file}"]
    assert run([*flags, "--user=root:pw", *line.split()]) != 0
    assert "https" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("put k v", {"connect_seconds": 30, "timeout_seconds": 40, "default_scheme": "http"}),
        ("set k v", {"timeout_seconds": 30}),
    ],
)
def test_default_endpoint_gets_the_flags_too(etcd, monkeypatch, capsys, line, expected):
    monkeypatch.delenv("ETCDCTL_API")
    for api in ("v2", "v3"):
        monkeypatch.setattr(f"pyetcd.ctl.{api}.connection.DEFAULT_ENDPOINTS", (etcd.url,))
    monkeypatch.setattr("pyetcd.client.client_folder.find", lambda *_: None)
    with mock.patch.object(
        Endpoints, "__init__", autospec=True, side_effect=Endpoints.__init__
    ) as created:
        assert run(["--debug", "--dial-timeout=30s", "--command-timeout=40s", *line.split()]) == 0
    assert expected.items() <= created.call_args_list[0].kwargs.items()
    assert re.search("curl .*/(v2/keys/k|v3/kv/put)", capsys.readouterr().err)


def test_failed_discovery_does_not_fall_back_to_other_endpoints(etcd, monkeypatch):
    monkeypatch.delenv("ETCDCTL_API")
    monkeypatch.setattr(
        "pyetcd.client.settings.discover", mock.Mock(side_effect=BadSetting("no records"))
    )
    flags = [f"--endpoints={etcd.url}", "--discovery-srv=example.invalid"]
    assert [run([*flags, verb, "k", "v"]) for verb in ("put", "set")] == [128, 1]
