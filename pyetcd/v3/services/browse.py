"""Key browsing for the web UI. etcd has no such service.

The methods read this member's local state, so the UI keeps working without a leader.
"""

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.auth import Permission, Type
from pyetcd.protocol.messages.browse import (
    CallerRequest,
    CallerResponse,
    ChildrenRequest,
    OutlineResponse,
    SearchRequest,
    SearchResponse,
    UsageRequest,
    Writing,
)
from pyetcd.protocol.messages.rpc import RangeRequest, RangeResponse
from pyetcd.v3.machine import browse
from pyetcd.v3.services.pagination import divided_listing
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.transport.call import Call


class BrowseService(WaitingService):
    async def caller(self, request: CallerRequest, call: Call) -> Message:
        """Return who the sender is, and which keys it may read and write."""
        user = self.guard.user_of(call)
        access = self.state.auth.access_of(user)
        if not user or access.is_root:
            return CallerResponse(self.header(), user, is_root=True)
        permissions = [
            Permission(kind, *key_range)
            for kind, keys in ((Type.READ, access.readable), (Type.WRITE, access.writable))
            for key_range in keys.within(b"", b"\0")
        ]
        return CallerResponse(self.header(), user, permissions=permissions)

    async def children(self, request: ChildrenRequest, call: Call) -> Message:
        """Return the first page of a folder's children."""
        keys, readable = self.store.keys, self.guard.readable(call)
        if request.previews:
            times = self.state.revision_times
            response = browse.children_with_previews(keys, times, request, readable)
        else:
            response = browse.children(keys, request, readable)
        return divided_listing(response, "children")

    async def outline(self, request: ChildrenRequest, call: Call) -> Message:
        """Return the number of children in a folder, and the key at which each page starts."""
        readable, response = self.guard.readable(call), OutlineResponse()
        remaining = ChildrenRequest(request.folder, request.start, request.end)

        def step() -> bool:
            remaining.start = browse.outline(self.store.keys, remaining, readable, response)
            return bool(remaining.start)

        await self.in_steps(request, call, iter(step, False))
        return response

    async def usage(self, request: UsageRequest, call: Call) -> Message:
        usage = browse.Usage(self.guard.readable(call), request.folder)
        await self.in_steps(request, call, iter(lambda: usage.step(self.store.keys), False))
        return divided_listing(usage.response, "largest")

    async def search(self, request: SearchRequest, call: Call) -> Message:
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

        await self.in_steps(request, call, iter(step, False))
        revisions = {kv.mod_revision for kv in search.found} if request.deleted else ()
        writings = []
        for revision in sorted(revisions, reverse=True):
            time, user = self.state.revision_times.origin_of(revision)
            writings.append(Writing(revision, time, user or ""))
        return divided_listing(SearchResponse(self.header(), search.found, writings), "kvs")

    async def history(self, request: RangeRequest, call: Call) -> Message:
        """Return the versions of a key, newest first and without their values."""
        store = self.store
        versions = browse.history(store.keys, request.key, store.compact_revision)
        return divided_listing(RangeResponse(self.header(), versions), "kvs")
