"""The six simulators behind one interface.

A run is described by `name=value` words. They name all of its options instead of only the seed, so
that a line in `seeds.txt` keeps its meaning when the way to draw options changes.
"""

from ast import literal_eval
from collections.abc import Callable
from functools import cache
from random import Random
from typing import Any, Final

import raft.sim
import scripts.sim
from scripts.sim import coordination, links
from scripts.sim.bootstrap import __main__ as bootstrap
from scripts.sim.links.__main__ import replay_command as replay_link_case
from tests.pyetcd.backup.archive import life
from tests.simulations.runner import Simulator


def _built_on_simulation[World](
    module: str,
    draw: Callable[[int], World],
    parse: Callable[[str], World],
    simulate: Callable[[World], raft.sim.Outcome],
) -> Simulator:
    def check(run: str) -> None:
        outcome = simulate(parse(run))
        if outcome.verdict is not raft.sim.Verdict.PASSED:
            raise AssertionError(f"{outcome.verdict.name} {outcome.problem}")

    return Simulator(lambda seed: str(draw(seed)), check, lambda seed: f"python -m {module} {seed}")


def _show(**options: object) -> str:
    return " ".join(f"{name}={value!r}".replace(" ", "") for name, value in options.items())


def _read(run: str) -> dict[str, Any]:
    words = (word.partition("=") for word in run.split())
    return {name: literal_eval(value) for name, _, value in words}


_link_cases = cache(links.all_cases)


def _draw_link_case(seed: int) -> int:
    return Random(f"links {seed}").randrange(len(_link_cases()))


def _describe_link_case(seed: int) -> str:
    number = _draw_link_case(seed)
    case = _link_cases()[number]
    return _show(seed=seed + number, **case._asdict() | {"cut": sorted(case.cut)})


def _check_link_case(run: str) -> None:
    options = _read(run)
    seed, cut = options.pop("seed"), frozenset(options.pop("cut"))
    links.check(links.Case(cut=cut, **options), seed)


def _has_disasters(seed: int) -> bool:
    return Random(f"disasters {seed}").random() < 0.5


def _draw_life(seed: int) -> life.Life:
    choice = Random(f"life {seed}").choice
    # Most lives are short, because a round takes ten seconds.
    return life.Life(choice(list(life.KINDS)), seed, rounds=choice((1, 1, 1, 3)))


def _describe_life(seed: int) -> str:
    drawn = _draw_life(seed)
    return _show(seed=seed, kind=drawn.kind, rounds=drawn.rounds)


def _check_life(run: str) -> None:
    if violations := life.live(life.Life(**_read(run))):
        raise AssertionError("\n".join(violations))


SIMULATORS: Final = {
    "raft": _built_on_simulation("raft.sim", raft.sim.draw, raft.sim.parse, raft.sim.simulate),
    "pyetcd": _built_on_simulation(
        "scripts.sim", scripts.sim.draw_world, scripts.sim.parse, scripts.sim.simulate_world
    ),
    "coordination": _built_on_simulation(
        "scripts.sim.coordination",
        coordination.draw_scenario,
        coordination.parse,
        coordination.simulate_scenario,
    ),
    "links": Simulator(
        _describe_link_case,
        _check_link_case,
        lambda seed: replay_link_case(seed, _draw_link_case(seed)),
    ),
    "bootstrap": Simulator(
        lambda seed: _show(seed=seed, disasters=_has_disasters(seed)),
        lambda run: bootstrap.simulate_seed(**_read(run)),
        lambda seed: bootstrap.replay_command(seed, _has_disasters(seed)),
    ),
    "backups": Simulator(
        _describe_life, _check_life, lambda seed: life.replay_command(_draw_life(seed))
    ),
}
