"""Counts the calls of the v3 API for `/metrics`, and passes their messages to the sampler."""

from typing import Final

from pyetcd.base.system.real_time import perf_counter
from pyetcd.protocol.v3_errors import OK
from pyetcd.v3.transport.sampler import Sampler
from raft import Durations

# The sampling interval: every Nth call is timed, starting with the first.
_TIMED: Final = 8
# How many distinct client versions are tracked. This is capped because clients can send any string.
_MAX_VERSIONS: Final = 100
_NO_SAMPLER: Final = Sampler()
_MAX_VERSION_BYTES: Final = 64


class CallCounts:
    """Counters for one method since startup, covering both gRPC and the JSON gateway."""

    def __init__(self) -> None:
        self.started = 0
        # Call counts by reported client version. Overlong or excess versions are counted under b"".
        self.versions: dict[bytes, int] = {}
        # Finished calls by gRPC status code
        self.ended = {OK: 0}
        self.received = 0
        self.received_bytes = 0
        self.sent = 0
        self.sent_bytes = 0
        # The durations of a sample of calls. Timing all of them would be too expensive.
        self.durations = Durations()
        # All methods of a member share one sampler.
        self.sampler = _NO_SAMPLER

    def begin(self, version: bytes = b"") -> float:
        """Count a new call. Return the start time to pass to `end`, or 0 for an untimed call."""
        self.started += 1
        versions = self.versions
        if version not in versions and (
            len(versions) >= _MAX_VERSIONS or len(version) > _MAX_VERSION_BYTES
        ):
            version = b""
        versions[version] = versions.get(version, 0) + 1
        return perf_counter() if self.started % _TIMED == 1 else 0.0

    def add_request(self, call: object, request: object, size: int) -> None:
        self.received += 1
        self.sampler.count(call, request, size, True)

    def add_sent_bytes(self, call: object, request: object, size: int) -> None:
        """Count response bytes. `request` is None for a client-streaming call."""
        self.sent_bytes += size
        self.sampler.count(call, request, size, False)

    def end(self, code: int, begun_at: float) -> None:
        self.ended[code] = self.ended.get(code, 0) + 1
        if begun_at:
            self.durations.add(perf_counter() - begun_at)
