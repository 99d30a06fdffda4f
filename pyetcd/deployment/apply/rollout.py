"""Carries out a plan, one machine at a time, and undoes a step whose member does not come back."""

import json
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from importlib.resources import files
from typing import Final, NamedTuple

from cryptography.hazmat.primitives.serialization import Encoding

from pyetcd.client import ClientError
from pyetcd.client.v3.admin import Admin, Member
from pyetcd.deployment import InitError
from pyetcd.deployment.apply.cluster import Cluster, View
from pyetcd.deployment.apply.desired import script_for
from pyetcd.deployment.apply.plan import Action, Step, Survey, is_needed, is_up, is_vacated
from pyetcd.deployment.apply.remote import Remote, StepFailed, in_folder
from pyetcd.deployment.authority import parse_certificates
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.machines import PEER_PORT, Machine

_POLL_SECONDS: Final = 1.0
# How often to ask a machine whether its member has crashed, and to say that the wait goes on
_SERVICE_SECONDS: Final = 5.0
_PROGRESS_SECONDS: Final = 30.0
# How long a cluster may need to settle after the previous step
_SETTLE_SECONDS: Final = 60.0

_INSTALLING: Final = (Action.START, Action.UPDATE, Action.MOVE, Action.JOIN, Action.RESTART)


class Options(NamedTuple):
    # How long a member may take to come back
    timeout_seconds: float = 300.0
    allow_downtime: bool = False


class Rollout:
    """Changes the machines that a survey has reached. Methods raise InitError."""

    def __init__(
        self,
        folder: ClusterFolder,
        survey: Survey,
        remotes: Mapping[Machine, Remote],
        cluster: Cluster,
        options: Options,
        say: Callable[[str], None],
    ) -> None:
        self._folder = folder
        self.survey = survey
        self.remotes = remotes
        self._cluster = cluster
        self._options = options
        self.say = say
        self._desired = {desired.machine: desired for desired in survey.desired}
        self._cluster_ids = {probe.cluster_id for probe in survey.view.ready}

    def execute(self, steps: list[Step]) -> None:
        self.prepare([step for step in steps if step.action in _INSTALLING])
        if not self.survey.view.is_serving:
            self._start_cluster(steps)
            return
        remaining = list(steps)
        while remaining:
            step = self._choose(remaining)
            remaining.remove(step)
            self.say(f"[{len(steps) - len(remaining)}/{len(steps)}] {step}")
            match step.action:
                case Action.REMOVE | Action.REMOVE_DOWN:
                    self._remove(step.machine)
                case Action.JOIN:
                    self._join(step)
                case Action.MOVE:
                    self._move(step)
                case Action.UPDATE:
                    self._activate(step)
                case Action.START | Action.RESTART:
                    if self.survey.installed[step.machine].service.is_running:
                        self._require_spare(step.machine)
                    self._activate(step)
                case Action.UNINSTALL:
                    self.uninstall(step.machine)

    def prepare(self, steps: list[Step]) -> None:
        """Build the programs and validate the settings, which affects no member."""

        def prepare_one(step: Step) -> None:
            desired = self._desired[step.machine]
            self.say(f"Preparing {step.machine.name}")
            upload = in_folder("member", desired.files)
            upload["settings.json"] = json.dumps(desired.environment).encode()
            upload["check_settings.py"] = (files(__package__) / "check_settings.py").read_bytes()
            program = in_folder("program", desired.program) if step.builds else {}
            source = ["program"] if len(program) > 1 else [*program]
            try:
                self.remotes[step.machine].run("prepare", *source, upload=upload | program)
            except StepFailed as error:
                raise InitError(f"{error}; no member has been changed") from None

        # A build takes CPU time and memory from its machine's member, if there is one.
        is_running = any(each.service.is_running for each in self.survey.installed.values())
        if is_running:
            for step in steps:
                prepare_one(step)
        else:
            with ThreadPoolExecutor() as threads:
                list(threads.map(prepare_one, steps))

    def install(self, machine: Machine, action: str) -> None:
        upload = in_folder("member", self._desired[machine].files)
        self.remotes[machine].run("activate", action, upload=upload)

    def uninstall(self, machine: Machine) -> None:
        upload = in_folder("member", script_for(self._folder, machine))
        self.remotes[machine].run("uninstall", upload=upload)

    def await_cluster(self, machines: list[Machine], started: list[Machine]) -> None:
        """Wait for members that come up together. There is no working state to go back to."""
        self.say("Waiting for the cluster")
        self._cluster_ids.clear()
        if failure := self._wait(machines, started):
            machine, problem = failure
            raise InitError(f"{machine.name} {problem}.{self._journal(machine)}")
        for machine in machines:
            self.remotes[machine].run("confirm")

    def _start_cluster(self, steps: list[Step]) -> None:
        """Start the members of a cluster that has no quorum, which none can regain alone."""
        started = [step.machine for step in steps if step.action is Action.START]
        for number, step in enumerate(steps, 1):
            self.say(f"[{number}/{len(steps)}] {step}")
            if step.machine in started and self.survey.installed[step.machine].service.is_active:
                self._require_outage(step.machine)
            self._install(step)
        is_new = not any(installed.has_data for _, installed in self.survey.reachable)
        # A new cluster forms only once all of its members are running.
        if not is_new or len(self.survey.reachable) == len(self.survey.desired):
            self.await_cluster([step.machine for step in steps], started)

    def _choose(self, remaining: list[Step]) -> Step:
        """Return the next step. The leader is restarted last, even if it has changed meanwhile."""
        restarts = [step for step in remaining if step.action is Action.RESTART]
        if remaining[0] not in restarts or len(restarts) == 1:
            return remaining[0]
        view = self._cluster.view()
        return min(restarts, key=lambda step: view.is_leader(view.member(step.machine)))

    # -------------------------------------------------------------------------------- one machine

    def _install(self, step: Step) -> None:
        self.install(step.machine, "none" if step.action is Action.UPDATE else "restart")
        if not self.survey.installed[step.machine].service.is_enabled:
            self.remotes[step.machine].run("start")

    def _activate(self, step: Step, undo: Callable[[], None] | None = None) -> None:
        """Change a machine, and wait until its member serves. Otherwise, undo the change."""
        machine, remote = step.machine, self.remotes[step.machine]
        installed = self.survey.installed[machine]
        try:
            self._install(step)
            failure = self._wait([machine], [] if step.action is Action.UPDATE else [machine])
        except StepFailed as error:
            failure = machine, f"could not be changed, because {error}"
        if failure is None:
            remote.run("confirm")
            return
        text = f"{machine.name} {failure[1]}.{self._journal(machine)}"
        self.say(f"{machine.name} {failure[1]}; restoring its previous program and settings")
        # An interrupted run may have restarted the member with what does not work.
        restarts = step.action is not Action.UPDATE or (
            installed.is_unconfirmed and self._can_stop(machine)
        )
        try:
            remote.run("revert", "restart" if restarts else "none")
            if undo is not None:
                undo()
        except InitError as error:
            raise InitError(
                f"{text}\nIt could not be restored ({error}); run this again."
            ) from None
        if not installed.service.is_active or undo is not None:
            outcome = "The change was undone"
        elif self._is_back(machine):
            outcome = "It runs with its previous program and settings again"
        else:
            outcome = "It has its previous program and settings again, but is still down"
        raise InitError(
            f"{text}\n{outcome}, and later steps were skipped. Correct the folder, or pass"
            " another --source, and run this again."
        )

    def _wait(self, machines: list[Machine], started: list[Machine]) -> tuple[Machine, str] | None:
        """Wait until the members serve. Otherwise, return one that does not, and its problem."""
        waiting, asked = list(machines), time.monotonic()
        for view in self._views(self._options.timeout_seconds, "members to come up"):
            if self._cluster_ids and {probe.cluster_id for probe in view.ready} - self._cluster_ids:
                return waiting[0], "has come up in a different cluster"
            waiting = [machine for machine in waiting if not self._serves(machine, view)]
            if not waiting:
                return None
            if time.monotonic() - asked >= _SERVICE_SECONDS:
                for machine in set(started).intersection(waiting):
                    if self.remotes[machine].service().has_exited:
                        return machine, "has exited"
                asked = time.monotonic()
        url = self._desired[waiting[0]].client_url
        reasons = "".join(f" ({error})" for error in self._cluster.view().errors if url in error)
        seconds = self._options.timeout_seconds
        return waiting[0], f"has not come up within the --timeout of {seconds:g} s{reasons}"

    def _serves(self, machine: Machine, view: View) -> bool:
        desired = self._desired[machine]
        expected = parse_certificates(desired.files["server.pem"])[0].public_bytes(Encoding.DER)
        is_installed = desired.value("ETCD_CERT_FILE") == "/etc/pyetcd/server.pem"
        # The cluster may still list an old address, which only a later plan can correct.
        is_ready = not self.survey.view.is_serving and desired.client_url in (
            probe.url for probe in view.ready
        )
        return (is_ready or is_up(desired, view)) and (
            not is_installed or self._cluster.certificate(desired.client_url) == expected
        )

    def _is_back(self, machine: Machine) -> bool:
        views = self._views(self._options.timeout_seconds, f"{machine.name} to come back")
        return any(view.is_ready(view.member(machine)) for view in views)

    def _journal(self, machine: Machine) -> str:
        with suppress(StepFailed):
            lines = self.remotes[machine].journal().splitlines()
            return (
                " The last lines of its journal:\n"
                + "".join(f"\n  {line}" for line in lines)
                + "\n"
            )
        return ""

    # ------------------------------------------------------------------------------------- quorum

    def _can_stop(self, machine: Machine, view: View | None = None) -> bool:
        view = view or self._cluster.view()
        if not view.is_serving or is_needed(machine, view):
            return False
        # The count of ready members says nothing about full disks or broken links.
        return not view.is_ready(view.member(machine)) or self._cluster.tolerance(view) >= 1

    def _require_spare(self, machine: Machine) -> None:
        """Wait until the quorum does not need a member."""
        views = self._views(_SETTLE_SECONDS, f"a quorum that does not need {machine.name}")
        if self._options.allow_downtime or any(self._can_stop(machine, view) for view in views):
            return
        raise InitError(
            f"{machine.name} is left as it is, because the quorum needs it; see pyetcdctl health,"
            " repair the other members, and run this again"
        )

    def _require_outage(self, machine: Machine) -> None:
        """Make sure that a member which looks fine to systemd does not belong to a quorum."""
        view = self._cluster.view()
        if view.is_serving:
            # The quorum has returned, perhaps because of the members that were started before.
            self._require_spare(machine)
        elif not self._options.allow_downtime:
            url = self._desired[machine].client_url
            if url not in (probe.url for probe in view.probes):
                raise InitError(
                    f"{machine.name} is running, but does not respond to this machine, so the"
                    f" quorum may need it ({'; '.join(view.errors)}); check the firewall and the"
                    " certificates, or pass --allow-downtime"
                )

    def _views(self, seconds: float, awaited: str) -> Iterator[View]:
        """Yield the cluster's state repeatedly, until the time is up."""
        began = said = time.monotonic()
        while True:
            yield self._cluster.view()
            now = time.monotonic()
            if now - began >= seconds:
                return
            if now - said >= _PROGRESS_SECONDS:
                self.say(f"  still waiting for {awaited}")
                said = now
            time.sleep(_POLL_SECONDS)

    # --------------------------------------------------------------------------------- membership

    def _join(self, step: Step) -> None:
        machine, desired = step.machine, self._desired[step.machine]
        if self.survey.installed[machine].has_data:
            # It is the data of a member that was removed, which would refuse to start.
            directories = map(desired.value, ("ETCD_DATA_DIR", "ETCD_WAL_DIR"))
            self.remotes[machine].run("set_aside", *directories)
        self._change(
            f"add {machine.name}",
            lambda view: view.member(machine) is not None,
            lambda admin, _: admin.member_add(machine.url(PEER_PORT), is_learner=True),
        )
        self._activate(step)

    def _remove(self, machine: Machine) -> None:
        def remove(admin: Admin, view: View) -> Awaitable[None]:
            member = _existing(view, machine)
            staying = [voter for voter in view.voters if voter != member]
            if sum(map(view.is_ready, staying)) <= len(staying) // 2:
                raise ClientError("too few of the other members are up")
            return admin.member_remove(member.id)

        self._change(f"remove {machine.name}", lambda view: view.member(machine) is None, remove)

    def _move(self, step: Step) -> None:
        machine, view = step.machine, self.survey.view
        old_urls = _existing(view, machine).peer_urls
        if len(view.voters) < 3 and not self.survey.installed[machine].has_data:
            raise InitError(
                f"{machine.host} has no data, and too few other members remain to supply it; undo"
                f" the move, add a member at {machine.host}, and then remove {machine.name}"
            )
        old = [
            self.remotes[each]
            for each in self.survey.former
            if each.name == machine.name and each in self.survey.installed
            if not is_vacated(each, view)
        ]

        def set_urls(urls: tuple[str, ...]) -> None:
            self._change(
                f"change the address of {machine.name}",
                lambda view: _existing(view, machine).peer_urls == urls,
                lambda admin, view: admin.member_update(_existing(view, machine).id, urls),
            )

        def undo() -> None:
            try:
                set_urls(old_urls)
            finally:
                for remote in old:
                    remote.run("start")

        self._require_spare(machine)
        for remote in old:
            remote.run("stop")
        try:
            set_urls((machine.url(PEER_PORT),))
        except InitError:
            undo()
            raise
        self._activate(step, undo)

    def _change(
        self,
        purpose: str,
        is_done: Callable[[View], bool],
        call: Callable[[Admin, View], Awaitable[object]],
    ) -> None:
        """Repeat a membership change until it shows. A cluster refuses one while it settles."""
        reason = "the cluster has no quorum"
        for view in self._views(_SETTLE_SECONDS, f"the cluster to {purpose}"):
            if view.is_serving:
                if is_done(view):
                    return
                try:
                    self._cluster.change(view, lambda admin: call(admin, view))  # noqa: B023
                except ClientError as error:
                    reason = str(error)
        raise InitError(f"cannot {purpose}: {reason}; see pyetcdctl health, and run this again")


def _existing(view: View, machine: Machine) -> Member:
    member = view.member(machine)
    if member is None:
        raise InitError(f"{machine.name} has just left the cluster; run this again")
    return member
