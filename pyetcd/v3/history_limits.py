"""How much history a start, a takeover and a planned move may load."""

from pyetcd.base.system.memory import container_limit, machine_memory
from pyetcd.config import Config, parse
from pyetcd.server.memory.budget import UNLIMITED, StateBudget
from pyetcd.server.memory.plan import Plan, choose_plan
from pyetcd.v3.machine.loading import HistoryLimit


def limit_for_start(config: Config, budget: StateBudget) -> HistoryLimit:
    """Return the most that a running member keeps, given its budget while it is still empty."""
    overwritten = min(config.history_bytes, budget.history_limit) or UNLIMITED
    total = budget.history_allowance + budget.slack
    return HistoryLimit(overwritten, UNLIMITED, total, 2 * budget.slack)


def limit_for_takeover(config: Config, plan: Plan) -> HistoryLimit:
    """Return what the member will keep. etcd does not record which deletions are recent."""
    budget = StateBudget(config.quota_bytes, (), float)
    budget.limit_to(plan.capacity, plan.margin)
    history = min(config.history_bytes, budget.history_limit) or plan.capacity // 2
    return HistoryLimit(history, history, budget.history_allowance, budget.slack)


def capacity_for_move() -> int:
    """Return how many MiB of data and history a member could hold on this machine.

    The result is rounded down, so that machines of the same type are likely to agree on it.
    """
    config = parse(["--quota-backend-bytes=-1"], {})
    mebibytes = choose_plan(config, container_limit(), machine_memory()).capacity >> 20
    shift = max(mebibytes.bit_length() - 3, 0)
    return mebibytes >> shift << shift


def limit_for_move(mebibytes: int) -> HistoryLimit:
    """Return a generous limit for a capacity, because the new members' flags are not known."""
    capacity = mebibytes << 20
    return HistoryLimit(capacity // 2, capacity // 2, capacity, capacity // 16)
