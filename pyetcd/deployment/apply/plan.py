"""Decides which steps make the machines match the folder, and in which order. Does no I/O."""

from collections.abc import Iterator, Mapping
from enum import Enum
from itertools import product
from typing import Final, NamedTuple

from pyetcd.client.v3.admin import Member
from pyetcd.deployment import InitError
from pyetcd.deployment.apply import changes
from pyetcd.deployment.apply.cluster import View
from pyetcd.deployment.apply.desired import Desired
from pyetcd.deployment.apply.remote import Installed
from pyetcd.deployment.authority import trusts
from pyetcd.deployment.machines import Machine
from pyetcd.protocol.majority import is_majority

_DOWNTIME: Final = "pass --allow-downtime if you accept an outage"


class Action(Enum):
    """What a step does. Steps run in this order, so that the cluster is as strong as possible."""

    REMOVE_DOWN = "remove the member, which is down"
    START = "start the member"
    UPDATE = "keep the member running"
    REGISTER = "tell the cluster the member's new address"
    MOVE = "move the member here"
    JOIN = "add the member to the cluster"
    RESTART = "restart the member"
    REMOVE = "remove the member from the cluster"
    UNINSTALL = "uninstall pyetcd, but keep its data and backups"


class Step(NamedTuple):
    action: Action
    machine: Machine
    # What is installed, in words
    changes: tuple[str, ...] = ()
    # Whether the program is replaced
    builds: bool = False
    # Replaces the action's usual description, if the changes do not explain the action
    explanation: str = ""

    @property
    def installs(self) -> bool:
        return self.action not in (Action.REMOVE_DOWN, Action.REMOVE, Action.UNINSTALL)

    @property
    def starts(self) -> bool:
        """Whether the member gets a new process."""
        return self.installs and self.action not in (Action.UPDATE, Action.REGISTER)

    def __str__(self) -> str:
        parts = [*self.changes, self.explanation or self.action.value]
        return f"{self.machine.name} ({self.machine.host}): {'; '.join(parts)}"


class Survey(NamedTuple):
    """What a run has found."""

    desired: list[Desired]
    # The machines that have had a member, but are no longer listed
    former: list[Machine]
    # All of those machines that can be changed. A former one counts only if it has that member.
    installed: Mapping[Machine, Installed]
    view: View
    # Whether the cluster has ever been seen with a quorum
    has_served: bool = False
    # The machines whose old peer certificates are left off the list in `desired` for now
    unrevoked: tuple[Machine, ...] = ()
    # What the machines that cannot be changed had when they were last seen
    faulty: Mapping[Machine, Installed] = {}

    @property
    def reachable(self) -> list[tuple[Desired, Installed]]:
        found = self.installed
        return [
            (member, found[member.machine]) for member in self.desired if member.machine in found
        ]

    @property
    def unreachable(self) -> list[Machine]:
        return [member.machine for member in self.desired if member.machine not in self.installed]

    @property
    def has_data(self) -> bool:
        return any(installed.has_data for _, installed in self.reachable)

    def origins(self, machine: Machine) -> list[Machine]:
        """Return the reachable machines from which a member has yet to move to `machine`."""
        return [
            former
            for former in self.former
            if former.name == machine.name
            and former in self.installed
            and has_member(former, self.view)
        ]


def make_plan(survey: Survey, *, allow_downtime: bool = False) -> list[Step]:
    """Return the steps in their order. Raises InitError if they would not be safe."""
    view = survey.view
    if len({probe.cluster_id for probe in view.ready}) > 1:
        raise InitError("the members belong to different clusters; see pyetcdctl health")
    if not allow_downtime and (distrust := find_distrust(survey)):
        raise InitError(
            f"{distrust}; restore the old CA and use pyetcd init rotate, or {_DOWNTIME}"
        )
    _check_data(survey)
    removals = [*_removals(survey)]
    obstacle = _obstacle_to_restarts(survey, removals)
    steps = [
        step for desired, installed in survey.reachable if (step := _step(desired, installed, view))
    ]
    for step in steps:
        _check_source_of_data(step, survey)
        if not allow_downtime:
            _check_downtime(step, survey, obstacle)
    steps += [*removals, *_uninstalls(survey, [*steps, *removals])]

    def position(step: Step) -> tuple[int, bool, bool]:
        installed = survey.installed.get(step.machine, Installed())
        is_leader = view.is_leader(view.member(step.machine))
        return [*Action].index(step.action), is_leader, installed.service.is_running

    return sorted(steps, key=position)


def installation(desired: Desired, installed: Installed) -> Step:
    """Return a step that installs whatever a machine lacks, and starts it. Raises InitError."""
    builds = changes.needs_build(desired, installed)
    return Step(Action.START, desired.machine, changes.describe(desired, installed), builds)


def has_member(machine: Machine, view: View) -> bool:
    """Return whether the cluster is known to have a member of this name at this address."""
    member = view.member(machine)
    return member is not None and machine.peer_url in member.peer_urls


def is_vacated(machine: Machine, view: View) -> bool:
    """Return whether the cluster is known to have no member of this name at this address."""
    return view.is_serving and not has_member(machine, view)


def is_abandoned(machine: Machine, survey: Survey) -> bool:
    """Return whether a former machine is known not to have its member under any address."""
    view, listed = survey.view, [desired.machine for desired in survey.desired]
    homes = [*listed, *(machine for machine in survey.former if has_member(machine, view))]
    # Only the locks on both addresses prove that they belong to different machines.
    return is_vacated(machine, view) and all(
        home in survey.installed for home in homes if home.name == machine.name
    )


def is_up(desired: Desired, view: View) -> bool:
    """Return whether a member serves at its desired address, and is not behind."""
    member = view.member(desired.machine)
    probe = view.probe(member)
    if member is None or probe is None or not has_member(desired.machine, view):
        return False
    # Only with `auto` is a learner promoted. Any other is meant to stay a learner.
    is_replica = member.is_learner and desired.value("ETCD_INITIAL_CLUSTER_STATE") != "auto"
    return probe.is_ready or (is_replica and probe.leader != 0)


def is_needed(machine: Machine, view: View) -> bool:
    """Return whether the cluster serves, but its other ready members are too few for a quorum."""
    member = view.member(machine)
    others = [voter for voter in view.voters if voter != member and view.is_ready(voter)]
    return member in view.voters and not is_majority(len(others), len(view.voters))


def find_distrust(survey: Survey) -> str:
    """Describe certificates that the running members would reject or vice versa, or return ""."""
    running = [installed for _, installed in survey.reachable if installed.service.is_active]
    pairs = (("ca.pem", "server.pem"), ("peer-ca.pem", "peer.pem"))
    for (desired, _), installed, (ca, certificate) in product(survey.reachable, running, pairs):
        old, new = installed.files, desired.files
        is_known = ca in old and certificate in old
        if is_known and not (
            trusts(old[ca], new[certificate]) and trusts(new[ca], old[certificate])
        ):
            return (
                f"the {ca} and {certificate} of {desired.machine.name} do not work with those that"
                " the running members have"
            )
    return ""


# ------------------------------------------------------------------------------------------- steps


def _step(desired: Desired, installed: Installed, view: View) -> Step | None:
    step, member = installation(desired, installed), view.member(desired.machine)
    restarts = changes.needs_restart(desired, installed)
    if view.is_serving and member is None:
        return step._replace(action=Action.JOIN)
    if member is not None and not has_member(desired.machine, view):
        # Without a quorum, a member is started at its new address before the cluster can know it.
        is_there = (desired.client_url, member.id) in (
            (probe.url, probe.member_id) for probe in view.ready
        )
        return step._replace(action=Action.REGISTER if is_there and not restarts else Action.MOVE)
    if not installed.service.is_running:
        remark = (
            ", which is down" if installed.has_data else _explain_data(desired, installed, view)
        )
        return step._replace(explanation=step.action.value + remark)
    # Only a member that is still looking for its cluster uses the member list.
    is_looking = not is_up(desired, view) and not _has_joined(desired, installed)
    if restarts or (is_looking and changes.changed_variables(desired, installed)):
        action = Action.RESTART if is_up(desired, view) else Action.START
        return step._replace(action=action, explanation=_explain_restart(desired, installed, view))
    is_unfinished = installed.is_unconfirmed or not installed.service.is_enabled
    if step.changes or is_unfinished or not is_up(desired, view):
        explanation = "" if step.changes else "check that the member is up"
        return step._replace(action=Action.UPDATE, explanation=explanation)
    return None


def _has_joined(desired: Desired, installed: Installed) -> bool:
    """Return whether a member may be part of a cluster. One that waits for it is active too."""
    may_have_data = (
        installed.has_data
        or installed.is_outdated
        or "ETCD_DATA_DIR" in changes.changed_variables(desired, installed)
    )
    return installed.service.is_active and may_have_data


def _explain_restart(desired: Desired, installed: Installed, view: View) -> str:
    text = Action.RESTART.value
    if not is_up(desired, view):
        text += ", which is not serving"
    elif view.is_leader(view.member(desired.machine)):
        text += ", which is the leader"
    if installed.is_outdated:
        text += " (its settings or program may have changed since it started)"
    return text + _explain_data(desired, installed, view)


def _explain_data(desired: Desired, installed: Installed, view: View) -> str:
    if installed.has_data or view.member(desired.machine) not in view.voters:
        return ""
    return (
        f"; it finds no data in {desired.data_dir}, so it copies the data from the other members,"
        " and leaves any earlier directory in place"
    )


def _removals(survey: Survey) -> Iterator[Step]:
    view = survey.view
    listed = [view.member(desired.machine) for desired in survey.desired]
    # A member may be meant to replace one that leaves, so a working one waits for all newcomers.
    is_waiting = any(view.member(machine) not in view.voters for machine in survey.unreachable)
    for member in view.members:
        if member in listed:
            continue
        known = [machine for machine in survey.former if view.member(machine) == member]
        if not known:
            raise InitError(
                f"the cluster has the member {member.name or '(unstarted)'} at"
                f" {', '.join(member.peer_urls)}, which the folder has never listed; add it with"
                f" pyetcd init add, or remove it with: pyetcdctl member remove {member.id:x}"
            )
        machine = max(known, key=lambda home: has_member(home, view))
        if not view.is_ready(member):
            yield Step(Action.REMOVE_DOWN, machine)
        elif not is_waiting:
            yield Step(Action.REMOVE, machine)


def _uninstalls(survey: Survey, steps: list[Step]) -> Iterator[Step]:
    """Yield a step for each former machine that no member needs once `steps` are done."""
    leaving = (Action.REMOVE, Action.REMOVE_DOWN, Action.MOVE, Action.REGISTER)
    names = {step.machine.name for step in steps if step.action in leaving}
    for machine in survey.former:
        is_free = is_abandoned(machine, survey) or machine.name in names
        if machine in survey.installed and is_free:
            yield Step(Action.UNINSTALL, machine)


# ------------------------------------------------------------------------------------------ checks


def _obstacle_to_restarts(survey: Survey, removals: list[Step]) -> str:
    """Return why the quorum will need every working member when the restarts begin, or ""."""
    view = survey.view
    gone = [view.member(step.machine) for step in removals if step.action is Action.REMOVE_DOWN]
    voters = [voter for voter in view.voters if voter not in gone]
    joining = [
        desired
        for desired, _ in survey.reachable
        if view.member(desired.machine) not in view.voters
        and desired.value("ETCD_INITIAL_CLUSTER_STATE") == "auto"
    ]
    down = [
        member
        for member in map(view.member, survey.unreachable)
        if member is not None and member in voters and not view.is_ready(member)
    ]
    return _obstacle(len(voters) + len(joining), down)


def _obstacle(voters: int, down: list[Member]) -> str:
    if is_majority(voters - len(down) - 1, voters):
        return ""
    if voters < 3:
        return "in a cluster of fewer than three members; add members"
    names = " and ".join(member.name for member in down)
    return f"as long as the cluster lacks {names}; repair or remove {names}"


def _check_downtime(step: Step, survey: Survey, obstacle: str) -> None:
    view, name = survey.view, step.machine.name
    member = view.member(step.machine)
    if step.action is Action.MOVE and len(view.voters) < 3:
        obstacle = _obstacle(len(view.voters), []) + " first"  # Moves come before joins.
    if step.starts and obstacle and member in view.voters and view.is_ready(member):
        raise InitError(
            f"{name} must be restarted, but the quorum needs it {obstacle}, or {_DOWNTIME}"
        )
    joined = {
        member.machine: member for member, found in survey.reachable if _has_joined(member, found)
    }
    if step.starts and not view.is_serving and step.machine in joined:
        url = joined[step.machine].client_url
        former = [survey.installed.get(machine, Installed()) for machine in survey.former]
        # If the member has only changed its address, it still responds at the old one.
        if len(view.probes) < len(joined) + sum(found.service.is_active for found in former):
            reasons = "".join(f" ({error})" for error in view.errors if error.url == url)
            raise InitError(
                f"{name} must be restarted, but not all running members respond to this machine"
                f"{reasons}, so they may have a quorum that needs it; check the firewall and the"
                f" certificates, or {_DOWNTIME}"
            )


def _check_source_of_data(step: Step, survey: Survey) -> None:
    """Refuse to start a voter without data, unless the other members can supply it."""
    machine, view = step.machine, survey.view
    member, has_data = view.member(machine), survey.installed[machine].has_data
    if not step.starts or member not in view.voters:
        return
    changes_machine = step.action is Action.MOVE and (survey.origins(machine) or not has_data)
    if len(view.voters) < 3 and changes_machine:
        raise InitError(
            f"a cluster of fewer than three members cannot move {machine.name} to another machine;"
            f" undo this with pyetcd init move, add a member at {machine.host}, and then remove"
            f" {machine.name}"
        )
    if len(view.voters) < 3 and not has_data:
        raise InitError(
            f"the ETCD_DATA_DIR of {machine.name} has no data, and a cluster of fewer than three"
            " members cannot supply it; stop the member and move its data there, or undo the change"
        )
    if changes_machine and not has_data and view.is_ready(member) and not survey.origins(machine):
        raise InitError(
            f"{machine.name} is still running on its old machine, which cannot be reached to stop"
            " it; shut that machine down or repair ssh, and run this again; if you have lost"
            f" control of it, run pyetcd init remove {machine.name} first"
        )


def _check_data(survey: Survey) -> None:
    """Refuse to replace a cluster that has lost all its data with an empty one."""
    restores = all(member.value("ETCD_IF_BACKUPS_EXIST") == "restore" for member in survey.desired)
    if survey.view.is_serving or survey.has_data or not survey.has_served or restores:
        return
    if names := ", ".join(machine.name for machine in survey.unreachable):
        raise InitError(f"only {names} may still have the cluster's data; check that ssh works")
    raise InitError(
        "this cluster has run before, but no listed machine has its data; mount any missing disks,"
        " pass --restore to restore a backup, or pass --start-over to create an empty cluster"
    )
