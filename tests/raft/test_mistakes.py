"""`raft.testing` finds the usual mistakes of applications, and nothing in correct ones."""

import pickle
import random
import time
from collections.abc import Iterable

import pytest

from raft import Frozen
from raft.testing import Cluster
from tests.support.virtual_time import virtual


class Names:
    """Keeps a set of names, and gives away one of them after the other."""

    def __init__(self) -> None:
        self.free: set[str] = set()
        self.taken: list[str] = []
        self.count = 0

    def apply(self, command: bytes) -> None:
        self.count += 1
        if command == b"take":
            self.taken.append(self.choose())
            self.free.remove(self.taken[-1])
        else:
            self.free.add(command.decode())

    def choose(self) -> str:
        return min(self.free)

    def capture(self) -> Iterable[bytes]:
        # The order of the set and of the memory of pickle can differ between equal states.
        return [pickle.dumps(vars(self))]

    def restore(self, chunks: Iterable[bytes]) -> None:
        vars(self).update(pickle.loads(b"".join(chunks)))


class OrderOfSet(Names):
    def choose(self) -> str:
        return next(iter(self.free))


class Clock(Names):
    def choose(self) -> str:
        self.count = int(time.time())
        return super().choose()


class Chance(Names):
    def choose(self) -> str:
        return random.choice(sorted(self.free))


class LiveChunks(Names):
    def capture(self) -> Iterable[bytes]:
        return Frozen(pickle.dumps((name, value)) for name, value in vars(self).items())

    def restore(self, chunks: Iterable[bytes]) -> None:
        vars(self).update(map(pickle.loads, chunks))


@virtual
async def use(application: type[Names], other: type[Names]) -> None:
    async with Cluster(application, snapshot_entries=20) as cluster:
        for number in range(30):
            await cluster.servers[1].propose(b"name %d" % number)
        for server_id in (1, 2, 3):
            cluster.crash(server_id)
            await cluster.start(server_id, other if server_id == 2 else None)
            await cluster.servers[server_id].propose(b"take")
            await cluster.servers[server_id].propose(b"take")


@pytest.mark.slow
def test_correct_application_passes() -> None:
    use(Names, Names)


@pytest.mark.slow
@pytest.mark.parametrize("mistake", [OrderOfSet, Clock, Chance, LiveChunks])
def test_buggy_application_fails_the_test(mistake: type[Names]) -> None:
    with pytest.raises(
        AssertionError, match=r"differs from the majority's|not equal|of a `Frozen`"
    ):
        use(mistake, mistake)


@pytest.mark.slow
def test_different_programs_fail_the_test() -> None:
    class Last(Names):
        def choose(self) -> str:
            return max(self.free)

    with pytest.raises(AssertionError, match=r"differs from the majority's|are not equal"):
        use(Names, Last)
