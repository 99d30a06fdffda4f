"""The judge of the exercise accepts a solution, and finds the mistake in each broken one."""

import io
import re
from pathlib import Path

import pytest

from raft.consensus.core import Core
from raft.lab.cluster import LabCluster
from raft.lab.drawing import Paper
from raft.lab.exercise.judge import Judge
from raft.lab.exercise.report import check
from raft.lab.exercise.search import find_mistake
from raft.lab.exercise.steps import STEPS, Step
from raft.lab.mutants import MUTANTS
from raft.lab.session import Session
from raft.lab.words import LabError
from scripts.harness.page import blocks, missing_lines

PAGE = Path(__file__).parents[3] / "raft" / "lab" / "learn-raft.md"
SOLUTION = Path(__file__).with_name("solution.py").read_text()


def judge(path: Path, code: str) -> str:
    """Return the report about a core."""
    path.write_text(code)
    lines = []
    try:
        for line in check(str(path), Paper(io.StringIO())):
            lines.append(line)
    except LabError as error:
        lines.append(f"error: {error}")
    return "\n".join(lines)


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.timeout(300)  # it runs all scripts, because none finds a mistake
def test_solution_passes_every_step(tmp_path: Path) -> None:
    report = judge(tmp_path / "mine.py", SOLUTION).split("\n")
    assert [line.split() for line in report[1 : len(STEPS) + 1]] == [
        [str(number), step.name, "passed"] for number, step in enumerate(STEPS, 1)
    ]
    assert "All 4 steps passed: your Raft is complete. Next, raft/lab/more-raft.md" in " ".join(
        report
    )


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.timeout(300)
def test_solution_in_another_style_passes(tmp_path: Path) -> None:
    """Its leader expects that messages arrive, and answers a rejection with the next heartbeat.

    All messages wait for the disk.
    """
    code = SOLUTION
    for before, after in (
        (
            "self.commit_index, entries))\n",
            "self.commit_index, entries))\n"
            "            self.next_index[follower] = self.last_index() + 1\n",
        ),
        (
            "self.next_index[sender] = index\n                    self.send_log(sender)",
            "self.next_index[sender] = index",
        ),
        ("self.messages.append(", "self.messages_after_write.append("),
    ):
        assert code.count(before) == 1
        code = code.replace(before, after)
    assert "All 4 steps passed" in judge(tmp_path / "mine.py", code)


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.timeout(300)
@pytest.mark.parametrize("step", STEPS, ids=lambda step: step.name)
def test_real_core_violates_no_rule(step: Step) -> None:
    def make_cluster() -> LabCluster:
        judge = Judge(checks_logs=step.has_proposals, checks_disks=step.has_crashes)
        return LabCluster(Core, lambda: judge)

    assert find_mistake(step, make_cluster) is None


# The text of the solution, what replaces it, the bug that removes the same rule (or a part of the
# explanation), and the number of commands that may be necessary to show it.
BROKEN = {
    "votes twice": (
        "self.vote in (0, candidate)",
        "True",
        "vote_twice_in_a_term",
        6,
    ),
    "counts half of the votes": (
        "if 2 * len(self.votes) <= len(self.voters):",
        "if 2 * len(self.votes) < len(self.voters) - 1:",
        "win_with_half_of_the_votes",
        4,
    ),
    "ignores higher terms": (
        "if envelope.term > self.term:",
        "if envelope.term > self.term and not isinstance(envelope.message, AppendResponse):",
        "ignore_higher_terms_in_responses",
        9,
    ),
    "has equal timeouts": ("self.random.randrange(ticks)", "0", "no leader is", 6),
    "sends no heartbeats": (
        "self.ticks = 0\n                self.send_log_to_all()",
        "self.ticks = 0",
        "",
        6,
    ),
    "compares only the length of logs": (
        "(message.last_term, message.last_index) >= (self.term_at(last), last)",
        "message.last_index >= last",
        "compare_only_the_length_of_logs",
        14,
    ),
    "commits with half of the servers": (
        "matches[(len(matches) - 1) // 2]",
        "matches[min((len(matches) + 1) // 2, len(matches) - 1)]",
        "commit_with_half_of_the_servers",
        6,
    ),
    "commits entries of earlier terms": (
        "if index > self.commit_index and self.term_at(index) == self.term:",
        "if index > self.commit_index:",
        "commit_entries_of_earlier_terms",
        16,
    ),
    "keeps entries that differ": (
        "self.log = [kept for kept in self.log if kept.index < entry.index] + [entry]",
        "self.log += [entry] if entry.index > self.last_index() else []",
        "Broken rule: A follower removes an entry that differs from the leader's",
        12,
    ),
    "adds no entry as a new leader": (
        '        self.append_own(NOOP, b"")\n',
        "",
        "Broken rule: A new leader soon commits the entries of earlier leaders",
        13,
    ),
    "skips the check of the previous entry": (
        "if self.term_at(message.prev_index) != message.prev_term:",
        "if self.term_at(message.prev_index) is None:",
        "A follower rejects an Append if its own log does not contain the entry `prev`",
        18,
    ),
    "removes entries after a delayed append": (
        "        last_new = message.prev_index + len(message.entries)\n",
        "        last_new = message.prev_index + len(message.entries)\n"
        "        end = max(last_new, self.commit_index)\n"
        "        self.log = [kept for kept in self.log if kept.index <= end]\n",
        "remove_entries_after_a_delayed_append",
        10,
    ),
    "acknowledges its whole log": (
        "AppendResponse(last_new)",
        "AppendResponse(self.last_index())",
        "acknowledges entry",
        14,
    ),
    "commits entries that may differ": (
        "min(message.commit, last_new)",
        "min(message.commit, self.last_index())",
        "commit_entries_that_may_differ",
        20,
    ),
    "sends votes before they are written": (
        "self.send_after_write(candidate, VoteResponse(granted=True))",
        "self.send(candidate, VoteResponse(granted=True))",
        "send_vote_before_write",
        4,
    ),
    "acknowledges entries before they are written": (
        "self.send_after_write(leader, AppendResponse(last_new))",
        "self.send(leader, AppendResponse(last_new))",
        "acknowledge_entries_before_write",
        6,
    ),
    "forgets its vote at a restart": (
        "self.commit_index = recovered.hard_state\n",
        "self.commit_index = recovered.hard_state\n        self.vote = 0\n",
        "forget_vote_at_restart",
        5,
    ),
    "loses later entries to a snapshot": (
        "if self.term_at(meta.index) == meta.term:",
        "if False:",
        "remove_entries_after_a_delayed_append",
        16,
    ),
    "never tries earlier entries": (
        "self.next_index[sender] = index\n",
        "pass\n",
        "ignore_rejected_appends",
        12,
    ),
    "sends an append for each acknowledgement": (
        "max(self.next_index[sender], match_index + 1)\n",
        "max(self.next_index[sender], match_index + 1)\n                self.send_log(sender)\n",
        "they send nothing until the next heartbeat",
        6,
    ),
    "counts its own copy before it is written": (
        "self.disk_index if voter == self.id",
        "self.last_index() if voter == self.id",
        "count_the_leader_before_write",
        14,
    ),
    "returns a second write": (
        "return not self.is_writing and bool(",
        "return bool(",
        "`ready` returns the next one after `written`",
        4,
    ),
    "does not write entries that were replaced": (
        "            if self.term_at(entry.index) == entry.term:\n    ",
        "",
        "acknowledge_entries_before_write",
        20,
    ),
    "restarts its timeout after a refused vote": (
        "            self.send(candidate, VoteResponse(granted=False))",
        "            self.restart_timeout()\n"
        "            self.send(candidate, VoteResponse(granted=False))",
        "Only the leader of the term and a granted vote restart the election timeout",
        25,
    ),
    "forgets that entries on its disk were replaced": (
        "                self.disk_index = min(self.disk_index, entry.index - 1)\n",
        "",
        "acknowledge_entries_before_write",
        7,
    ),
    "leads on in a higher term": (
        '        self.role = "follower"\n        self.messages_after_write = []',
        '        self.role = "leader" if self.role == "leader" else "follower"\n'
        "        self.messages_after_write = []",
        "A server that sees a higher term becomes a follower",
        10,
    ),
    "needs all votes": (
        "if 2 * len(self.votes) <= len(self.voters):",
        "if len(self.votes) < len(self.voters):",
        "The votes of a majority are enough",
        5,
    ),
    "needs all copies": (
        "matches[(len(matches) - 1) // 2]",
        "matches[0]",
        "The copies of a majority are enough",
        8,
    ),
    "counts votes of earlier terms": (
        'VoteResponse(granted=True) if is_current and self.role == "candidate"',
        'VoteResponse(granted=True) if self.role == "candidate"',
        "A server ignores messages of earlier terms",
        12,
    ),
    "counts acknowledgements of earlier terms": (
        "AppendResponse(match_index=match_index) if is_current and",
        "AppendResponse(match_index=match_index) if",
        "commit_with_half_of_the_servers",
        30,
    ),
    "follows leaders of earlier terms": (
        "if not is_current:\n",
        "if False:\n",
        "A server ignores messages of earlier terms",
        12,
    ),
    "keeps its vote in a new term": (
        "self.term, self.vote, self.leader = term, 0, 0",
        "self.term, self.leader = term, 0",
        "A server that enters a new term has not voted in it yet",
        12,
    ),
    "does not write a new term": (
        "            or self.disk_state[:2] != (self.term, self.vote)\n",
        "",
        "forget_vote_at_restart",
        12,
    ),
    "returns to an older snapshot": (
        "elif meta.index > self.commit_index:\n            self.log",
        "else:\n            self.log",
        "A server's commit index never decreases",
        22,
    ),
    "restores a snapshot before it is written": (
        "ready.restore, self.restore = self.restore, None",
        "ready.restore = ready.write and ready.write.snapshot",
        "A server restores a snapshot only when it is written",
        12,
    ),
    "does not end": (
        "self.ticks += 1",
        "while True: pass",
        "your code does not terminate",
        2,
    ),
    "raises an exception": (
        "self.votes.add(sender)",
        "self.vots.add(sender)",
        "AttributeError: 'Core' object has no attribute 'vots'",
        4,
    ),
}


# These mistakes need a proposal, a slow disk, a crash or a snapshot, which the earlier steps lack.
# Their tests start at this step, because the earlier ones would only repeat the solution's test.
FIRST_STEP = {
    "commits with half of the servers": 2,
    "commits entries of earlier terms": 2,
    "keeps entries that differ": 2,
    "adds no entry as a new leader": 2,
    "skips the check of the previous entry": 2,
    "removes entries after a delayed append": 2,
    "sends votes before they are written": 3,
    "acknowledges entries before they are written": 3,
    "forgets its vote at a restart": 3,
    "counts its own copy before it is written": 3,
    "does not write entries that were replaced": 3,
    "forgets that entries on its disk were replaced": 3,
    "loses later entries to a snapshot": 4,
    "returns to an older snapshot": 4,
    "restores a snapshot before it is written": 4,
}
# The others need more than a quarter of a second.
QUICK = ("votes twice", "counts half of the votes", "never tries earlier entries")
SLOW = (pytest.mark.slow, pytest.mark.extended)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    "name",
    [name if name in QUICK else pytest.param(name, marks=SLOW) for name in BROKEN],
)
def test_mistake_is_found_with_a_short_trace(
    name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("raft.lab.exercise.report.STEPS", STEPS[FIRST_STEP.get(name, 1) - 1 :])
    before, after, rule, count = BROKEN[name]
    assert SOLUTION.count(before) == 1
    report = judge(tmp_path / "mine.py", SOLUTION.replace(before, after))
    text = " ".join(report.split())
    assert (f"Broken rule: {MUTANTS[rule].rule}." if rule in MUTANTS else rule) in text, report
    commands = re.findall(r"^> (.*)$", report, re.MULTILINE)
    assert 2 <= len(commands) <= count, f"{len(commands)} commands: {commands}"


def test_page_quotes_the_report_of_a_rule_violation(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("COLUMNS", "100")
    before, after, *_ = BROKEN["votes twice"]
    report = judge(Path("mine.py"), SOLUTION.replace(before, after))
    [shown] = [block for block in blocks(PAGE.read_text()) if block.language == "console"]
    assert missing_lines(shown.text, report) == []


def test_trace_can_be_replayed_with_the_readers_core(tmp_path: Path) -> None:
    path = tmp_path / "mine.py"
    path.write_text(SOLUTION)
    session = Session(Paper(io.StringIO()))
    lines = session.execute(f"cluster voters=1,2,3 core={path}; campaign 2; stabilize")
    assert "2 leader        T2   [1]  [2]" in list(lines)


def test_skeleton_names_the_first_step(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    session = Session(Paper(io.StringIO()))
    assert list(session.execute("new mine.py"))
    with pytest.raises(LabError, match=r"mine\.py already exists"):
        list(session.execute("new mine.py"))
    report = judge(tmp_path / "mine.py", (tmp_path / "mine.py").read_text())
    assert "\n1 elections    not written yet: tick and step" in report


@pytest.mark.parametrize(
    ("name", "error"),
    [
        ("raft.py", "would shadow the module raft; try: new my_raft.py"),
        ("random.py", "would shadow the module random"),
        ("mine", "must end in .py; try: new mine.py"),
        ("no/mine.py", "cannot write no/mine.py: No such file or directory"),
    ],
)
def test_invalid_name_for_a_new_file_is_rejected(
    name: str, error: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with pytest.raises(LabError, match=re.escape(error)):
        list(Session(Paper(io.StringIO())).execute(f"new {name}"))


@pytest.mark.parametrize(
    ("code", "error"),
    [
        ("class Core", "cannot import mine.py: SyntaxError"),
        ("class Raft: pass", "mine.py has no class Core"),
        ("class Core:\n    def __init__(self, *_): pass", "your Core has no attribute 'snapshot'"),
        (SOLUTION.replace("return ready\n", "return None\n"), "ready() returned None"),
        (SOLUTION.replace('"leader", self.id', '"boss", self.id'), "role is 'boss', not one of"),
        (SOLUTION.replace("list(recovered.entries)", "None"), "log is None, not a list of Entry"),
        (SOLUTION.replace('"leader", self.id', '"leader", None'), "leader is None, not a number"),
        (
            SOLUTION.replace("self.messages or self.restore", "True"),
            "has_ready() is still true when ready() has no more work",
        ),
        (
            SOLUTION.replace("self.messages_after_write, self.new_snapshot = [], None", "pass"),
            "ready() keeps returning new work. The last result was Ready(messages=[], ",
        ),
    ],
)
def test_mistake_in_the_interface_is_explained(
    code: str, error: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    assert error in " ".join(judge(Path("mine.py"), code).split())
