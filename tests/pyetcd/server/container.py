"""A member with a simulated memory limit, or on a simulated machine."""

from pyetcd.config import parse
from pyetcd.http.budget import ConnectionBudget
from pyetcd.server.memory import plan as memory_plan
from pyetcd.server.memory_guard import MemoryGuard
from scripts.sim.member import SimulatedMember
from tests.pyetcd.v3.services.clients import set_quota


class Container:
    """A guarded member whose data needs `factor` times the memory that it counts."""

    def __init__(
        self,
        member: SimulatedMember,
        limit: int | None,
        *flags: str,
        factor: float = 1,
        machine: int | None = None,
    ) -> None:
        config = parse(["--data-dir=memory:", *flags], {})
        set_quota(member, config.quota_bytes)
        self._store = member.v3_state.store
        self.limit = limit
        self.factor = factor
        self.other_bytes = memory_plan.PROCESS_BYTES
        self.budget = member.server.budget
        self.connections = ConnectionBudget(config.connection_quota_bytes)
        guard = MemoryGuard(
            member.server,
            config,
            self.connections,
            lambda: self.limit,
            lambda: machine,
            self.measure,
        )
        guard.start()
        member.v3_api.compaction._config = config

    def measure(self) -> int:
        data = round(self.factor * (self._store.size + self._store.history_size))
        return self.other_bytes + data + self.connections.used

    @property
    def mebibytes(self) -> tuple[int, int, int]:
        """The budgets for data, history and connections."""
        return (
            self.budget.quota >> 20,
            self.budget.history_limit >> 20,
            self.connections.limit >> 20,
        )
