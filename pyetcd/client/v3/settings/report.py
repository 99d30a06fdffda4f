"""The report in which a worker says which settings it uses, and which it has rejected.

The reports for `shop/config/` are leased keys under `shop/config.workers/`, named HOST:PID:TOKEN.
Their values are JSON, from which readers ignore unknown fields. `pyetcdctl` and the web UI read
them, and so do other releases.
"""

import json
import re
from typing import Any, Final, NamedTuple

# The most fields that a report or a message names
MAX_FIELDS: Final = 10
_REPORT_KEY: Final = re.compile(r"\.workers/[^/]*:[0-9]+:[^/:]+\Z")


class Version(NamedTuple):
    """Identifies the keys of a prefix without revealing anything about their values."""

    # A revision at which the prefix had these keys
    revision: int
    keys: int

    def includes(self, stored: Version) -> bool:
        """Return whether these are the stored keys, given the last revision that put one of them.

        Only deletions can have happened since that revision, and they would change the count.
        """
        return self.revision >= stored.revision and self.keys == stored.keys


class Field(NamedTuple):
    """A setting that was rejected, such as `db/port`, and the kind of error, such as `missing`."""

    name: str
    kind: str


class Reason(NamedTuple):
    """Why settings were rejected. It contains no values."""

    # The name of the exception's class
    error: str
    fields: tuple[Field, ...] = ()
    more_fields: int = 0

    def list_fields(self) -> str:
        named = [f"{field.name} ({field.kind})" for field in self.fields]
        return ", ".join(named + ([f"and {self.more_fields} more"] if self.more_fields else []))


class Report(NamedTuple):
    used: Version
    # The newest keys that the worker has received, unless it uses them
    rejected: tuple[Version, Reason] | None = None

    def encode(self) -> bytes:
        content: dict[str, Any] = self.used._asdict()
        if self.rejected is not None:
            version, reason = self.rejected
            fields = [field._asdict() for field in reason.fields]
            content["rejected"] = version._asdict() | reason._asdict() | {"fields": fields}
        return json.dumps(content).encode()

    @classmethod
    def decode(cls, value: bytes | str) -> Report | None:
        """Return the report in a key's value, or None if the value is something else."""
        try:
            content = json.loads(value)
            used = _version(content)
            if (rejected := content.get("rejected")) is None:
                return cls(used)
            fields = [Field(str(item["name"]), str(item["kind"])) for item in rejected["fields"]]
            more_fields = int(rejected.get("more_fields", 0))
            reason = Reason(str(rejected["error"]), tuple(fields[:MAX_FIELDS]), more_fields)
            return cls(used, (_version(rejected), reason))
        except ValueError, TypeError, KeyError, OverflowError, RecursionError:
            return None


def reports_prefix(prefix: str) -> str:
    """Return where the workers report on a prefix. Raises ValueError unless it is a folder."""
    if not prefix.endswith("/"):
        raise ValueError(f"reports require a prefix that ends with a slash, not {prefix!r}")
    return f"{prefix[:-1]}.workers/"


def is_report(key: str, value: str) -> bool:
    """Return whether a key is a report. Leases do not tell, since a mirror's copies have none."""
    return bool(_REPORT_KEY.search(key) and Report.decode(value))


def _version(content: Any) -> Version:
    return Version(int(content["revision"]), int(content["keys"]))
