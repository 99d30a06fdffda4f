"""Defines mutants: bugs that remove one rule of Raft from a running program."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final, Protocol, TypeAlias

from raft.sim import Options, Outcome, Say, Verdict, draw, draw_contested, simulate
from raft.sim.options import draw_full


class Patch(Protocol):
    """Replaces attributes for the duration of an experiment, like `pytest.MonkeyPatch`."""

    def setattr(self, target: object, name: str, value: object) -> None:
        """Replace an attribute of a class or module."""


class Replacements:
    """A `Patch` that can be undone."""

    def __init__(self) -> None:
        self._originals: list[tuple[object, str, object]] = []

    def setattr(self, target: object, name: str, value: object) -> None:
        # Read the original from `vars`, because `getattr` would unwrap a static method.
        self._originals.append((target, name, vars(target)[name]))
        setattr(target, name, value)

    def undo(self) -> None:
        while self._originals:
            setattr(*self._originals.pop())


Inject: TypeAlias = Callable[[Patch], None]


@dataclass(frozen=True, slots=True)
class Mutant:
    """A deliberate bug, which `inject` patches into the production code."""

    name: str
    rule: str
    # The simulation that detects the bug.
    simulation: str
    inject: Inject


class Simulate(Protocol):
    """Runs the simulation for a seed. `say` receives each line of the trace."""

    def __call__(self, seed: int, say: Say | None = None) -> Outcome: ...


def _drawn(draw: Callable[[int], Options]) -> Simulate:
    return lambda seed, say=None: simulate(draw(seed), say)


# The simulations, keyed by the command that runs them.
SIMULATIONS: Final[dict[str, Simulate]] = {
    "raft.sim": _drawn(draw),
    "raft.sim --contested": _drawn(draw_contested),
    "raft.sim --full": _drawn(draw_full),
}
RAFT, CONTESTED, FULL = SIMULATIONS


def mutant(simulation: str) -> Callable[[Inject], Mutant]:
    """Turn a function into a mutant.

    The function's name describes the bug. The function's docstring, which is shown to the user,
    states the rule that the bug breaks.
    """

    return lambda inject: _named_after(inject, simulation, inject)


def replaces(simulation: str, owner: object, name: str) -> Callable[[Callable[..., Any]], Mutant]:
    """Turn a function into a mutant that replaces the function `name` of a class or module.

    The replacement receives the original function as its first argument.
    """

    def make(broken: Callable[..., Any]) -> Mutant:
        def inject(patch: Patch) -> None:
            original = getattr(owner, name)
            patch.setattr(owner, name, lambda *args, **named: broken(original, *args, **named))

        return _named_after(broken, simulation, inject)

    return make


def _named_after(function: Callable[..., Any], simulation: str, inject: Inject) -> Mutant:
    rule = (function.__doc__ or "").strip().rstrip(".")
    return Mutant(function.__name__, rule, simulation, inject)


def find_failure(simulate: Simulate, seconds: float) -> tuple[int, Outcome | None]:
    """Simulate successive seeds, and return the first failing one with its outcome.

    The outcome is None if no run fails within `seconds` of CPU time.
    """
    began, seed = time.process_time(), 0
    while time.process_time() - began < seconds:
        seed += 1
        outcome = simulate(seed)
        if outcome.verdict is not Verdict.PASSED:
            return seed, outcome
    return seed, None
