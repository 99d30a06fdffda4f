"""A lab session: the cluster's commands, plus commands that run scripts and disable Raft rules.

The prompt, the command line and the tests all use `Session.execute`.
"""

import logging
import os
import re
import sys
from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from importlib.resources import files
from pathlib import Path
from textwrap import wrap
from typing import Final

from raft.consensus.core import Core
from raft.lab import library
from raft.lab.cluster import COMMANDS, Command, LabCluster
from raft.lab.drawing import Paper, draw
from raft.lab.exercise.mistakes import Mistake
from raft.lab.exercise.report import check, load_core
from raft.lab.mutants import MUTANTS
from raft.lab.mutants.mutant import RAFT, SIMULATIONS, Mutant, Replacements, find_failure
from raft.lab.server import Checks, Invariants, MakeCore
from raft.lab.words import LabError, require_words, suggest

SKELETON: Final = files("raft.lab") / "exercise" / "skeleton.txt"
# How much CPU time `simulate` spends looking for a failure, with and without a disabled rule.
_SECONDS: Final = 120
_SECONDS_WITH_ALL_RULES: Final = 3
# How many trace lines `simulate` shows before a failure.
_LAST_LINES: Final = 12
# Matches the redundant log position in a trace line about a vote, which `simulate` omits.
_LAST_ENTRIES: Final = re.compile(r" \[logterm: [^]]*\]")
# Options for the commands that create a cluster.
_WITHOUT: Final = "without="
_CORE: Final = "core="


class Session:
    """A cluster, and the commands that produced its current state.

    Invariants:
      1. Replaying `history` on a new cluster produces the same state.
    """

    def __init__(self, paper: Paper, pause: Callable[[], bool] = lambda: True) -> None:
        """Start a session. `pause` waits for the user, and returns False if they want to stop."""
        self.paper = paper
        self.history: list[str] = []
        self.cluster = LabCluster()
        self._pause = pause
        # The patches that disable the rule named in `without=`.
        self._replacements = Replacements()
        self._make_cluster: Callable[[], LabCluster] = LabCluster
        # The previous drawing, kept so that an unchanged one is not printed again.
        self._drawn: list[str] = []
        tools = (
            Command("list", "list the example scripts", self._list),
            Command("show SCRIPT", "show a script with all its messages", self._show),
            Command(f"run SCRIPT [{_WITHOUT}RULE]", "run a script and show each step", self._run),
            Command(
                f"step SCRIPT [{_WITHOUT}RULE]", "run a script one command at a time", self._step
            ),
            Command("rules", f"list the rules that {_WITHOUT} can remove", self._rules),
            Command(f"simulate [{_WITHOUT}RULE]", "inject random faults to find a bug", self._find),
            Command("new FILE", "create a skeleton for your own Raft", self._new),
            Command("check FILE", "test your own Raft implementation", self._check),
            Command("undo", "undo the last command", self._undo),
            Command("help [COMMAND]", "describe the commands", self._help),
        )
        self.tools: Final[dict[str, Command]] = {tool.usage.split()[0]: tool for tool in tools}

    def execute(self, line: str) -> Iterator[str]:
        """Run `;`-separated commands and draw the result. Raises LabError if a command fails."""
        for part in line.split(";"):
            name, *words = part.split() or ["#"]
            if not {"-h", "--help"}.isdisjoint([name, *words]):
                name, words = "help", [] if name.startswith("-") else [name]
            if tool := self.tools.get(name):
                require_words(tool.method, tool.usage, *words)
                yield from tool.method(*words) or ()
            elif name in COMMANDS:
                if name == "cluster":
                    options = [word for word in words if word.startswith((_WITHOUT, _CORE))]
                    words = [word for word in words if word not in options]
                    # Validate on a scratch cluster, so that a typo cannot destroy the current one.
                    LabCluster().execute(" ".join([name, *words]))
                    self._begin(options)
                yield from self._command(" ".join([name, *words]))
            elif not name.startswith("#"):
                raise LabError(
                    f"unknown command {name!r}{suggest(name, [*COMMANDS, *self.tools])}; see `help`"
                )
        yield from self._draw()

    def close(self) -> None:
        """Restore the disabled rule, if there is one."""
        self._replacements.undo()

    # --------------------------------------------------------------------------------- commands

    def _command(self, line: str) -> Iterator[str]:
        try:
            output = self.cluster.execute(line)
        except Mistake as mistake:
            raise LabError(str(mistake)) from mistake
        except LabError:
            # The command may have been partly executed, so roll it back.
            self._replay()
            raise
        self.history.append(line)
        yield from output

    def _undo(self) -> Iterator[str]:
        if not self.history:
            raise LabError("there is nothing to undo")
        undone = self.history.pop()
        self._replay()
        yield f"undone: {undone}"

    def _replay(self) -> None:
        self.cluster = self._make_cluster()
        for line in self.history:
            self.cluster.execute(line)

    def _list(self) -> Iterator[str]:
        names = library.names()
        width = max(map(len, names))
        for name in names:
            yield f"{name:{width}}  {library.summary(library.read(name))}"

    def _show(self, script: str) -> Iterator[str]:
        yield from library.read(script).rstrip("\n").split("\n")

    def _run(self, script: str, *options: str) -> Iterator[str]:
        text = library.read(script)
        self._begin(options)
        for block in library.parse(text):
            for line in block:
                self.cluster.shows_messages = False
                try:
                    yield from self._act(line)
                finally:
                    self.cluster.shows_messages = True
            yield from self._draw()
            yield ""

    def _step(self, script: str, *options: str) -> Iterator[str]:
        text = library.read(script)
        self._begin(options)
        for block in library.parse(text):
            for line in block:
                yield from self._act(line)
                yield from self._draw()
                if not line.startswith("#") and not self._pause():
                    return

    def _act(self, line: str) -> Iterator[str]:
        if line.startswith("#"):
            yield line
            return
        yield f"> {line}"
        yield from self._command(line)

    def _rules(self) -> Iterator[str]:
        for rule in MUTANTS.values():
            yield f"{rule.name}: {rule.rule}."

    def _find(self, *options: str) -> Iterator[str]:
        rule = self._begin(options)
        for name in ("raft", "pyetcd"):
            logging.getLogger(name).addHandler(logging.NullHandler())
        simulate = SIMULATIONS[rule.simulation if rule else RAFT]
        seed, outcome = find_failure(simulate, _SECONDS if rule else _SECONDS_WITH_ALL_RULES)
        if outcome is None:
            yield f"{seed} clusters with random faults: no violations found"
            return
        trace: deque[str] = deque(maxlen=_LAST_LINES)
        simulate(seed, trace.append)
        yield "The last events, with the time in seconds:"
        yield from (_LAST_ENTRIES.sub("", line)[: self.paper.width] for line in trace)
        yield ""
        problem = outcome.problem.strip().splitlines()[-1]
        yield f"{outcome.verdict.name} after {outcome.simulated_seconds:.1f} seconds: {problem}"
        if rule:
            yield f"Removed rule: {rule.rule}."

    def _new(self, file: str) -> Iterator[str]:
        path = Path(file)
        if os.path.exists(path):
            raise LabError(f"{file} already exists; choose another name")
        if path.suffix != ".py":
            raise LabError(f"the file name must end in .py; try: new {path.stem or 'mine'}.py")
        if path.stem in {"raft", *sys.stdlib_module_names}:
            # `python -m raft.lab` would import this file instead of the real module.
            raise LabError(f"{file} would shadow the module {path.stem}; try: new my_{path.name}")
        try:
            path.write_text(SKELETON.read_text(encoding="utf-8"), encoding="utf-8")
        except OSError as error:
            raise LabError(f"cannot write {file}: {error.strerror}") from error
        yield f"Created {file}. Fill it in, then run: python -m raft.lab check {file}"

    def _check(self, file: str) -> Iterator[str]:
        yield from check(file, self.paper)

    def _help(self, command: str = "") -> Iterator[str]:
        known = COMMANDS | self.tools
        if command:
            if command not in known:
                raise LabError(f"unknown command {command!r}{suggest(command, known)}")
            yield known[command].usage
            yield f"    {known[command].help}"
            return
        for commands in (COMMANDS, self.tools):
            for name, definition in commands.items():
                yield from wrap(
                    f"{name:12}{definition.help}", self.paper.width, subsequent_indent=" " * 12
                )
            yield ""
        yield from wrap(
            "S, FROM and TO are server IDs. `help COMMAND` shows a command's arguments, and `;`"
            " separates commands. Entries are shown as index@term, and T2 means term 2.",
            self.paper.width,
        )

    # ---------------------------------------------------------------------------------- helpers

    def _begin(self, options: list[str] | tuple[str, ...]) -> Mutant | None:
        """Prepare a new cluster, and return the rule that the options disable, if any."""
        rule: Mutant | None = None
        make_core: MakeCore = Core
        for word in options:
            option, _, name = word.partition("=")
            if f"{option}=" == _CORE:
                make_core = load_core(name)
            elif f"{option}=" != _WITHOUT:
                raise LabError(f"invalid option {word!r}; expected {_WITHOUT}RULE or {_CORE}FILE")
            elif name not in MUTANTS:
                raise LabError(f"unknown rule {name!r}{suggest(name, MUTANTS)}; see `rules`")
            else:
                rule = MUTANTS[name]
        self._replacements.undo()
        if rule:
            rule.inject(self._replacements)
        # Check invariants only for the real core with all its rules. Any other core goes unchecked,
        # so that its servers keep running until the damage is visible.
        has_checks = rule is None and make_core is Core
        self._make_cluster = partial(LabCluster, make_core, Invariants if has_checks else Checks)
        self.cluster = self._make_cluster()
        self.history, self._drawn = [], []
        return rule

    def _draw(self) -> Iterator[str]:
        drawn = draw(self.cluster, self.paper)
        if drawn != self._drawn:
            self._drawn = drawn
            yield from drawn
