"""`Members` lists and changes the members of the cluster."""

from collections.abc import Iterable
from typing import Final

from pyetcd.client.endpoints import Endpoints
from pyetcd.client.errors import Refused
from pyetcd.client.request import Answer, json_object, listed, reason_in
from pyetcd.client.v2.wire import Member, json_request, list_of, member_from

PATH: Final = "/v2/members"


class Members:
    """Lists and changes the members of the cluster. Available as `Client.members`."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints

    async def list(self) -> tuple[Member, ...]:
        """Return all members of the cluster."""
        answer = await self._send("GET", PATH, None, 200)
        return tuple(member_from(item) for item in list_of(json_object(answer.body), "members"))

    async def leader(self) -> Member:
        """Return the member that is currently the leader."""
        answer = await self._send("GET", f"{PATH}/leader", None, 200)
        return member_from(json_object(answer.body))

    async def add(self, peer_urls: str | Iterable[str]) -> Member:
        """Add a member to the cluster. Call this before starting the new member's process."""
        answer = await self._send("POST", PATH, {"peerURLs": listed(peer_urls)}, 201)
        return member_from(json_object(answer.body))

    async def update(self, member_id: str, peer_urls: str | Iterable[str]) -> None:
        """Change the peer URLs of a member."""
        await self._send("PUT", f"{PATH}/{member_id}", {"peerURLs": listed(peer_urls)}, 204)

    async def remove(self, member_id: str) -> None:
        """Remove a member permanently. Removing it a second time is not an error."""
        await self._send("DELETE", f"{PATH}/{member_id}", None, 204, 410)

    async def _send(self, method: str, path: str, value: object, *expected: int) -> Answer:
        answer = await self._endpoints.send(json_request(method, path, value))
        if answer.status not in expected:
            raise member_refusal(answer)
        return answer


def member_refusal(answer: Answer) -> Refused:
    """Return the exception for a failed request.

    As in etcd's client, the server's message is included only for HTTP 404 and 409, unless the
    endpoint's path may be at fault.
    """
    has_reason = answer.status in (404, 409) or answer.hint
    return Refused(answer.status, reason_in(answer) if has_reason else "")
