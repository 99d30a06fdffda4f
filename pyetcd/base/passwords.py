"""Hashes and checks passwords with bcrypt, as etcd does.

A hash takes about 50 ms, so it is computed in a thread pool that leaves one CPU free. Results are
delivered on the event loop. Since etcd's Go client logs in for every stream, a password that has
matched a stored hash is not hashed again.

A wrong password must still cost a whole hash, although a caller can recognize one by the lack of an
immediate response. So only the first check in a requester's queue is compared with the remembered
password, and if they differ, that check is hashed even if its caller leaves.
"""

import asyncio
import atexit
import ipaddress
import secrets
import threading
from collections.abc import Callable, Container
from dataclasses import dataclass
from functools import partial
from hashlib import blake2b
from typing import Final, Protocol, TypeAlias

import bcrypt

from pyetcd.base.system.cpus import usable_cpus
from pyetcd.base.system.side_thread import ThreadPool

# How many verified passwords are remembered, which takes a few megabytes
MAX_VERIFIED: Final = 10_000
# The cost and prefix match etcd's. bcrypt uses only the first 72 bytes of a password.
ROUNDS: Final = 10
_PREFIX: Final = b"2a"
VISIBLE_BYTES: Final = 72
# A dummy hash for unknown users, so that response times do not reveal which users exist. No known
# password has this hash.
HASH_OF_NOBODY: Final = "$2a$10$" + 53 * "."
_THREAD_NAME: Final = "bcrypt"
# How long an exiting process waits for a hash, which can take hours with a high --bcrypt-cost
_EXIT_SECONDS: Final = 5.0
_exiting: Final = threading.Event()

# Identifies who asked for a password check: the client's address and the user name
Requester: TypeAlias = tuple[str, str]


def hash_and_requester(stored: str | None, remote_address: str, user: str) -> tuple[str, Requester]:
    """Return the hash and requester for `Passwords.check`, given a client's `host:port`.

    A user without a hash is treated as unknown, so that a login does not reveal the name. All
    unknown users on a host count as one requester, or a client could get extra turns in the queue
    by inventing names. Likewise, an IPv6 /64 counts as one host, since one machine can own a /64.
    """
    host = remote_address.rpartition(":")[0].strip("[]")
    if ":" in host:
        address = ipaddress.IPv6Address(host.partition("%")[0])
        host = str(address.ipv4_mapped or address.packed[:8].hex())
    return (stored, (host, user)) if stored else (HASH_OF_NOBODY, (host, ""))


class Passwords(Protocol):
    def hash(self, password: bytes, done: Callable[[str], None]) -> None:
        """Hash a password, and call `done` later with the hash."""

    def check(
        self, password: bytes, stored: str, requester: Requester, done: Callable[[bool], None]
    ) -> Callable[[], None]:
        """Compare a password with a stored hash, and call `done` later with the result.

        Returns a function that cancels the check if possible. Otherwise, `done` is still called.
        """


class Bcrypt:
    """Computes hashes in threads. Requesters are served round-robin."""

    def __init__(self, *, rounds: int = ROUNDS, threads: int | None = None) -> None:
        self._rounds = rounds
        self._threads = threads or max(1, usable_cpus() - 1)
        self._pool = ThreadPool(_THREAD_NAME, self._threads)
        self._waiting = _Queue()
        self._running: set[Requester] = set()
        self._verified = _Verified()

    def hash(self, password: bytes, done: Callable[[str], None]) -> None:
        if _exiting.is_set():
            return
        loop = asyncio.get_running_loop()
        future = loop.run_in_executor(self._pool, hash_password, password, self._rounds)
        future.add_done_callback(lambda made: done(made.result()))

    def check(
        self, password: bytes, stored: str, requester: Requester, done: Callable[[bool], None]
    ) -> Callable[[], None]:
        if stored == HASH_OF_NOBODY:
            # Use the configured cost, so that the check takes as long as for a real user.
            stored = stored.replace("$10$", f"${self._rounds:02}$")
        check = _Check(password[:VISIBLE_BYTES], stored, requester, done)
        self._waiting.add(check)
        self._accept_remembered(requester)
        self._start_next()
        return partial(self._cancel, check)

    def close(self) -> None:
        """Drop the waiting checks, and let the threads exit."""
        self._threads = 0
        self._waiting = _Queue()

    def _next_of(self, requester: Requester) -> _Check | None:
        """Return the only check of a requester that may be compared with a remembered password."""
        return None if requester in self._running else self._waiting.first(requester)

    def _accept_remembered(self, requester: Requester) -> None:
        while (check := self._next_of(requester)) and self._verified.accepts(check):
            self._waiting.remove(check)
            asyncio.get_running_loop().call_soon(check.done, True)

    def _cancel(self, check: _Check) -> None:
        if check is not self._next_of(check.requester) or not self._verified.knows(check.stored):
            self._waiting.remove(check)
            self._accept_remembered(check.requester)

    def _start_next(self) -> None:
        if _exiting.is_set():
            return
        while len(self._running) < self._threads and (check := self._waiting.take(self._running)):
            self._running.add(check.requester)
            loop = asyncio.get_running_loop()
            checked = loop.run_in_executor(self._pool, _is_right, check.password, check.stored)
            checked.add_done_callback(partial(self._finish, check))

    def _finish(self, check: _Check, checked: asyncio.Future[bool]) -> None:
        self._running.remove(check.requester)
        requesters = [check.requester]
        if checked.result():
            # Remember it even if the caller has given up, so that its next attempt succeeds.
            self._verified.add(check)
            requesters = self._waiting.requesters_of(check.requester[1])
        for requester in requesters:
            self._accept_remembered(requester)
        self._start_next()
        check.done(checked.result())


@dataclass(eq=False, repr=False, slots=True)
class _Check:
    password: bytes
    stored: str
    requester: Requester
    done: Callable[[bool], None]


class _Verified:
    """The password that bcrypt has accepted for each stored hash, as a digest with a secret key.

    Callers pass the user's current hash, so an entry is never found again once the password has
    changed or the user was deleted.
    """

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        # The least recently used comes first.
        self._digests: dict[str, bytes] = {}

    def knows(self, stored: str) -> bool:
        return stored in self._digests

    def accepts(self, check: _Check) -> bool:
        if not secrets.compare_digest(self._digests.get(check.stored, b""), self._digest(check)):
            return False
        self._digests[check.stored] = self._digests.pop(check.stored)
        return True

    def add(self, check: _Check) -> None:
        self._digests[check.stored] = self._digest(check)
        if len(self._digests) > MAX_VERIFIED:
            del self._digests[next(iter(self._digests))]

    def _digest(self, check: _Check) -> bytes:
        salted = check.stored.encode(errors="surrogatepass") + check.password
        return blake2b(salted, key=self._key, digest_size=32).digest()


class _Queue:
    """Queued checks. Addresses are served round-robin, and so are the users of each address.

    A client that tries many passwords therefore delays other clients by only one check.
    """

    def __init__(self) -> None:
        # The waiting checks, keyed by address and then by user. Empty dicts are removed.
        self._checks: dict[str, dict[str, dict[_Check, None]]] = {}

    def add(self, check: _Check) -> None:
        address, user = check.requester
        self._checks.setdefault(address, {}).setdefault(user, {})[check] = None

    def remove(self, check: _Check) -> None:
        """Remove a check, unless it has already been taken."""
        address, user = check.requester
        users = self._checks.get(address, {})
        checks = users.get(user, {})
        if check in checks:
            del checks[check]
            if not checks:
                del users[user]
            if not users:
                del self._checks[address]

    def first(self, requester: Requester) -> _Check | None:
        address, user = requester
        return next(iter(self._checks.get(address, {}).get(user, ())), None)

    def requesters_of(self, user: str) -> list[Requester]:
        return [(address, user) for address, users in self._checks.items() if user in users]

    def take(self, busy: Container[Requester]) -> _Check | None:
        """Remove and return the next check of a requester that is not `busy`."""
        for address, users in self._checks.items():
            for user, checks in users.items():
                if (address, user) not in busy:
                    # Move the address and the user to the back of their queues.
                    self._checks[address] = self._checks.pop(address)
                    users[user] = users.pop(user)
                    check = next(iter(checks))
                    self.remove(check)
                    return check
        return None


@atexit.register
def _finish_hashes() -> None:
    """Wait for the daemon threads, because bcrypt 4 aborts if Python shuts down during a hash."""
    _exiting.set()
    for thread in threading.enumerate():
        if thread.name == _THREAD_NAME and thread.is_alive():
            thread.join(_EXIT_SECONDS)


def hash_password(password: bytes, rounds: int) -> str:
    """Return a hash with a new salt. This blocks, so a running member uses `Passwords`."""
    salt = bcrypt.gensalt(rounds, _PREFIX)
    return bcrypt.hashpw(password[:VISIBLE_BYTES], salt).decode("ascii")


def _is_right(password: bytes, stored: str) -> bool:
    try:
        return bcrypt.checkpw(password[:VISIBLE_BYTES], stored.encode())
    except ValueError:
        return False  # the stored hash is malformed
