"""A signal stops a command only between its steps, unless the user insists."""

import signal
from collections.abc import Iterator

import pytest

from pyetcd.ctl.settings import Failed
from pyetcd.ctl.signals import deferred_signals


@pytest.fixture(autouse=True)
def _ctrl_c_is_not_ignored() -> Iterator[None]:
    """Undo what a shell does for a background job."""
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, previous)


@pytest.mark.parametrize("presses", [1, 2])
def test_first_ctrl_c_is_deferred_to_the_end_and_the_second_is_not(presses: int) -> None:
    deferred = []

    def work() -> None:
        with deferred_signals():
            for press in range(presses):
                signal.raise_signal(signal.SIGINT)
                deferred.append(press)

    with pytest.raises(Failed) as raised:
        work()
    assert (raised.value.code, deferred) == (130, [0])
