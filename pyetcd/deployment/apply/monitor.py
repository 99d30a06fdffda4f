"""Waits until members are up and healthy, and until the quorum can do without one."""

import time
from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from cryptography.hazmat.primitives.serialization import Encoding

from pyetcd.base.parsers.plain_text import plain_text
from pyetcd.deployment import InitError
from pyetcd.deployment.apply.cluster import Cluster, View
from pyetcd.deployment.apply.desired import Desired
from pyetcd.deployment.apply.health import UNKNOWN, Health, Issue
from pyetcd.deployment.apply.plan import is_needed, is_up
from pyetcd.deployment.apply.remote import Remote
from pyetcd.deployment.authority import parse_certificates
from pyetcd.deployment.machines import Machine

# How long a cluster may need to settle after the previous step
SETTLE_SECONDS: Final = 60.0
_POLL_SECONDS: Final = 1.0
# Members look for new certificates and CAs once a second.
_RELOAD_SECONDS: Final = 2.0
# How often to ask a machine whether its member has crashed, and to say that the wait goes on
_SERVICE_SECONDS: Final = 5.0
_PROGRESS_SECONDS: Final = 30.0
_MAX_REASON: Final = 1500


class Failure(NamedTuple):
    machine: Machine
    # What follows the member's name in a sentence
    problem: str
    # Why it does not respond, or what is wrong with the cluster
    errors: tuple[str, ...] = ()


class Monitor:
    """Observes a cluster, and never changes it."""

    def __init__(
        self, cluster: Cluster, timeout_seconds: float, say: Callable[[str], None]
    ) -> None:
        self.cluster = cluster
        self._timeout_seconds = timeout_seconds
        self._say = say
        self._statuses: dict[Machine, str] = {}

    def views(self, seconds: float, awaited: str) -> Iterator[View]:
        """Yield the cluster's state repeatedly, until the time is up."""
        began = said = time.monotonic()
        explained: list[str] = []
        while True:
            yield (view := self.cluster.view())
            now = time.monotonic()
            if now - began >= seconds:
                return
            if now - said >= _PROGRESS_SECONDS:
                self._say(f"  still waiting for {awaited}")
                reasons = self._reasons(view)
                for reason in reasons:
                    if reason not in explained:
                        self._say(f"    {reason}")
                explained, said = reasons, now
            time.sleep(_POLL_SECONDS)

    def _reasons(self, view: View) -> list[str]:
        """Return what `pyetcdctl health` would say: the issues, and the endpoints that failed."""
        health = self.cluster.health(view)
        issues = [f"{issue.text} {issue.remedy}" for issue in health.issues] if health else []
        return [plain_text(reason, _MAX_REASON) for reason in (*issues, *map(str, view.errors))]

    def await_quorum(self) -> View:
        """Return the cluster's state once it serves, or when the time is up."""
        view = View()
        for view in self.views(self._timeout_seconds, "a quorum"):
            if view.is_serving:
                break
        return view

    def wait(
        self,
        machines: list[Machine],
        is_done: Callable[[Machine, View], bool],
        started: Mapping[Machine, Remote],
    ) -> Failure | None:
        """Wait for members. Return one that takes too long, or one in `started` that exits."""
        waiting, asked, view = machines, time.monotonic(), View()
        for view in self.views(
            self._timeout_seconds, ", ".join(machine.name for machine in machines)
        ):
            waiting = [machine for machine in waiting if not is_done(machine, view)]
            if not waiting:
                return None
            if time.monotonic() - asked >= _SERVICE_SECONDS:
                for machine in waiting:
                    if machine in started and self._has_exited(started[machine]):
                        return Failure(machine, "has exited")
                asked = time.monotonic()
        host = f"//{waiting[0].url_host}:"
        errors = tuple(str(error) for error in view.errors if host in error.url)
        limit = f"the --timeout of {self._timeout_seconds:g} s"
        return Failure(waiting[0], f"has not come up within {limit}", errors)

    def require_health(self) -> Health:
        """Return the verdict with which a change will be compared. Raises InitError."""
        for view in self.views(SETTLE_SECONDS, "a report of the cluster's health"):
            if health := self.cluster.health(view):
                return health
        raise InitError(
            "no member reports the health of the cluster, so the next change could not be checked"
            " and was not made; see pyetcdctl health, or pass --ignore-health"
        )

    def await_health(self, select: Callable[[Health], list[Issue]]) -> list[Issue]:
        """Wait until the cluster has none of the selected issues. Return those that remain."""
        issues: list[Issue] = []
        for view in self.views(self._timeout_seconds, "the cluster to be as healthy as before"):
            health = self.cluster.health(view)
            issues = [UNKNOWN] if health is None else select(health)
            # The clients must not have to wait for such a change to be reverted.
            if not issues or any(issue.stops_writes for issue in issues):
                break
        return issues

    def _has_exited(self, remote: Remote) -> bool:
        """Return whether a member has exited, and show any new reason why it is waiting."""
        service = remote.service()
        if service.status and service.status != self._statuses.get(remote.machine):
            self._statuses[remote.machine] = service.status
            self._say(f"  {remote.machine.name}: {service.status}")
        return service.has_exited

    def wait_for_reload(self) -> None:
        """Give a running member time to load its files. It does not tell which CAs it trusts."""
        time.sleep(_RELOAD_SECONDS)

    def serves(self, desired: Desired, view: View) -> bool:
        """Return whether a member is up, and has loaded its desired certificate."""
        if not is_up(desired, view):
            return False
        has_tls = desired.client_url.startswith("https:")
        if not has_tls or desired.value("ETCD_CERT_FILE") != "/etc/pyetcd/server.pem":
            return True
        expected = parse_certificates(desired.files["server.pem"])[0].public_bytes(Encoding.DER)
        return self.cluster.certificate(desired.client_url) == expected

    def require_spare(self, machine: Machine) -> None:
        """Wait until there is a quorum that does not need a member. Raises InitError."""
        view = View()
        for view in self.views(SETTLE_SECONDS, f"a quorum that does not need {machine.name}"):
            if view.is_serving and not is_needed(machine, view):
                # The count of ready members says nothing about full disks or broken links.
                if not view.is_ready(view.member(machine)):
                    return
                if (health := self.cluster.health(view)) and health.tolerance >= 1:
                    return
        down = ", ".join(voter.name for voter in view.voters if not view.is_ready(voter))
        raise InitError(
            f"{machine.name} is left running, because the quorum needs it; see pyetcdctl health,"
            f" repair {down or 'the other members'}, and run this again"
        )
