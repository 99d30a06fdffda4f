"""Keeps a copy of a member, such as a cloned machine, from displacing the original.

A copy has the member's ID, URLs and certificate, so only its address gives it away. A new stream
normally replaces the old one, because the member may have restarted or moved. It is refused only if
the old stream comes from an address of the member's URLs, the new one does not, and the old one
proves to be alive.
"""

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from raft.transport.addresses import is_path, parse_url
from raft.transport.dialing import look_up
from raft.transport.link import PULSES_PER_TICK
from raft.transport.settings import Local
from raft.transport.stream import PeerStream

# How long a copy is reported after its last attempt. It redials about once a second.
REMEMBERED_SECONDS: Final = 10.0


class Copy(NamedTuple):
    """The addresses of two running processes with the same member ID."""

    original_host: str
    copy_host: str


class CopyCheck:
    """Watches the direct incoming streams of one peer."""

    def __init__(self, local: Local) -> None:
        self._local = local
        self._pulse_seconds = local.tuning.tick_seconds / PULSES_PER_TICK
        # The last result for each host name of the peer, which stands in for a slow or failed one
        self._resolved: dict[str, list[str]] = {}
        self._copy: Copy | None = None
        self._forget_at = 0.0

    @property
    def recent(self) -> Copy | None:
        """The copy that was found last, unless it has stopped dialing."""
        is_recent = self._copy and asyncio.get_running_loop().time() < self._forget_at
        return self._copy if is_recent else None

    async def find(
        self, stream: PeerStream, old_host: str, new_host: str, urls: Sequence[str]
    ) -> Copy | None:
        """Return the addresses if `new_host` has a copy of the member that sends on `stream`."""
        if new_host == old_host or not stream.is_lively:
            return None
        addresses = await self._addresses(urls)
        if _without_zone(new_host) in addresses or _without_zone(old_host) not in addresses:
            return None
        # DNS may not know yet that the member has moved, in which case the old stream stays silent.
        reads = stream.read_count
        while stream.read_count == reads:
            if not stream.is_lively:
                return None
            await asyncio.sleep(self._pulse_seconds)
        self._copy = Copy(old_host, new_host)
        self._forget_at = asyncio.get_running_loop().time() + REMEMBERED_SECONDS
        return self._copy

    async def _addresses(self, urls: Sequence[str]) -> set[str]:
        names = set()
        for url in urls:
            with suppress(ValueError):
                names.add(parse_url(url)[0])
        # A lookup that takes longer still helps with the copy's next attempt.
        if lookups := [self._local.spawn(self._look_up(name)) for name in names]:
            await asyncio.wait(lookups, timeout=self._pulse_seconds)
        return {_without_zone(found) for name in names for found in self._resolved.get(name, ())}

    async def _look_up(self, name: str) -> None:
        with suppress(OSError, ValueError):
            async with asyncio.timeout(self._local.tuning.dial_seconds):
                self._resolved[name] = [] if is_path(name) else await look_up(name)


def _without_zone(address: str) -> str:
    return address.partition("%")[0]
