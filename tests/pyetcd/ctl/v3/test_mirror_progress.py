"""After each transaction of a mirror, the destination holds what the saved progress claims."""

import json
from random import Random
from string import ascii_lowercase

import pytest

from pyetcd.client import Delete, Put
from pyetcd.ctl.main import run
from pyetcd.ctl.v3.connection import ClusterClient, failure
from pyetcd.protocol.messages.rpc import TxnRequest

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

    def run(self, prefix, max_operations, script) -> int:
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
            return run([*self._words, target, "--overwrite", f"--max-txn-ops={max_operations}"])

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
            pair.source.txn([], [Delete(key) for key in ascii_lowercase if key != kept])
            pair.source.delete_prefix("")
        last = pair.source.put("last", "")
        while (revision := pair.progress(prefix)["revision"]) < last:
            expected = {prefix + key for key in contents(pair.source, revision)}
            assert {*contents(pair.destination)} == {"0 foreign", *expected}
            yield

    assert pair.run(prefix, 10, script()) == STOPPED


@pytest.mark.parametrize("saves", range(3))
def test_nothing_is_written_once_the_progress_is_deleted(pair, saves, capsys):
    def script():
        yield from [None] * saves
        pair.destination.delete_prefix("")
        yield

    pair.source.txn([], [Put(key, "") for key in "abcde"])
    assert (pair.run("d/", 2, script()), pair.destination.count_prefix("")) == (1, 0)
    assert f"{PROGRESS}d/ was deleted" in capsys.readouterr().err
