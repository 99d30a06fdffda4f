"""One run of `pyetcd apply`: locks the machines, surveys them, shows a plan, asks, and acts."""

import secrets
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Self

from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply.cluster import Cluster
from pyetcd.deployment.apply.desired import read_desired
from pyetcd.deployment.apply.plan import (
    Action,
    Step,
    Survey,
    describe_changes,
    is_vacated,
    make_plan,
    remarks,
)
from pyetcd.deployment.apply.remote import Installed, Remote, StepFailed
from pyetcd.deployment.apply.restore import Backup, restore
from pyetcd.deployment.apply.rollout import Options, Rollout
from pyetcd.deployment.folders import GENERATED_SETTINGS, IDENTITY, SETTINGS, ClusterFolder
from pyetcd.deployment.machines import CLIENT_PORT, Machine, parse_machines
from pyetcd.deployment.rotation import TRUSTING

_SETTINGS_PATH: Final = "/etc/pyetcd.env"


class Run:
    """Holds the machines' locks during its `with` block. Methods raise InitError or OSError."""

    def __init__(
        self,
        folder: ClusterFolder,
        options: Options,
        say: Callable[[str], None],
        confirm: Callable[[bool], bool],
        *,
        takes_over: bool = False,
    ) -> None:
        """`confirm` is told whether there is a plan to ask about, and returns whether to go on."""
        self._folder = folder
        self._options = options
        self._say = say
        self._confirm = confirm
        self._takes_over = takes_over
        self._id = secrets.token_hex(8)
        self._remotes: dict[Machine, Remote] = {}
        self._unreachable: dict[Machine, str] = {}
        self._shown: set[str] = set()
        known = parse_machines(folder.state.machines) if folder.state.machines else []
        self._former = [machine for machine in known if machine not in folder.machines]
        # This also validates the folder before any machine is contacted.
        urls = [desired.client_url for desired in read_desired(folder)]
        self._cluster = Cluster(folder.admin, [*urls, *(m.url(CLIENT_PORT) for m in self._former)])

    def __enter__(self) -> Self:
        try:
            for machine in [*self._folder.machines, *self._former]:
                self._lock(machine)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for remote in self._remotes.values():
            remote.close()

    def apply(self) -> None:
        """Make the machines match the folder."""
        if self._converge():
            self._finish()

    def finish_rotation(self) -> None:
        """Give the members certificates from the new CAs, and then drop the old ones."""
        folder = self._folder
        if not folder.state.rotation:
            self._say("No rotation of the CAs is in progress.")
            self.apply()
            return
        self._require_all("the old CAs can be dropped")
        if folder.state.rotation == TRUSTING:
            if any(step.changes for step in self._plan(self._survey())):
                raise InitError(
                    "the machines do not match the folder yet; run pyetcd apply, give the clients"
                    " their new folders, and then finish the rotation"
                )
            folder.advance_rotation()
        warning = "Then the old CAs are dropped, which locks out any client with its old folder."
        if self._converge(warning):
            folder.advance_rotation()
            self._confirm = lambda _: True
            self._converge()
            self._finish()

    def restore(self, backup: Backup) -> None:
        """Replace the cluster with one that has the data of a backup."""
        self._require_all("a backup can be restored")
        survey = self._survey()
        steps = [describe_changes(*found) for found in survey.reachable]
        former = [Step(Action.UNINSTALL, each) for each in self._former if each in survey.installed]
        warning = (
            f"First, all members are stopped, and their data is replaced with {backup.description}."
            "\nThe current data stays on each machine, in the data directory's set-aside folder."
        )
        if self._propose(survey, [*steps, *former], warning):
            restore(self._rollout(survey), self._folder, steps, backup)
            self._finish()

    def uninstall(self) -> None:
        """Remove the service, the program and the keys from all machines."""
        survey = self._survey()
        steps = [
            Step(Action.UNINSTALL, machine)
            for machine, installed in survey.installed.items()
            if installed.digests or installed.version
        ]
        if self._propose(survey, steps, "This stops the cluster." if steps else ""):
            for step in steps:
                self._rollout(survey).uninstall(step.machine)
            self._require_all("pyetcd is gone from all machines")
            self._say("pyetcd is uninstalled. To start it with the same data, run pyetcd apply.")

    # -------------------------------------------------------------------------------------- survey

    def _lock(self, machine: Machine) -> None:
        self._say(f"Connecting to {machine.name} ({machine.host})")
        remote = Remote(machine, self._id, self._say)
        try:
            outcome = remote.lock()
        except StepFailed as error:
            outcome, self._unreachable[machine] = "", str(error)
        if outcome == "held":
            self._remotes[machine] = remote
            return
        remote.close()
        if outcome == "busy":
            raise InitError(
                f"another pyetcd apply is running on {machine.host}; wait until it has finished."
                " If it has lost its connection, its lock expires within two minutes"
            )
        if outcome == "same" and machine in self._folder.machines:
            raise InitError(f"{machine.host} is another member's machine; each needs its own")

    def _survey(self) -> Survey:
        folder = self._folder
        data_dirs = {
            each.machine.name: each.value("ETCD_DATA_DIR") for each in read_desired(folder)
        }

        def inspect(remote: Remote) -> Installed:
            return remote.status(data_dirs.get(remote.machine.name, ""))

        with ThreadPoolExecutor() as threads:
            found = dict(
                zip(self._remotes, threads.map(inspect, self._remotes.values()), strict=True)
            )
        for machine, installed in [*found.items()]:
            identity = installed.files.get(IDENTITY)
            if machine in self._former and identity != folder.identity(machine):
                del found[machine]
            elif identity not in (None, folder.identity(machine)):
                raise InitError(
                    f"{machine.host} has another member ({installed.text(IDENTITY)}); give"
                    f" {machine.name} another machine, or remove that member first"
                )
            else:
                self._check_current(machine, installed)
        for machine in folder.machines:
            if machine in found:
                source = f"{_SETTINGS_PATH} on {machine.host}"
                edits = _edits(found[machine], folder.variables(machine), source)
                folder.adopt(machine, edits, source)
        view = self._cluster.view()
        return Survey(read_desired(folder), self._former, found, view, folder.state.has_served)

    def _check_current(self, machine: Machine, installed: Installed) -> None:
        last_run = installed.text("last-run")
        if last_run and last_run not in self._folder.state.runs:
            if not self._takes_over:
                raise InitError(
                    f"{self._folder.path} is outdated, because another copy of it has changed"
                    f" {machine.name} since; use that copy. If it is lost, check this one with"
                    " --take-over --dry-run, and then pass --take-over"
                )
            self._folder.state.runs.append(last_run)

    def _plan(self, survey: Survey) -> list[Step]:
        if self._folder.state.is_restoring:
            raise InitError("a restore was interrupted; repeat it with --restore")
        return make_plan(survey, allow_downtime=self._options.allow_downtime)

    # ------------------------------------------------------------------------------------- actions

    def _converge(self, warning: str = "") -> bool:
        """Plan and act. Return whether the user has let the run go on."""
        survey = self._survey()
        steps = self._plan(survey)
        # Two runs can then never work on the same cluster through different machines.
        if steps and 2 * len(survey.reachable) <= len(survey.desired):
            self._require_all("anything is changed")
        if not self._propose(survey, steps, warning):
            return False
        if steps:
            self._rollout(survey).execute(steps)
        if steps and not survey.view.is_serving and not self._unreachable:
            # Only a cluster with a quorum tells who its members are.
            survey = self._survey()
            if (steps := self._plan(survey)) and self._propose(survey, steps):
                self._rollout(survey).execute(steps)
        return True

    def _propose(self, survey: Survey, steps: list[Step], warning: str = "") -> bool:
        """Show a plan. If the user accepts it, save the folder and claim the machines."""
        folder = self._folder
        self._show_once([*folder.notes, *remarks(survey)])
        for machine, reason in self._unreachable.items():
            self._show_once([f"Cannot reach {machine.name} ({machine.host}): {reason}"])
        if steps:
            self._say("\nPlan:\n" + "".join(f"  {step}\n" for step in steps))
        if warning:
            self._say(f"{warning}\n")
        if not steps and not warning:
            self._say(f"There is nothing to change{' elsewhere' if self._unreachable else ''}.")
        if not self._confirm(bool(steps or warning)):
            return False
        claims = bool(steps) or self._takes_over
        folder.remember([machine for machine in folder.machines if machine in survey.installed])
        folder.state.has_served |= survey.view.is_serving
        if claims and self._id not in folder.state.runs:
            folder.state.runs.append(self._id)
        folder.save()
        for desired, installed in survey.reachable if claims else ():
            digest = installed.digests.get(_SETTINGS_PATH, "")
            is_edited = installed.has_edited_settings
            self._remotes[desired.machine].run("claim", digest, "yes" if is_edited else "no")
        return True

    def _finish(self) -> None:
        folder, view = self._folder, self._cluster.view()
        folder.state.has_served |= view.is_serving
        for machine in self._former:
            if is_vacated(machine, view):
                folder.state.machines.remove(str(machine))
                if machine in self._unreachable:
                    self._say(
                        f"{machine.host} may still have the service and keys of {machine.name}. If"
                        " it comes back, disable the service, and delete /etc/pyetcd."
                    )
        folder.save()
        self._show_once(folder.notes)
        self._require_all("all machines match the folder")
        self._say("All machines match the folder.")
        if folder.state.rotation == TRUSTING:
            self._say(
                "Once all clients have their new folders, run: pyetcd apply --finish-rotation"
            )

    def _rollout(self, survey: Survey) -> Rollout:
        return Rollout(self._folder, survey, self._remotes, self._cluster, self._options, self._say)

    def _require_all(self, goal: str) -> None:
        missing = [each for each in self._folder.machines if each in self._unreachable]
        if missing:
            lines = "".join(f"\n  {each.name}: {self._unreachable[each]}" for each in missing)
            raise InitError(
                f"these machines must be reached before {goal}:{lines}\nCheck that ssh works, and"
                " run this again. To replace a machine, use pyetcd init move."
            )

    def _show_once(self, lines: Iterable[str]) -> None:
        for line in lines:
            if line not in self._shown:
                self._shown.add(line)
                self._say(line)


def _edits(installed: Installed, wanted: settings.Variables, source: str) -> settings.Variables:
    """Return the edits of a machine's settings that the folder lacks."""
    if SETTINGS not in installed.files:
        return {}
    copy = installed.files.get(GENERATED_SETTINGS)
    generated = None if copy is None else settings.parse(copy, source)
    return settings.edits(settings.parse(installed.files[SETTINGS], source), generated, wanted)
