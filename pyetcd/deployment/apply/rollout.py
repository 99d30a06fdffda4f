"""Carries out a plan, one machine at a time, and undoes a step that harms the cluster."""

import json
from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from functools import cached_property
from importlib.resources import files
from itertools import groupby
from textwrap import wrap
from typing import Final, NamedTuple

from pyetcd.config.security import IN_MEMORY
from pyetcd.config.served import cluster_line
from pyetcd.deployment import InitError
from pyetcd.deployment.apply import changes, directories, membership
from pyetcd.deployment.apply.cluster import Cluster, Probe, View
from pyetcd.deployment.apply.desired import script_for
from pyetcd.deployment.apply.health import Health, Issue, find_regressions
from pyetcd.deployment.apply.monitor import Failure, Monitor
from pyetcd.deployment.apply.plan import (
    Action,
    Step,
    Survey,
    has_member,
    is_needed,
    is_up,
    is_vacated,
)
from pyetcd.deployment.apply.remote import TIMEOUT_SECONDS, Remote, StepFailed, in_folder
from pyetcd.deployment.apply.space import WORK, Space
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.settings import TOKEN

_ADVICE: Final = (
    "Correct the machine, the folder or the --source, and run this again."
    " A --source stays in effect until you pass another."
)
_HEALTH_ADVICE: Final = "If this effect on the health is intended, pass --ignore-health."
_STILL_DOWN: Final = "The change was reverted, but the member is still down"
_WIDTH: Final = 96


class Options(NamedTuple):
    # How long a member may take to come back
    timeout_seconds: float = TIMEOUT_SECONDS
    allow_downtime: bool = False
    ignore_health: bool = False
    starts_over: bool = False


class Rollout:
    """Changes the machines that a survey has reached. Methods raise InitError.

    If that is a StepFailed with a machine, it is safe to go on without that machine.
    """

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
        self._ignore_health = options.ignore_health
        self._starts_over = options.starts_over
        self.say = say
        self._desired = {desired.machine: desired for desired in survey.desired}

    def execute(self, steps: list[Step]) -> None:
        self.prepare([step for step in steps if step.installs])
        if not self.survey.view.is_serving:
            for machine, desired in self._desired.items() if self._starts_over else ():
                self.remotes[machine].run("start_over", cluster_line(desired.value(TOKEN)))
            self._start_cluster(steps)
            return
        for step in steps:
            if step.starts:
                self._require_space_for_copy(step)
        if not self._ignore_health:
            self._try_backups([step.machine for step in steps if step.installs])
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
                    self._activate(step, self._health_before())
                case Action.UNINSTALL:
                    self.uninstall(step.machine)

    def prepare(self, steps: list[Step]) -> None:
        """Build the programs and validate the settings, which affects no member."""

        def prepare_one(step: Step) -> None:
            desired = self._desired[step.machine]
            self.say(f"Preparing {step.machine.name}")
            # install.sh creates missing directories, but never takes over an existing one.
            repairs = directories.find_repairs(desired, self.survey.installed[step.machine])
            if foreign := [found.path for found in repairs if found.state == "foreign"]:
                self.remotes[step.machine].run("take_back", *foreign)
            upload = in_folder("member", desired.files)
            upload["settings.json"] = json.dumps(desired.environment).encode()
            upload["check_settings.py"] = (files(__package__) / "check_settings.py").read_bytes()
            program = in_folder("program", desired.program) if step.builds else {}
            source = ["program"] if len(program) > 1 else [*program]
            if program:
                space = self.space(step.machine)
                space.require("the program's files", {WORK: sum(map(len, program.values()))})
                # Only install.sh knows whether it has to build, and what it must install for that.
                lines = (f"{device} {size}\n" for device, size in space.reserved.items())
                upload["member/reserved"] = "".join(lines).encode()
            try:
                self.remotes[step.machine].run("prepare", *source, upload=upload | program)
            except StepFailed as error:
                if error.machine:
                    raise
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

    def space(self, machine: Machine) -> Space:
        """Measure a machine whose member is still as the survey found it."""
        return Space(self.remotes[machine], self.survey.installed[machine], self._state_bytes)

    @cached_property
    def _state_bytes(self) -> int:
        return self._cluster.state_bytes(self.survey.view)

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

    def _require_space_for_copy(self, step: Step) -> None:
        """Check the disk of a member that will copy the data from the others."""
        desired = self._desired[step.machine]
        copies = step.action is Action.JOIN or not self.survey.installed[step.machine].has_data
        if copies and desired.value("ETCD_DATA_DIR") != IN_MEMORY:
            space = Space(self.remotes[step.machine])
            space.require_data(desired, self._state_bytes)

    def _try_backups(self, machines: list[Machine]) -> None:
        """Test changed backup settings, since a member may not report a failure for a long time."""
        script = (files(__package__) / "check_backups.py").read_bytes()
        for machine in machines:
            desired, installed = self._desired[machine], self.survey.installed[machine]
            if not changes.affects_backups(desired, installed):
                continue
            self.say(f"Testing {desired.backup_location} from {machine.name}")
            both = {"old": [*changes.installed_variables(installed)], "new": desired.environment}
            upload = {"check_backups.py": script, "settings.json": json.dumps(both).encode()}
            try:
                self.remotes[machine].run("try_backups", upload=upload)
            except StepFailed as error:
                if error.machine:
                    raise
                raise InitError(
                    f"{error}, before any member was changed. Correct the location, its permissions"
                    " or the firewall, and run this again. To skip this test, pass --ignore-health."
                ) from None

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

    def _health_before(self) -> Health | None:
        """Return what a step is measured against, or None if the user wants no comparison."""
        return None if self._ignore_health else self._monitor.require_health()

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
            text += "".join(f"  {line}\n" for line in wrap(error, _WIDTH, break_on_hyphens=False))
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
                    raise InitError(self._revert_failed(failure, started) + _ADVICE)
                started.clear()
                self._require_spare(machine)
            if self._is_starting(step):
                started.append(machine)
            try:
                self._install(step)
            except StepFailed as error:
                failure = Failure(machine, f"could not be changed, because {error}")
                self.say(self._revert_failed(failure, started))
                raise
        # A new cluster forms only once all of its members are running.
        if self.survey.unreachable and not self.survey.has_data:
            return
        if failure := self._try_cluster([step.machine for step in steps], started):
            raise InitError(self._revert_failed(failure, started) + _ADVICE)

    def _revert_failed(self, failure: Failure, started: list[Machine]) -> str:
        """Revert the started members that have failed, and report it. Others may lack a quorum."""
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
        return report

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
        before = self._health_before()
        if self.survey.installed[machine].has_data:
            # It is the data of a member that was removed, which would refuse to start.
            self.remotes[machine].run("set_aside", desired.data_dir, desired.wal_dir)
        membership.add(self._monitor, machine)
        self._activate(step, before)

    def _move(self, step: Step) -> None:
        machine = step.machine
        if step.starts:
            self._require_spare(machine)
        before = self._health_before()
        for origin in self.survey.origins(machine):
            self.remotes[origin].run("stop")
        try:
            membership.set_urls(self._monitor, machine, (machine.peer_url,))
        except InitError:
            self._move_back(machine)
            raise
        self._activate(step, before)

    def _move_back(self, machine: Machine) -> None:
        try:
            urls = membership.existing(self.survey.view, machine).peer_urls
            membership.set_urls(self._monitor, machine, urls)
        finally:
            for origin in self.survey.origins(machine):
                self.remotes[origin].run("start")

    def _activate(self, step: Step, before: Health | None) -> None:
        """Change a machine, and wait until the cluster is as healthy as before, or undo that."""
        machine = step.machine
        was_up = is_up(self._desired[machine], self._cluster.view())
        fault = regression = None
        try:
            self._install(step)
            failure = self._try_member(step, was_up=was_up)
            if failure is None and before is not None:
                failure = regression = self._compare_health(step, before, was_up=was_up)
        except StepFailed as error:
            fault, failure = error, Failure(machine, f"could not be changed, because {error}")
        if failure is None:
            self.remotes[machine].run("confirm")
            self.say(f"  {machine.name} is up")
            return
        report = self._report(failure)
        try:
            outcome = self._undo(step, was_up=was_up)
        except InitError as error:
            outcome = f"The change could not be reverted, because {error}"
            # The step may still stop its member, so no other member must be stopped.
            fault = None if step.starts else fault
        if not was_up and outcome == _STILL_DOWN and regression is None:
            fault = StepFailed(
                f"{machine.name} does not come up with or without the change", machine
            )
        if fault is not None:
            self.say(f"{report}{outcome}.")
            raise fault
        advice = _ADVICE if regression is None else f"{_ADVICE}\n{_HEALTH_ADVICE}"
        raise InitError(f"{report}{outcome}. Any later steps were skipped.\n{advice}")

    def _compare_health(self, step: Step, before: Health, *, was_up: bool) -> Failure | None:
        machine, faulty = step.machine, [machine.name for machine in self.survey.unreachable]
        # A member takes a minute to warn of a deleted directory, which a later step then repairs.
        faulty += [
            desired.machine.name
            for desired, installed in self.survey.reachable
            if desired.machine != machine and directories.find_repairs(desired, installed)
        ]
        if self.survey.installed[machine].is_unconfirmed:
            # An interrupted run may have made this change already.
            before = before._replace(
                issues=tuple(issue for issue in before.issues if not issue.stops_writes)
            )

        def select(after: Health) -> list[Issue]:
            # A member that was down has reported nothing, and is better up than down.
            found = find_regressions(before, after, machine.name, faulty)
            return [issue for issue in found if was_up or issue.stops_writes]

        if issues := self._monitor.await_health(select):
            texts = tuple(issue.text for issue in issues)
            return Failure(machine, "has made the cluster less healthy", texts)
        return None

    def _try_member(self, step: Step, *, was_up: bool) -> Failure | None:
        machine, cluster_id = step.machine, self.survey.view.ready[0].cluster_id
        strangers: list[Probe] = []

        def is_done(_: Machine, view: View) -> bool:
            strangers.extend(probe for probe in view.ready if probe.cluster_id != cluster_id)
            return bool(strangers) or self._monitor.serves(self._desired[machine], view)

        # A member that systemd keeps restarting is not worth the whole timeout.
        started = {machine: self.remotes[machine]} if self._is_starting(step) or not was_up else {}
        failure = self._monitor.wait([machine], is_done, started)
        return Failure(machine, "has come up in a different cluster") if strangers else failure

    def _undo(self, step: Step, *, was_up: bool) -> str:
        """Restore a machine's previous program and settings, and describe the result."""
        machine, installed = step.machine, self.survey.installed[step.machine]
        # An interrupted run may have restarted the member with what does not work.
        restarts = step.starts or installed.is_unconfirmed
        # The member may work, although this machine cannot see that.
        if restarts and not self._allow_downtime and is_needed(machine, self._cluster.view()):
            return "It was left as it is, because the quorum needs it"
        self.say(f"  reverting the change on {machine.name}")
        self.remotes[machine].run("revert", "restart" if restarts else "none")
        if step.action is Action.MOVE:
            self._move_back(machine)
        elif not has_member(machine, self.survey.view):
            return "The change was reverted, but the member stays registered"
        if not was_up and not restarts and not _is_ready(machine, self._cluster.view()):
            return _STILL_DOWN
        home = [*self.survey.origins(machine), machine][0]
        started = {machine: self.remotes[home]} if restarts else {}
        if self._monitor.wait([machine], _is_ready, started):
            return _STILL_DOWN
        return "The change was reverted, and the member is up again"


def _is_ready(machine: Machine, view: View) -> bool:
    return view.is_ready(view.member(machine))
