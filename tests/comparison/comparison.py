"""Sends each step to pyetcd and to etcd, and stops at the first response that differs."""

from collections import Counter
from typing import Any

from pyetcd.protocol.v3_errors import INVALID_ARGUMENT
from tests.comparison.side import Responses, Side
from tests.comparison.steps import Fields, Step, Steps

MAX_WATCHES = 5
DENIED = "etcdserver: permission denied"


class Difference(AssertionError):
    def __init__(self, step: Step, ours: object, theirs: object) -> None:
        super().__init__(f"{step}\npyetcd: {ours}\netcd:   {theirs}")
        self.step = step


class Comparison:
    def __init__(self, pyetcd: Side, etcd: Side, steps: Steps) -> None:
        # The successful requests by method, and the "events"
        self.counts: Counter[str] = Counter()
        self._sides = pyetcd, etcd
        self._steps = steps
        # The watches that are open while other steps run, oldest first
        self._watches: list[tuple[Step, list[Responses]]] = []

    def run(self, count: int) -> None:
        """Run this many steps. Raises Difference."""
        try:
            for _ in range(count):
                self._take(self._steps.next())
            self._finish_watches()
        finally:
            for _, streams in self._watches:
                for stream in streams:
                    stream.close()

    def _take(self, step: Step) -> None:
        if step.method == "Compact":
            self._finish_watches()  # It would race with their delivery.
        is_key_value = step.method in ("Put", "Range", "Txn", "DeleteRange")
        if not is_key_value or "serializable" in str(step.fields):
            self._settle()
        if step.method == "Watch":
            self._open_watch(step)
        else:
            self._call(step)
        if not is_key_value:
            self._settle()

    def _settle(self) -> None:
        """Make the outcome of what is not linearizable, such as a permission check, predictable."""
        for side in self._sides:
            side.settle()

    def _call(self, step: Step) -> None:
        ours, theirs = (_normalize(step, side.call(step)) for side in self._sides)
        # pyetcd checks the caller before the request, and etcd does the reverse.
        if ours.get("error") == DENIED and theirs.get("code") == INVALID_ARGUMENT:
            return
        _require_equal(step, ours, theirs)
        if "header" in theirs:
            self.counts[step.method] += 1
            self._steps.revision = int(theirs["header"]["revision"])

    def _open_watch(self, step: Step) -> None:
        streams = [side.open(step) for side in self._sides]
        self._watches.append((step, streams))
        ours, theirs = (_without_ids(next(stream)) for stream in streams)
        _require_equal(step, ours, theirs)
        if theirs.get("canceled"):
            self._close_watch(-1)
        elif step.user != "root":
            self._finish_watch(-1)  # Only pyetcd would cancel it when its permission is revoked.
        elif len(self._watches) > MAX_WATCHES:
            self._finish_watch(0)

    def _finish_watches(self) -> None:
        while self._watches:
            self._finish_watch(0)

    def _finish_watch(self, position: int) -> None:
        """Cause a last event that passes the watch's filter, and compare all of its events."""
        step, streams = self._watches[position]
        request = step.fields["create_request"]
        self._call(Step("Put", {"key": request["key"]}))
        if request["filters"] == [0]:
            self._call(Step("DeleteRange", {"key": request["key"]}))
        ours, theirs = (_events_until(self._steps.revision, stream) for stream in streams)
        _require_equal(step, ours, theirs)
        self.counts["events"] += len(theirs)
        self._close_watch(position)

    def _close_watch(self, position: int) -> None:
        for stream in self._watches.pop(position)[1]:
            stream.close()


def _require_equal(step: Step, ours: object, theirs: object) -> None:
    if ours != theirs:
        raise Difference(step, ours, theirs)


def _events_until(revision: int, stream: Responses) -> list[Fields]:
    """Return a watch's events, however they were batched, and then its cancellation, if any."""
    events: list[Fields] = []
    for response in stream:
        if "events" not in response:
            return [*events, response | {"header": None}]
        events += response["events"]
        if int(events[-1]["kv"]["mod_revision"]) >= revision:
            break
    return events


def _normalize(step: Step, response: Fields) -> Fields:
    """Remove what may differ: IDs, the remaining TTL, and the order of unordered lists."""
    _drop_leases_of_keys_only(step.fields, response)
    if "grantedTTL" in response:
        response |= {"TTL": int(response["TTL"]) > 0, "keys": sorted(response.get("keys", []))}
    response.get("leases", []).sort(key=lambda lease: lease["ID"])
    return _without_ids(response)


def _drop_leases_of_keys_only(request: Fields, response: Fields) -> None:
    """etcd omits them from most such ranges."""
    for pair in response.get("kvs", []) if request.get("keys_only") else []:
        pair.pop("lease", None)
    branch = request.get("success" if response.get("succeeded") else "failure", [])
    for operation, result in zip(branch, response.get("responses", []), strict=False):
        _drop_leases_of_keys_only(*operation.values(), *result.values())


def _without_ids(value: Any) -> Any:
    if isinstance(value, list):
        return [*map(_without_ids, value)]
    if not isinstance(value, dict):
        return value
    names = sorted(value.keys() - {"cluster_id", "member_id", "raft_term"})
    return {name: _without_ids(value[name]) for name in names}
