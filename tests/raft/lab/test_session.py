"""The commands of the lab, its drawing and its errors."""

import io
import os
import re
import subprocess
import sys
from collections.abc import Iterator

import pytest

from raft.lab.drawing import Paper
from raft.lab.mutants import MUTANTS
from raft.lab.session import Session
from raft.lab.words import LabError


@pytest.fixture
def session(monkeypatch: pytest.MonkeyPatch) -> Iterator[Session]:
    monkeypatch.setenv("COLUMNS", "80")
    session = Session(Paper(io.StringIO()))
    yield session
    session.close()


def run(session: Session, line: str) -> str:
    return "\n".join(session.execute(line))


def test_logs_are_drawn_once_after_each_change(session: Session) -> None:
    run(session, "cluster; lead 1; hold 2")
    output = run(session, "propose 1 a; deliver 1 2")
    assert output.endswith(
        """
                      1    2     3
1 leader        T2   [1]  [2]   2 a
2 follower      T2   [1]  [2]  (2 a)
3 follower      T2   [1]  [2]
in flight: 1->3 Append"""
    )
    assert run(session, "heal") == ""


def test_narrow_terminal_shows_the_tail_of_the_logs(session: Session) -> None:
    session.paper.width = 35
    output = run(session, "cluster; lead 1; propose 1 a b c d; stabilize").split("\n")[-4:]
    assert output[0].split() == ["5", "6"]
    assert output[1:] == [
        "1 leader        T2 … [2 c]  [2 d]",
        "2 follower      T2 … [2 c]  [2 d]",
        "3 follower      T2 … [2 c]  [2 d]",
    ]


def test_undo_restores_the_previous_state(session: Session) -> None:
    before = run(session, "cluster; lead 1; propose 1 a").split("\n")[-5:]
    run(session, "crash 2")
    assert run(session, "undo").split("\n") == ["undone: crash 2", *before]


@pytest.mark.parametrize("mistake", ["cluster voter=1", "given 1 ,", "lead 9", "run no/such"])
def test_invalid_command_changes_nothing(session: Session, mistake: str) -> None:
    run(session, "cluster; lead 1; propose 1 a")
    before = list(session.history)
    with pytest.raises(LabError):
        run(session, mistake)
    assert session.history == before
    assert "propose 1 a" in run(session, "undo")


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("delver 1 2", "unknown command 'delver'; did you mean deliver?; see `help`"),
        ("deliver 7", "no server 7; the servers are 1, 2, 3"),
        ("crash 1; tick 1", "server 1 is not running; run `restart 1` first"),
        ("tick one", "'one' is not a valid server ID"),
        ("tick 1 x", "'x' is not a number"),
        ("propose 1", "usage: propose S TEXT ..."),
        ("list all", "usage: list"),
        ("run figure37", "no script or file 'figure37'; did you mean figure_3_7?; see `list`"),
        ("cluster voter=1,2", "invalid option 'voter=1,2'; did you mean voters?"),
        ("cluster election_ticks=1", "election_ticks 1 must exceed heartbeat_ticks 1"),
        ("cluster without=vote", "unknown rule 'vote'"),
        ("cluster voters=", "list each server once, for example: cluster voters=1,2,3"),
        ("cluster voters=1,1", "list each server once"),
        (f"cluster voters={1 << 80}", f"{1 << 80} is too large; the limit is 1000000000"),
        ("wait 100001", "100001 is too large; the limit is 100000"),
        ("compact 1 5", "no snapshot of 1 has entry 5; run `snapshot 1` first"),
        ("expect 1 role=leader", "role of server 1 is follower, not leader"),
    ],
)
def test_invalid_command_is_explained(session: Session, line: str, error: str) -> None:
    run(session, "cluster")
    with pytest.raises(LabError) as caught:
        run(session, line)
    assert str(caught.value).startswith(error)


def test_command_without_a_cluster_explains_how_to_create_one(session: Session) -> None:
    with pytest.raises(LabError, match="create one with: cluster voters=1,2,3"):
        run(session, "campaign 1")


def test_rejected_proposal_is_not_an_error(session: Session) -> None:
    assert "1 refuses: no leader" in run(session, "cluster; propose 1 a")


@pytest.mark.sources_only(reason="removes a rule")
def test_figure_3_7_diverges_without_its_safety_rule(session: Session) -> None:
    assert "DIFFER" not in run(session, "run figure_3_7")
    output = run(session, "run figure_3_7 without=commit_entries_of_earlier_terms")
    assert (
        "THE STATE MACHINES DIFFER: 1 has applied [2@2 noop] [3@2 a], and 5 [2@3 noop] [3@3 b]"
        in output
    )
    assert "DIFFER" not in run(session, "run figure_3_7"), "the rule is back"


@pytest.mark.sources_only(reason="removes a rule")
def test_simulation_without_a_rule_shows_the_last_events(session: Session) -> None:
    output = run(session, "simulate without=vote_twice_in_a_term")
    assert " cast Vote for " in output
    assert re.search(r" -> . T\d+ VoteResponse (granted|refused) ", output)
    assert output.endswith(f"Removed rule: {MUTANTS['vote_twice_in_a_term'].rule}.")


def lab(*arguments: str, text: str = "", **environment: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        [sys.executable, "-m", "raft.lab", *arguments],
        input=text,
        capture_output=True,
        text=True,
        env={**os.environ, **environment},
    )


@pytest.mark.slow
def test_program_reads_commands_from_a_pipe() -> None:
    done = lab(text="cluster\nlead 1\ncrush 1\n", COLUMNS="40", LANG="C")
    assert done.stdout.startswith("raft> cluster\n")
    assert "1 leader        T2   [1]  [2]\n" in done.stdout
    assert done.stderr == "error: unknown command 'crush'; did you mean crash?; see `help`\n"
    assert done.returncode == 1


@pytest.mark.slow
def test_program_executes_its_arguments_as_commands() -> None:
    done = lab("list")
    assert "figure_3_7" in done.stdout
    assert (done.stderr, done.returncode) == ("", 0)
