"""Measures how long nobody can write after the leader has ended, and how soon a member is back.

Prints a row for each way to end a leader: the number of times, and the median and the longest time
without an acknowledged write. Meanwhile, clients write through the other members. Afterwards, each
member must have all acknowledged writes.

In the rows for hung and slow disks, which need strace, all clients use the member with that disk.

The table ends with the time from the start of a killed member until it has caught up.

A second table shows what client libraries notice of faults. It needs root, Go and `make drivers`.

`--etcd PATH` measures a real etcd, too.
"""

import argparse
import base64
import json
import random
import shutil
import statistics
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from http.client import OK, HTTPConnection
from pathlib import Path
from typing import Any, Final, NamedTuple

from pyetcd.testing.certificates import certificates
from pyetcd.testing.gateway import call, member_and_leader
from scripts.bench.client_faults import command as client_faults
from scripts.bench.client_faults.faults import FAULTS
from scripts.bench.members import find_leader
from scripts.bench.options import etcd_program, is_chosen, parse, positive, require_rows
from scripts.harness.bad_disk import HAS_STRACE, delayed_flushes, stalled_disk
from scripts.harness.load import Load
from scripts.harness.processes import COMMAND, Cluster, Member, wait_for

# How long the clients write before the leader ends, and after a new one leads
BEFORE_SECONDS: Final = (0.1, 0.4)
AFTER_SECONDS: Final = 0.5
# When a client gives up a request, and begins another one. This is longer than a failover should
# take, because a member that loses its leader passes the request to the next one. The times differ,
# so that requests begin all the time.
PATIENCE_SECONDS: Final = (0.3, 0.6)
PAUSE_SECONDS: Final = 0.002
# How long a disk is bad, and what a slow one takes for each flush
BAD_DISK_SECONDS: Final = 5.0
SLOW_DISK_SECONDS: Final = 0.7
# How long anything may take at all
LIMIT_SECONDS: Final = 30.0
# Both pyetcd and etcd log this for each member that they reach.
CONNECTED: Final = "established TCP streaming connection"


# ------------------------------------------------------------------------------------ the clients


class Clients(Load):
    """Clients that write new keys through the v3 API of some members."""

    def __init__(self, members: list[Member], clients: int, value: str, prefix: str) -> None:
        super().__init__(members, writers=clients, prefix=prefix)
        self.patience_seconds = PATIENCE_SECONDS
        self._text = encoded(value)
        # The start of the newest acknowledged write
        self._newest = 0.0

    def wait_for_write(self) -> None:
        """Wait until a write is acknowledged that begins from now on."""
        began = time.monotonic()
        try:
            wait_for(lambda: self._newest > began, LIMIT_SECONDS, "a write")
        except AssertionError as error:
            error.add_note(f"the last refusal: {self.errors[-1:]}")
            raise

    def _put(self, connection: HTTPConnection, key: str, value: str) -> bool:
        connection.timeout = random.uniform(*self.patience_seconds)
        began = time.monotonic()
        body = json.dumps({"key": encoded(key), "value": self._text})
        connection.request("POST", "/v3/kv/put", body)
        answer = connection.getresponse()
        text = answer.read()
        if answer.status != OK:
            self.errors.append(f"{answer.status} {text!r}")
            return False
        self._acknowledge(key, value)
        self._newest = max(self._newest, began)
        time.sleep(PAUSE_SECONDS)
        return True


def encoded(text: str) -> str:
    """Return a text as it is in JSON requests."""
    return base64.b64encode(text.encode()).decode()


# ------------------------------------------------------------------------------------ the members


def restart(member: Member) -> float:
    """Start a member; return the seconds until it answers a linearizable read."""
    began = time.monotonic()
    member.start()
    ask(member, "kv/range", key="AA==")
    return time.monotonic() - began


def check(cluster: Cluster, written: Iterable[str], prefix: str) -> None:
    """Read all acknowledged keys through each member, then delete them."""
    keys = {"key": encoded(f"{prefix}/"), "range_end": encoded(f"{prefix}0")}
    for member in cluster.members:
        found = ask(member, "kv/range", **keys, keys_only=True).get("kvs", [])
        lost = {*written} - {base64.b64decode(kv["key"]).decode() for kv in found}
        if lost:
            raise AssertionError(f"{member.name} has lost {len(lost)} writes: {sorted(lost)[:5]}")
    ask(cluster.members[0], "kv/deleterange", **keys)


def ask(member: Member, method: str, **fields: object) -> Any:
    """Call a method until the member answers, which may still start. Raises OSError."""
    deadline = time.monotonic() + LIMIT_SECONDS
    while True:
        try:
            return call(member.client_url, method, **fields)
        except OSError:
            if time.monotonic() > deadline:
                raise
            time.sleep(PAUSE_SECONDS)


# ------------------------------------------------------------------------- ways to end the leader


class Scene(NamedTuple):
    """What a way to end the leader can use."""

    cluster: Cluster
    clients: Clients
    random: random.Random
    # The members that the clients use
    used: list[Member]

    def hold(self) -> None:
        """Let the clients write for a moment."""
        time.sleep(self.random.uniform(*BEFORE_SECONDS))

    def choose_follower(self) -> Member:
        """Return a running member that does not lead."""
        leader = find_leader(self.cluster)
        return self.random.choice(
            [member for member in self.cluster.answering() if member is not leader]
        )


# Ends the leader, and returns the moment before.
End = Callable[[Scene], float]


def end(scene: Scene, how: Callable[[Member], None]) -> float:
    """End the leader."""
    scene.hold()
    leader = find_leader(scene.cluster)
    began = time.monotonic()
    how(leader)
    return began


kill: Final = partial(end, how=Member.kill)
# With SIGTERM, so that it can hand over.
terminate: Final = partial(end, how=Member.terminate)


def kill_two(scene: Scene) -> float:
    """Kill the leader, and a follower at the same moment."""
    follower = scene.choose_follower()
    began = kill(scene)
    follower.kill()
    return began


def kill_twice(scene: Scene) -> float:
    """Kill the leader, and the next one as soon as it leads."""
    began = kill(scene)
    scene.clients.wait_for_write()
    find_leader(scene.cluster).kill()
    return began


def kill_new(scene: Scene) -> float:
    """Kill a leader that has just taken over from another one."""
    successor = scene.choose_follower()
    member_id, _ = member_and_leader(successor.client_url)
    leader = find_leader(scene.cluster)
    call(leader.client_url, "maintenance/transfer-leadership", targetID=str(member_id))
    began = time.monotonic()
    successor.kill()
    return began


def kill_during_catch_up(scene: Scene) -> float:
    """Kill the leader when a restarted member has just connected, and lacks many writes."""
    follower = scene.choose_follower()
    follower.kill()
    scene.hold()
    leader = find_leader(scene.cluster)
    connected = follower.log.count(CONNECTED) + len(scene.cluster.members) - 1
    follower.start()
    while follower.log.count(CONNECTED) < connected:
        time.sleep(PAUSE_SECONDS)
    began = time.monotonic()
    leader.kill()
    return began


def pause(scene: Scene) -> float:
    """Let the leader hang until another one has taken over."""
    scene.hold()
    leader = find_leader(scene.cluster)
    began = time.monotonic()
    leader.stop()
    scene.clients.wait_for_write()
    leader.cont()
    return began


def delay_disk(scene: Scene, delayed: Callable[[int], AbstractContextManager[None]]) -> float:
    """Delay the disk of the member that the clients use."""
    (member,) = scene.used
    assert member.process is not None, f"{member.name} is not running"
    # The clients have no other member to try.
    scene.clients.patience_seconds = (LIMIT_SECONDS, LIMIT_SECONDS)
    scene.hold()
    began = time.monotonic()
    with delayed(member.process.pid):
        time.sleep(BAD_DISK_SECONDS)
    return began


def hang_disk(scene: Scene) -> float:
    """Block all writes of the member that the clients use, including those to its log file."""
    return delay_disk(scene, partial(stalled_disk, directory=scene.cluster.directory))


slow_disk: Final = partial(delay_disk, delayed=partial(delayed_flushes, seconds=SLOW_DISK_SECONDS))


class Way(NamedTuple):
    """A way to end the leader, and the cluster for it."""

    name: str
    end: End
    size: int = 3
    clients: int = 16
    value: str = "v" * 256
    flags: tuple[str, ...] = ()
    # Between the members
    has_tls: bool = False
    # "leader" or "follower", if the clients only use that member
    bad_disk: str = ""


WAYS: Final = (
    Way("kill -9, one client", kill, clients=1),
    Way("kill -9", kill),
    Way("kill -9, values of 100 kB", kill, clients=4, value="v" * 100_000),
    Way("kill -9, while members write snapshots", kill, flags=("-snapshot-count", "100")),
    Way("kill -9, TLS between members", kill, has_tls=True),
    Way("kill -9, just after it took over", kill_new),
    Way("kill -9, while another member catches up", kill_during_catch_up),
    Way("kill -9, 5 members", kill, size=5),
    Way("kill -9 together with a follower, 5 members", kill_two, size=5),
    Way("kill -9, and the next leader, too, 5 members", kill_twice, size=5),
    Way("SIGTERM, one client", terminate, clients=1),
    Way("SIGTERM", terminate),
    # The connections stay open, so the others wait for the election timeout.
    Way("paused: at least an election timeout", pause),
    Way("hung disk of the leader", hang_disk, clients=4, bad_disk="leader"),
    Way("hung disk of a follower", hang_disk, clients=4, bad_disk="follower"),
    Way("slow disk of the leader", slow_disk, clients=4, bad_disk="leader"),
    Way("slow disk of a follower", slow_disk, clients=4, bad_disk="follower"),
)


# -------------------------------------------------------------------------------------- the table


class Result(NamedTuple):
    """What the end of a leader has cost."""

    seconds_without_writes: float
    # Of each member that was started again
    catch_ups: list[float]


def run(
    way: Way, command: list[str], times: int, rng: random.Random, limit_seconds: float
) -> Iterator[Result]:
    """End the leader of a new cluster again and again. Keeps all files after an error."""
    directory = Path(tempfile.mkdtemp(prefix="failover-"))
    cluster = Cluster(directory, size=way.size, flags=way.flags, command=command)
    if way.has_tls:
        _secure(cluster)
    try:
        cluster.start()
        for number in range(times):
            result = end_leader(way, cluster, str(number), rng)
            if result.seconds_without_writes > limit_seconds and way.end is not pause:
                raise AssertionError(f"{way.name}: {result.seconds_without_writes:.3f} s")
            yield result
    except BaseException as error:
        error.add_note(f"see the files in {directory}")
        raise
    finally:
        for member in cluster.members:
            member.close()
    shutil.rmtree(directory)


def end_leader(way: Way, cluster: Cluster, prefix: str, rng: random.Random) -> Result:
    """End the leader once, restart what was killed, and check all writes."""
    leader = find_leader(cluster)
    others = [member for member in cluster.members if member is not leader]
    used = {"leader": [leader], "follower": others[:1]}.get(way.bad_disk, others)
    with Clients(used, way.clients, way.value, prefix) as clients:
        clients.wait_for_write()
        began = way.end(Scene(cluster, clients, rng, used))
        clients.wait_for_write()
        time.sleep(AFTER_SECONDS)
        gap = clients.longest_gap(began)
    catch_ups = [restart(member) for member in cluster.members if not member.running]
    check(cluster, clients.acknowledged, prefix)
    return Result(gap, catch_ups)


def _secure(cluster: Cluster) -> None:
    """Let the members talk to each other over TLS."""
    files = certificates()
    cluster.flags += [f"-peer{flag.removeprefix('-')}" for flag in files.flags]
    cluster.flags += ["-peer-trusted-ca-file", files.ca_file]
    for member in cluster.members:
        member.peer_url = member.peer_url.replace("http:", "https:")
    cluster._flag(cluster.members, state="new")


def main() -> None:
    """Measure the chosen rows, and print the tables."""
    parser = argparse.ArgumentParser(prog="python -m scripts.bench.failover", description=__doc__)
    parser.add_argument(
        "--kills", type=positive, default=50, metavar="N", help="in all ways together"
    )
    parser.add_argument("--seed", type=int, default=1, metavar="N", help="for the moments of ends")
    parser.add_argument(
        "--etcd", type=etcd_program, metavar="PATH", help="an etcd binary to compare with"
    )
    parser.add_argument("--only", default="", metavar="TEXT", help="measure rows with this text")
    parser.add_argument(
        "--limit", type=int, default=30_000, metavar="MS", help="end after a longer time"
    )
    client_faults.add_options(parser)
    options = parse(parser)
    every = FAULTS if options.clients else [*WAYS, *FAULTS]
    require_rows("--only", options.only, [row.name for row in every])
    rows = [row for row in every if is_chosen(row.name, options.only)]
    ways = [way for way in WAYS if way in rows]
    if not HAS_STRACE and any(way.bad_disk for way in ways):
        print("The rows for bad disks are omitted, because strace is not installed.")
        ways = [way for way in ways if not way.bad_disk]
    if ways:
        print_failovers(ways, [COMMAND, [options.etcd]] if options.etcd else [COMMAND], options)
    if faults := [fault.name for fault in FAULTS if fault in rows]:
        try:
            has_passed = client_faults.compare(faults, options)
        except client_faults.CannotRun as error:
            print(f"The rows for client libraries are omitted, because {error}.")
            has_passed = False
        if options.clients and not has_passed:
            raise SystemExit(1)


def print_failovers(
    ways: list[Way], commands: list[list[str]], options: argparse.Namespace
) -> None:
    """Measure these ways to end the leader with each server, and print a row for each."""
    catch_ups: list[list[float]] = [[] for _ in commands]
    print(f"{'milliseconds: median, longest':48} times {'pyetcd':>14}", end="")
    print(f" {'etcd':>14}" if options.etcd else "")
    for turn, way in enumerate(ways):
        times = len(range(turn, options.kills, len(ways)))
        if not times:
            continue
        print(f"{way.name:48} {times:5}", end="", flush=True)
        for command, found in zip(commands, catch_ups, strict=True):
            results = []
            rng = random.Random(options.seed)
            for result in run(way, command, times, rng, options.limit / 1000):
                results.append(result.seconds_without_writes)
                found += result.catch_ups
            print(show(results), end="", flush=True)
        print()
    # Paused members are never started again.
    if all(catch_ups):
        shown = map(show, catch_ups)
        print(f"{'a killed member is back':48} {len(catch_ups[0]):5}", *shown, sep="")


def show(seconds: list[float]) -> str:
    """Return the median and the longest time in milliseconds."""
    return f" {statistics.median(seconds) * 1000:7.0f} {max(seconds) * 1000:6.0f}"


if __name__ == "__main__":
    main()
