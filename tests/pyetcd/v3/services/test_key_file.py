"""The member parses the web UI's files in steps, within limits."""

import pytest

from pyetcd.protocol.messages.key_file import ParseFileRequest
from pyetcd.v3.services import key_file
from tests.pyetcd.server.cluster import SimulatedCluster
from tests.pyetcd.v3.services.clients import Client

CONTENT = b"".join(b"k%d: v\n" % number for number in range(1000))


@pytest.fixture
def client() -> Client:
    cluster = SimulatedCluster(1)
    return Client(cluster, cluster.leader)


def test_file_is_parsed_in_steps_that_are_charged_to_its_client(client, monkeypatch) -> None:
    charges: list[int] = []
    monkeypatch.setattr(key_file, "charge_work", lambda _, size: charges.append(size))
    response = client.ask("KeyFile.Parse", ParseFileRequest(CONTENT, prefix=b"/qa"))
    assert [kv.key for kv in response.kvs] == [b"/qa/k%d" % number for number in range(1000)]
    assert len(charges) > 10


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"a: 1\na: 2", "line 2: "),
        (b" " * (key_file.MAX_FILE_BYTES + 1), "larger than 1536 KiB; use pyetcdctl"),
        (CONTENT, "more than 999 keys; use pyetcdctl"),
        (b'a: "%s"' % (b"\\L" * 600_000), '"a" is larger than --max-request-bytes'),
    ],
    ids=["invalid", "large file", "many keys", "large value"],
)
def test_invalid_file_is_rejected(client, monkeypatch, content: bytes, reason: str) -> None:
    monkeypatch.setattr(key_file, "MAX_KEYS", 999)
    assert reason in str(client.ask("KeyFile.Parse", ParseFileRequest(content)))


@pytest.mark.parametrize("name", [".env", "app.toml"])
def test_formats_whose_parsers_cannot_pause_have_a_lower_limit(client, name: str) -> None:
    large = ParseFileRequest(b"a=1" + b" " * (32 << 10), name=name)
    assert "larger than 32 KiB; use pyetcdctl" in str(client.ask("KeyFile.Parse", large))
    assert client.ask("KeyFile.Parse", ParseFileRequest(b"a=1", name=name)).kvs[0].value == b"1"


def test_response_names_the_lists_with_their_prefix(client) -> None:
    response = client.ask("KeyFile.Parse", ParseFileRequest(b"a: [1]\nb: {c: []}", prefix=b"/qa"))
    assert response.lists == [b"/qa/a", b"/qa/b/c"]
