"""The checks that all clients of a run report to."""

from pyetcd.sim.coordination.cleanups import Cleanups
from pyetcd.sim.coordination.exclusion import Exclusion
from pyetcd.sim.coordination.leases import Leases
from pyetcd.sim.coordination.record import Record
from pyetcd.sim.coordination.views import Views
from raft.sim import World


class Checks:
    def __init__(self, world: World) -> None:
        self.record = Record(world)
        self.exclusion = Exclusion(world, self.record)
        self.cleanups = Cleanups(self.record)
        self.leases = Leases(self.record)
        self.views = Views(self.record)

    def check_deadlines(self) -> None:
        """Raise Stuck if something is overdue."""
        self.cleanups.check()
        self.leases.check()
        self.views.check()
