"""Writers that remember every acknowledged write.

Each attempt has its own key. So an acknowledged key that is missing or has another value is a lost
write, whatever happened to the attempts without an answer.
"""

import http.client
import itertools
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Self
from urllib.parse import urlencode, urlsplit

from scripts.harness.processes import NO_ANSWER, Member, last_number, wait_for

# Longer than a healthy member needs, and shorter than an election. So a writer soon tries another
# member if there is no leader.
ATTEMPT_SECONDS = 0.25
# After a failed attempt. Otherwise the writers would take CPU time from the members.
PAUSE_SECONDS = 0.01
# The pause after each write during `Load.throttled`.
THROTTLE_SECONDS = 0.05
HEADERS = {"Content-Type": "application/x-www-form-urlencoded"}

# The flags of members that save a snapshot after 100 entries.
SNAPSHOT_COUNT = 100
OFTEN = ["-snapshot-count", str(SNAPSHOT_COUNT)]
# The entries that members keep in memory for slow followers.
CATCH_UP_BYTES = 16 * 1024 * 1024
BIG_VALUE = 4 * 1024 * 1024


def compact_logs(*members: Member) -> None:
    """Write until these members have compacted all that they have. Their flags include `OFTEN`."""
    for _ in range(CATCH_UP_BYTES // BIG_VALUE + 1):
        assert members[0].put("big", "x" * BIG_VALUE).status < 300
    written = members[0].raft_index()

    def have_compacted() -> bool:
        # Each time, because a member that still saves a snapshot begins no other one. The next one
        # also needs a log of half of its size.
        members[0].put("big", "x" * BIG_VALUE)
        # Keys of the v3 API, because a watcher of the v2 API can miss only 1,000 events.
        for _ in range(SNAPSHOT_COUNT):
            members[0].request("POST", "/v3/kv/put", body={"key": "c21hbGw="})
        saved = r"saved the snapshot at index (\d+)"
        return all(last_number(saved, member.log) >= written for member in members)

    wait_for(have_compacted, 30, "a compaction")


class Load:
    """Writers that use the members in turn, until the end of the `with` block."""

    def __init__(
        self,
        members: Sequence[Member],
        *,
        writers: int = 4,
        prefix: str = "load",
        attempt_seconds: float = ATTEMPT_SECONDS,
    ) -> None:
        self.acknowledged: dict[str, str] = {}
        # The error responses.
        self.errors: list[str] = []
        self._attempt_seconds = attempt_seconds
        self._addresses = [urlsplit(member.client_url).netloc for member in members]
        self._prefix = prefix
        self._ack_times: list[float] = []
        self._is_throttled = False
        self._ended = threading.Event()
        self._threads = [
            threading.Thread(target=self._write, args=(number,)) for number in range(writers)
        ]

    def __enter__(self) -> Self:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    def end(self) -> None:
        """Wait until every writer has finished its attempt."""
        self._ended.set()
        for thread in self._threads:
            thread.join()

    @contextmanager
    def throttled(self) -> Iterator[None]:
        """Write slowly, for example while a member starts, instead of using all idle CPU time."""
        self._is_throttled = True
        yield
        self._is_throttled = False

    def __len__(self) -> int:
        return len(self._ack_times)

    def wait_for_more(self, count: int) -> None:
        """Wait for `count` more acknowledged writes."""
        target = len(self) + count
        wait_for(lambda: len(self) >= target, 30, f"{count} more acknowledged writes")

    def longest_gap(self, since: float) -> float:
        """Return the longest time without an acknowledged write since this time.monotonic()."""
        times = [since, *(at for at in sorted(self._ack_times) if at > since), time.monotonic()]
        return max(later - earlier for earlier, later in itertools.pairwise(times))

    def lost(self, member: Member) -> list[str]:
        """Return the acknowledged keys that a member lacks or has with another value."""
        answer = member.get(self._prefix, recursive="true", quorum="true")
        found = {node["key"]: node["value"] for node in answer.json()["node"].get("nodes", [])}
        expected = {f"/{key}": value for key, value in self.acknowledged.items()}
        return sorted(key for key, value in expected.items() if found.get(key) != value)

    def _write(self, number: int) -> None:
        attempt, turn = 0, number
        while not self._ended.is_set():
            address = self._addresses[turn % len(self._addresses)]
            connection = http.client.HTTPConnection(address, timeout=self._attempt_seconds)
            try:
                while not self._ended.is_set():
                    attempt += 1
                    key = f"{self._prefix}/{number}-{attempt}"
                    if not self._put(connection, key, str(attempt)):
                        break
                    if self._is_throttled:
                        self._ended.wait(THROTTLE_SECONDS)
            except NO_ANSWER:
                pass  # the write may or may not have been applied
            finally:
                connection.close()
            turn += 1
            self._ended.wait(PAUSE_SECONDS)

    def _put(self, connection: http.client.HTTPConnection, key: str, value: str) -> bool:
        connection.request("PUT", f"/v2/keys/{key}", urlencode({"value": value}), HEADERS)
        answer = connection.getresponse()
        body = answer.read()
        if answer.status != http.client.CREATED:
            self.errors.append(f"{key}: {answer.status} {body!r}")
            return False
        self._acknowledge(key, value)
        return True

    def _acknowledge(self, key: str, value: str) -> None:
        self.acknowledged[key] = value
        self._ack_times.append(time.monotonic())
