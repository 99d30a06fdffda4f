"""Connects an application that loads its settings at import to a test server."""

import asyncio
import itertools
import logging
import os
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final
from unittest import SkipTest
from unittest.mock import patch
from weakref import WeakSet

from pyetcd.client import BlockingSettings, Closed, Get, InvalidSettings, LiveSettings, Put, sandbox
from pyetcd.client.environment import variable_names
from pyetcd.client.v3.kv import read
from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.testing.environment import Environment
from pyetcd.testing.server import Server
from pyetcd.testing.thread import PATIENCE_SECONDS
from pyetcd.v3.key_files.documents import InvalidFile
from pyetcd.v3.key_files.reading import KeyFileReader

# Within the default limits on a transaction
_BATCH_KEYS: Final = 128
_BATCH_BYTES: Final = 1 << 20
_POLL_SECONDS: Final = 0.002


def read_files(lines: Iterable[str], folder: Path, warn: Callable[[str], None]) -> list[KeyValue]:
    """Return what `import` would store for lines of the form `FILE PREFIX`. Raises ValueError."""
    kvs: dict[bytes, KeyValue] = {}
    for line in lines:
        words = line.rsplit(maxsplit=1)
        if len(words) != 2:
            raise ValueError(
                f'expected a file and a prefix, such as "settings.toml app/config/", not "{line}"'
            )
        path = folder / words[0]
        try:
            reader = KeyFileReader(path.read_bytes(), prefix=words[1].encode(), file_name=path.name)
            kvs |= {kv.key: kv for kv in reader.read() if not kv.lease}
        except OSError as error:
            raise ValueError(f"cannot read {path}: {error.strerror}") from None
        except InvalidFile as error:
            raise ValueError(f"cannot read {path}: {error}") from None
        for warning in reader.warnings:
            warn(f"{path}: {warning}")
    return [*kvs.values()]


class Application:
    """The application under test, as far as it uses `from_environment` and `settings`."""

    def __init__(self, server: Server, kvs: list[KeyValue], cache_folder: Path) -> None:
        self.server = server
        self._url = server.url
        self._kvs = kvs
        self._cache_folder = cache_folder
        self._test_numbers = itertools.count()
        self._settings: WeakSet[LiveSettings[Any]] = WeakSet()

    @classmethod
    @contextmanager
    def connected(cls, server: Server, kvs: list[KeyValue]) -> Iterator[Application]:
        """Store the settings in a running server, and lead the application to it in the block."""
        with TemporaryDirectory(prefix="pyetcd-cache-", ignore_cleanup_errors=True) as folder:
            application = cls(server, kvs, Path(folder))
            application.store(server)
            # Unlike missing variables, empty ones are not filled in from a .env file.
            variables = dict.fromkeys(variable_names(), "") | {sandbox.CACHE_VARIABLE: folder}
            with (
                patch.dict(os.environ, variables),
                closing(Environment({})) as environment,
                patch.object(sandbox, "tracked", application._settings),
            ):
                environment.lead_to([server])
                try:
                    yield application
                finally:
                    for settings in [*application._settings]:
                        settings.close()

    def find_watches(self) -> Callable[[], list[str]]:
        """Return a function that lists the application's watches. Call this before any test.

        These are the watches that its imports have started, and those of its settings.
        """
        at_import: list[str] = []
        with suppress(SkipTest):  # Only in-process servers can list their watches.
            at_import += self.server.watched()
        return lambda: at_import + [settings._good.prefix for settings in self._open_settings()]

    def reset(self) -> None:
        """Leave only the settings on the server, and wait until the application uses them."""
        # Emptying the folder would not do, because closed settings may still be saving their file.
        folder = self._cache_folder / str(next(self._test_numbers))
        folder.mkdir(parents=True)
        os.environ[sandbox.CACHE_VARIABLE] = str(folder)
        for settings in (kept := self._open_settings()):
            settings._good.may_lose_keys = True
            if (cache := settings._good.cache) is not None:
                cache.path = folder / cache.path.name
            settings._good.forget_offer()  # The previous test may have changed the parsed object.
        # The application would warn that its settings have disappeared.
        logger = logging.getLogger("pyetcd.client")
        level = logger.level
        logger.setLevel(logging.ERROR)
        try:
            self.server.reset()
            self.store(self.server)
            for settings in self._open_settings():
                # Earlier tests may have left settings behind that were never meant for these keys.
                with suppress(Closed, InvalidSettings):
                    _wait_for(settings)
        finally:
            logger.setLevel(level)
            for settings in kept:
                settings._good.may_lose_keys = False

    def _open_settings(self) -> list[LiveSettings[Any]]:
        return [
            settings
            for settings in [*self._settings]
            if not settings._is_closed and self._url in settings._gateway._endpoints.urls
        ]

    def store(self, server: Server) -> None:
        """Put the settings on a server."""
        puts: list[Put] = []
        size = 0
        for kv in self._kvs:
            size += len(kv.key) + len(kv.value)
            if puts and (len(puts) == _BATCH_KEYS or size > _BATCH_BYTES):
                server.client.txn([], puts)
                puts, size = [], len(kv.key) + len(kv.value)
            puts.append(Put(kv.key, kv.value))
        server.client.txn([], puts)


def _wait_for(settings: LiveSettings[Any]) -> None:
    """Wait until the settings of either client reflect the server's keys."""
    if isinstance(settings, BlockingSettings):
        settings._run(_catch_up(settings))
    elif (task := settings._followers.get().task) and not (loop := task.get_loop()).is_closed():
        if loop.is_running():
            asyncio.run_coroutine_threadsafe(_catch_up(settings), loop).result()
        else:
            loop.run_until_complete(_catch_up(settings))


async def _catch_up(settings: LiveSettings[Any]) -> None:
    gateway, mirror = settings._gateway, settings._followers.get().source.mirror
    get = Get(settings._prefix, prefix=True)
    try:
        async with asyncio.timeout(PATIENCE_SECONDS):
            # A reset reuses revisions, so only the keys show which history they are from.
            while not settings._is_closed:
                listing = await gateway.until_answered(lambda: read(gateway, get))
                if mirror.kvs == {kv.key: kv for kv in listing.kvs}:
                    break
                await asyncio.sleep(_POLL_SECONDS)
            await settings._wait_for(0, None)
    except TimeoutError:
        text = f"the settings under {settings._good.prefix!r} were not reloaded after the reset"
        raise TimeoutError(text) from settings.error
