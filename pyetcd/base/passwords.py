"""Hashes and checks passwords with bcrypt, as etcd does.

A hash takes about 50 ms, so it is computed in a thread pool that leaves one CPU free. Results are
delivered on the event loop. Since etcd's Go client logs in for every stream, a password that has
matched a stored hash is not hashed again. A wrong password always costs a whole hash.
"""

import asyncio
import ipaddress
import secrets
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from hashlib import blake2b
from typing import Final, NamedTuple, Protocol, TypeAlias

import bcrypt

from pyetcd.base.system.cpus import usable_cpus

# How many verified passwords are remembered, which takes about a megabyte
MAX_VERIFIED: Final = 10_000
# The cost and prefix match etcd's. bcrypt uses only the first 72 bytes of a password.
ROUNDS: Final = 10
_PREFIX: Final = b"2a"
VISIBLE_BYTES: Final = 72
# A dummy hash for unknown users, so that response times do not reveal which users exist. No known
# password has this hash.
HASH_OF_NOBODY: Final = "$2a$10$" + 53 * "."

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

        Returns a function that cancels the check if it has not started.
        """


class Bcrypt:
    """Computes hashes in threads. Requesters are served round-robin."""

    def __init__(self, *, rounds: int = ROUNDS, threads: int | None = None) -> None:
        self._rounds = rounds
        self._threads = threads or max(1, usable_cpus() - 1)
        self._pool = ThreadPoolExecutor(self._threads, thread_name_prefix="bcrypt")
        self._waiting = _Queue()
        self._running = 0
        self._verified = _Verified()

    def hash(self, password: bytes, done: Callable[[str], None]) -> None:
        loop = asyncio.get_running_loop()
        future = loop.run_in_executor(self._pool, hash_password, password, self._rounds)
        future.add_done_callback(lambda made: done(made.result()))

    def check(
        self, password: bytes, stored: str, requester: Requester, done: Callable[[bool], None]
    ) -> Callable[[], None]:
        if stored == HASH_OF_NOBODY:
            # Use the configured cost, so that the check takes as long as for a real user.
            stored = stored.replace("$10$", f"${self._rounds:02}$")
        digest = self._verified.digest(password, stored)
        if digest in self._verified:
            self._verified.add(digest)
            return asyncio.get_running_loop().call_soon(done, True).cancel
        check = _Check(password, stored, digest, requester, done)
        self._waiting.add(check)
        self._start_next()
        return partial(self._waiting.remove, check)

    def close(self) -> None:
        """Drop the waiting checks, and let the threads exit."""
        self._threads = 0
        self._waiting = _Queue()
        self._pool.shutdown(wait=False)

    def _start_next(self) -> None:
        """Start a check on each idle thread. Other checks wait in our fair queue, not the pool."""
        while self._running < self._threads and (check := self._waiting.take()) is not None:
            self._running += 1
            loop = asyncio.get_running_loop()
            future = loop.run_in_executor(self._pool, _is_right, check.password, check.stored)
            future.add_done_callback(partial(self._finish, check))

    def _finish(self, check: "_Check", checked: "asyncio.Future[bool]") -> None:
        self._running -= 1
        if checked.result():
            # Remember it even if the caller has given up, so that its next attempt succeeds.
            self._verified.add(check.digest)
            for equal in self._waiting.take_equal(check.digest):
                asyncio.get_running_loop().call_soon(equal.done, True)
        self._start_next()
        check.done(checked.result())


class _Verified:
    """The pairs of password and stored hash that bcrypt has accepted, as digests with a secret key.

    Callers pass the user's current hash, so an entry is never found again once the password has
    changed or the user was deleted.
    """

    def __init__(self) -> None:
        self._key = secrets.token_bytes(32)
        # The least recently used comes first.
        self._digests: dict[bytes, None] = {}

    def digest(self, password: bytes, stored: str) -> bytes:
        visible = password[:VISIBLE_BYTES]
        pair = bytes([len(visible)]) + visible + stored.encode(errors="surrogatepass")
        return blake2b(pair, key=self._key, digest_size=32).digest()

    def __contains__(self, digest: bytes) -> bool:
        return digest in self._digests

    def add(self, digest: bytes) -> None:
        """Add a digest, or mark it as recently used."""
        self._digests.pop(digest, None)
        self._digests[digest] = None
        if len(self._digests) > MAX_VERIFIED:
            del self._digests[next(iter(self._digests))]


class _Check(NamedTuple):
    password: bytes
    stored: str
    digest: bytes
    requester: Requester
    done: Callable[[bool], None]


class _Queue:
    """Queued checks. Addresses are served round-robin, and so are the users of each address.

    A client that tries many passwords therefore delays other clients by only one check.
    """

    def __init__(self) -> None:
        # The waiting checks, keyed by address and then by user. Empty dicts are removed.
        self._checks: dict[str, dict[str, dict[_Check, None]]] = {}
        self._by_digest: dict[bytes, dict[_Check, None]] = {}

    def add(self, check: _Check) -> None:
        address, user = check.requester
        self._checks.setdefault(address, {}).setdefault(user, {})[check] = None
        self._by_digest.setdefault(check.digest, {})[check] = None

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
            del self._by_digest[check.digest][check]
            if not self._by_digest[check.digest]:
                del self._by_digest[check.digest]

    def take_equal(self, digest: bytes) -> list[_Check]:
        """Remove and return all checks of one password against one hash."""
        checks = list(self._by_digest.get(digest, ()))
        for check in checks:
            self.remove(check)
        return checks

    def take(self) -> _Check | None:
        if not self._checks:
            return None
        address, users = next(iter(self._checks.items()))
        user, checks = next(iter(users.items()))
        check = next(iter(checks))
        # Move the address and the user to the back of their queues.
        self._checks[address] = self._checks.pop(address)
        users[user] = users.pop(user)
        self.remove(check)
        return check


def hash_password(password: bytes, rounds: int) -> str:
    """Return a hash with a new salt. This blocks, so a running member uses `Passwords`."""
    salt = bcrypt.gensalt(rounds, _PREFIX)
    return bcrypt.hashpw(password[:VISIBLE_BYTES], salt).decode("ascii")


def _is_right(password: bytes, stored: str) -> bool:
    try:
        return bcrypt.checkpw(password[:VISIBLE_BYTES], stored.encode())
    except ValueError:
        return False  # the stored hash is malformed
