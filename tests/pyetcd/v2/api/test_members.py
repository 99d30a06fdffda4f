"""`/v2/members` answers as etcd 2.3.8 does."""

import json

import pytest

from pyetcd.http import Route, Router
from pyetcd.protocol.v2_errors import RaftInternal
from pyetcd.server.cluster.membership import (
    IdExists,
    IdNotFound,
    IdRemoved,
    NotEnoughStartedMembers,
    PeerUrlExists,
    TooManyRemoved,
)
from pyetcd.v2.api.members import Members
from tests.pyetcd.fake_server import FIRST, SECOND, THIRD, FakeServer
from tests.support.http import Wire, request

JSON = "Content-Type: application/json"
URLS = b'{"peerURLs":["http://127.0.0.1:7003"]}'
TIMEOUT = RaftInternal("etcdserver: request timed out")


class Client:
    """A client of `/v2/members`."""

    def __init__(self, **changes):
        self.server = FakeServer(**changes)
        members = Members(self.server)
        handlers = {
            b"GET": members.get,
            b"POST": members.post,
            b"PUT": members.put,
            b"DELETE": members.delete,
        }
        self.router = Router([Route(b"/v2/members/", handlers), Route(b"/v2/members", handlers)])

    def begin(self, method, path, body=b"", headers=(JSON,)):
        """Send a request; it may not be answered yet."""
        self.wire = Wire(self.router).send(request(method, path, body, headers))
        self.method = method
        return self

    def answer(self, result):
        """Finish the pending change with this result; return the answer."""
        self.server.waiting.pop()(result)
        return self.response

    @property
    def response(self):
        """The answer, which must have the id of the cluster."""
        (response,) = self.wire.responses(self.method)
        assert response.header("X-Etcd-Cluster-Id") == "c1"
        return response

    def ask(self, *arguments, **keywords):
        """Send a request and return the answer."""
        return self.begin(*arguments, **keywords).response


def message(response):
    """Return the message in the answer, which must have no newline."""
    assert response.header("Content-Type") == "application/json"
    assert not response.body.endswith(b"\n")
    document = json.loads(response.body)
    assert list(document) == ["message"]
    return response.status, document["message"]


# --------------------------------------------------------------------------------------- reading


@pytest.mark.parametrize("path", ["/v2/members", "/v2/members/"])
def test_get_lists_members_by_id(path):
    response = Client().ask("GET", path)
    assert (response.status, response.header("Content-Type")) == (200, "application/json")
    assert response.body.endswith(b"]}\n")
    documents = json.loads(response.body)["members"]
    assert [document["id"] for document in documents] == ["a", "b"]
    assert list(documents[0]) == ["id", "name", "peerURLs", "clientURLs"]


def test_get_leader_shows_the_leading_member():
    response = Client(leader=SECOND.id).ask("GET", "/v2/members/leader")
    assert (response.status, response.body) == (200, SECOND.client_json() + b"\n")


@pytest.mark.parametrize("leader", [0, 0xF00])
def test_get_leader_without_leader_is_503(leader):
    response = Client(leader=leader).ask("GET", "/v2/members/leader")
    assert message(response) == (503, "During election")


@pytest.mark.parametrize("path", ["/v2/members/a", "/v2/members/leader/", "/v2/members/nobody"])
def test_get_single_member_is_404(path):
    assert message(Client().ask("GET", path)) == (404, "Not found")


# ---------------------------------------------------------------------------------------- adding


def test_post_adds_member():
    client = Client().begin("POST", "/v2/members", URLS)
    assert client.wire.sent == b""
    assert client.server.changes == [("add", THIRD.id, THIRD.peer_urls)]
    response = client.answer(None)
    assert (response.status, response.header("Content-Type")) == (201, "application/json")
    assert response.body == THIRD.client_json() + b"\n"
    assert b'"name":""' in response.body
    assert b'"clientURLs":[]' in response.body


@pytest.mark.parametrize("error", [IdExists(0xC), PeerUrlExists(0xC), TooManyRemoved(0xC)])
def test_post_that_conflicts_with_the_membership_is_409(error):
    response = Client().begin("POST", "/v2/members", URLS).answer(error)
    assert message(response) == (409, str(error))


@pytest.mark.parametrize("error", [IdRemoved(0xC), NotEnoughStartedMembers(0xC), TIMEOUT])
def test_post_that_times_out_is_500(error, caplog):
    response = Client().begin("POST", "/v2/members", URLS).answer(error)
    assert message(response) == (500, "Internal Server Error")
    assert str(error) in caplog.text


def test_immediately_rejected_post_gets_a_response():
    client = Client()
    error = NotEnoughStartedMembers(0xC)
    client.server.member_changes.add = lambda _, done, _client: done(error)
    assert message(client.ask("POST", "/v2/members", URLS)) == (500, "Internal Server Error")


@pytest.mark.parametrize(
    ("headers", "shown"),
    [
        ((), ""),
        (("Content-Type: application/json; charset=utf-8",), "application/json; charset=utf-8"),
        (("Content-Type: Application/JSON",), "Application/JSON"),
        (("Content-Type: a<b>é",), "a<b>é"),
    ],
)
def test_post_with_other_content_type_is_415(headers, shown):
    response = Client().ask("POST", "/v2/members", URLS, headers)
    assert message(response) == (415, f"Bad Content-Type {shown}, accept application/json")


@pytest.mark.parametrize(
    ("body", "text"),
    [
        (b"{}", "no valid URLs given"),
        (b"null", "no valid URLs given"),
        (b'{"peerURLs":null}', "no valid URLs given"),
        (b'{"peerURLs":[]}', "no valid URLs given"),
        (b'{"other":["http://a:1"]}', "no valid URLs given"),
        (b'{"peerURLs":["ftp://a:1"]}', "URL scheme must be http or https: ftp://a:1"),
        (b'{"peerURLs":["http://a"]}', 'URL address does not have the form "host:port": http://a'),
        (b'{"peerURLs":["http://a:1/b"]}', "URL must not contain a path: http://a:1/b"),
        (b'{"peerURLs":[null]}', "URL scheme must be http or https: "),
        (
            rb'{"peerURLs":["http://\ud800"]}',
            'URL address does not have the form "host:port": http://\ufffd',
        ),
        (
            b'{"peerURLs":["http://\xff"]}',
            'URL address does not have the form "host:port": http://\ufffd',
        ),
    ],
)
def test_post_with_invalid_urls_is_400(body, text):
    assert message(Client().ask("POST", "/v2/members", body)) == (400, text)


@pytest.mark.parametrize(
    ("body", "text"),
    [
        (b"", "unexpected end of JSON input"),
        (b" \n", "unexpected end of JSON input"),
        (b"{", "unexpected end of JSON input"),
        (b'{"peerURLs":["http://a', "unexpected end of JSON input"),
        (b"[1]", "cannot unmarshal array"),
        (b'"x"', "cannot unmarshal string"),
        (b"true", "cannot unmarshal bool"),
        (b"1", "cannot unmarshal number"),
        (b'{"peerURLs":"http://a:1"}', "cannot unmarshal string"),
        (b'{"peerURLs":{}}', "cannot unmarshal object"),
        (b'{"peerURLs":[1.5]}', "cannot unmarshal number"),
        (b'{"peerURLs":[["http://a:1"]]}', "cannot unmarshal array"),
        (b"{} x", "invalid character 'x' after top-level value"),
        (b'{"peerURLs":["a"],}', "invalid character"),
        (b'\xef\xbb\xbf{"peerURLs":["http://a:1"]}', "invalid character"),
        (b'{"peerURLs":NaN}', "invalid JSON"),
        (b'{"x":' + b"9" * 5_000 + b"}", "invalid JSON"),
        (b"[" * 60_000, "JSON"),
    ],
)
def test_post_with_malformed_body_is_400(body, text):
    status, told = message(Client().ask("POST", "/v2/members", body))
    assert status == 400
    assert text in told


@pytest.mark.parametrize(
    "body",
    [
        b'{"PEERurls":["http://a:1"]}',
        b'{"peerURLs":["http://b:1"],"peerURLs":["http://a:1"]}',
        b' {"peerURLs":["http://a:1"],"name":"x"} \r\n',
    ],
)
def test_post_matches_field_names_as_in_go(body):
    client = Client().begin("POST", "/v2/members", body)
    assert client.server.changes == [("add", THIRD.id, ("http://a:1",))]


def test_post_ignores_rest_of_path():
    client = Client().begin("POST", "/v2/members/x", URLS)
    assert client.answer(None).status == 201


# -------------------------------------------------------------------------------------- removing


def test_delete_removes_member():
    client = Client().begin("DELETE", "/v2/members/b")
    assert client.server.changes == [("remove", 0xB, ())]
    response = client.answer(None)
    assert (response.status, response.body, response.header("Content-Type")) == (204, b"", None)


def test_delete_of_removed_member_is_410():
    response = Client().begin("DELETE", "/v2/members/000B").answer(IdRemoved(0xB))
    assert message(response) == (410, "Member permanently removed: b")


def test_delete_of_unknown_member_is_404():
    response = Client().begin("DELETE", "/v2/members/12").answer(IdNotFound(0x12))
    assert message(response) == (404, "No such member: 12")


@pytest.mark.parametrize("error", [NotEnoughStartedMembers(0xB), TIMEOUT])
def test_delete_that_times_out_is_500(error):
    response = Client().begin("DELETE", "/v2/members/b").answer(error)
    assert message(response) == (500, "Internal Server Error")


BAD_IDS = ["nobody", "11112222333344445", "-1", "0x1", "12/34", "+1", "1_0", "0"]


@pytest.mark.parametrize("method", ["DELETE", "PUT"])
@pytest.mark.parametrize("shown", BAD_IDS)
def test_invalid_id_is_404(method, shown):
    client = Client()
    response = client.ask(method, f"/v2/members/{shown}", URLS if method == "PUT" else b"")
    assert message(response) == (404, f"No such member: {shown}")
    assert client.server.changes == []


def test_id_with_invalid_utf8_is_404():
    response = Client().ask("DELETE", "/v2/members/%FF%3C")
    assert response.body == rb'{"message":"No such member: \ufffd\u003c"}'


@pytest.mark.parametrize("method", ["DELETE", "PUT"])
@pytest.mark.parametrize("path", ["/v2/members", "/v2/members/"])
def test_change_without_id_is_405(method, path):
    response = Client().ask(method, path)
    assert (response.status, response.body) == (405, b"Method Not Allowed\n")
    assert response.header("Allow") is None
    assert response.header("Content-Type") == "text/plain; charset=utf-8"


# -------------------------------------------------------------------------------------- updating


def test_put_updates_peer_urls():
    body = b'{"peerURLs":["http://b:1","http://a:1"]}'
    client = Client().begin("PUT", f"/v2/members/{FIRST.id:x}", body)
    assert client.server.changes == [("update", 0xA, ("http://a:1", "http://b:1"))]
    response = client.answer(None)
    assert (response.status, response.body) == (204, b"")


@pytest.mark.parametrize(
    ("error", "answer"),
    [
        (PeerUrlExists(0xA), (409, "etcdserver: peerURL exists")),
        (IdNotFound(0xA), (404, "No such member: a")),
        (IdRemoved(0xA), (500, "Internal Server Error")),
        (TIMEOUT, (500, "Internal Server Error")),
    ],
)
def test_rejected_put_maps_its_reason_to_a_status(error, answer):
    assert message(Client().begin("PUT", "/v2/members/a", URLS).answer(error)) == answer


def test_put_with_invalid_body_proposes_nothing():
    client = Client()
    assert client.ask("PUT", "/v2/members/a", b"{}", ()).status == 415
    assert client.ask("PUT", "/v2/members/a", b"{}").status == 400
    assert client.server.changes == []
