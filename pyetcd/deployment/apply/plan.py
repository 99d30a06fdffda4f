"""Decides which steps make the machines match the folder, and in which order. Does no I/O."""

from collections.abc import Iterator, Mapping
from enum import Enum
from itertools import product
from typing import Final, NamedTuple

from pyetcd.client.v3.admin import Member
from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply.cluster import View
from pyetcd.deployment.apply.desired import CREDENTIALS, UNIT_PATH, Desired
from pyetcd.deployment.apply.remote import Installed
from pyetcd.deployment.authority import trusts
from pyetcd.deployment.draft import digest
from pyetcd.deployment.folders import ROOT_PASSWORD, SETTINGS, UNIT
from pyetcd.deployment.machines import PEER_PORT, Machine
from pyetcd.deployment.settings import MEMBER_LIST

# With fewer voters, the quorum needs every one of them.
_REDUNDANT: Final = 3
_DOWNTIME: Final = "pass --allow-downtime if you accept an outage"


class Action(Enum):
    """What a step does. Steps run in this order, so that the cluster is as strong as possible."""

    REMOVE_DOWN = "remove it from the cluster, where it is down"
    START = "start it"
    UPDATE = "keep it running"
    MOVE = "move the member here"
    JOIN = "add it to the cluster"
    REMOVE = "remove it from the cluster"
    RESTART = "restart it"
    UNINSTALL = "uninstall pyetcd, but keep its data and backups"


class Step(NamedTuple):
    action: Action
    machine: Machine
    # What is installed, in words
    changes: tuple[str, ...] = ()
    # Whether the program is replaced
    builds: bool = False

    def __str__(self) -> str:
        install = f"install {', '.join(self.changes)}; " if self.changes else ""
        return f"{self.machine.name} ({self.machine.host}): {install}{self.action.value}"


class Survey(NamedTuple):
    """What a run has found."""

    desired: list[Desired]
    # The machines that have had a member, but are no longer listed
    former: list[Machine]
    # All of those machines that can be reached. A former one counts only if it has that member.
    installed: Mapping[Machine, Installed]
    view: View
    # Whether the cluster has ever been seen with a quorum
    has_served: bool = False

    @property
    def reachable(self) -> list[tuple[Desired, Installed]]:
        found = self.installed
        return [(each, found[each.machine]) for each in self.desired if each.machine in found]


def make_plan(survey: Survey, *, allow_downtime: bool = False) -> list[Step]:
    """Return the steps in their order. Raises InitError if they would not be safe."""
    view = survey.view
    if len({probe.cluster_id for probe in view.ready}) > 1:
        raise InitError("the members belong to different clusters; see pyetcdctl health")
    if not allow_downtime:
        _check_trust(survey)
    if not view.is_serving:
        _check_data(survey)
    removals = [*_removals(survey)]
    staying = len(view.voters) - len(removals)
    joining = sum(view.member(desired.machine) is None for desired, _ in survey.reachable)
    steps = [
        step
        for desired, installed in survey.reachable
        if (step := _step(desired, installed, view, staying + joining))
    ]
    if not allow_downtime:
        _check_redundancy(steps, survey, staying + joining)
    steps += [*removals, *_uninstalls(survey, [*steps, *removals])]
    order = list(Action)
    return sorted(
        steps,
        key=lambda step: (order.index(step.action), view.is_leader(view.member(step.machine))),
    )


def is_up(desired: Desired, view: View) -> bool:
    """Return whether a member serves at its desired address, and is not behind."""
    member = view.member(desired.machine)
    probe = view.probe(member)
    if member is None or probe is None or not _is_at(member, desired.machine):
        return False
    # Only with `auto` is a learner promoted. Any other is meant to stay a learner.
    is_replica = member.is_learner and desired.value("ETCD_INITIAL_CLUSTER_STATE") != "auto"
    return probe.is_ready or (is_replica and probe.leader != 0)


def is_needed(machine: Machine, view: View) -> bool:
    """Return whether the other ready members of a serving cluster are too few for a quorum."""
    member = view.member(machine)
    others = [voter for voter in view.voters if voter != member and view.is_ready(voter)]
    return len(others) <= len(view.voters) // 2


def remarks(survey: Survey) -> Iterator[str]:
    """Yield what the user should know about edits that a run cannot act on."""
    for desired, installed in survey.reachable:
        name, digests = desired.machine.name, installed.digests
        if installed.is_edited(UNIT_PATH) and digests[UNIT_PATH] != digest(desired.files[UNIT]):
            yield f"{name} keeps its edited {UNIT_PATH}; delete it to get the current one."
        if not installed.has_data or SETTINGS not in installed.files:
            continue
        if ROOT_PASSWORD in _changed_credentials(desired, installed):
            yield (
                f"{ROOT_PASSWORD} only applies to a new cluster. To change the password of this"
                " one, also run: pyetcdctl user passwd root"
            )
        if settings.TOKEN in _changed_variables(desired, installed):
            yield f"A new {settings.TOKEN} neither creates another cluster nor changes this one."


def describe_changes(desired: Desired, installed: Installed) -> Step:
    """Return a step that installs whatever a machine lacks. Raises InitError without a program."""
    is_other = desired.release not in ("", installed.text("release"))
    builds = is_other or not installed.version
    if builds and not desired.program:
        raise InitError(
            f"{desired.machine.name} has no working pyetcd, and the folder has none to install;"
            " pass --source with a clone of pyetcd, its source archive or a directory of wheels"
        )
    replaced = f" instead of {installed.version}" if installed.version else ""
    changes = [f"the program {desired.release}{replaced}"] * builds
    if SETTINGS not in installed.files:
        changes.append("the service")
    else:
        changes += _changed_variables(desired, installed)
        changes += ["the systemd unit"] * _has_new_unit(desired, installed)
        credentials = _changed_credentials(desired, installed)
        changes += ["certificates"] * any(name.endswith(".pem") for name in credentials)
        changes += [name for name in credentials if not name.endswith(".pem")]
    return Step(Action.START, desired.machine, tuple(changes), builds)


def _step(desired: Desired, installed: Installed, view: View, final_voters: int) -> Step | None:
    step, member = describe_changes(desired, installed), view.member(desired.machine)
    if view.is_serving and member is None:
        return step._replace(action=Action.JOIN)
    if member is not None and not _is_at(member, desired.machine):
        return step._replace(action=Action.MOVE)
    if not installed.service.is_running:
        return step
    changed = _changed_variables(desired, installed)
    # A running member only warns about an old member list, which is not worth an outage.
    if changed == [MEMBER_LIST] and final_voters < _REDUNDANT:
        changed = []
    if step.builds or changed or installed.is_outdated or _has_new_unit(desired, installed):
        return step._replace(action=Action.RESTART if is_up(desired, view) else Action.START)
    is_unfinished = installed.is_unconfirmed or not installed.service.is_enabled
    if step.changes or is_unfinished or not is_up(desired, view):
        return step._replace(action=Action.UPDATE)
    return None


def _removals(survey: Survey) -> Iterator[Step]:
    view = survey.view
    listed = [view.member(desired.machine) for desired in survey.desired]
    # A member may be meant to replace one that leaves, so a working one waits for all newcomers.
    is_waiting = any(
        member is None and desired.machine not in survey.installed
        for desired, member in zip(survey.desired, listed, strict=True)
    )
    for member in view.members:
        if member in listed:
            continue
        known = [each for each in survey.former if view.member(each) == member]
        if not known:
            raise InitError(
                f"the cluster has the member {member.name or '(unstarted)'} at"
                f" {', '.join(member.peer_urls)}, which the folder has never listed; add it with"
                f" pyetcd init add, or remove it with: pyetcdctl member remove {member.id:x}"
            )
        if not view.is_ready(member):
            yield Step(Action.REMOVE_DOWN, known[-1])
        elif not is_waiting:
            yield Step(Action.REMOVE, known[-1])


def _uninstalls(survey: Survey, steps: list[Step]) -> Iterator[Step]:
    """Yield a step for each former machine that no member needs once `steps` are done."""
    leaving = (Action.REMOVE, Action.REMOVE_DOWN, Action.MOVE)
    names = {step.machine.name for step in steps if step.action in leaving}
    for machine in survey.former:
        is_free = is_vacated(machine, survey.view) or machine.name in names
        if machine in survey.installed and is_free:
            yield Step(Action.UNINSTALL, machine)


def is_vacated(machine: Machine, view: View) -> bool:
    """Return whether the cluster is known to have no member of this name on this machine."""
    member = view.member(machine)
    return view.is_serving and (member is None or not _is_at(member, machine))


def _check_redundancy(steps: list[Step], survey: Survey, final_voters: int) -> None:
    for step in steps:
        voters = len(survey.view.voters) if step.action is Action.MOVE else final_voters
        member = survey.view.member(step.machine)
        stops_voter = step.action in (Action.RESTART, Action.MOVE) and member in survey.view.voters
        if stops_voter and voters < _REDUNDANT:
            raise InitError(
                f"{step.machine.name} must be restarted, but with fewer than {_REDUNDANT} members,"
                f" the quorum needs every one of them; {_DOWNTIME}"
            )


def _check_trust(survey: Survey) -> None:
    """Refuse certificates that the running members or their clients would reject, or vice versa."""
    active = [installed for _, installed in survey.reachable if installed.service.is_active]
    pairs = (("ca.pem", "server.pem"), ("peer-ca.pem", "peer.pem"))
    for (desired, _), installed, (ca, certificate) in product(survey.reachable, active, pairs):
        old, new = installed.files, desired.files
        is_known = ca in old and certificate in old
        if is_known and not (
            trusts(old[ca], new[certificate]) and trusts(new[ca], old[certificate])
        ):
            raise InitError(
                f"the {ca} and {certificate} of {desired.machine.name} do not work with those that"
                " the running members have; restore the old CA, and replace it with pyetcd init"
                f" rotate, or {_DOWNTIME}"
            )


def _check_data(survey: Survey) -> None:
    """Refuse to replace a cluster that has lost all its data with an empty one."""
    has_data = any(installed.has_data for _, installed in survey.reachable)
    restores = all(each.value("ETCD_IF_BACKUPS_EXIST") == "restore" for each in survey.desired)
    if survey.has_served and not has_data and not restores:
        raise InitError(
            "this cluster has run before, but no listed machine that can be reached has its data;"
            " pass --restore to restore a backup, or use pyetcd init to prepare a new cluster"
        )


def _is_at(member: Member, machine: Machine) -> bool:
    return machine.url(PEER_PORT) in member.peer_urls


def _changed_variables(desired: Desired, installed: Installed) -> list[str]:
    found = settings.parse(installed.files.get(SETTINGS, b""), "/etc/pyetcd.env")
    return settings.differences(found, desired.variables)


def _changed_credentials(desired: Desired, installed: Installed) -> list[str]:
    return [
        name
        for name, paths in CREDENTIALS.items()
        if {*map(installed.digests.get, paths)} != {digest(desired.files[name])}
    ]


def _has_new_unit(desired: Desired, installed: Installed) -> bool:
    is_current = installed.digests.get(UNIT_PATH) == digest(desired.files[UNIT])
    return not is_current and not installed.is_edited(UNIT_PATH)
