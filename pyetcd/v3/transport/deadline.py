"""Parses the `grpc-timeout` header, with which a client sets a time limit for its call."""

import re
from typing import Final

from pyetcd.protocol.v3_errors import INVALID_ARGUMENT, V3Error

_TIMEOUT: Final = re.compile(r"([0-9]{1,8})([HMSmun])")
_UNIT_SECONDS: Final = {"H": 3600, "M": 60, "S": 1, "m": 1e-3, "u": 1e-6, "n": 1e-9}


def timeout_seconds(header: bytes) -> float:
    """Convert a timeout such as "500m" (500 ms) to seconds. Raises V3Error if it is invalid."""
    text = header.decode("utf-8", "replace")
    found = _TIMEOUT.fullmatch(text)
    if found is None:
        raise V3Error(INVALID_ARGUMENT, f"invalid grpc-timeout: {text}")
    return int(found[1]) * _UNIT_SECONDS[found[2]]
