"""The clocks of the `time` module, out of reach of freezegun and `mock.patch`.

Servers and clients run inside their users' test processes, where a replaced clock would stop their
timers or expire their leases. They use `from pyetcd.system import real_time as time` instead.
"""

from collections.abc import Callable
from importlib.machinery import BuiltinImporter, ModuleSpec
from importlib.util import module_from_spec
from time import struct_time
from typing import Final

# Load a private instance of `time`, because the shared one may already be patched, and because
# freezegun replaces its functions in every module that has imported them.
_time: Final = module_from_spec(ModuleSpec("time", BuiltinImporter()))
BuiltinImporter.exec_module(_time)

monotonic: Final[Callable[[], float]] = _time.monotonic
monotonic_ns: Final[Callable[[], int]] = _time.monotonic_ns
perf_counter: Final[Callable[[], float]] = _time.perf_counter
time: Final[Callable[[], float]] = _time.time
time_ns: Final[Callable[[], int]] = _time.time_ns
gmtime: Final[Callable[[float], struct_time]] = _time.gmtime
strftime: Final[Callable[[str, struct_time], str]] = _time.strftime
