"""Reports which clients and key prefixes cause the most load. etcd has no such service."""

from collections import defaultdict
from collections.abc import Generator, Iterator, Sequence
from heapq import nlargest
from typing import Final

from pyetcd.base.step_size import StepSize
from pyetcd.protocol.messages.top import FIGURES, TopRequest, TopResponse, TopRow
from pyetcd.protocol.v3_errors import INVALID_ARGUMENT, V3Error
from pyetcd.v3.load import MAX_NAME_LENGTH, Load, Source
from pyetcd.v3.services.keep_alive import KeepAliveService
from pyetcd.v3.services.service import Context
from pyetcd.v3.services.waiting import WaitingService
from pyetcd.v3.services.watch import WatchService
from pyetcd.v3.transport.call import Call

DEFAULT_DEPTH: Final = 2
# The maximum number of top-ranking rows that a response includes for each metric in `FIGURES`
MAX_ROWS: Final = 50
_ITEMS_PER_STEP: Final[StepSize] = 300

_ONE_WATCH: Final = (0, 0, 0, 1, 0)
_ONE_LEASE: Final = (0, 0, 0, 0, 1)


class TopService(WaitingService):
    def __init__(
        self, context: Context, load: Load, watch: WatchService, keep_alive: KeepAliveService
    ) -> None:
        super().__init__(context)
        self._load = load
        self._watch = watch
        self._keep_alive = keep_alive
        load.user_of = self.guard.sender_of

    async def top(self, request: TopRequest, call: Call) -> TopResponse:
        if request.depth < 0:
            raise V3Error(INVALID_ARGUMENT, f"invalid depth {request.depth}: expected 1 or more")
        await self.confirm_caller(request, call)
        members = len(self.server.cluster.members)
        response = TopResponse(member_id=self.server.member_id, members=members)
        await self.in_steps(request, call, self._fill(response, request.depth or DEFAULT_DEPTH))
        return response

    def _fill(self, response: TopResponse, depth: int) -> Iterator[None]:
        clients: dict[tuple[str, str], list[float]] = defaultdict(lambda: [0.0] * len(FIGURES))
        prefixes: dict[bytes, list[float]] = defaultdict(lambda: [0.0] * len(FIGURES))
        requested: dict[tuple[str, str], dict[bytes, float]] = defaultdict(dict)
        for count, ((user, address, key), figures) in enumerate(self._items(), start=1):
            # Ignore the port, because many programs open a new connection for each request.
            client, prefix = (user, address.rpartition(":")[0]), prefix_of(key, depth)
            _add(clients[client], figures)
            if prefix:
                _add(prefixes[prefix], figures)
                requested[client][prefix] = requested[client].get(prefix, 0) + figures[0]
            if count % _ITEMS_PER_STEP == 0:
                yield None
        for client in (yield from _leaders(clients)):
            busiest = max(requested[client], key=requested[client].__getitem__, default=b"")
            response.clients.append(_row(*client, busiest, clients[client]))
        for prefix in (yield from _leaders(prefixes)):
            response.prefixes.append(_row("", "", prefix, prefixes[prefix]))

    def _items(self) -> Iterator[tuple[Source, Sequence[float]]]:
        """Yield each source and its `FIGURES`. Uses copies, as the data changes between steps."""
        for second in [*self._load.seconds]:
            yield from [*second.items()]
        for stream in [*self._watch.streams]:
            user, address = self.guard.sender_of(stream.call), stream.call.remote_address
            for watch in stream.watches():
                yield Source(user, address, watch.request.key), _ONE_WATCH
        for lease_id, (user, address, expiration) in self._keep_alive.holders.copy().items():
            lease = self.store.leases.get(lease_id)
            # A different expiration means that the lease was last renewed through another member.
            if lease is not None and lease.expiration == expiration:
                yield Source(user, address, next(iter(lease.keys), b"")), _ONE_LEASE


def prefix_of(key: bytes, depth: int) -> bytes:
    """Return a key's folder, at most `depth` levels deep, or the key if it is not in a folder."""
    key = key[:MAX_NAME_LENGTH]
    end = 0
    for _ in range(depth):
        if (slash := key.find(b"/", end + 1)) < 0:
            break
        end = slash
    return key[: end + 1] if end else key


def _add(totals: list[float], figures: Sequence[float]) -> None:
    for column, amount in enumerate(figures):
        totals[column] += amount


def _leaders[K](totals: dict[K, list[float]]) -> Generator[None, None, list[K]]:
    """Return the top MAX_ROWS names for each metric, busiest first. Yields between steps."""
    leaders: dict[K, None] = {}
    for column in range(len(FIGURES)):
        amounts = {name: figures[column] for name, figures in totals.items() if figures[column]}
        leaders |= dict.fromkeys(nlargest(MAX_ROWS, amounts, key=amounts.__getitem__))
        yield None
    return sorted(leaders, key=totals.__getitem__, reverse=True)


def _row(user: str, host: str, prefix: bytes, totals: list[float]) -> TopRow:
    requests, received, sent, watches, leases = map(round, totals)
    return TopRow(user, host, prefix, requests, received, sent, watches, leases)
