"""Locks the machines for one run, finds out what they have, and records the run on them."""

import secrets
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from typing import Final, Self

from pyetcd.config.served import cluster_line
from pyetcd.deployment import InitError
from pyetcd.deployment.apply import directories
from pyetcd.deployment.apply.changes import SETTINGS_PATH, edits, installed_variables
from pyetcd.deployment.apply.cluster import Cluster
from pyetcd.deployment.apply.desired import UNIT_PATH, Desired, read_desired
from pyetcd.deployment.apply.monitor import Monitor
from pyetcd.deployment.apply.outdated import require_current
from pyetcd.deployment.apply.plan import Survey, is_up
from pyetcd.deployment.apply.remote import Installed, Remote, StepFailed
from pyetcd.deployment.apply.revocation import find_newer_lists
from pyetcd.deployment.apply.tunnel import Routes
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.layout import IDENTITY, SETTINGS
from pyetcd.deployment.machines import PEER_PORT, Machine, parse_machines
from pyetcd.deployment.settings import MEMBER_LIST, TOKEN

# How long members that have had a quorum get to elect a leader, before they count as having none
_ELECTION_SECONDS: Final = 15.0


class Connections:
    """Holds the machines' locks during its `with` block. Methods raise InitError or OSError."""

    def __init__(
        self,
        folder: ClusterFolder,
        say: Callable[[str], None],
        timeout_seconds: float,
        *,
        takes_over: bool = False,
        needs_volumes: bool = True,
    ) -> None:
        self._folder = folder
        self._say = say
        self._timeout_seconds = timeout_seconds
        self.takes_over = takes_over
        self._needs_volumes = needs_volumes
        self._run_id = secrets.token_hex(8)
        known = parse_machines(folder.state.machines) if folder.state.machines else []
        self.former = [machine for machine in known if machine not in folder.machines]
        self.remotes: dict[Machine, Remote] = {}
        # Why the other machines cannot be reached
        self.unreachable: dict[Machine, str] = {}
        # Why some of the locked machines cannot be changed. Surveys leave them out.
        self.faulty: dict[Machine, str] = {}
        # Those among them that cannot even store a revocation list
        self._unwritable: set[Machine] = set()
        # What each machine had when it was last seen, even if it is faulty
        self.found: dict[Machine, Installed] = {}
        # The members that the last survey has asked
        self.cluster = Cluster(self._read_credential, [])

    def __enter__(self) -> Self:
        try:
            for machine in [*self._folder.machines, *self.former]:
                self._lock(machine)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        for remote in set(self.remotes.values()):
            remote.close()

    def survey(self, desired: list[Desired]) -> Survey:
        """Return what the machines have. Edits of their settings become part of the folder."""
        folder = self._folder
        installed = self._inspect(desired)
        if self._adopt_edits(installed) | self._adopt_unread(installed):
            # The edits may name another data directory.
            desired = read_desired(folder)
            installed = self._inspect(desired)
        if self._needs_volumes:
            self._exclude_unmounted(desired, installed)
        homes = {machine.client_url: machine for machine in self.former}
        homes |= {member.client_url: member.machine for member in desired}
        remotes = {url: self.remotes[home] for url, home in homes.items() if home in self.remotes}
        self.cluster = Cluster(self._read_credential, homes, Routes(remotes))
        is_active = any(found.service.is_active for found in installed.values())
        has_formed = folder.state.has_served or any(found.has_data for found in installed.values())
        patience = _ELECTION_SECONDS if is_active and has_formed else 0
        view = Monitor(self.cluster, patience, self._say).await_quorum()
        if view.is_serving:
            # A machine that is off would delay every view until the next survey by its timeouts.
            self.cluster.skipped = {*homes} - {*remotes, *(probe.url for probe in view.probes)}
        faulty = {machine: found for machine, found in self.found.items() if machine in self.faulty}
        return Survey(desired, self.former, installed, view, folder.state.has_served, faulty=faulty)

    def claim(self, survey: Survey) -> None:
        """Save the folder, and record on the machines that all other copies of it are outdated."""
        if self._run_id not in self._folder.state.runs:
            self._folder.state.runs.append(self._run_id)
        self._folder.save()
        for machine, installed in survey.installed.items():
            digest = installed.digests.get(SETTINGS_PATH, "")
            is_edited = installed.has_edited_settings
            try:
                self.remotes[machine].run("claim", digest, "yes" if is_edited else "no")
            except StepFailed as error:
                # Moving a member off a full disk needs no space there.
                if machine not in self.former:
                    self.exclude(error)
        # Before any member starts, because uninstalling removes the record.
        self.record(survey.desired)

    def record(self, members: list[Desired]) -> None:
        """Once the cluster has served, record that on the machines, and which volumes it uses."""
        for desired in members if self._folder.state.has_served else ():
            machine = desired.machine
            if machine in self.faulty or (installed := self.found.get(machine)) is None:
                continue
            # The member keeps its earlier token until it restarts, or if a change is reverted.
            lines = [*installed.text("served").split(), cluster_line(desired.value(TOKEN))]
            facts = {
                "served": "\n".join(dict.fromkeys(lines)),
                directories.MOUNTS: directories.record_mounts(desired, installed),
            }
            facts = {name: text for name, text in facts.items() if text != installed.text(name)}
            if not facts:
                continue
            try:
                self.remotes[machine].run(
                    "record", *(word for fact in facts.items() for word in fact)
                )
            except StepFailed as error:
                self.exclude(error)
            else:
                written = {name: text.encode() for name, text in facts.items()}
                self.found[machine] = installed._replace(files={**installed.files, **written})

    def find_revocations(self, survey: Survey) -> dict[Machine, dict[str, bytes]]:
        """Return the revocation lists that each machine lacks, and may be able to store."""
        return {
            desired.machine: lists
            for desired in survey.desired
            if desired.machine not in self._unwritable
            if (lists := find_newer_lists(desired, self.found.get(desired.machine, Installed())))
        }

    def revoke(self, survey: Survey) -> None:
        """Install the revocation lists wherever that is possible, even on faulty machines."""
        lacking = self.find_revocations(survey)
        for machine, lists in lacking.items():
            arguments = (text for name in lists for text in (name, lists[name].decode()))
            try:
                self.remotes[machine].run("revoke", *arguments)
            except StepFailed as error:
                self._unwritable.add(machine)
                self.exclude(error)
            else:
                installed = self.found[machine]
                self.found[machine] = installed._replace(files={**installed.files, **lists})
        if lacking:
            Monitor(self.cluster, 0, self._say).wait_for_reload()

    def exclude(self, error: StepFailed) -> None:
        """Go on without the machine on which a step has failed. Raises an error that has none."""
        if error.machine is None:
            raise error
        if error.machine not in self.faulty:
            self.faulty[error.machine] = str(error)
            self._say(f"  cannot change {error.machine.name}: {error}")

    def check_links(self, survey: Survey, newcomers: list[Machine]) -> None:
        """Raise InitError if a new machine and another one cannot reach each other's peer port."""
        members = {desired.machine: desired for desired, _ in survey.reachable}

        def find_problems(source: Machine) -> list[str]:
            targets = [
                other for other in members if other != source and {source, other} & {*newcomers}
            ]
            reasons = self.remotes[source].reach(targets) if targets else {}
            return [
                f"{source.name} cannot reach {target.name} at {target.url_host}:{PEER_PORT}:"
                f" {reason}"
                for target in targets
                if (reason := reasons.get(str(target.host)))
                # Nothing listens on a machine whose member has yet to start.
                and (reason != "Connection refused" or is_up(members[target], survey.view))
            ]

        with ThreadPoolExecutor() as threads:
            problems = [text for found in threads.map(find_problems, members) for text in found]
        if problems:
            raise InitError(
                "\n  ".join(["the members could not form a cluster:", *problems])
                + "\nOpen that port in the firewall. If the other machines do not know a host, such"
                " as an SSH alias, change it to an address with pyetcd init move."
            )

    def require_all(self, consequence: str) -> None:
        """Raise InitError unless all listed machines can be reached and changed."""
        missing = [machine for machine in self._folder.machines if machine in self.unreachable]
        problems = [f"reach {names_of(missing)}"] if missing else []
        problems += [f"change {names_of(self.faulty)}"] if self.faulty else []
        if problems:
            advice = "Correct the error shown above" if self.faulty else "Check that ssh works"
            raise InitError(
                f"cannot {' or '.join(problems)}, so {consequence}. {advice}, and run this again."
                " To replace a machine, use pyetcd init move."
            )

    def _read_credential(self, name: str) -> bytes:
        return self._folder.draft.require(self._folder.admin / name)

    def _lock(self, machine: Machine) -> None:
        # Several former members may have been assigned to one machine. Its files tell which it has.
        for other in self.former:
            if other.host == machine.host and other in self.remotes:
                self.remotes[machine] = self.remotes[other]
                return
        label = f"the former machine of {machine.name}" if machine in self.former else machine.name
        self._say(f"Connecting to {label} ({machine.host})")
        self.remotes[machine] = remote = Remote(
            machine, self._run_id, self._say, self._timeout_seconds
        )
        try:
            outcome = remote.lock()
        except StepFailed as error:
            outcome, self.unreachable[machine] = "", str(error)
            self._say(f"  cannot reach {label}: {error}")
        if outcome != "held":
            self.remotes.pop(machine).close()
        if outcome == "busy":
            raise InitError(
                f"another pyetcd apply is running on {machine.host}; wait until it has finished."
                " If it has lost its connection, its lock expires within two minutes."
            )
        if outcome == "same" and machine in self._folder.machines:
            raise InitError(f"{machine.host} is another member's machine; each needs its own")

    def _inspect(self, desired: list[Desired]) -> dict[Machine, Installed]:
        paths = {member.machine: directories.paths_of(member.variables) for member in desired}

        def inspect(remote: Remote) -> Installed | None:
            try:
                return remote.status(*paths.get(remote.machine, ("",)))
            except StepFailed as error:
                self.exclude(error)
                return None

        remotes = [*dict.fromkeys(self.remotes.values())]
        remotes = [remote for remote in remotes if remote.machine not in self.faulty]
        with ThreadPoolExecutor() as threads:
            by_remote = dict(zip(remotes, threads.map(inspect, remotes), strict=True))
        found = {}
        for machine, remote in self.remotes.items():
            if (installed := by_remote.get(remote)) is None or machine in self.faulty:
                continue
            if installed.files.get(IDENTITY) != self._folder.identity(machine):
                if machine in self.former:
                    continue
                _require_unused(machine, installed)
            self.found[machine] = installed
            if installed.has_systemd:
                found[machine] = installed
            else:
                self.exclude(StepFailed(f"systemd does not respond on {machine.host}", machine))
        require_current(self._folder, desired, self.found, takes_over=self.takes_over)
        return found

    def _exclude_unmounted(self, members: list[Desired], found: dict[Machine, Installed]) -> None:
        for desired in members:
            installed = found.get(desired.machine, Installed())
            for problem, is_blocking in directories.describe_unmounted(desired, installed):
                if is_blocking:
                    self.exclude(StepFailed(problem, desired.machine))
                    found.pop(desired.machine, None)

    def _adopt_unread(self, found: dict[Machine, Installed]) -> bool:
        """Keep the settings of machines that a rebuild could not read. Return if there are any."""
        folder = self._folder
        returned = [machine for machine in folder.unread if machine in found]
        for machine in returned:
            variables = installed_variables(found[machine])
            variables.pop(MEMBER_LIST, None)
            wanted = folder.settings.variables(machine)
            own = {name: text for name, text in variables.items() if wanted.get(name) != text}
            folder.adopt(machine, own, b"", f"{SETTINGS_PATH} on {machine.host}")
        folder.unread = [machine for machine in folder.unread if machine not in returned]
        return bool(returned)

    def _adopt_edits(self, found: dict[Machine, Installed]) -> bool:
        """Keep the edits on each member's machine, or on the one that it is leaving, if any.

        A machine whose settings are damaged is deleted from `found`.
        """
        has_edits = False
        for machine in self._folder.machines:
            for reached, installed in [*found.items()]:
                if reached.name == machine.name and installed.has_edited_settings:
                    source = f"{SETTINGS_PATH} on {reached.host}"
                    wanted = self._folder.settings.variables(machine)
                    try:
                        variables = edits(installed, wanted, source)
                    except InitError as error:
                        self.exclude(StepFailed(str(error), reached))
                        del found[reached]
                        continue
                    content = installed.files.get(SETTINGS, b"")
                    self._folder.adopt(machine, variables, content, source)
                    has_edits |= bool(variables)
        return has_edits


def names_of(machines: Iterable[Machine]) -> str:
    return ", ".join(f"{machine.name} ({machine.host})" for machine in machines)


def _require_unused(machine: Machine, installed: Installed) -> None:
    """Raise InitError if a machine has a member that this folder has not installed."""
    if IDENTITY in installed.files:
        raise InitError(
            f"{machine.host} has another member ({installed.text(IDENTITY)}); give"
            f" {machine.name} another machine, or remove that member first"
        )
    signs = [path for path in (SETTINGS_PATH, UNIT_PATH) if path in installed.digests]
    signs += ["a running service"] if installed.service.is_running else []
    if signs:
        raise InitError(
            f"{machine.host} has another installation of pyetcd ({', '.join(signs)}); give"
            f" {machine.name} another machine, or stop that service and move its files away"
        )
