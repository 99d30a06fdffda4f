"""The route that shows slow requests."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from pyetcd.server.requests.slow_requests import Cause, SlowRequest
from pyetcd.testing import Server

PATH = "/v3/maintenance/slow"


def ask(server: Server, path: str, body: object = None, token: str = "") -> dict[str, object]:
    """Return the answer to a POST request; to GET without a body."""
    data = None if body is None else json.dumps(body).encode()
    request = Request(f"http://127.0.0.1:{server.port}{path}", data, {"Authorization": token})
    with urlopen(request) as response:
        answer: dict[str, object] = json.loads(response.read())
        return answer


@pytest.mark.slow
@pytest.mark.every_build
def test_slow_requests_are_shown_to_root_only() -> None:
    # The test's own requests must not be counted on a busy machine.
    with Server("--warning-unary-request-duration=1h", "--warning-apply-duration=1h") as server:
        assert "requests" not in ask(server, PATH)
        slow = server._backend._member.server.pending.slow
        slow.count = 7
        slow.latest += [
            SlowRequest(0, 0.5, "PUT", b"/v2/keys/a", b"", "", Cause.DISK),
            SlowRequest(10**9 * 3 // 2, 0.12345, "Range", b"a", b"b", "h:1", Cause.OTHERS),
        ]
        expected = {
            "requests": [
                {
                    "ended_at": "1970-01-01T00:00:01.500Z",
                    "seconds": 0.123,
                    "kind": "Range",
                    "key": "YQ==",
                    "range_end": "Yg==",
                    "client": "h:1",
                    "waited_for": "other requests",
                },
                {
                    "ended_at": "1970-01-01T00:00:00.000Z",
                    "seconds": 0.5,
                    "kind": "PUT",
                    "key": "L3YyL2tleXMvYQ==",
                    "waited_for": "disk",
                },
            ],
            "count": "7",
        }
        answer = ask(server, PATH, {})
        assert ask(server, PATH) == answer
        assert answer.pop("leaders")[0]["reason"] == "this member has started"
        assert answer == expected
        for name in ("root", "alice"):
            ask(server, "/v3/auth/user/add", {"name": name, "password": "pw"})
        ask(server, "/v3/auth/user/grant", {"user": "root", "role": "root"})
        ask(server, "/v3/auth/enable", {})
        tokens = {}
        for name in ("root", "alice"):
            answer = ask(server, "/v3/auth/authenticate", {"name": name, "password": "pw"})
            tokens[name] = str(answer["token"])
        assert ask(server, PATH, token=tokens["root"])["count"] == "7"
        for token in ("", tokens["alice"]):
            with pytest.raises(HTTPError) as refused:
                ask(server, PATH, token=token)
            refused.value.close()
            assert refused.value.code in (400, 403)
