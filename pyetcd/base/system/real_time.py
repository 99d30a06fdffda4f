"""The `time` module's clock functions, unaffected by freezegun and `mock.patch`.

Servers and clients can run inside a user's test process, where a fake clock would stop their timers
or expire their leases. To avoid that, use `from pyetcd.base.system import real_time as time`.
"""

from collections.abc import Callable
from importlib.machinery import BuiltinImporter, ModuleSpec
from importlib.util import module_from_spec
from time import struct_time
from typing import Final

# Load a private instance of `time`, because the shared module may already be patched. Saving
# references to its functions would not help, because freezegun replaces those too.
_time: Final = module_from_spec(ModuleSpec("time", BuiltinImporter()))
BuiltinImporter.exec_module(_time)

monotonic: Final[Callable[[], float]] = _time.monotonic
monotonic_ns: Final[Callable[[], int]] = _time.monotonic_ns
perf_counter: Final[Callable[[], float]] = _time.perf_counter
process_time: Final[Callable[[], float]] = _time.process_time
time: Final[Callable[[], float]] = _time.time
time_ns: Final[Callable[[], int]] = _time.time_ns
gmtime: Final[Callable[[float], struct_time]] = _time.gmtime
strftime: Final[Callable[[str, struct_time], str]] = _time.strftime
