"""Which steps a plan has, in which order, and which plans are refused."""

import re
from collections import defaultdict
from dataclasses import replace
from itertools import combinations_with_replacement, permutations, product

import pytest

from pyetcd.client.v3.admin import Member
from pyetcd.config.flags import FLAGS
from pyetcd.deployment import InitError, settings
from pyetcd.deployment.apply.cluster import FailedProbe, Probe, View
from pyetcd.deployment.apply.desired import CREDENTIALS, UNIT_PATH, Desired
from pyetcd.deployment.apply.plan import (
    Action,
    Step,
    Survey,
    is_abandoned,
    is_needed,
    is_up,
    make_plan,
)
from pyetcd.deployment.apply.remote import Installed, Service
from pyetcd.deployment.authority import SERVER, KeyPair
from pyetcd.deployment.draft import digest
from pyetcd.deployment.machines import Machine

SETTING = {"ETCD_SNAPSHOT_COUNT": "5000"}
RUNNING = Service(is_running=True, is_active=True, is_enabled=True, invocation="1")
EMPTY = Installed()


def machines(text: str) -> list[Machine]:
    """Parse words such as "a" for the member a on its usual machine, or "ax" for a on machine x."""
    return [Machine(word[0], f"{word[-1]}.test") for word in text.split()]


def variables(machine: Machine, listed: list[Machine]) -> settings.Variables:
    return settings.own_variables(machine) | settings.shared_variables(listed, "token", "/backups")


class Situation:
    """A healthy cluster that its first member leads, and a folder that may list other members."""

    def __init__(self, current: str = "a b c", listed: str = "") -> None:
        self.current, self.listed = machines(current), machines(listed or current)
        self.down = ""
        self.settings: settings.Variables = {}
        self.files: dict[str, bytes] = defaultdict(bytes)
        self.release = "1"
        self.members = [
            Member(number, machine.name, (machine.url(2380),), (), False)
            for number, machine in enumerate(self.current, 1)
        ]
        self.installed = dict.fromkeys(self.listed, EMPTY)
        paths = [UNIT_PATH, *(path for paths in CREDENTIALS.values() for path in paths)]
        for machine in self.current:
            content = settings.render(variables(machine, self.current))
            files = {"pyetcd.env": content, "generated.env": content, "release": b"1"}
            files["installed.sha256"] = f"{digest(b'')}  - {UNIT_PATH}".encode()
            digests = dict.fromkeys(paths, digest(b""))
            self.installed[machine] = Installed(files, digests, "2.5", True, RUNNING)

    def change(self, word: str, **fields: object) -> Situation:
        (machine,) = machines(word)
        self.installed[machine] = self.installed[machine]._replace(**fields)
        return self

    def stop(self, words: str) -> Situation:
        self.down += words
        for word in words.split():
            self.change(word, service=Service())
        return self

    def block(self, names: str) -> Situation:
        """Keep members running, but let them not respond."""
        self.down += names
        return self

    def register(self, word: str) -> Situation:
        """Let the cluster know a member under another address than the one that it has."""
        (machine,) = machines(word)
        self.members = [
            replace(member, peer_urls=(machine.url(2380),))
            if member.name == machine.name
            else member
            for member in self.members
        ]
        return self

    def hide(self, words: str) -> Situation:
        for machine in machines(words):
            del self.installed[machine]
        return self

    def set(self, changes: settings.Variables = SETTING) -> Situation:
        self.settings |= changes
        return self

    @property
    def survey(self) -> Survey:
        up = [(number, machine) for number, machine in enumerate(self.current, 1)]
        up = [(number, machine) for number, machine in up if machine.name not in self.down]
        serves = 2 * len(up) > sum(not member.is_learner for member in self.members)
        probes = [
            Probe(machine.url(2379), number, 1, up[0][0] * serves, serves, tuple(self.members))
            for number, machine in up
        ]
        program = {"pyetcd.tar.gz": b""} if self.release else {}
        desired = [
            Desired(
                machine,
                self.files,
                program,
                variables(machine, self.listed) | self.settings,
                self.release,
            )
            for machine in self.listed
        ]
        former = [machine for machine in self.current if machine not in self.listed]
        return Survey(desired, former, self.installed, View(tuple(probes)), has_served=True)

    def plan(self, **options: bool) -> str:
        steps = make_plan(self.survey, **options)
        return ", ".join(f"{step.action.name.lower()} {step.machine.name}" for step in steps)

    def lines(self) -> list[str]:
        return [str(step) for step in make_plan(self.survey)]


def refusal(survey: Survey, **options: bool) -> str:
    try:
        make_plan(survey, **options)
    except InitError as error:
        return str(error)
    return ""


@pytest.mark.parametrize(
    ("situation", "plan"),
    [
        (Situation(), ""),
        (Situation().set(), "restart b, restart c, restart a"),
        (Situation().set().hide("b"), "restart c, restart a"),
        (Situation().set().stop("c"), "start c, restart b, restart a"),
        (Situation().stop("b").hide("b"), ""),
        (Situation("a b c d e").set().stop("e").hide("e d"), "restart b, restart c, restart a"),
        (Situation().change("b", version=""), "restart b"),
        (Situation().change("b", service=RUNNING._replace(is_enabled=False)), "update b"),
        (Situation().set().block("c"), "start c, restart b, restart a"),
        # A member that keeps its data in memory can be updated as long as it is not restarted.
        (
            Situation("a").change("a", has_data=False, service=RUNNING._replace(is_enabled=False)),
            "update a",
        ),
        # Without a quorum, stopped members come first, because they may restore it.
        (Situation().stop("b c"), "start b, start c, update a"),
        (Situation().stop("b c").set(), "start b, start c, start a"),
        (Situation("a b c", "a b").stop("b c"), "start b, update a"),
        # Membership
        (Situation("a b c", "a b c d"), "update b, update c, update a, join d"),
        (Situation("a", "a b c"), "update a, join b, join c"),
        (Situation("a b c", "b c"), "update b, update c, remove a, uninstall a"),
        (Situation("a b c", "a b").set(), "restart b, restart a, remove c, uninstall c"),
        (Situation("a b c", "a b d"), "update b, update a, join d, remove c, uninstall c"),
        (Situation("a b c", "a b d").hide("d"), "update b, update a"),
        (
            Situation("a b c", "a b d").stop("c").hide("c"),
            "remove_down c, update b, update a, join d",
        ),
        (Situation("a b c", "a bx c"), "update c, update a, move b, uninstall b"),
        (Situation("a b c", "a bx c").stop("b").hide("b"), "update c, update a, move b"),
        (Situation("a b c", "a bx c").hide("bx"), "update c, update a"),
        (Situation("a b c", "a bx cy"), "update a, move b, move c, uninstall b, uninstall c"),
        # The machine has only changed its address.
        (
            Situation("a b c", "a bx c").hide("b").change("bx", has_data=True),
            "update c, update a, move b",
        ),
        (Situation("a b c", "a bx c").stop("b c"), "start b, start c, update a"),
        (Situation("a b c", "a b d").hide("b d"), "update a"),
        (Situation().register("bx"), "register b"),
        (Situation().register("bx").stop("b"), "move b"),
        (Situation().register("bx").set(), "move b, restart c, restart a"),
        (Situation("a", "a b"), "update a, join b"),
        (Situation("a b", "a"), "update a, remove b, uninstall b"),
        (Situation("a b c", "a b").stop("c").hide("c"), "remove_down c, update b, update a"),
    ],
)
def test_a_plan_has_the_necessary_steps_in_the_safest_order(
    situation: Situation, plan: str
) -> None:
    assert situation.plan() == plan


@pytest.mark.parametrize(
    ("situation", "problem"),
    [
        (
            Situation("a").set(),
            "a must be restarted, but the quorum needs it in a cluster of fewer",
        ),
        (Situation("a b").set(), "fewer than three members"),
        (Situation("a", "a b").set(), "fewer than three members"),
        (
            Situation("a", "a b c").set({"ETCD_INITIAL_CLUSTER_STATE": "existing"}),
            "fewer than three members",
        ),
        (Situation("a b c", "a b").stop("c").set(), "fewer than three members"),
        (Situation().stop("c").hide("c").set(), "as long as the cluster lacks c; repair or remove"),
        (Situation("a b c d e").stop("d e").hide("d e").set(), "the cluster lacks d and e"),
        (Situation("a b", "a bx c").hide("b").change("bx", has_data=True), "add members first"),
    ],
)
def test_a_restart_that_would_cost_the_quorum_needs_permission(
    situation: Situation, problem: str
) -> None:
    with pytest.raises(InitError, match=f"{problem}.*--allow-downtime"):
        situation.plan()
    assert re.search("restart|move", situation.plan(allow_downtime=True))


@pytest.mark.parametrize(
    ("situation", "problem"),
    [
        (Situation("a", "ax"), "cannot move a to another machine"),
        (Situation("a b", "a bx").change("bx", has_data=True), "cannot move b to another machine"),
        (Situation("a").set().change("a", has_data=False), "the ETCD_DATA_DIR of a has no data"),
        (Situation("a b c", "a bx c").hide("b"), "b is still running on its old machine"),
        (Situation("a b c d", "a bx c").hide("b"), "b is still running on its old machine"),
        (Situation("a b c", "a bx c").register("by"), "b is still running on its old machine"),
        (Situation("a b c", "ax bx c").stop("a b c").hide("c"), "only c may still have"),
    ],
)
def test_a_member_is_never_started_without_a_source_for_its_data(
    situation: Situation, problem: str
) -> None:
    with pytest.raises(InitError, match=problem):
        situation.plan(allow_downtime=True)


def test_a_silent_member_is_restarted_only_if_it_cannot_have_data_elsewhere() -> None:
    def survey(situation: Situation) -> Survey:
        return situation.block("a").change("a", has_data=False).survey._replace(has_served=False)

    assert [step.starts for step in make_plan(survey(Situation("a").set()))] == [True]
    outdated = Situation("a")
    outdated.installed[outdated.current[0]].files.update({"outdated-process": b"1"})
    for situation in (outdated, Situation("a").set({"ETCD_DATA_DIR": "/new"})):
        with pytest.raises(InitError, match="not all running members respond"):
            make_plan(survey(situation))


@pytest.mark.slow
@pytest.mark.parametrize(("ca", "leaf"), [("ca.pem", "server.pem"), ("peer-ca.pem", "peer.pem")])
def test_new_certificates_are_refused_unless_old_and_new_members_trust_each_other(ca, leaf) -> None:
    pairs = {name: KeyPair.new_authority(name) for name in "AB"}
    files = {
        (trusted, issuer): {
            ca: b"".join(pairs[name].certificate_pem for name in trusted),
            leaf: pairs[issuer].issue("a", [SERVER]).certificate_pem,
        }
        for trusted in ("A", "AB", "B")
        for issuer in trusted
    }
    for old, new, running, changed in product(files, files, machines("a b"), range(2)):
        situation = Situation("a b")
        found = situation.installed[running].files
        found |= files[old]
        situation.files |= files[old]
        survey = situation.survey
        wanted = situation.files | files[new]
        survey.desired[changed] = survey.desired[changed]._replace(files=wanted)
        is_mutual = old[1] in new[0] and new[1] in old[0]
        assert ("do not work with those that" in refusal(survey)) == (not is_mutual)
        assert not refusal(survey, allow_downtime=True)
        # A machine that has lost one of the files gets it back.
        for lost in (ca, leaf):
            content = found.pop(lost)
            assert not refusal(survey)
            found[lost] = content
        situation.change(running.name, service=Service())
        assert "do not work" not in refusal(survey)


@pytest.mark.parametrize("has_served", [False, True])
def test_a_cluster_that_has_served_starts_only_if_any_member_has_data_or_all_restore(has_served):
    for states in product(("has data", "empty", "restores", "unreachable"), repeat=2):
        situation = Situation("a b").stop("a b")
        survey, hidden = situation.survey._replace(has_served=has_served), []
        for desired, name, state in zip(survey.desired, "ab", states, strict=True):
            situation.change(name, has_data=state == "has data")
            if state == "restores":
                desired.variables["ETCD_IF_BACKUPS_EXIST"] = "restore"
            elif state == "unreachable":
                situation.hide(name)
                hidden.append(name)
        problem = refusal(survey, allow_downtime=True)
        if has_served and "has data" not in states and {*states} != {"restores"}:
            assert (f"only {', '.join(hidden)} may" if hidden else "pass --restore") in problem
        else:
            assert not problem


def test_a_member_that_the_folder_has_never_listed_is_not_removed() -> None:
    survey = Situation("a b c", "a b").survey._replace(former=[])
    with pytest.raises(InitError, match=r"member c at .* pyetcdctl member remove 3"):
        make_plan(survey)


def test_members_of_different_clusters_are_left_alone() -> None:
    survey = Situation().survey
    first, *others = survey.view.probes
    with pytest.raises(InitError, match="different clusters"):
        make_plan(survey._replace(view=View((first._replace(cluster_id=2), *others))))


def test_a_machine_is_not_uninstalled_while_its_member_may_be_at_another_of_its_addresses() -> None:
    situation = Situation("a b cx", "a b d").hide("d")
    (origin,), current = machines("c"), situation.current[2]
    situation.installed[origin] = situation.installed.pop(current)
    steps = make_plan(situation.survey._replace(former=[origin, current]))
    assert [step.machine.name for step in steps] == ["b", "a"]


def test_the_machine_of_a_member_that_has_already_left_is_uninstalled() -> None:
    situation = Situation("a b c d", "a b c").stop("d")
    situation.members.pop()
    assert situation.plan().endswith("update a, uninstall d")


def test_a_registered_newcomer_is_only_started_and_a_removal_waits_for_it() -> None:
    situation = Situation("a b c", "a b d")
    situation.members.append(Member(4, "", ("https://d.test:2380",), (), True))
    assert situation.plan() == "start d, update b, update a, remove c, uninstall c"
    assert situation.hide("d").plan() == "update b, update a"


@pytest.mark.parametrize(("state", "plan"), [("auto", "update d"), ("existing", "")])
def test_only_a_learner_that_will_be_promoted_is_waited_for(state: str, plan: str) -> None:
    situation = Situation("a b c d")
    situation.members[3] = replace(situation.members[3], is_learner=True)
    survey = situation.survey
    *voters, learner = survey.view.probes
    wanted = survey.desired[3].variables
    wanted["ETCD_INITIAL_CLUSTER_STATE"] = state
    content = settings.render(wanted)
    survey.installed[situation.current[3]].files.update(
        {"pyetcd.env": content, "generated.env": content}
    )
    steps = make_plan(survey._replace(view=View((*voters, learner._replace(is_ready=False)))))
    assert [f"{step.action.name.lower()} d" for step in steps] == ([plan] if plan else [])


def test_a_step_says_what_it_changes() -> None:
    situation = Situation("a b c", "a b c d").set()
    situation.release = "2"
    situation.files |= {"pyetcd.service": b"new", "peer.pem": b"new"}
    assert situation.lines()[:2] == [
        "d (d.test): install pyetcd.tar.gz; set up the service; add the member to the cluster",
        "b (b.test): replace the current build of 2.5 with pyetcd.tar.gz; change"
        " ETCD_SNAPSHOT_COUNT; update the member list, the systemd unit, the certificates; restart"
        " the member",
    ]


def test_a_step_says_why_if_its_changes_do_not() -> None:
    situation = Situation().stop("c")
    files = situation.installed[situation.current[1]].files
    assert situation.change("b", files={**files, "outdated-process": b"1"}).lines() == [
        "c (c.test): start the member, which is down",
        "b (b.test): restart the member (its settings or program may have changed since it"
        " started)",
    ]
    assert Situation().stop("b c").set().lines()[-1].endswith("member, which is not serving")
    assert Situation().set().lines()[-1].endswith("member, which is the leader")
    assert Situation().block("c").lines() == ["c (c.test): check that the member is up"]
    assert Situation("a", "a b").stop("a").lines()[-1].endswith("; start the member")
    situation = Situation().set({"ETCD_DATA_DIR": "/new"}).change("b", has_data=False)
    assert "finds no data in /new, so it copies the data" in situation.lines()[0]
    situation = Situation()
    situation.files["ca.pem"] = b"new"
    assert "update the trusted CAs;" in situation.lines()[0]
    situation = Situation()
    situation.release = "1-s3"
    assert "rebuild pyetcd.tar.gz with S3 support" in situation.lines()[0]


@pytest.mark.parametrize(
    ("file", "action"),
    [
        ("server.pem", "update"),
        ("ca.pem", "update"),
        ("pyetcdctl.endpoints", "update"),
        ("pyetcd.service", "restart"),
    ],
)
def test_a_new_unit_needs_a_restart_but_new_certificates_do_not(file: str, action: str) -> None:
    situation = Situation()
    situation.files[file] = b"new"
    assert situation.plan() == f"{action} b, {action} c, {action} a"


def test_an_interrupted_change_is_finished() -> None:
    situation = Situation()
    _, second, third = situation.installed.values()
    situation.change("b", digests={**second.digests, "/etc/pyetcd/previous.tar": ""})
    situation.change("c", files={**third.files, "outdated-process": b"1"})
    assert situation.plan() == "update b, restart c"


def test_a_folder_without_a_program_keeps_the_installed_one_if_it_works() -> None:
    situation = Situation()
    situation.release = ""
    assert situation.plan() == ""
    with pytest.raises(InitError, match=r"b has no working pyetcd.*--source"):
        situation.change("b", version="").plan()


@pytest.mark.parametrize(
    ("current", "down", "needed"),
    [
        ("a", "", "a"),
        ("a b", "", "ab"),
        ("a b c", "", ""),
        ("a b c", "c", "ab"),
        ("a b c", "b c", ""),
        ("a b c d", "d", "abc"),
    ],
)
def test_the_quorum_needs_a_member_if_too_few_others_are_ready(
    current: str, down: str, needed: str
) -> None:
    view = Situation(current).stop(down).survey.view
    assert (
        "".join(machine.name for machine in machines(current) if is_needed(machine, view)) == needed
    )


def test_a_voter_that_is_behind_is_not_up_and_does_not_count_towards_the_quorum() -> None:
    survey = Situation().set({"ETCD_INITIAL_CLUSTER_STATE": "existing"}).survey
    *others, last = survey.view.probes
    view = View((*others, last._replace(is_ready=False)))
    assert [is_up(desired, view) for desired in survey.desired] == [True, True, False]
    assert [is_needed(desired.machine, view) for desired in survey.desired] == [True, True, False]


def test_a_member_is_not_up_at_another_address_or_as_a_learner_without_a_leader() -> None:
    situation = Situation("a b c d").register("bx").set({"ETCD_INITIAL_CLUSTER_STATE": "existing"})
    situation.members[3] = replace(situation.members[3], is_learner=True)
    survey = situation.survey
    *voters, learner = survey.view.probes
    view = View((*voters, learner._replace(is_ready=False, leader=0)))
    assert [is_up(desired, view) for desired in survey.desired] == [True, False, True, False]


@pytest.mark.sampled
@pytest.mark.parametrize("size", range(1, 6))
def test_restarts_are_refused_exactly_if_the_voters_of_that_moment_have_no_spare(size: int) -> None:
    kinds = ("up", "stopped", "no ssh", "unlisted", "lost", "lost learner", "lost, unlisted", "new")
    for others in combinations_with_replacement(kinds, size - 1):
        states = dict(zip("abcde", ("up", *others), strict=False))
        situation = Situation(
            " ".join(name for name in states if states[name] != "new"),
            " ".join(name for name in states if "unlisted" not in states[name]),
        ).set()
        situation.members = [
            replace(member, is_learner="learner" in states[member.name])
            for member in situation.members
        ]
        for name, state in states.items():
            if state.startswith(("stopped", "lost")):
                situation.stop(name)
            if state.startswith(("no ssh", "lost")):
                situation.hide(name)
        if (survey := situation.survey).view.is_serving:
            # By then, stopped and new members are up, and the lost, unlisted ones are gone.
            working = sum("lost" not in state for state in others)
            has_spare = working > 1 + others.count("lost")
            assert bool(refusal(survey)) == (not has_spare), states


def test_a_member_that_is_down_is_started_even_if_the_quorum_has_no_spare() -> None:
    situation = Situation("a b c d e").stop("c d e").hide("d e")
    # The members without ssh form the quorum, although they do not respond to this machine.
    view = View(Situation("a b c d e").survey.view.probes[:2])
    (step,) = make_plan(situation.survey._replace(view=view))
    assert (step.action, step.machine.name) == (Action.START, "c")


@pytest.mark.sampled
@pytest.mark.parametrize("restarts", [False, True])
def test_without_a_quorum_no_member_is_restarted_while_a_running_one_is_silent(restarts) -> None:
    for states in product(("responds", "silent", "stopped", "lost"), repeat=3):
        situation = Situation("a b c d", "a b").set(SETTING if restarts else {})
        for name, state in zip("bcd", states, strict=True):
            if state == "silent":
                situation.block(name)
            elif state != "responds":
                situation.stop(name).hide(name if state == "lost" else "")
        survey = situation.survey
        probes = tuple(probe._replace(is_ready=False) for probe in survey.view.probes)
        errors = tuple(FailedProbe(machine.url(2379), "refused") for machine in machines("b a"))
        problem = refusal(survey._replace(view=View(probes, errors)))
        assert bool(problem) == (restarts and "silent" in states), states
        assert not problem or f"respond to this machine ({errors[1]}), so" in problem


def test_only_a_member_that_is_looking_for_its_cluster_restarts_for_a_new_member_list() -> None:
    for is_silent, has_data, is_new_list in product((False, True), repeat=3):
        situation = Situation("a b c", "a b c d" if is_new_list else "")
        situation.block("b" if is_silent else "").change("b", has_data=has_data)
        assert ("start b" in situation.plan()) == (is_silent and is_new_list and not has_data)


def test_a_former_machine_is_abandoned_only_if_every_other_home_of_its_member_is_reached() -> None:
    earlier, old, current, listed, _ = homes = machines("cw cx c cy a")
    survey = Situation("a b c", "a b cy").survey._replace(former=[earlier, old, current])
    for flags in product((False, True), repeat=len(homes)):
        reached = {home: EMPTY for home, flag in zip(homes, flags, strict=True) if flag}
        found = survey._replace(installed=reached)
        assert is_abandoned(old, found) == (current in reached and listed in reached)
        assert not is_abandoned(current, found)
        assert not is_abandoned(old, found._replace(view=View()))


def test_each_unlisted_member_is_removed_at_its_current_machine() -> None:
    survey = Situation("a b cm d", "a b").survey
    for former in permutations(machines("c cm cx d")):
        steps = make_plan(survey._replace(former=[*former]))
        assert [step.machine for step in steps if step.action is Action.REMOVE] == machines("cm d")


def test_a_step_tells_whether_it_starts_a_process_and_replaces_the_program() -> None:
    starting = {action.name for action in Action if Step(action, *machines("a")).starts}
    assert starting == {"START", "MOVE", "JOIN", "RESTART"}
    steps = make_plan(Situation().set().change("b", version="").survey)
    assert [step.machine.name for step in steps if step.builds] == ["b"]


@pytest.mark.slow
def test_any_setting_but_the_member_list_takes_a_restart() -> None:
    names = {flag.environment for flag in FLAGS.values() if flag.environment}
    for name in {*names, "AWS_SECRET_ACCESS_KEY"} - {settings.MEMBER_LIST}:
        assert Situation("a").set({name: "new"}).plan(allow_downtime=True) == "restart a", name


def test_any_changed_or_missing_credential_is_installed_without_a_restart() -> None:
    for path in (path for paths in CREDENTIALS.values() for path in paths):
        [installed] = Situation("a").installed.values()
        others = {name: found for name, found in installed.digests.items() if name != path}
        for digests in (others, others | {path: "edited"}):
            assert Situation("a").change("a", digests=digests).plan() == "update a", path
