"""Checks the reader's core step by step, and reports the first mistake with its trace."""

import importlib.util
import io
import os
import sys
from collections.abc import Callable, Iterator
from contextlib import redirect_stdout, suppress
from functools import partial
from itertools import groupby
from pathlib import Path
from textwrap import wrap
from typing import Any, Final

from raft.consensus.core import Core
from raft.lab.cluster import LabCluster
from raft.lab.drawing import Paper, draw
from raft.lab.exercise.adapter import Adapter
from raft.lab.exercise.judge import Judge
from raft.lab.exercise.mistakes import SECTIONS, Mistake
from raft.lab.exercise.search import Found, attempt, find_mistake, shorten
from raft.lab.exercise.steps import STEPS, Step
from raft.lab.exercise.watchdog import Endless, Watchdog
from raft.lab.library import summary
from raft.lab.words import LabError
from raft.sim.describe import describe_envelope

_DONE: Final = (
    f"All {len(STEPS)} steps passed: your Raft is complete. Next, raft/lab/more-raft.md explains "
    "what real systems add, such as linearizable reads and membership changes."
)


def load_core(name: str) -> Callable[..., Core]:
    """Load the `Core` class from a file. Raises LabError if the class cannot be imported."""
    path = Path(name)
    if not os.path.isfile(path):
        raise LabError(f"no file {name!r}; `new {name}` creates a skeleton")
    # Use a prefixed name, so that a file called `raft.py` does not shadow a real module.
    module_name = f"core_of_reader_{path.stem}"
    spec = importlib.util.spec_from_file_location(module_name, path.resolve())
    if spec is None or spec.loader is None:
        raise LabError(f"{name} is not a Python file")
    module = importlib.util.module_from_spec(spec)
    sys.modules[module_name] = module
    sys.path.insert(0, str(path.resolve().parent))
    try:
        spec.loader.exec_module(module)
    except Exception as error:
        raise LabError(f"cannot import {name}: {type(error).__name__}: {error}") from error
    finally:
        sys.path.pop(0)
    core: Callable[..., Any] | None = getattr(module, "Core", None)
    if core is None:
        raise LabError(f"{name} has no class Core")
    return partial(Adapter, core)  # type: ignore[return-value]  # it has the attributes of a Core


def check(name: str, paper: Paper) -> Iterator[str]:
    """Check all steps. If a step fails, explain the first mistake and raise LabError."""
    make_core = load_core(name)
    yield f"Running {name} with fixed and random faults. This takes a few seconds."
    watchdog = Watchdog(str(Path(name).resolve()))
    with watchdog.watch():
        for number, step in enumerate(STEPS, 1):
            title = f"{number} {step.name:12}"
            make_cluster = partial(_make_cluster, make_core, step, watchdog)
            silent = partial(make_cluster, is_silent=True)
            found = _find(step, silent)
            if found is None:
                yield f"{title} passed"
                continue
            commands, mistake = found
            if mistake.is_unwritten:
                yield f"{title} not written yet: {step.methods}"
                yield from ("", *str(mistake).split("\n"))
                raise LabError(f"{number - 1} of {len(STEPS)} steps passed")
            yield f"{title} failed, so {number - 1} of {len(STEPS)} steps passed"
            if mistake.kind not in ("endless", "unexpected"):
                yield "Searching for the shortest sequence of commands that reproduces the bug."
                commands = [line for line in commands if not line.startswith(("#", "expect"))]
                with redirect_stdout(io.StringIO()):
                    commands, mistake = shorten(step, silent, commands, mistake)
            yield ""
            yield from _explain(mistake, step, paper)
            commands += _join_waits(mistake.recovery)
            yield from _trace(name, commands, make_cluster(), paper)
            raise LabError(f"{number - 1} of {len(STEPS)} steps passed")
    yield ""
    yield from wrap(_DONE, paper.width)


def _make_cluster(
    make_core: Callable[..., Core], step: Step, watchdog: Watchdog, *, is_silent: bool = False
) -> LabCluster:
    """Return an empty cluster for the next run, and restart the watchdog."""
    watchdog.begin()
    judge = Judge(checks_logs=step.has_proposals, checks_disks=step.has_crashes)
    make = partial(make_core, checks_logs=step.has_proposals)
    return LabCluster(make, lambda: judge, is_silent=is_silent)


def _find(step: Step, make_cluster: Callable[[], LabCluster]) -> Found | None:
    """Return a step's first mistake and the commands that trigger it, or None."""
    # Hide the reader's debugging output here. It is shown only in the final trace.
    with redirect_stdout(io.StringIO()):
        for script in step.scripts:
            found = attempt(step, make_cluster(), script.splitlines(), settles=False)
            if found is None:
                continue
            _, mistake = found
            if mistake.kind == "unexpected":
                mistake.rule = f"{summary(script)}."
            return found
        return find_mistake(step, make_cluster)


def _explain(mistake: Mistake, step: Step, paper: Paper) -> Iterator[str]:
    if mistake.rule:
        yield from wrap(f"Broken rule: {mistake.rule}", paper.width)
    for line in str(mistake).split("\n"):
        # Preserve the indentation of code lines in a traceback.
        yield from [line] if line.startswith(" ") else wrap(line, paper.width)
    if mistake.rule:
        yield ""
        why = f'raft/lab/learn-raft.md, "{SECTIONS[mistake.bug]}"' if mistake.bug else step.section
        yield f"Why: {why}"
    if mistake.bug:
        yield f"To see what this bug can cause: python -m raft.lab simulate without={mistake.bug}"


def _trace(name: str, commands: list[str], cluster: LabCluster, paper: Paper) -> Iterator[str]:
    """Replay the commands that lead to the mistake, showing every message."""
    if not commands:
        return
    yield ""
    yield "These commands reproduce it. You can also enter them in `python -m raft.lab`:"
    yield ""
    try:
        for line in commands:
            is_first = line.startswith("cluster")
            yield line if line.startswith("#") else f"> {line}{f' core={name}' if is_first else ''}"
            yield from cluster.execute(line)
    except LabError, Mistake, Endless:
        # The last command is expected to fail, and the mistake has already been explained.
        if cluster.receiving:
            yield f"{cluster.receiving.recipient} receives {describe_envelope(cluster.receiving)}"
    with suppress(Mistake):  # drawing fails if the core lacks an attribute
        yield from draw(cluster, paper)


def _join_waits(commands: list[str]) -> Iterator[str]:
    for name, lines in groupby(commands, key=lambda line: line.split()[0]):
        if name == "wait":
            yield f"wait {sum(int(line.split()[1]) for line in lines)}"
        else:
            yield from lines
