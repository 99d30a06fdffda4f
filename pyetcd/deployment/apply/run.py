"""One run of `pyetcd apply`: surveys the machines, shows a plan, asks, and acts."""

from collections.abc import Callable, Container, Iterable
from contextlib import suppress
from typing import Final

from pyetcd.deployment import InitError
from pyetcd.deployment.apply import changes, drop_ins, grants, old_clients, password, revocation
from pyetcd.deployment.apply.cluster import View
from pyetcd.deployment.apply.connections import Connections, names_of
from pyetcd.deployment.apply.desired import Desired, check_folder, read_desired
from pyetcd.deployment.apply.health import UNKNOWN, Health, Issue, find_regressions
from pyetcd.deployment.apply.monitor import Monitor
from pyetcd.deployment.apply.plan import (
    Action,
    Step,
    Survey,
    find_distrust,
    installation,
    is_abandoned,
    make_plan,
)
from pyetcd.deployment.apply.remote import StepFailed
from pyetcd.deployment.apply.restore import MOVE, Backup, check_restore, restore
from pyetcd.deployment.apply.rollout import Options, Rollout
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.layout import SETTINGS
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.rotation import TRUSTING
from pyetcd.deployment.settings import ROOT_PASSWORD_FILE
from pyetcd.protocol.majority import is_majority
from pyetcd.version import PREVIOUS_RELEASE, version_key

_STOP_LOCK_HOLDERS: Final = (
    "Stop the services that use locks or elections first, or two of them may hold the same lock."
)
_NO_ROOT: Final = (
    "the cluster has no root user and is open to every client, so members with a root password"
    " refuse to serve it; to close it, run: pyetcdctl user add root; pyetcdctl auth enable; to keep"
    f" it open, remove {ROOT_PASSWORD_FILE} from shared.env"
)
_STARTING_OVER: Final = (
    "This creates a new cluster without any keys, and with root as its only user. It ignores any"
    " backups, and any disks that are not mounted.\n"
)
# How long new members get to find each other and to save their first backups
_WARM_UP_SECONDS: Final = 15.0


class DryRun(Exception):
    """The plan has been shown, and nothing more is to be done."""


class Run:
    """The forms of the command. Methods raise InitError, OSError, or whatever `confirm` raises."""

    def __init__(
        self,
        folder: ClusterFolder,
        desired: list[Desired],
        connections: Connections,
        options: Options,
        say: Callable[[str], None],
        confirm: Callable[[bool], None],
    ) -> None:
        """`confirm` is called before anything is written, and told whether there is a plan."""
        self._folder = folder
        self._desired = desired
        self._connections = connections
        self._options = options
        self._say = say
        self._confirm = confirm
        self._shown: set[str] = set()
        # The machines whose old peer certificates still work, as of the last survey
        self._unrevoked: tuple[Machine, ...] = ()
        # The steps that the user has accepted, which need no second question if they are repeated
        self._accepted: set[tuple[Machine, Action]] = set()
        # The health before the first change, if the cluster had a quorum then
        self._health: Health | None = None
        self._has_surveyed = self._has_changed = False

    def apply(self) -> None:
        """Make the machines match the folder."""
        self._apply(self._survey())

    def start_over(self) -> None:
        """Create an empty cluster on machines that have no data. This deletes nothing."""
        survey = self._survey()
        self._connections.require_all("the cluster may still have data")
        holders = [machine for machine, found in survey.installed.items() if found.has_data]
        if holders or survey.view.probes:
            raise InitError(
                f"the cluster still has data on {names_of(holders) or 'a running member'}; omit"
                " --start-over to keep it, or stop the members and move their data directories away"
            )
        self._apply(survey._replace(has_served=False), _STARTING_OVER)

    def _apply(self, survey: Survey, warning: str = "") -> None:
        warning += password.describe(self._folder) + grants.describe(self._folder)
        self._converge(survey, warning)
        password.replace(self._folder, self._connections.cluster, self._say)
        grants.make(self._folder, self._connections.cluster, self._say)
        self._finish(survey)

    def finish_rotation(self) -> None:
        """Give the members certificates from the new CAs, and then drop the old ones."""
        folder = self._folder
        if not folder.state.rotation:
            self._say("The folder has no old CAs left to drop.")
            self.apply()
            return
        self._connections.require_all("the old CAs cannot be dropped")
        if folder.credentials.lacks_keys and self._options.allow_downtime:
            # Nothing else can replace expired certificates, with which the first stage would fail.
            self._advance_rotation()
        if folder.state.rotation == TRUSTING:
            survey = self._survey()
            self._connections.require_all("the old CAs cannot be dropped")
            if self._plan(survey):
                raise InitError(
                    "the machines do not match the folder yet; run pyetcd apply, give the clients"
                    " their new folders, and then finish the rotation"
                )
            self._advance_rotation()
        warning = "This also drops the old CAs, which locks out any client with its old folder."
        if folder.has_lost_authorities:
            warning += "\nIt then replaces root's password."
        survey = self._survey()
        clients = old_clients.describe(folder, survey, self._connections.remotes)
        self._converge(survey, f"{warning}\n{clients}\n{grants.describe(folder)}")
        self._connections.require_all("the old CAs cannot be dropped")
        self._say("\nDropping the old CAs")
        self._advance_rotation()
        self._confirm = lambda _: None
        self.apply()
        self._say(f"Clients trust the old CA too until they get the new {folder.admin / 'ca.pem'}.")

    def restore(self, backup: Backup) -> None:
        """Replace the cluster with one that has the data of a backup."""
        # All members get their certificates while they are stopped, so no revocation has to wait.
        survey = self._survey(postpones=False)
        self._connections.require_all("no backup can be restored")
        check_restore(survey.desired, backup)
        stoppable = sum(installed.service.is_running for installed in survey.installed.values())
        if len({probe.member_id for probe in survey.view.probes}) > stoppable:
            raise InitError(
                "a member is running on a machine that the folder does not list, or that cannot be"
                " reached, and would keep serving the old data; stop it, and run this again"
            )
        steps = [
            installation(*found)._replace(explanation="replace the data, and start the member")
            for found in survey.reachable
        ]
        former = [
            Step(Action.UNINSTALL, machine)
            for machine in survey.former
            if machine in survey.installed
        ]
        warning = (
            f"{backup.plan}.\nThe current data stays on each machine, in the data"
            " directory's set-aside folder."
        )
        if MOVE not in backup.flags:  # A planned move loses no write, and thus no lock.
            warning += f"\n{_STOP_LOCK_HOLDERS}"
        self._check_links(survey, steps)
        self._propose(survey, [*steps, *former], warning)
        self._connections.claim(survey)
        self._connections.require_all("no backup can be restored")
        self._has_changed = True
        restore(self._rollout(survey), self._folder, steps, backup)
        restored = self._connections.survey(self._desired)  # Records the new directories' volumes
        self._require_root(restored, steps)  # The previous release restores open data unasked.
        self._finish(survey)

    def uninstall(self) -> None:
        """Remove the service, the program and the keys from all machines."""
        survey = self._connections.survey(self._desired)
        steps = [
            Step(Action.UNINSTALL, machine)
            for machine, installed in survey.installed.items()
            if installed.digests or installed.version
        ]
        self._propose(survey, steps, "This stops the cluster." if steps else "")
        self._folder.save()
        for number, step in enumerate(steps, 1):
            self._say(f"[{number}/{len(steps)}] {step}")
            try:
                self._rollout(survey).uninstall(step.machine)
            except StepFailed as error:
                self._connections.exclude(error)
        self._connections.require_all("pyetcd may still be installed there")
        for desired, installed in survey.reachable:
            if installed.has_data:
                places = filter(None, (desired.data_dir, desired.wal_dir, desired.backup_location))
                self._say(f"{desired.machine.name} keeps {' and '.join(places)}.")
        self._say("pyetcd is uninstalled. To start it with the same data, run pyetcd apply.")

    def conclude(self, *, has_failed: bool) -> None:
        """Say how the run leaves the cluster, if it has got far enough to tell."""
        connections = self._connections
        # A run that fails before its plan has not shown these yet.
        self._show_once(note for note in self._folder.notes if note.startswith("Warning:"))
        if not self._has_surveyed:
            return
        if has_failed:
            self._show_once(revocation.describe_acceptance(self._folder, connections.found))
        health = connections.cluster.health(connections.cluster.view())
        if health or self._has_changed or self._folder.state.has_served:
            self._say(str(health or UNKNOWN.text))

    def _advance_rotation(self) -> None:
        self._folder.advance_rotation()
        self._desired = read_desired(self._folder)
        check_folder(self._folder, self._desired)

    def _survey(self, *, postpones: bool = True) -> Survey:
        survey = revocation.reconcile(self._folder, self._connections.survey(self._desired))
        self._has_surveyed = True
        self._folder.draft.check_current()
        self._folder.settings.check()  # The folder now has the edits from the machines.
        self._desired = survey.desired
        _require_recent_release(survey)
        if postpones:
            survey = revocation.postpone(self._folder, survey)
        self._unrevoked = survey.unrevoked
        if self._options.allow_downtime and find_distrust(survey):
            # No member could come up before the others have the new certificates too.
            return survey._replace(view=View())
        return survey

    def _plan(self, survey: Survey) -> list[Step]:
        """Return the steps. If they are impossible, at least offer the revocations."""
        if self._folder.state.is_restoring:
            raise InitError("a restore was interrupted; repeat it with --restore")
        # Two runs can then never work on the same cluster through different machines.
        self._require_majority(self._connections.remotes, "nothing was changed")
        try:
            # A machine that cannot be changed counts as one that is off, except for revocations.
            self._require_majority(survey.installed, "the folder was not applied")
            steps = make_plan(survey, allow_downtime=self._options.allow_downtime)
            self._require_root(survey, steps)
            is_rollback = any(changes.may_roll_back(*found) for found in survey.reachable)
            if not is_rollback and not self._has_changed:
                self._folder.settings.require_private_secrets()
            self._check_links(survey, steps)
        except InitError as error:
            self._only_revoke(survey, error)
            raise
        return steps

    def _require_majority(self, usable: Container[Machine], consequence: str) -> None:
        machines = self._folder.machines
        if not is_majority(sum(machine in usable for machine in machines), len(machines)):
            self._connections.require_all(consequence)

    def _require_root(self, survey: Survey, steps: list[Step]) -> None:
        changed = {step.machine for step in steps if step.installs}
        members = [desired for desired in survey.desired if desired.machine in changed]
        expects_auth = any(desired.expects_auth for desired in members)
        if expects_auth and self._connections.cluster.lacks_root(survey.view):
            raise InitError(_NO_ROOT)

    def _check_links(self, survey: Survey, steps: list[Step]) -> None:
        newcomers = [
            step.machine
            for step in steps
            if step.action in (Action.JOIN, Action.MOVE)
            or (step.installs and SETTINGS not in survey.installed[step.machine].files)
        ]
        if not self._options.ignore_health:
            self._connections.check_links(survey, newcomers)

    def _only_revoke(self, survey: Survey, obstacle: InitError) -> None:
        """Put the revocations into effect, although the rest of the plan is impossible."""
        if machines := self._connections.find_revocations(survey):
            warning = (
                f"Only the revocation lists of {names_of(machines)} can be updated: {obstacle}"
            )
            with suppress(DryRun):
                if not self._accepted:
                    self._propose(survey, [], warning)
                self._connections.claim(survey)
                self._connections.revoke(survey)

    def _converge(self, survey: Survey, warning: str = "", *, is_announced: bool = False) -> None:
        """Plan, ask and act, until all machines that can be changed match the folder."""
        connections, faults = self._connections, len(self._connections.faulty)
        steps = self._plan(survey)
        if steps and survey.has_data and not survey.view.is_serving:
            self._say("Without a reachable quorum, the members are changed all at once.")
        risks = {(step.machine, step.action) for step in steps if step.action is not Action.UPDATE}
        revoking = [*connections.find_revocations(survey)]
        if revoking and not steps:
            warning = f"This updates the revocation lists of {names_of(revoking)}.\n{warning}"
        if not is_announced or not risks <= self._accepted:
            self._propose(survey, steps, warning)
        needs_verdict = bool(steps) and not self._has_changed and survey.view.is_serving
        if needs_verdict:
            self._health = connections.cluster.health(survey.view)
        if steps or revoking or connections.takes_over:
            connections.claim(survey)
            # Nothing that fails or takes long must delay a revocation.
            connections.revoke(survey)
        if not steps:
            return
        if needs_verdict and self._health is None and not self._options.ignore_health:
            self._health = Monitor(connections.cluster, 0, self._say).require_health()
        self._has_changed = True
        try:
            if len(connections.faulty) == faults:
                self._rollout(survey).execute(steps)
        except StepFailed as error:
            connections.exclude(error)
        result = self._survey()
        if len(connections.faulty) > faults:
            if self._options.starts_over:
                connections.require_all("no cluster was created")
            self._converge(result, is_announced=True)
            return
        # Only a cluster with a quorum tells who its members are.
        if not survey.view.is_serving and result.view.is_serving and self._plan(result):
            self._converge(result)
            return
        if revocable := [
            machine for machine in survey.unrevoked if machine not in result.unrevoked
        ]:
            self._say(f"\nRevoking the old peer certificate of {names_of(revocable)}")
            self._converge(result, is_announced=True)
            return
        for desired, installed in result.reachable:
            if installed.has_edited_settings or changes.describe(desired, installed):
                raise InitError(
                    f"{desired.machine.name} does not match the folder, probably because someone"
                    " has just edited its files; run this again"
                )
            if installed.is_outdated:
                raise InitError(
                    f"{desired.machine.name} has not been restarted since its settings or program"
                    " were changed; run this again"
                )

    def _propose(self, survey: Survey, steps: list[Step], warning: str = "") -> None:
        """Show a plan, and return if the user accepts it."""
        folder = self._folder
        self._show_once(folder.notes)
        for found in survey.reachable:
            self._show_once(changes.remarks(*found, sets_password=bool(password.describe(folder))))
        self._show_once(drop_ins.describe(survey))
        if steps:
            self._say("\nPlan:\n" + "".join(f"  {step}\n" for step in steps))
        changed = [step.machine for step in steps if step.installs]
        members = [found for found in survey.reachable if found[0].machine in changed]
        if values := [*changes.describe_values(members, folder.settings.secrets)]:
            self._say("Settings:\n" + "".join(f"  {line}\n" for line in values))
        if survey.unrevoked:
            self._say(
                f"The old peer certificate of {names_of(survey.unrevoked)} is revoked last, once"
                " the member has a new one or has left the cluster.\n"
            )
        if warning:
            self._say(f"{warning.strip()}\n")
        if not steps and not warning:
            self._say(f"There is nothing to change{' elsewhere' if survey.unreachable else ''}.")
        self._confirm(bool(steps or warning) or folder.settings.has_adopted)
        self._accepted |= {(step.machine, step.action) for step in steps}
        folder.draft.check_current()
        folder.remember([desired.machine for desired, _ in survey.reachable])
        folder.state.has_served |= survey.view.is_serving

    def _finish(self, survey: Survey) -> None:
        folder, connections = self._folder, self._connections
        view = connections.cluster.view()
        folder.state.has_served |= view.is_serving
        connections.record(survey.desired)
        for machine in connections.former:
            if machine not in connections.faulty and is_abandoned(
                machine, survey._replace(view=view)
            ):
                folder.state.machines.remove(str(machine))
                if machine in connections.unreachable:
                    self._say(
                        f"{machine.host} may still have the service and keys of {machine.name}, if"
                        " they were ever installed there. Unless that machine only has a new"
                        " address, disable the service and delete /etc/pyetcd if it comes back."
                    )
        folder.save()
        self._show_once(folder.notes)
        if self._unrevoked:
            self._say(
                f"The old peer certificate of {names_of(self._unrevoked)} still works, because"
                " the cluster may need that member. If its machine is lost, use pyetcd init remove."
            )
        folder.draft.check_current()
        has_others = {*folder.machines} - {*connections.faulty, *connections.unreachable}
        extent = "applied only to the other machines" if has_others else "not applied"
        connections.require_all(f"the folder was {extent}")
        if self._has_changed:
            self._require_health()
        self._say("All machines match the folder.")
        if folder.state.rotation:
            self._say(
                "Once all clients have their new folders, run: pyetcd apply --finish-rotation"
            )

    def _require_health(self) -> None:
        """Let the cluster settle, and raise InitError if it is less healthy than before."""
        before, cluster = self._health, self._connections.cluster

        def select(after: Health) -> list[Issue]:
            return find_regressions(before or after._replace(issues=()), after)

        is_lenient = before is None or self._options.ignore_health
        seconds = _WARM_UP_SECONDS if is_lenient else self._options.timeout_seconds
        issues = Monitor(cluster, seconds, self._say).await_health(select)
        # Without an earlier verdict, only a cluster that does not work counts as a failure.
        texts = [issue.text for issue in issues if before or issue.is_critical]
        if texts and not self._options.ignore_health:
            problem = "the folder has been applied, but the cluster has new problems:"
            raise InitError("\n  ".join([problem, *texts]))

    def _rollout(self, survey: Survey) -> Rollout:
        remotes, cluster = self._connections.remotes, self._connections.cluster
        return Rollout(self._folder, survey, remotes, cluster, self._options, self._say)

    def _show_once(self, lines: Iterable[str]) -> None:
        for line in lines:
            if line not in self._shown:
                self._shown.add(line)
                self._say(line)


def _require_recent_release(survey: Survey) -> None:
    """Refuse machines whose program is too old, unless it is stopped and about to be replaced."""
    old = [
        desired.machine
        for desired, installed in survey.reachable
        if () < version_key(installed.version) < version_key(PREVIOUS_RELEASE)
        and (installed.service.is_running or not changes.needs_build(desired, installed))
    ]
    if old:
        raise InitError(
            f"the program on {names_of(old)} is older than pyetcd {PREVIOUS_RELEASE}; first upgrade"
            f" to {PREVIOUS_RELEASE} with the pyetcd apply of that release, or stop all members"
            " with `sudo systemctl stop pyetcd`, and pass the new release with --source"
        )
