"""Passwords are hashed as in etcd, in threads that clients share."""

import asyncio
import threading
from functools import partial

from pyetcd.base.passwords import ROUNDS, Bcrypt

# etcd 3.4.23 made this hash of "secret".
OF_ETCD = "$2a$10$CrhU86yQCctTPf7dbiN3ouLRtPqC2/ytvCHsRvm2dlTTbAov5QL6a"


def hashed(password: bytes, rounds: int = 4) -> str:
    async def run() -> str:
        made = asyncio.get_running_loop().create_future()
        Bcrypt(rounds=rounds).hash(password, made.set_result)
        return await made

    return asyncio.run(run())


def is_right(password: bytes, stored: str) -> bool:
    async def run() -> bool:
        checked = asyncio.get_running_loop().create_future()
        Bcrypt().check(password, stored, ("", ""), checked.set_result)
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


async def order_of(asked: list[tuple[str, str, str]], cancelled: int = -1) -> list[str]:
    """Start password checks for some addresses and users; return the order in which they end."""
    passwords, ended, all_ended = Bcrypt(threads=1), [], asyncio.Event()

    def end(name: str, _: bool) -> None:
        ended.append(name)
        if len(ended) == len(asked) - (cancelled >= 0):
            all_ended.set()

    # Keeps the only thread busy until all checks wait.
    passwords._running = 1
    cancels = [
        passwords.check(b"p", "no hash", (address, user), partial(end, name))
        for name, address, user in asked
    ]
    if cancelled >= 0:
        cancels[cancelled]()
    passwords._running = 0
    passwords._start_next()
    await all_ended.wait()
    return ended


def test_checks_are_scheduled_fairly_by_address_and_user():
    asked = [(f"root{n}", "1.1.1.1", "root") for n in range(4)]
    asked += [("ann", "1.1.1.1", "ann"), ("bob", "2.2.2.2", "root"), ("eve", "2.2.2.2", "root")]
    order = asyncio.run(order_of(asked))
    assert order == ["root0", "bob", "ann", "eve", "root1", "root2", "root3"]


def test_cancelled_check_is_skipped():
    asked = [("first", "a", "u"), ("cancelled", "a", "u"), ("last", "a", "u")]
    assert asyncio.run(order_of(asked, cancelled=1)) == ["first", "last"]


def test_closing_finishes_the_running_check_and_stops_the_thread():
    passwords, before = Bcrypt(threads=1), set(threading.enumerate())

    async def run() -> set[threading.Thread]:
        running, waiting = (asyncio.get_running_loop().create_future() for _ in range(2))
        for result in (running, waiting):
            passwords.check(b"p", "no hash", ("", ""), result.set_result)
        started = set(threading.enumerate()) - before
        passwords.close()
        await asyncio.wait_for(running, 20)
        assert not waiting.done()
        return {thread for thread in started if thread.name.startswith("bcrypt")}

    (thread,) = asyncio.run(run())
    thread.join(20)
    assert not thread.is_alive()
