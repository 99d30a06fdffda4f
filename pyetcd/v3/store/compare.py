"""Evaluates transaction comparisons."""

from typing import Any, Final

from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.protocol.messages.rpc import Compare, CompareResult, CompareTarget
from pyetcd.v3.store.keys import Keys

# Plain integers, because looking up an enum member takes longer than the comparison itself.
_VERSION: Final = int(CompareTarget.VERSION)
_CREATE: Final = int(CompareTarget.CREATE)
_MOD: Final = int(CompareTarget.MOD)
_VALUE: Final = int(CompareTarget.VALUE)
_LEASE: Final = int(CompareTarget.LEASE)
_EQUAL: Final = int(CompareResult.EQUAL)
_NOT_EQUAL: Final = int(CompareResult.NOT_EQUAL)
_GREATER: Final = int(CompareResult.GREATER)
_LESS: Final = int(CompareResult.LESS)


def holds(compare: Compare, keys: Keys) -> bool:
    """Return whether a comparison holds for its key, or for every key in its range."""
    target, result = compare.target, compare.result
    kvs: list[KeyValue] = []
    if compare.range_end:
        kvs += keys.select(compare.key, compare.range_end)
    else:
        version = keys.get(compare.key)
        if version is not None:
            kvs.append(version)
    if not kvs:
        if target == _VALUE:
            return False
        # For a missing key, all other targets compare as 0.
        kvs.append(KeyValue())
    if target == _MOD:  # the most common target
        return _hold([kv.mod_revision for kv in kvs], result, compare.mod_revision or 0)
    if target == _VERSION:
        return _hold([kv.version for kv in kvs], result, compare.version or 0)
    if target == _CREATE:
        return _hold([kv.create_revision for kv in kvs], result, compare.create_revision or 0)
    if target == _LEASE:
        return _hold([kv.lease for kv in kvs], result, compare.lease or 0)
    if target == _VALUE:
        return _hold([kv.value for kv in kvs], result, compare.value or b"")
    return _hold([0], result, 0)  # As in etcd, an unknown target compares as equal.


def _hold(values: list[Any], result: int, operand: Any) -> bool:
    """Return whether every value satisfies the comparison. Must be fast for 100,000 values."""
    if result == _EQUAL:
        return values.count(operand) == len(values)
    if result == _NOT_EQUAL:
        return operand not in values
    if result == _GREATER:
        return bool(min(values) > operand)
    if result == _LESS:
        return bool(max(values) < operand)
    return True  # As in etcd, an unknown operator always holds.
