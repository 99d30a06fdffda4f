"""The destinations of audit records. Only the writer thread uses them, because they can block."""

import logging
from pathlib import Path
from typing import Final

from pyetcd.audit.classes import Audit
from pyetcd.base.system.line_queues import Output
from pyetcd.base.system.log_outputs import JOURNAL, STREAMS, Journal, LogFile, Rotation, Stream
from pyetcd.base.system.logs import NOTICE
from pyetcd.config.audit import AuditConfig

# How many files share the space of one class, if that is large enough
_FILES: Final = 4
# The journal limits the rate of warnings and of debug messages separately from the other levels.
_LEVELS: Final = {Audit.DENIALS: logging.WARNING, Audit.KEYS: logging.DEBUG}


def open_output(config: AuditConfig, kind: Audit) -> Output:
    """Open the output for one class of records. Raises OSError."""
    if config.output == JOURNAL:
        return _Journal(_LEVELS.get(kind, NOTICE))
    if config.output in STREAMS:
        return Stream(config.output)
    return _File(Path(config.output) / f"{kind.value}.log", config.max_bytes // len(Audit) >> 20)


class _File:
    def __init__(self, path: Path, mebibytes: int) -> None:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        size = max(1, mebibytes // _FILES)
        self._file = LogFile(path, Rotation(maxsize=size, maxbackups=mebibytes // size - 1))

    def write(self, lines: list[str]) -> int:
        self._file.append("".join(lines).encode())
        return len(lines)

    def close(self) -> None:
        self._file.close()


class _Journal:
    def __init__(self, level: int) -> None:
        self._level = level
        self._journal = Journal()

    def write(self, lines: list[str]) -> int:
        self._journal.send(lines[0], self._level)
        return 1

    def close(self) -> None:
        self._journal.close()
