"""`lock` and `elect` hold their key for as long as they should, and succeed only if they did."""

import asyncio
import shlex
import signal
from contextlib import asynccontextmanager
from itertools import product
from typing import Any

import pytest

from pyetcd.client.errors import Refused
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.lease import Lease
from pyetcd.ctl.main import run
from pyetcd.ctl.v3 import lock
from pyetcd.testing import Server, gateway
from tests.support.polling import until

pytestmark = pytest.mark.slow

SIGNALS = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]


@pytest.fixture
def ctl(etcd, monkeypatch):
    acquire = lock.acquire

    @asynccontextmanager
    async def checked(*arguments, **options):
        async with acquire(*arguments, **options) as held:
            yield held
            assert not asyncio.current_task().cancelling(), "the release would count as interrupted"

    monkeypatch.setattr(lock, "acquire", checked)

    def command(line: str, hangup=signal.default_int_handler) -> int:
        # A signal that the command does not handle must not kill the test's process.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        signal.signal(signal.SIGHUP, hangup)
        return run(["--endpoints", etcd.url, *line.split()])

    handlers = {number: signal.getsignal(number) for number in SIGNALS}
    yield command
    for number, handler in handlers.items():
        signal.signal(number, handler)


def cause(etcd, event):
    if event == "deletion":
        etcd.client.delete_prefix("job/")
    elif event == "revocation":
        etcd.client.lease_revoke(etcd.client.leader("job").lease)
    else:
        signal.raise_signal(event)


@pytest.mark.parametrize("loss", [None, "deletion", "revocation"])
def test_lock_outlasts_signals_and_its_loss_is_an_error(etcd, ctl, monkeypatch, capsys, loss):
    async def program(*_):
        for number in numbers:
            cause(etcd, number)
            await asyncio.sleep(0.01)
        assert etcd.client.leader("job")
        if loss:
            cause(etcd, loss)
            await until(lambda: "the lock is lost" in capsys.readouterr().err)
        return code

    monkeypatch.setattr(lock, "run_program", program)
    for numbers, code in (([], 0), (SIGNALS, 0), ([], 7), (SIGNALS, -9)):
        assert ctl("lock --no-kill-on-loss job program") == {0: bool(loss), 7: 7, -9: 255}[code], (
            numbers
        )
        assert ("job was lost" in capsys.readouterr().err) == bool(loss)
        assert etcd.client.leader("job") is None


@pytest.mark.parametrize("line", ["lock job", "elect job me"])
def test_key_is_held_until_a_signal_or_its_loss(etcd, ctl, monkeypatch, line):
    def show(_settings, response):
        assert [kv.key.decode() for kv in response.kvs] == [etcd.client.leader("job").key]
        assert (response.kvs[0].value == b"me") == line.startswith("elect")
        asyncio.get_running_loop().call_later(0.01, lambda: cause(etcd, events.pop()))

    monkeypatch.setattr(lock, "show_keys", show)
    for event in (*SIGNALS, "deletion", "revocation"):
        events = [event]
        assert (ctl(line), events, etcd.client.leader("job")) == (event not in SIGNALS, [], None)


@pytest.mark.parametrize("line", ["lock job", "lock job true", "elect job me"])
def test_interrupted_wait_fails(etcd, ctl, monkeypatch, line):
    acquire, tasks = lock.acquire, []

    async def interrupt():
        await until(lambda: etcd.client.count_prefix("job/") == 2)
        cause(etcd, signal.SIGTERM)

    def wait(*arguments, **options):
        tasks.append(asyncio.create_task(interrupt()))
        return acquire(*arguments, **options)

    monkeypatch.setattr(lock, "acquire", wait)
    with etcd.client.read_lock("job"):
        assert ctl(line) == 1


def test_program_gets_its_fencing_token_under_a_lease_with_the_ttl(etcd, ctl, monkeypatch):
    async def program(words, variables):
        owner = etcd.client.leader("job")
        token = str(owner.create_revision)
        assert (words, variables) == (["a"], {"ETCD_LOCK_KEY": owner.key, "ETCD_LOCK_REV": token})
        assert signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
        return int(gateway.call(etcd.url, "lease/timetolive", ID=owner.lease)["grantedTTL"])

    async def supervised(words, variables, _lock, forwarded):
        assert forwarded == SIGNALS[:2]
        return 100 + await program(words, variables)

    monkeypatch.setattr(lock, "run_program", program)
    monkeypatch.setattr(lock, "run_supervised", supervised)
    ttls = {"": 60, "--ttl=0": 60, "--ttl=30": 30, "--ttl=90": 90}
    for ttl, kill, other in product(
        ttls, ("", "--no-kill-on-loss"), ("", "--once-for=1 --wait=1m")
    ):
        code = ctl(f"lock {ttl} {kill} {other} job a", hangup=signal.SIG_IGN)
        assert code == ttls[ttl] + 100 * (not kill)
    for flags, code in ([], 60), (["--kill-on-loss"], 160), (["--kill-on-loss=false"], 60):
        assert run(["--endpoints", etcd.url, "lock", *flags, "job", "a"], "etcdctl") == code


@pytest.mark.parametrize(
    ("command", "code"),
    [("lock job true", 1), ("elect job me", 1), ("lock job -- sh -c 'exit 3'", 3)],
)
def test_lock_that_is_not_released_is_reported_unless_its_program_has_failed(
    etcd: Server,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    command: str,
    code: int,
) -> None:
    def refuse(request: Any) -> None:
        if "LeaseRevoke" in str(request) or "request_delete_range" in str(request):
            raise Refused(403, "etcdserver: permission denied")

    call = GatewayClient.call

    async def filtered(self: GatewayClient, request: Any, kind: Any, **options: Any) -> Any:
        refuse(request)
        return await call(self, request, kind, **options)

    async def end(lease: Lease) -> None:
        """End the leadership, as after Ctrl-C."""

    monkeypatch.setattr(GatewayClient, "call", filtered)
    monkeypatch.setattr("pyetcd.ctl.v3.lock._wait_for_signal", end)
    assert run(["--endpoints", etcd.url, *shlex.split(command)]) == code
    is_reported = "job was not released; it expires within 60 s" in capsys.readouterr().err
    assert is_reported == (code == 1)


def test_wait_gives_up_on_a_taken_lock_and_tells_that_from_an_outage(etcd: Server, capfd):
    link = etcd.link()

    def lock(wait: str) -> tuple[int, str, str]:
        return run(
            [f"--endpoints={link.url}", "lock", wait, "job", "echo", "ran"]
        ), *capfd.readouterr()

    with etcd.client.lock("job"):
        for wait, seconds in (("--wait=0s", "0"), ("--wait=50ms", "0.05")):
            code, stdout, stderr = lock(wait)
            assert (code, stdout) == (75, "")
            assert f"within {seconds} s; the value of the oldest key below job/" in stderr
    assert lock("--wait=0s") == (0, "ran\n", "")
    link.cut()
    code, stdout, stderr = lock("--wait=1s")
    assert (code, stdout) == (1, "")
    assert "no member responded in time" in stderr


def test_kill_on_loss_needs_a_program_that_exists(etcd: Server, capsys):
    command = ["--endpoints", etcd.url, "lock", "--kill-on-loss", "job"]
    assert run(command) == 128
    assert "requires a program" in capsys.readouterr().err
    assert run([*command, "--", "nosuch"]) == 1
    assert "not found in $PATH" in capsys.readouterr().err
    assert etcd.client.leader("job") is None


def test_observer_reports_each_oldest_candidate_of_its_own_election(etcd, ctl, monkeypatch):
    def show(_settings, response):
        leaders.extend(kv.key.decode() for kv in response.kvs)
        if len(leaders) == 1:
            for key in ("job/3", "job/1"):
                etcd.client.delete(key)
        if leaders != expected[: len(leaders)] or leaders == expected:
            raise asyncio.CancelledError

    leaders, expected = [], ["job/3", "job/1", "job/2"]
    for key in ("job", "jobs/1", *expected, "job/3"):
        etcd.client.put(key, "")
    monkeypatch.setattr(lock, "show_keys", show)
    assert (ctl("elect --listen job"), leaders) == (0, expected)


@pytest.mark.parametrize("flags", [[], ["--no-kill-on-loss"]])
def test_environment_reaches_neither_the_token_nor_the_watchdog(etcd, monkeypatch, capfd, flags):
    monkeypatch.setenv("ETCD_LOCK_REV", "of an outer lock")
    monkeypatch.setenv("PYTHONHOME", "/missing")
    revision = etcd.client.put("other", "")
    assert run(["--endpoints", etcd.url, "lock", *flags, "job", "printenv", "ETCD_LOCK_REV"]) == 0
    assert capfd.readouterr() == (f"{revision + 1}\n", "")
