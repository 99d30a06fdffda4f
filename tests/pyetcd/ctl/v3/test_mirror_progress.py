"""After each transaction of a mirror, the destination holds what the saved progress claims."""

import json
from itertools import cycle
from random import Random
from string import ascii_lowercase

import pytest

from pyetcd.client import Delete, Put
from pyetcd.client.errors import Refused, Unavailable
from pyetcd.client.v3.gateway import GatewayClient
from pyetcd.client.v3.watch import EventStream
from pyetcd.ctl.main import run
from pyetcd.ctl.v3.connection import ClusterClient, failure
from pyetcd.ctl.v3.mirror.changes import Progress
from pyetcd.protocol.messages.rpc import TxnRequest
from pyetcd.testing import gateway
from tests.pyetcd.other_writes import write_all

pytestmark = pytest.mark.slow

PROGRESS = "pyetcdctl/mirror/"
STOPPED = 99


def contents(client, revision=0) -> dict[str, bytes]:
    kvs = client.get_prefix("", revision=revision).kvs
    return {kv.key: kv.value for kv in kvs if not kv.key.startswith(PROGRESS)}


class Pair:
    """Two servers. The mirror copies the keys under "s/"."""

    def __init__(self, source, destination):
        self._words = ["--endpoints", source.url, "mirror", destination.url, "--prefix=s/"]
        self.source, self.destination = source.client.namespace("s/"), destination.client
        self.whole_source = source.client
        status = gateway.call(destination.url, "maintenance/status")
        self.destination_id = int(status["header"]["cluster_id"])

    def run(self, prefix, max_operations, script, *flags) -> int:
        """Resume the generator `script` after each write, and stop when it returns."""
        call = ClusterClient.call

        async def observe(cluster, request, *arguments, **options):
            response = await call(cluster, request, *arguments, **options)
            is_saved = isinstance(request, TxnRequest) and response.succeeded
            if is_saved and next(script, STOPPED) == STOPPED:
                raise failure("stopped", STOPPED)
            return response

        target = f"--dest-prefix={prefix}" if prefix else "--no-dest-prefix"
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(ClusterClient, "call", observe)
            patch.setattr("pyetcd.ctl.v3.mirror.mirror._PAGE_KEYS", 3)
            patch.setattr("pyetcd.ctl.v3.mirror.mirror._RETRY_SECONDS", 0)
            limit = f"--max-txn-ops={max_operations}"
            return run([*self._words, target, "--overwrite", limit, *flags])

    def progress(self, prefix):
        return json.loads(self.destination.get_value(PROGRESS + prefix))


@pytest.fixture
def pair(etcd_factory) -> Pair:
    return Pair(etcd_factory(), etcd_factory())


def test_copy_changes_only_differing_keys_in_order_and_at_one_revision(pair):
    random, copy = Random(1), pair.destination.namespace("d/")

    def shuffle(client):
        names = "a", "a\0", "a\0\0", "a\0\0\0", "aa", "b", "c"
        client.txn([], [random.choice([Delete(key), Put(key, ""), Put(key, "x")]) for key in names])
        return contents(client)

    def script(wanted, old):
        same = [kv for kv in copy.get_prefix("").kvs if wanted.get(kv.key) == kv.value]
        while (end := pair.progress("d/").get("copied_to")) is not None:
            done = {key: value for key, value in wanted.items() if key < end}
            assert contents(copy) == done | {key: old[key] for key in old if key >= end}
            shuffle(pair.source)
            yield
        assert (contents(copy), [copy.get(kv.key) for kv in same]) == (wanted, same)

    for _ in range(12):
        pair.destination.delete_prefix("")
        assert pair.run("d/", 2, script(shuffle(pair.source), shuffle(copy))) == STOPPED


# Except with "d/", the progress key sorts among the copies.
@pytest.mark.parametrize("prefix", ["d/", "", "pye", "pyet"])
def test_large_deletion_spares_every_key_that_exists_at_its_revision(pair, prefix):
    def script():
        while "copied_to" in pair.progress(prefix):
            yield
        pair.destination.put("0 foreign", "")
        for kept in ("", "a", "b", "m", "y", "z"):
            for letters in (ascii_lowercase[:13], ascii_lowercase[13:]):
                pair.source.txn([], [Put(key, "") for key in letters])
            deletions = [Delete(key) for key in ascii_lowercase if key != kept]
            pair.source.txn([], [*deletions, Put("zz", "")])
            pair.source.delete_prefix("")
        last = pair.source.put("last", "")
        while (revision := pair.progress(prefix)["revision"]) < last:
            expected = {prefix + key for key in contents(pair.source, revision)}
            assert {*contents(pair.destination)} == {"0 foreign", *expected}
            yield

    assert pair.run(prefix, 10, script()) == STOPPED


@pytest.mark.parametrize("successor", [None, Progress(1, b"s/", 1).encode()])
def test_nothing_is_written_once_the_progress_is_deleted_or_taken_over(pair, successor, capsys):
    def script(saves):
        yield from [None] * saves
        write_all(pair.destination, f"{PROGRESS}d/", successor)
        revisions.append(pair.destination.put("d/new", "own"))
        pair.source.put("new", "")
        yield

    revisions = []
    pair.source.txn([], [Put(key, "") for key in "ab"])
    for saves in range(3):
        pair.source.delete("new")
        pair.destination.delete_prefix("")
        assert pair.run("d/", 2, script(saves)) == 1
        assert pair.destination.get_prefix("").revision == revisions.pop()
        assert f"{PROGRESS}d/ was deleted" in capsys.readouterr().err


def test_opposite_mirror_that_starts_at_the_same_time_is_noticed(pair):
    def script():
        pair.whole_source.put(f"{PROGRESS}s/", Progress(pair.destination_id, b"d/", 1).encode())
        yield

    assert pair.run("d/", 2, script()) == 1


@pytest.mark.parametrize("event", ["changes", "compaction", "lost revisions", "other source"])
def test_restarted_mirror_compares_all_keys_only_if_it_cannot_follow_the_changes(pair, event):
    def until_copied(revision):
        while "copied_to" in (saved := pair.progress("d/")) or saved["revision"] != revision:
            yield

    pair.source.put("kept", "")
    last = pair.source.put("old", "")
    assert pair.run("d/", 9, until_copied(last)) == STOPPED
    pair.destination.put("d/foreign", "")
    pair.source.delete("old")
    last = pair.source.put("new", "")
    if event == "compaction":
        pair.whole_source.compact(last)
    elif event != "changes":
        ahead = {"revision": last + 1, "copied_to": "z"}
        wrong = {"source": "1"} if event == "other source" else ahead
        pair.destination.put(f"{PROGRESS}d/", json.dumps(pair.progress("d/") | wrong))
    assert pair.run("d/", 9, until_copied(last)) == STOPPED
    foreign = ["d/foreign"] if event == "changes" else []
    assert [*contents(pair.destination)] == [*foreign, "d/kept", "d/new"]


def test_progress_keys_of_the_source_are_never_copied(pair):
    def script():
        last = pair.whole_source.put(f"{PROGRESS}late", record)
        while pair.progress("d/")["revision"] < last:
            yield

    record = Progress(1, b"", 1).encode()
    pair.whole_source.put(f"{PROGRESS}early", record)
    assert (pair.run("d/", 9, script(), "--prefix="), contents(pair.destination)) == (STOPPED, {})


@pytest.mark.parametrize(
    ("error", "is_applied"),
    [
        (Unavailable((), maybe_done=True), True),
        (Refused(429, ""), False),
        (Refused(500, ""), False),
    ],
)
def test_each_change_is_applied_once_whichever_write_fails(pair, monkeypatch, error, is_applied):
    call, failures = GatewayClient.call, cycle([False, True])

    async def fail_every_other_write(client, request, *arguments, **options):
        if isinstance(request, TxnRequest) and next(failures):
            if is_applied:
                await call(client, request, *arguments, **options)
            raise error
        return await call(client, request, *arguments, **options)

    def script():
        for key in "cdcdyz":
            pair.source.put(key, "")
        while not pair.destination.get("d/y"):
            yield

    pair.source.txn([], [Put(key, "") for key in "abc"])
    monkeypatch.setattr(GatewayClient, "call", fail_every_other_write)
    assert pair.run("d/", 2, script()) == STOPPED
    assert [pair.destination.get(f"d/{key}").version for key in "abcd"] == [1, 1, 3, 2]


def test_revision_that_does_not_fit_into_a_transaction_is_not_copied_in_parts(pair, capsys):
    def script():
        pair.source.txn([], [Put(key, "") for key in "abc"])
        yield from [None] * 2

    assert (pair.run("d/", 2, script()), contents(pair.destination)) == (1, {})
    assert "too many for one transaction" in capsys.readouterr().err


def test_idle_mirror_keeps_up_with_the_revision_of_its_source(etcd_factory, monkeypatch):
    def script():
        assert "copied_to" not in pair.progress("d/"), "it has started over"
        last = pair.whole_source.put("unrelated", "")
        while pair.progress("d/")["revision"] < last:
            yield

    pair = Pair(etcd_factory("--watch-progress-notify-interval=100ms"), etcd_factory())
    assert pair.run("d/", 2, iter([None])) == STOPPED
    enter = EventStream.__aenter__

    async def write_and_enter(stream):
        pair.source.put("first", "")
        return await enter(stream)

    monkeypatch.setattr(EventStream, "__aenter__", write_and_enter)
    assert pair.run("d/", 2, script()) == STOPPED


def test_continuous_mirror_needs_permission_to_overwrite_too(pair):
    pair.destination.put("d/own", "")
    assert pair.run("d/", 2, iter([]), "--overwrite=false") == 1
    assert pair.destination.count_prefix("") == 1
