"""etcd's health checks, for load balancers and Kubernetes probes.

`/health` reports whether a member can currently write. `/livez` and `/readyz` follow etcd 3.6: a
live member does not need a restart, and a ready member can serve clients. Each of their checks also
has its own path, such as `/readyz/linearizable_read`.
"""

import json
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from typing import Final, TypeAlias

from pyetcd.http import TEXT_PLAIN, Fields, FormError, Request, error, read_form
from pyetcd.monitoring.disk_probes import wait_for_disk
from pyetcd.monitoring.metric import Metric, counter, counters, gauges
from pyetcd.protocol.v2_errors import EtcdError, RaftInternal
from pyetcd.server import serving
from pyetcd.server.server import MemberServer
from raft import STALL_SECONDS

# Returns the names of the active alarms, such as "NOSPACE".
Alarms: TypeAlias = Callable[[], Collection[str]]

_READ: Final = "linearizable_read"
_LIVENESS: Final = ("serializable_read",)
_READINESS: Final = ("data_corruption", "serializable_read", _READ, "non_learner")
# The check that each reason fails, unless that is `_READ`
_CHECK_OF: Final = {serving.FAILED: "serializable_read", serving.LEARNER: "non_learner"}
# The checks that each path runs
CHECKS: Final = {
    "/livez": _LIVENESS,
    "/readyz": _READINESS,
    **{f"/livez/{name}": (name,) for name in _LIVENESS},
    **{f"/readyz/{name}": (name,) for name in _READINESS},
}


class HealthChecks:
    def __init__(self, server: MemberServer, alarms: Alarms) -> None:
        self._server = server
        self._alarms = alarms
        # The number of `/health` responses, keyed by whether the member was healthy
        self._answers = {True: 0, False: 0}
        # The last result and the result counts of each `/livez` and `/readyz` check
        self._last: dict[tuple[str, str], bool] = {}
        self._results: Counter[tuple[str, str, str]] = Counter()

    def metrics(self) -> Iterator[Metric]:
        yield counter(
            "etcd_server_health_success", "Successful /health checks.", self._answers[True]
        )
        yield counter("etcd_server_health_failures", "Failed /health checks.", self._answers[False])
        yield gauges(
            "etcd_server_healthcheck",
            "1 if this check of /livez or /readyz succeeded the last time.",
            ("type", "name"),
            [(names, int(is_good)) for names, is_good in self._last.items()],
        )
        yield counters(
            "etcd_server_healthchecks_total",
            "Checks of /livez and /readyz, by result.",
            ("type", "name", "status"),
            self._results.items(),
        )

    def health(self, request: Request) -> None:
        """Serve `/health`: true if no alarm is active, the disk works, and a quorum commits.

        The query parameter `exclude` names alarms to ignore. `serializable=true`, which liveness
        probes use, skips the checks of the disks and the quorum.
        """
        server = self._server
        fields = _query_fields(request)
        excluded = fields.get(b"exclude", [])
        active = [name for name in self._alarms() if name.encode() not in excluded]
        is_serializable = fields.get(b"serializable") == [b"true"]
        if not is_serializable:
            server.node.probe_disks()
        if active:
            self._answer_health(request, f"ALARM {active[0]}")
        elif is_serializable:
            self._answer_health(request, self._problem(serving.LIVENESS))
        elif problem := self._problem(serving.HEALTH):
            self._answer_health(request, problem)
        else:

            def answer_for_disk() -> None:
                self._answer_health(request, self._problem((serving.DISK_STALLED,)))

            def answer(refused: EtcdError | None) -> None:
                if refused is None:
                    # A script may ask only once, so the result of the probe must be included.
                    wait_for_disk(server, answer_for_disk, STALL_SECONDS + 1)
                else:
                    self._answer_health(request, f"RANGE ERROR:{refused.cause}")

            # As in etcd, this waits for up to the request timeout.
            server.read_index(answer)

    def _problem(self, selection: serving.Selection) -> str:
        """Describe the first reason in `selection` that applies, or return "" if none does."""
        reasons = self._server.reasons(selection)
        if not reasons:
            return ""
        if reasons[0] == serving.NO_LEADER:
            return "RAFT NO LEADER"  # as in etcd
        return self._server.explain(reasons[0])

    def _answer_health(self, request: Request, reason: str) -> None:
        """Respond to `/health`. An empty `reason` means healthy."""
        self._answers[not reason] += 1
        content = {"health": "false" if reason else "true", "reason": reason}
        text = json.dumps(content, separators=(",", ":")).encode()
        if reason:
            error(request, 503, text)
        else:
            request.respond(200, TEXT_PLAIN, text)

    def check(self, request: Request) -> None:
        """Run the checks that the query does not exclude, and respond with their results."""
        server = self._server
        path = request.path.decode()
        kind, names = path.split("/")[1], CHECKS[path]
        fields = _query_fields(request)
        excluded = fields.get(b"exclude", [])
        names = tuple(name for name in names if name.encode() not in excluded)
        failures: dict[str, str] = {}
        if "CORRUPT" in self._alarms():
            failures["data_corruption"] = "alarm activated: CORRUPT"
        reasons = server.reasons(serving.READINESS)
        failures |= {
            _CHECK_OF[found]: server.explain(found) for found in _CHECK_OF.keys() & reasons
        }
        against_reads = [reason for reason in reasons if reason not in _CHECK_OF]

        def respond(refused: EtcdError | None) -> None:
            if refused is not None:
                failures[_READ] = refused.cause
            for name in names:
                self._last[kind, name] = name not in failures
                self._results[kind, name, "error" if name in failures else "success"] += 1
            _respond(request, names, failures, is_verbose=b"verbose" in fields)

        def refuse_read() -> None:
            respond(RaftInternal(f"etcdserver: {server.explain(against_reads[0])}"))

        def read_if_disks_are_full(are_full: bool) -> None:
            if are_full:
                # Members tend to fill up together, so failing would take them all out of their
                # load balancer although they still serve reads.
                server.read_index(respond)
            else:
                # A read needs no disk and would succeed even though disks hang, but probes expect
                # this check to fail, as it does in etcd.
                refuse_read()

        if _READ in names:
            server.node.probe_disks()
        if _READ not in names:
            respond(None)
        elif not against_reads:
            server.read_index(respond)
        elif against_reads == [serving.NO_PROGRESS]:
            server.hooks.check_full_disks(read_if_disks_are_full)
        else:
            # Fail immediately, because the probe would give up before `read_index` timed out.
            refuse_read()


def _respond(
    request: Request, names: tuple[str, ...], failures: dict[str, str], *, is_verbose: bool
) -> None:
    text = "".join(
        f"[-]{name} failed: {failures[name]}\n" if name in failures else f"[+]{name} ok\n"
        for name in names
    )
    if failures.keys() & names:
        error(request, 503, text.encode())
    else:
        request.respond(200, TEXT_PLAIN, (text + "ok\n" if is_verbose else "ok\n").encode())


def _query_fields(request: Request) -> Fields:
    try:
        return read_form(request)
    except FormError:
        return {}
