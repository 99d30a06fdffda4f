"""The base class for simulated clients that act repeatedly, with random pauses."""

from raft.sim import World


class Actor:
    """A client that acts repeatedly until it is stopped.

    Subclasses implement `_act`, which must eventually call `_rest` to schedule the next action.
    """

    def __init__(self, world: World, name: str, mean_us: float) -> None:
        """Schedule the first action. `mean_us` is the mean pause between two actions."""
        self._world = world
        self._random = world.stream(name)
        self._mean_us = mean_us
        self._is_over = False
        self._rest()

    def stop(self) -> None:
        self._is_over = True

    def _rest(self) -> None:
        self._world.clock.after(round(self._random.expovariate(1 / self._mean_us)), self._wake)

    def _wake(self) -> None:
        if not self._is_over:
            self._act()

    def _act(self) -> None:
        raise NotImplementedError
