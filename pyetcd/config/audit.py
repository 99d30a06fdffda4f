"""The flags of the audit log."""

import os
import re
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.config.command_line import ConfigError, Settings
from pyetcd.config.logging import output_named
from pyetcd.config.security import IN_MEMORY

# Log files are rotated at whole MiB, and the audit log needs three for each of its five classes.
MIN_BYTES: Final = 16 << 20
# The subdirectory of the data directory that is the default output
AUDIT_DIRECTORY: Final = "audit"


class AuditConfig(NamedTuple):
    # "stderr", "stdout", the journal or the path of a directory
    output: str
    max_bytes: int
    # The prefixes of the keys whose reads and whose writes are recorded; b"" matches all keys.
    read_prefixes: tuple[bytes, ...] = ()
    write_prefixes: tuple[bytes, ...] = ()


def read_audit(settings: Settings, data_dir: Path) -> AuditConfig | None:
    """Return the audit log's settings, if it is on. Raises ConfigError if they are invalid."""
    if not settings.switch("audit-log"):
        return None
    max_bytes = settings.number("audit-log-max-bytes")
    if max_bytes < MIN_BYTES:
        raise ConfigError(f"--audit-log-max-bytes {max_bytes} is too small; set at least 16MiB")
    default = "stdout" if str(data_dir) == IN_MEMORY else str(data_dir / AUDIT_DIRECTORY)
    output = output_named(settings.text("audit-log-output")) or default
    reads = _prefixes(settings, "audit-key-prefixes")
    return AuditConfig(
        output,
        max_bytes,
        read_prefixes=reads,
        write_prefixes=reads + _prefixes(settings, "audit-write-prefixes"),
    )


def _prefixes(settings: Settings, name: str) -> tuple[bytes, ...]:
    words = sorted(settings.words(name))
    for word in words:
        if word != "*" and word.endswith("*"):
            raise ConfigError(
                f"--{name} {word}: prefixes are not patterns; use {word.rstrip('*') or '*'}"
            )
        if re.search(r"""[\s"'`\u2018-\u201e]""", word):
            settings.warn(
                f"--{name}: the prefix {word!r} matches only keys with those quotes or spaces;"
                " separate prefixes with commas, and do not quote them individually"
            )
    return tuple(b"" if word == "*" else os.fsencode(word) for word in words)
