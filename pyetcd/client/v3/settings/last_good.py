"""Passes snapshots to the program's function, and keeps the last result that it accepted."""

import inspect
import logging
from collections.abc import Callable
from typing import Any, Final

from pyetcd.base.parsers.folder import as_folder
from pyetcd.base.parsers.nesting import nest
from pyetcd.base.system import real_time as time
from pyetcd.client.errors import ClientError
from pyetcd.client.v3.callbacks import check_function
from pyetcd.client.v3.settings.booleans import find_unconverted
from pyetcd.client.v3.settings.cache import CacheFile
from pyetcd.client.v3.settings.failing_fields import explain
from pyetcd.client.v3.settings.report import MAX_FIELDS, Field, Reason
from pyetcd.client.v3.settings.snapshot import Snapshot
from pyetcd.client.v3.wire import encoded

log = logging.getLogger(__name__)

type Parse[Parsed] = Callable[[dict[str, Any]], Parsed]

_NOT_ASYNC: Final = "parse runs outside the event loop, so it cannot be a coroutine function"
_MAX_NAMED_KEYS: Final = 10
_CONVERT: Final = (
    "pass a function that converts the strings, such as a pydantic model's model_validate"
)


class InvalidSettings(ClientError):
    """The `parse` function of `settings` has rejected the keys.

    The message names the failing fields, but contains no values. The function's own exception,
    which may, is the attribute `original`, so that no traceback shows it.
    """

    original: BaseException
    _reason: Reason


class AllKeysDeleted(ValueError):
    """Nested settings have lost all their keys, which would reset the program to its defaults."""


class StringInBoolField(TypeError):
    """The program's function has left strings in fields that are declared as `bool`."""

    def __init__(self, names: list[str]) -> None:
        super().__init__(names)
        fields = tuple(Field(name, "string instead of bool") for name in names[:MAX_FIELDS])
        self.reason = Reason(type(self).__name__, fields, len(names) - len(fields))

    def __str__(self) -> str:
        return f"{', '.join(self.args[0])}: {_CONVERT}"


class LastGood[Parsed]:
    """The parsed settings. One thread at a time may call the methods, which block."""

    # Set together with `snapshot`
    value: Parsed

    def __init__(
        self, prefix: str, parse: Parse[Parsed], cache: CacheFile | None, *, nested: bool = False
    ) -> None:
        check_function("parse", parse)
        if inspect.iscoroutinefunction(parse):
            raise TypeError(_NOT_ASYNC)
        if nested and as_folder(encoded(prefix)) != encoded(prefix):
            raise ValueError(f"nested settings require a folder; add a slash to {prefix!r}")
        if nested and parse is dict:
            raise TypeError(
                f'with dict, false would arrive as the string "false", which is true; {_CONVERT},'
                " or `lambda keys: keys` if you want strings"
            )
        self.prefix = prefix
        self.cache = cache
        self.snapshot: Snapshot | None = None
        # Counts the values
        self.accepted = 0
        # Why the cluster's keys were rejected
        self.rejection: InvalidSettings | None = None
        # On the monotonic clock, unless the value is from the latest keys that were offered
        self.stale_since: float | None = None
        self._parse = parse
        self._is_nested = nested
        self._offered: dict[str, str] | None = None
        # Whether this process or its cache has accepted any keys
        self._has_had_keys = False
        # A test fixture sets this while it empties the server.
        self.may_lose_keys = False

    def offer(self, snapshot: Snapshot) -> None:
        """Use and save the cluster's keys, or else set `rejection`."""
        if snapshot.values != self._offered:
            self._offered = None  # A child that is forked in the meantime must parse them itself.
            self.stale_since = self.stale_since or time.monotonic()
            self.rejection = self._try(snapshot)
            self._offered = snapshot.values
            if self.rejection is not None and self.snapshot is not None:
                log.warning("keeping the last valid settings: %s", self.rejection)
        if self.rejection is None:
            self.snapshot, self.stale_since = snapshot, None
            self.save()

    def forget_offer(self) -> None:
        """Parse the next keys even if they are unchanged. Any thread can call this."""
        self._offered = None

    def save(self) -> None:
        if self.cache is not None and self.snapshot is not None:
            self.cache.save(self.snapshot)

    def load(self) -> Snapshot | None:
        saved = None if self.cache is None else self.cache.load()
        self._has_had_keys |= bool(saved and saved.values)
        return saved

    def fall_back(self, saved: Snapshot | None, reason: ClientError) -> None:
        """Use the saved keys, unless they are invalid or older than an inherited value."""
        if saved is None or self.cache is None:
            return
        if self.snapshot is not None and not saved.supersedes(self.snapshot):
            return
        if (rejection := self._try(saved)) is not None:
            log.warning("ignoring the settings cache %s: %s", self.cache.path, rejection)
            return
        log.warning("starting from the settings cache %s: %s", self.cache.path, reason)
        if self.rejection is None:
            self._offered = saved.values
        self.mark_unconfirmed()

    def mark_unconfirmed(self) -> None:
        """Count a value that another process has received as stale since that time."""
        if self.snapshot is not None:
            self.stale_since = time.monotonic() - max(time.time() - self.snapshot.received_at, 0)

    def _try(self, snapshot: Snapshot) -> InvalidSettings | None:
        try:
            value = self._convert(snapshot.values)
        except KeyboardInterrupt:
            raise
        except BaseException as error:  # Even SystemExit or gevent's Timeout must not end updates.
            if isinstance(error, StringInBoolField):
                reason, advice = error.reason, f"; {_CONVERT}"
            else:
                reason, advice = explain(error, snapshot.values), ""
            # Anyone who may write the keys chooses their names, which must not forge log lines.
            fields = (
                f"; failing fields: {repr(reason.list_fields())[1:-1]}" if reason.fields else ""
            )
            rejection = InvalidSettings(
                f"the settings under {self.prefix!r} at revision {snapshot.revision} were rejected"
                f" with {reason.error}{self._hint(snapshot.values)}{fields}{advice}"
            )
            rejection.original, rejection._reason = error, reason
            return rejection
        self.value, self.snapshot = value, snapshot
        self.accepted += 1
        self._has_had_keys = bool(snapshot.values)
        return None

    def _convert(self, values: dict[str, str]) -> Parsed:
        if self._is_nested and self._has_had_keys and not values and not self.may_lose_keys:
            raise AllKeysDeleted
        value = self._parse(nest(values) if self._is_nested else dict(values))
        if inspect.iscoroutine(value):
            value.close()
            raise TypeError(_NOT_ASYNC)
        if names := find_unconverted(value, self._parse):
            raise StringInBoolField(names)
        return value

    def _hint(self, values: dict[str, str]) -> str:
        if not values:
            return "; the prefix has no keys"
        good = values if self.snapshot is None else self.snapshot.values
        keys = {key for key, _ in values.items() ^ good.items()}
        return f"; changed keys: {_list_keys(keys)}" if keys else ""


def _list_keys(keys: set[str]) -> str:
    listed = sorted(map(repr, keys))
    if len(listed) > _MAX_NAMED_KEYS:
        listed[_MAX_NAMED_KEYS:] = ["..."]
    return ", ".join(listed)
