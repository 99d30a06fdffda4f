"""Carries out a plan, one machine at a time, and undoes a step whose member does not come back."""

import json
import textwrap
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from importlib.resources import files
from itertools import groupby
from typing import Final, NamedTuple, NoReturn

from pyetcd.deployment import InitError
from pyetcd.deployment.apply import membership
from pyetcd.deployment.apply.cluster import Cluster, Probe, View
from pyetcd.deployment.apply.desired import script_for
from pyetcd.deployment.apply.monitor import Failure, Monitor
from pyetcd.deployment.apply.plan import Action, Step, Survey, has_member, is_needed, is_vacated
from pyetcd.deployment.apply.remote import Remote, StepFailed, in_folder
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.machines import PEER_PORT, Machine

_ADVICE: Final = (
    "Correct the machine, the folder or the --source, and run this again."
    " A --source stays in effect until you pass another."
)
_WIDTH: Final = 96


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
        self._monitor = Monitor(cluster, options.timeout_seconds, say)
        self._allow_downtime = options.allow_downtime
        self.say = say
        self._desired = {desired.machine: desired for desired in survey.desired}

    def execute(self, steps: list[Step]) -> None:
        self.prepare([step for step in steps if step.installs])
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
                    membership.remove(self._monitor, step.machine)
                case Action.JOIN:
                    self._join(step)
                case Action.MOVE | Action.REGISTER:
                    self._move(step)
                case Action.START | Action.UPDATE | Action.RESTART:
                    if step.starts and self.survey.installed[step.machine].service.is_running:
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
                raise InitError(f"{error}, before any member was changed. {_ADVICE}") from None

        # A build takes CPU time and memory from its machine's member, if there is one.
        is_running = any(
            installed.service.is_running for installed in self.survey.installed.values()
        )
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
        """Wait for members that come up together, and accept their changes."""
        if failure := self._try_cluster(machines, started):
            raise InitError(self._report(failure) + _ADVICE)

    def _choose(self, remaining: list[Step]) -> Step:
        """Return the next step. The leader is restarted last, even if it has changed meanwhile."""
        restarts = [step for step in remaining if step.action is Action.RESTART]
        if remaining[0] not in restarts or len(restarts) == 1:
            return remaining[0]
        view = self._cluster.view()
        return min(restarts, key=lambda step: view.is_leader(view.member(step.machine)))

    def _is_starting(self, step: Step) -> bool:
        """Return whether this run, or an interrupted one, has just started a member."""
        installed = self.survey.installed[step.machine]
        return step.starts or (installed.is_unconfirmed and not installed.service.is_active)

    def _require_spare(self, machine: Machine) -> None:
        if not self._allow_downtime:
            self._monitor.require_spare(machine)

    def _install(self, step: Step) -> None:
        self.install(step.machine, "restart" if step.starts else "none")
        if not step.starts:
            if not self.survey.installed[step.machine].service.is_enabled:
                self.remotes[step.machine].run("start")
            self._monitor.wait_for_reload()

    def _report(self, failure: Failure) -> str:
        """Return whole lines that describe a failure, including the end of the member's journal."""
        text = f"{failure.machine.name} {failure.problem}.\n"
        for error in failure.errors:
            text += (
                textwrap.indent(textwrap.fill(error, _WIDTH, break_on_hyphens=False), "  ") + "\n"
            )
        try:
            lines = self.remotes[failure.machine].journal().splitlines()
        except StepFailed:
            lines = []
        journal = ""
        for line, copies in groupby(lines):
            count = len([*copies])
            journal += f"  {line} ({count} times)\n" if count > 1 else f"  {line}\n"
        return f"{text}The last lines of its journal:\n\n{journal}\n" if lines else text

    # ----------------------------------------------------------------------------- without a quorum

    def _start_cluster(self, steps: list[Step]) -> None:
        """Change all machines before waiting, because no member can regain a quorum alone."""
        started: list[Machine] = []
        for number, step in enumerate(steps, 1):
            machine = step.machine
            self.say(f"[{number}/{len(steps)}] {step}")
            stops = step.starts and self.survey.installed[machine].service.is_running
            # The quorum may be back, for example thanks to the members that were started before.
            if stops and not self._allow_downtime and self._cluster.view().is_serving:
                if started and (failure := self._try_cluster(started, started)):
                    self._give_up(failure, started)
                started.clear()
                self._require_spare(machine)
            if self._is_starting(step):
                started.append(machine)
            try:
                self._install(step)
            except StepFailed as error:
                self._give_up(Failure(machine, f"could not be changed, because {error}"), started)
        # A new cluster forms only once all of its members are running.
        if self.survey.unreachable and not self.survey.has_data:
            return
        if failure := self._try_cluster([step.machine for step in steps], started):
            self._give_up(failure, started)

    def _give_up(self, failure: Failure, started: list[Machine]) -> NoReturn:
        """Revert the started members that have failed. The others may only lack a quorum."""
        report, view = self._report(failure), self._cluster.view()
        can_revert = view.is_serving and not is_needed(failure.machine, view)
        for machine in started:
            remote = self.remotes[machine]
            try:
                if (can_revert and machine == failure.machine) or remote.service().has_exited:
                    remote.run("revert", "restart")
                    report += f"The change on {machine.name} was reverted.\n"
            except StepFailed as error:
                report += f"The change on {machine.name} could not be reverted, because {error}.\n"
        raise InitError(report + _ADVICE)

    def _try_cluster(self, machines: list[Machine], started: list[Machine]) -> Failure | None:
        up = []

        def is_done(machine: Machine, view: View) -> bool:
            if self._monitor.serves(self._desired[machine], view):
                up.append(machine)
            # A member that has yet to join or move needs another plan, now that there is a quorum.
            return machine in up or is_vacated(machine, view)

        self.say("Waiting for the cluster")
        remotes = {machine: self.remotes[machine] for machine in started}
        failure = self._monitor.wait(machines, is_done, remotes)
        for machine in up:
            self.remotes[machine].run("confirm")
        return failure

    # -------------------------------------------------------------------------------- with a quorum

    def _join(self, step: Step) -> None:
        machine, desired = step.machine, self._desired[step.machine]
        if self.survey.installed[machine].has_data:
            # It is the data of a member that was removed, which would refuse to start.
            self.remotes[machine].run("set_aside", desired.data_dir, desired.wal_dir)
        membership.add(self._monitor, machine)
        self._activate(step)

    def _move(self, step: Step) -> None:
        machine = step.machine
        if step.starts:
            self._require_spare(machine)
        for origin in self.survey.origins(machine):
            self.remotes[origin].run("stop")
        try:
            membership.set_urls(self._monitor, machine, (machine.url(PEER_PORT),))
        except InitError:
            self._move_back(machine)
            raise
        self._activate(step)

    def _move_back(self, machine: Machine) -> None:
        try:
            urls = membership.existing(self.survey.view, machine).peer_urls
            membership.set_urls(self._monitor, machine, urls)
        finally:
            for origin in self.survey.origins(machine):
                self.remotes[origin].run("start")

    def _activate(self, step: Step) -> None:
        """Change a machine, and wait until its member serves. Otherwise, undo the change."""
        try:
            self._install(step)
            failure = self._try_member(step)
        except StepFailed as error:
            failure = Failure(step.machine, f"could not be changed, because {error}")
        if failure is None:
            self.remotes[step.machine].run("confirm")
            self.say(f"  {step.machine.name} is up")
            return
        report = self._report(failure)
        try:
            outcome = self._undo(step)
        except InitError as error:
            outcome = f"The change could not be reverted, because {error}"
        raise InitError(f"{report}{outcome}. Any later steps were skipped.\n{_ADVICE}")

    def _try_member(self, step: Step) -> Failure | None:
        machine, cluster_id = step.machine, self.survey.view.ready[0].cluster_id
        strangers: list[Probe] = []

        def is_done(_: Machine, view: View) -> bool:
            strangers.extend(probe for probe in view.ready if probe.cluster_id != cluster_id)
            return bool(strangers) or self._monitor.serves(self._desired[machine], view)

        started = {machine: self.remotes[machine]} if self._is_starting(step) else {}
        failure = self._monitor.wait([machine], is_done, started)
        return Failure(machine, "has come up in a different cluster") if strangers else failure

    def _undo(self, step: Step) -> str:
        """Restore a machine's previous program and settings, and describe the result."""
        machine, installed = step.machine, self.survey.installed[step.machine]
        # An interrupted run may have restarted the member with what does not work.
        restarts = step.starts or installed.is_unconfirmed
        # The member may work, although this machine cannot see that.
        if restarts and not self._allow_downtime and is_needed(machine, self._cluster.view()):
            return "It was left as it is, because the quorum needs it"
        self.say(f"  {machine.name} is not up; reverting the change")
        self.remotes[machine].run("revert", "restart" if restarts else "none")
        if step.action is Action.MOVE:
            self._move_back(machine)
        elif not has_member(machine, self.survey.view):
            return "The change was reverted, but the member stays registered"
        home = [*self.survey.origins(machine), machine][0]
        is_down = self._monitor.wait(
            [machine],
            lambda _, view: view.is_ready(view.member(machine)),
            {machine: self.remotes[home]} if restarts else {},
        )
        state = "but the member is still down" if is_down else "and the member is up again"
        return f"The change was reverted, {state}"
