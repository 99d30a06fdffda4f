"""The command that empties a test server."""

from unittest.mock import Mock

import pytest

from pyetcd.protocol.v3_errors import V3Error
from pyetcd.testing.reset import Reset, Resetting
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from pyetcd.v3.store.watch import RangeWatcher


def test_watch_that_is_catching_up_does_not_continue_in_the_new_history():
    state = V3State()
    resetting = Resetting(V2State(), state)
    watcher = RangeWatcher(b"key", b"", 5, Mock(), Mock(), Mock(), Mock())
    state.store.suspend(watcher)
    resetting.execute(Reset(0), 0)
    with pytest.raises(V3Error, match="compacted"):
        state.store.watch(watcher, 100)
