"""Passwords are hashed as in etcd, in threads that clients share."""

import asyncio
import pickle
import subprocess
import sys
import threading
from collections.abc import Sequence
from contextlib import closing
from itertools import chain, product

import bcrypt
import pytest

from pyetcd.base.passwords import ROUNDS, Bcrypt, Requester, _Check, _Verified, hash_and_requester

# etcd 3.4.23 made this hash of "secret".
OF_ETCD = "$2a$10$CrhU86yQCctTPf7dbiN3ouLRtPqC2/ytvCHsRvm2dlTTbAov5QL6a"


def hashed(password: bytes, rounds: int = 4) -> str:
    async def run() -> str:
        made = asyncio.get_running_loop().create_future()
        Bcrypt(rounds=rounds).hash(password, made.set_result)
        return await made

    return asyncio.run(run())


def is_right(password: bytes, stored: str, rounds: int = 4) -> bool:
    async def run() -> bool:
        checked = asyncio.get_running_loop().create_future()
        Bcrypt(rounds=rounds).check(password, stored, ("", ""), checked.set_result)
        return await checked

    return asyncio.run(run())


def test_hash_matches_its_password_only():
    first, second = hashed(b"secret"), hashed(b"secret")
    assert first != second
    assert first.startswith("$2a$04$")
    assert is_right(b"secret", first)
    assert not is_right(b"Secret", first)
    assert ROUNDS == 10


def test_hash_from_etcd_is_valid():
    assert is_right(b"secret", OF_ETCD)


def test_only_the_first_72_bytes_of_a_password_count():
    stored = hashed(b"x" * 72 + b"y")
    assert is_right(b"x" * 72 + b"z", stored)
    assert not is_right(b"x" * 71, stored)
    assert not is_right(b"a\0b", hashed(b"a\0c"))


def test_malformed_hash_matches_no_password():
    for stored in ("", "secret", "$2a$10$short"):
        assert not is_right(b"secret", stored)


def test_digest_of_a_remembered_password_cannot_be_computed_elsewhere():
    check = _Check(b"secret", OF_ETCD, ("", ""), print)
    assert _Verified()._digest(check) != _Verified()._digest(check)


async def order_of(requesters: Sequence[Requester], cancelled: int | None = None) -> list[int]:
    """Queue checks behind a running one, and return their positions in the order of completion."""
    ended: asyncio.Queue[int] = asyncio.Queue()
    with closing(Bcrypt(threads=1)) as passwords:
        passwords.check(b"p", "no hash", ("", ""), lambda _: None)
        cancels = [
            passwords.check(b"p", "no hash", requester, lambda _, at=at: ended.put_nowait(at))
            for at, requester in enumerate(requesters)
        ]
        if cancelled is not None:
            cancels.pop(cancelled)()
        order = [await ended.get() for _ in cancels]
        for cancel in cancels:
            cancel()  # It is too late, which does no harm.
        return order


@pytest.mark.asyncio
async def test_checks_are_scheduled_fairly_by_address_and_user():
    requesters = [*4 * [("a", "root")], ("a", "ann"), *2 * [("b", "root")]]
    assert await order_of(requesters) == [0, 5, 4, 6, 1, 2, 3]


@pytest.mark.slow
@pytest.mark.asyncio
async def test_cancelling_a_check_skips_only_that_one():
    for *requesters, cancelled in product(*3 * [[("a", "u"), ("a", "v"), ("b", "u")]], range(3)):
        assert {*await order_of(requesters, cancelled)} == {0, 1, 2} - {cancelled}


@pytest.mark.parametrize("rounds", [4, 12])
@pytest.mark.parametrize("missing", [None, ""])
def test_user_without_a_hash_is_checked_at_the_configured_cost(monkeypatch, missing, rounds):
    """Otherwise, the response time would reveal which users exist."""
    stored, _ = hash_and_requester(missing, "host:1", "ann")
    assert not bcrypt.checkpw(b"", stored.replace("$10$", "$04$").encode())  # It is well-formed.
    costs = []
    monkeypatch.setattr(bcrypt, "checkpw", lambda _, used: costs.append(used.split(b"$")[2]))
    is_right(b"", stored, rounds)
    assert costs == [b"%02d" % rounds]


def test_closing_finishes_the_running_check_and_stops_the_thread(monkeypatch):
    passwords, before = Bcrypt(threads=1), set(threading.enumerate())
    closed = threading.Event()
    monkeypatch.setattr(bcrypt, "checkpw", lambda *_: closed.wait(20))

    async def run() -> set[threading.Thread]:
        running, waiting = (asyncio.get_running_loop().create_future() for _ in range(2))
        for result in (running, waiting):
            passwords.check(b"p", "no hash", ("", ""), result.set_result)
        started = set(threading.enumerate()) - before
        passwords.close()
        closed.set()
        assert await asyncio.wait_for(running, 20), "closing has blocked the event loop"
        assert not waiting.done()
        return {thread for thread in started if thread.name.startswith("bcrypt")}

    (thread,) = asyncio.run(run())
    thread.join(20)
    assert not thread.is_alive()


def test_requesters_are_equal_only_for_the_same_ipv4_address_or_ipv6_network():
    machines = [
        ["10.0.0.1:1", "10.0.0.1:2", "[::ffff:10.0.0.1]:1"],
        ["10.0.0.2:1", "[::ffff:10.0.0.2]:1"],
        ["[2001:db8::1]:1", "[2001:db8::8000:0:0:0]:1"],
        ["[2001:db8:0:1::1]:1"],
    ]
    groups = {}
    for address in chain(*machines):
        groups.setdefault(hash_and_requester("hash", address, "ann"), []).append(address)
    assert [*groups.values()] == machines


class CountedBcrypt(Bcrypt):
    """Records the passwords that it really hashes. In its fake hashes, "=p" matches "p"."""

    def __init__(self, monkeypatch) -> None:
        super().__init__(threads=1)
        self.hashed: list[bytes] = []
        monkeypatch.setattr(bcrypt, "checkpw", self._compare)

    def _compare(self, password: bytes, stored: bytes) -> bool:
        self.hashed.append(password)
        return stored == b"=" + password

    def begin(self, password: bytes, stored: str) -> asyncio.Future[bool]:
        result = asyncio.get_running_loop().create_future()
        self.check(password, stored, ("", ""), result.set_result)
        assert not result.done()
        return result


@pytest.fixture
def counted(monkeypatch):
    with closing(CountedBcrypt(monkeypatch)) as passwords:
        yield passwords


@pytest.mark.asyncio
async def test_right_password_is_hashed_once_and_a_wrong_one_every_time(counted):
    for _ in range(2):
        checks = [counted.begin(password, "=right") for password in [b"right", b"wrong"] * 3]
        assert await asyncio.gather(*checks) == [True, False] * 3
    assert counted.hashed == [b"right", *[b"wrong"] * 6]
    kept = pickle.dumps((counted._verified, counted._waiting))
    assert b"right" not in kept.replace(b"=right", b"the stored hash")


@pytest.mark.asyncio
@pytest.mark.parametrize("is_thread_busy", [False, True])
async def test_guesser_who_leaves_learns_only_one_result_per_hash(counted, is_thread_busy):
    assert await counted.begin(b"right", "=right")
    results = []
    if is_thread_busy:
        counted.check(b"other", "=other", ("busy", ""), lambda _: None)
    for guess in (b"first", b"second", b"right"):
        counted.check(guess, "=right", ("", ""), results.append)()
    # Other addresses do not wait, and neither does this one once it has paid for its guess.
    counted.check(b"right", "=right", ("elsewhere", ""), lambda _: None)
    assert counted._waiting.first(("elsewhere", "")) is None
    assert await counted.begin(b"right", "=right")
    assert results == [False]
    assert [password for password in counted.hashed if password != b"other"] == [b"right", b"first"]


@pytest.mark.asyncio
async def test_waiting_logins_from_all_addresses_share_one_hash(counted):
    for address in "abc":
        counted.check(b"p", "=p", (address, ""), lambda _: None)
    assert await counted.begin(b"p", "=p")
    assert counted.hashed == [b"p"]


@pytest.mark.asyncio
async def test_requester_uses_one_thread_at_a_time():
    results = asyncio.Queue()
    with closing(Bcrypt(threads=3)) as passwords:
        for address in "aab":
            passwords.check(b"p", "no hash", (address, ""), results.put_nowait)
        assert passwords._waiting.requesters_of("") == [("a", "")]
        assert [await results.get() for _ in range(3)] == [False] * 3


@pytest.mark.asyncio
async def test_verified_password_counts_only_for_the_same_hash(counted):
    assert await counted.begin(b"old", "=old")
    assert not await counted.begin(b"old", "=new")
    assert not await counted.begin(b"old", hash_and_requester(None, "host:1", "deleted")[0])
    assert not await counted.begin(b"ol", "d=old")


@pytest.mark.asyncio
async def test_abandoned_check_is_remembered_if_running_and_skipped_if_waiting(counted):
    for password in "ab":
        counted.check(password.encode(), f"={password}", ("", ""), lambda _: None)()
    assert await counted.begin(b"c", "=c")
    assert await counted.begin(b"a", "=a")
    assert counted.hashed == [b"a", b"c"]


@pytest.mark.asyncio
async def test_least_recently_used_password_is_forgotten(counted, monkeypatch):
    monkeypatch.setattr("pyetcd.base.passwords.MAX_VERIFIED", 2)
    for password in "abacabb":
        assert await counted.begin(password.encode(), f"={password}")
    assert b"".join(counted.hashed) == b"abcb"


@pytest.mark.parametrize(("cpus", "threads"), [(1, 1), (2, 1), (8, 7)])
def test_threads_leave_one_of_the_usable_cpus_free(monkeypatch, cpus, threads):
    monkeypatch.setattr("pyetcd.base.passwords.usable_cpus", lambda: cpus)
    assert Bcrypt()._threads == threads


EXIT_DURING_A_CHECK = """
import asyncio, threading, time
import bcrypt
from pyetcd.base.passwords import Bcrypt

has_begun = threading.Event()

def slow_check(*_):
    has_begun.set()
    time.sleep(0.5)
    print("finished", flush=True)

async def log_in():
    Bcrypt().check(b"secret", "hash", ("host", "user"), print)
    has_begun.wait()

bcrypt.checkpw = slow_check
asyncio.run(log_in())
"""


@pytest.mark.slow
def test_exit_waits_for_a_running_check() -> None:
    """The check is an imitation, because only bcrypt 4 aborts, and only sometimes."""
    command = [sys.executable, "-c", EXIT_DURING_A_CHECK]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (done.returncode, done.stdout) == (0, "finished\n")
