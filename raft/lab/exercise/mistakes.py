"""The errors that the judge reports in the reader's core."""

import traceback
from pathlib import Path
from typing import Final

from raft.lab.mutants import MUTANTS

# For each bug, the section of raft/lab/learn-raft.md that explains the rule it violates.
SECTIONS: Final = {
    "acknowledge_entries_before_write": "Persistence",
    "append_after_a_different_entry": "Conflicting logs",
    "apply_entries_before_commit": "Log replication",
    "commit_entries_of_earlier_terms": "Why a majority is not enough",
    "commit_entries_that_may_differ": "Conflicting logs",
    "commit_with_half_of_the_servers": "Log replication",
    "compare_only_the_length_of_logs": "When is a vote granted?",
    "count_the_leader_before_write": "Persistence",
    "forget_vote_at_restart": "Persistence",
    "ignore_higher_terms_in_responses": "Elections",
    "ignore_rejected_appends": "Conflicting logs",
    "ignore_the_leader_as_candidate": "Elections",
    "remove_entries_after_a_delayed_append": "Conflicting logs",
    "send_vote_before_write": "Persistence",
    "vote_twice_in_a_term": "When is a vote granted?",
    "win_with_half_of_the_votes": "Elections",
}


class Mistake(Exception):
    """The reader's core violated a rule or failed to run.

    When a trace is being shortened, mistakes of the same `kind` are assumed to have the same cause.
    """

    def __init__(self, text: str, *, rule: str = "", bug: str = "", kind: str = "") -> None:
        """Describe a violation of `rule`. `bug` names the matching mutant, if there is one."""
        super().__init__(text)
        self.rule = rule
        self.bug = bug
        self.kind = kind or rule or text.partition(" ")[0]
        # The commands that cleared the faults, if the mistake occurred while checking recovery.
        self.recovery: list[str] = []
        # Whether the cause is a method that the reader has not implemented yet.
        self.is_unwritten = False

    @classmethod
    def of_bug(cls, name: str, text: str) -> Mistake:
        """Return a `Mistake` for the rule that the mutant `name` breaks."""
        assert name in SECTIONS, f"no section explains {name}"
        return cls(text, rule=f"{MUTANTS[name].rule}.", bug=name)

    @classmethod
    def of_exception(cls, error: Exception) -> Mistake:
        place = traceback.extract_tb(error.__traceback__)[-1]
        text = f"{type(error).__name__}: {error}".rstrip(": ")
        where = f"{place.name}, {Path(place.filename).name}:{place.lineno}"
        mistake = cls(
            f"{text}\n  in {where}\n    {place.line}",
            kind=f"{type(error).__name__} {place.lineno}",
        )
        mistake.is_unwritten = isinstance(error, NotImplementedError)
        return mistake
