"""The `time` module's clocks, shielded from freezegun and `mock.patch` in users' tests."""

from collections.abc import Callable
from importlib.machinery import BuiltinImporter, ModuleSpec
from importlib.util import module_from_spec
from typing import Final

# A private copy of `time`, which is unaffected when tests patch the module in `sys.modules`.
_time: Final = module_from_spec(ModuleSpec("time", BuiltinImporter()))
BuiltinImporter.exec_module(_time)

monotonic: Final[Callable[[], float]] = _time.monotonic
monotonic_ns: Final[Callable[[], int]] = _time.monotonic_ns
perf_counter: Final[Callable[[], float]] = _time.perf_counter
