"""Sends a full cluster the requests whose cost follows the data, and then restarts it.

Each request runs beside a watch on all keys and a snapshot download, which read slowly at first.
The requests and the watch ask for the previous values.
"""

import itertools
import json
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

import grpc

from pyetcd.protocol.messages import Message
from pyetcd.protocol.messages.history import RevertRequest
from pyetcd.protocol.messages.lease import LeaseGrantRequest, LeaseRevokeRequest
from pyetcd.protocol.messages.rpc import (
    CompactionRequest,
    DeleteRangeRequest,
    PutRequest,
    RangeRequest,
    RangeResponse,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchRequest,
)
from scripts.bench import power_cut
from scripts.bench.http1 import Requests
from scripts.bench.load import Refused, run
from scripts.bench.members import address, peak_bytes
from scripts.harness import memory_limit
from scripts.harness.processes import Cluster, wait_for

HEADINGS: Final = ("keys", "peak when full", "peak memory", "peak memory of a restart", "remarks")

_KEY: Final = b"k/%07x"
_ALL: Final = (b"k/", b"k0")
_BATCH: Final = 128
_LEASE: Final = 1
_LEASE_SECONDS: Final = 20
_REVERTED_KEYS: Final = 100_000
_PATIENCE_SECONDS: Final = 300
_V2_PUT: Final = b"PUT /v2/keys/k/%x/%x?value=v&ttl=86400 HTTP/1.1\r\nHost: bench\r\n\r\n"
PASSING_ERRORS: Final = ("too many requests", "timed out", "leader")


class _Trial:
    """A client of one cluster."""

    def __init__(self, cluster: Cluster, stack: ExitStack) -> None:
        self._cluster = cluster
        self._member = cluster.leader()
        self._stack = stack
        self._channel = self._connect()
        self._readers: dict[str, Iterator[bytes]] = {}
        self.keys = self.peak_when_full = 0
        self.remarks: list[str] = []

    def _connect(self) -> grpc.Channel:
        options = [
            ("grpc.enable_http_proxy", 0),
            ("grpc.max_receive_message_length", -1),
            ("grpc.use_local_subchannel_pool", 1),
        ]
        target = self._member.client_url.removeprefix("http://")
        return self._stack.enter_context(grpc.insecure_channel(target, options))

    def send(self, method: str, request: Message) -> bytes | None:
        """Return the response, or None if there is no space. Repeats after a passing error."""
        call = self._channel.unary_unary(f"/etcdserverpb.{method}")
        while True:
            try:
                return bytes(call(request.encode(), timeout=_PATIENCE_SECONDS))
            except grpc.RpcError as error:
                if "database space exceeded" in str(error):
                    return None
                if not any(text in str(error) for text in PASSING_ERRORS):
                    raise

    def read(self) -> RangeResponse:
        return RangeResponse.decode(
            self.send("KV/Range", RangeRequest(*_ALL, count_only=True)) or b""
        )

    def revision(self) -> int:
        header = self.read().header
        assert header is not None
        return header.revision

    def write(self, first: int, lease: int = 0, name: bytes = _KEY) -> bool:
        """Put a batch of keys, and return whether there was space."""
        puts = [PutRequest(name % number, b"v", lease) for number in range(first, first + _BATCH)]
        txn = TxnRequest(success=[RequestOp(request_put=put) for put in puts])
        return self.send("KV/Txn", txn) is not None

    def fill(self, lease: int = 0) -> None:
        if lease:
            self.send("Lease/LeaseGrant", LeaseGrantRequest(_LEASE_SECONDS, lease))
        while self.write(self.keys, lease):
            self.keys += _BATCH
            if lease and self.keys % (10 * _BATCH) == 0:
                self.post("lease/keepalive", {"ID": lease})
        watch = WatchRequest(WatchCreateRequest(*_ALL, prev_kv=True)).encode()
        events = self._connect().stream_stream("/etcdserverpb.Watch/Watch")(iter([watch]))
        next(events)
        self._readers["the watch"] = itertools.islice(events, 1)
        self._note_full()

    def fill_v2(self) -> None:
        requests = (_V2_PUT % divmod(number, 50) for number in itertools.count())
        clients = [Requests(address(self._member), requests) for _ in range(64)]
        with suppress(Refused):
            run(clients)
        self.keys = sum(client.answers for client in clients)
        self._note_full()

    def _note_full(self) -> None:
        self.peak_when_full = max(map(peak_bytes, self._cluster.members))
        download = self._connect().unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"")
        next(download)
        self._readers["the download"] = download

    def post(self, path: str, body: object) -> bytes:
        return self._member.request(
            "POST", f"/v3/{path}", body=body, seconds=_PATIENCE_SECONDS
        ).body

    def v2(self, method: str, query: str, child: str = "") -> int:
        path = f"/v2/keys/k{child}?{query}"
        return self._member.request(method, path, seconds=_PATIENCE_SECONDS).status

    def disarm(self) -> None:
        for alarm in json.loads(self.post("maintenance/alarm", {})).get("alarms", ()):
            self.post("maintenance/alarm", {**alarm, "action": "DEACTIVATE"})

    def finish(self) -> None:
        """Write again, so that the replay must reuse memory, and then let the readers finish."""
        self.disarm()
        for first in range(0, self.keys // 5, _BATCH):
            if not self.write(first, name=b"new/%07x"):
                self.remarks.append(f"full again after {first} keys")
                break
        for name, reader in self._readers.items():
            try:
                for _ in reader:
                    pass
            except grpc.RpcError:
                self.remarks.append(f"{name} failed")


def _delete(trial: _Trial) -> None:
    trial.fill()
    trial.send("KV/DeleteRange", DeleteRangeRequest(*_ALL, prev_kv=True))


def _revoke(trial: _Trial) -> None:
    trial.fill(_LEASE)
    trial.send("Lease/LeaseRevoke", LeaseRevokeRequest(_LEASE))


def _expire(trial: _Trial) -> None:
    trial.fill(_LEASE)
    time.sleep(_LEASE_SECONDS)
    wait_for(lambda: not trial.read().count, _PATIENCE_SECONDS, "the expiry")


def _compact(trial: _Trial) -> None:
    _delete(trial)
    trial.disarm()
    trial.write(0)
    with suppress(grpc.RpcError):  # The automatic compaction may have been faster.
        trial.send("KV/Compact", CompactionRequest(trial.revision()))


def _revert(trial: _Trial) -> None:
    trial.fill()
    keys, revision = (_KEY % 0, _KEY % min(trial.keys // 2, _REVERTED_KEYS)), trial.revision()
    trial.send("KV/DeleteRange", DeleteRangeRequest(*keys))
    trial.disarm()
    response = json.loads(trial.post("history/revert", RevertRequest(*keys, revision).to_dict()))
    trial.remarks.append(response.get("message") or f"{response['put']} keys restored")


def _delete_v2(trial: _Trial) -> None:
    trial.fill_v2()
    assert trial.v2("DELETE", "recursive=true") == 200


def _expire_v2(trial: _Trial) -> None:
    trial.fill_v2()
    # Setting a TTL needs a little space.
    for directory in range(200):
        trial.v2("DELETE", "recursive=true", f"/{directory:x}")
    trial.disarm()
    assert trial.v2("PUT", "dir=true&prevExist=true&ttl=1") == 200
    wait_for(lambda: trial.v2("HEAD", "") == 404, _PATIENCE_SECONDS, "the expiry")


REQUESTS: Final[dict[str, Callable[[_Trial], None]]] = {
    "deletion": _delete,
    "revocation": _revoke,
    "expiry": _expire,
    "revert": _revert,
    "compaction": _compact,
    "v2-deletion": _delete_v2,
    "v2-expiry": _expire_v2,
}


@contextmanager
def _limited_cluster(mebibytes: int, size: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        cluster = Cluster(Path(directory), size=size)
        for member in cluster.members:
            stack.enter_context(memory_limit.enforced(member, mebibytes))
        yield stack.enter_context(cluster)


def measure(request: str, mebibytes: int, size: int) -> str:
    """Return the cells for `HEADINGS`. Raises RuntimeError if a member is killed."""
    with _limited_cluster(mebibytes, size) as cluster:
        with ExitStack() as stack:
            trial = _Trial(cluster, stack)
            REQUESTS[request](trial)
            trial.finish()
        if not all(member.running for member in cluster.members):
            raise RuntimeError(f"a member has exited after the {request}")
        peak = max(map(peak_bytes, cluster.members))
        for member in cluster.members:
            member.kill()
        peaks = trial.peak_when_full, peak, power_cut.restart(cluster).peak
    sizes = [f"{size >> 20} MiB" for size in peaks]
    return " | ".join([str(trial.keys), *sizes, "; ".join(trial.remarks)])
