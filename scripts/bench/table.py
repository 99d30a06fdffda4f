"""Measures servers in turn, and prints the rows of a table with the medians."""

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from statistics import median
from typing import Final, NamedTuple

DECIMALS: Final = {"/s": 0, " s": 2, " ms": 0, " MB": 0, " µs": 0}


class Sizes(NamedTuple):
    """How much a measurement does."""

    seconds: float = 1.0
    # Many more than requests in flight, so that two writes of the same key never overlap
    keys: int = 10_000
    loaded: int = 200_000
    revisions: int = 300_000
    watches: int = 1_000
    polls: int = 200
    # The writes that each watch receives
    writes: int = 200
    # Of the large data
    megabytes: int = 200
    # The keys of the Kubernetes-shaped load, and how often they are listed
    pods: int = 2_000
    lists: int = 25


class Figure(NamedTuple):
    """A result. Operations also have the CPU time that the servers needed for each."""

    value: float
    unit: str
    cpu_seconds: float | None = None
    # p50 and p99 in seconds, for requests
    latencies: tuple[float, ...] = ()


# Measures a new cluster with this command line.
Measure = Callable[[list[str], Sizes], Iterator[Figure]]


class Workload(NamedTuple):
    """A measurement, and the names of its figures. The names can refer to `Sizes`."""

    names: tuple[str, ...]
    measure: Measure

    def rows(self, sizes: Sizes) -> list[str]:
        """Return the names of its rows."""
        return [name.format_map(sizes._asdict()) for name in self.names]


def table(
    workloads: Iterable[Workload], servers: Mapping[str, list[str]], sizes: Sizes, rounds: int
) -> Iterator[str]:
    """Yield the lines of a Markdown table, in which each server has a column.

    The servers take turns, so that other load on the machine slows down all of them. If the last
    one is "etcd", each of the others has a column with its ratio to that.
    """
    *others, last = servers
    ratios = [f"{name} / etcd" for name in others if last == "etcd"]
    columns = [*servers, *ratios]
    yield f"|  | {' | '.join(columns)} | p50 / p99 latency in ms | CPU time per operation |"
    yield f"|---|{'---:|' * len(columns)}---|---|"
    for workload in workloads:
        rounds_of_all: list[list[list[Figure]]] = [[] for _ in servers]
        for _ in range(rounds):
            for (name, command), results in zip(servers.items(), rounds_of_all, strict=True):
                try:
                    results.append(list(workload.measure(command, sizes)))
                except BaseException as error:
                    error.add_note(f"This was {name}: {workload.rows(sizes)[0]}")
                    raise
        for row, *results in zip(
            workload.rows(sizes),
            *(zip(*own_rounds, strict=True) for own_rounds in rounds_of_all),
            strict=True,
        ):
            yield _line(row, results, len(ratios))


def _line(name: str, results: Sequence[Sequence[Figure]], ratios: int) -> str:
    """Return a row, with the results of all rounds for each server."""
    medians = [median(figure.value for figure in figures) for figures in results]
    unit = results[0][0].unit
    cells = [name, *(f"{value:,.{DECIMALS[unit]}f}{unit}" for value in medians)]
    cells += [f"{value / medians[-1]:.2f}" for value in medians[:ratios]]
    cells.append(", ".join(filter(None, map(_latencies, results))))
    times = [
        [measured.cpu_seconds for measured in figures if measured.cpu_seconds is not None]
        for figures in results
    ]
    cells.append(", ".join(f"{median(them) * 1e6:,.0f} µs" for them in times if them))
    return f"| {' | '.join(cells)} |"


def _latencies(figures: Sequence[Figure]) -> str:
    """Return the medians of p50 and p99 over the rounds."""
    percentiles = zip(*(figure.latencies for figure in figures), strict=True)
    return " / ".join(f"{median(rounds) * 1e3:,.2f}" for rounds in percentiles)
