"""The keys as the web page shows them. etcd has no such service.

The methods answer from the state of this member, so the page works without a leader, too.
"""

from typing import Final

from pyetcd.v3.machine import browse
from pyetcd.v3.messages import Message, Method
from pyetcd.v3.messages.browse import (
    ChildrenRequest,
    ChildrenResponse,
    OutlineResponse,
    SearchRequest,
    SearchResponse,
    UsageRequest,
    UsageResponse,
    Writing,
)
from pyetcd.v3.messages.rpc import RangeRequest, RangeResponse
from pyetcd.v3.services.pagination import divided_listing
from pyetcd.v3.services.service import Service
from pyetcd.v3.transport.call import Call

# Only the JSON gateway offers them.
METHODS: Final = (
    Method(ChildrenRequest, ChildrenResponse, ("/ui/keys/children",), name="Browse.Children"),
    Method(ChildrenRequest, OutlineResponse, ("/ui/keys/outline",), name="Browse.Outline"),
    Method(UsageRequest, UsageResponse, ("/ui/keys/usage",), name="Browse.Usage"),
    Method(SearchRequest, SearchResponse, ("/ui/keys/search",), name="Browse.Search"),
    Method(RangeRequest, RangeResponse, ("/ui/keys/history",), name="Browse.History"),
)


class BrowseService(Service):
    """The methods of the service."""

    def children(self, request: ChildrenRequest, call: Call) -> None:
        """Return the first children of a folder."""
        response = browse.children(self.store.keys, request, self.guard.readable(call))
        call.answer(divided_listing(response, "children"))

    def outline(self, request: ChildrenRequest, call: Call) -> None:
        """Return the places of all children in a folder."""
        readable, response = self.guard.readable(call), OutlineResponse()
        remaining = ChildrenRequest(request.folder, request.start, request.end)

        def step() -> bool:
            remaining.start = browse.outline(self.store.keys, remaining, readable, response)
            return bool(remaining.start)

        self.answer_after(iter(step, False), call, lambda: response)

    def usage(self, request: UsageRequest, call: Call) -> None:
        """Return what takes the space in a folder."""
        usage = browse.Usage(self.guard.readable(call), request.folder)
        steps = iter(lambda: usage.step(self.store.keys), False)
        self.answer_after(steps, call, lambda: usage.response)

    def search(self, request: SearchRequest, call: Call) -> None:
        """Return the keys that contain a text."""
        ranges = self.guard.readable(call).within(b"", b"\0")
        search = browse.Search(
            ranges,
            request.text,
            deleted=request.deleted,
            values=request.values,
            has_lease=lambda id: self.store.leases.get(id) is not None,
        )

        def step() -> bool:
            return search.step(self.store.keys, self.store.compact_revision)

        def respond() -> Message:
            revisions = {it.mod_revision for it in search.found} if request.deleted else ()
            writings = []
            for revision in sorted(revisions, reverse=True):
                time, user = self.guard.state.revision_times.origin_of(revision)
                writings.append(Writing(revision, time, user or ""))
            return divided_listing(SearchResponse(self.header(), search.found, writings), "kvs")

        self.answer_after(iter(step, False), call, respond)

    def history(self, request: RangeRequest, call: Call) -> None:
        """Return the versions of a key without their values, the newest first."""
        store = self.store
        versions = browse.history(store.keys, request.key, store.compact_revision)
        call.answer(divided_listing(RangeResponse(self.header(), versions), "kvs"))
