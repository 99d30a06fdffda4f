"""`settings` of both clients, against real servers."""

import asyncio
import shutil
import subprocess
import sys
import threading
import traceback
from contextlib import ExitStack
from unittest.mock import Mock

import pytest
import trustme

from pyetcd.client import (
    AsyncClient,
    Client,
    Closed,
    InvalidSettings,
    PermissionDenied,
    Put,
    Refused,
    Unavailable,
    client_folder,
    tls_context,
)
from pyetcd.client.v3.settings import follower
from pyetcd.client.v3.settings.cache import CacheFile
from pyetcd.testing import Server
from scripts.harness.processes import Cluster, wait_for

pytestmark = pytest.mark.slow


def parse(keys):
    return float(keys["rate"])


@pytest.fixture(autouse=True)
def patient(monkeypatch):
    """Keep a busy machine from looking like a cluster that hangs."""
    monkeypatch.setattr(follower, "START_SECONDS", 60)


@pytest.fixture
def server():
    with Server() as server:
        server.client.put("app/rate", "1")
        yield server


@pytest.fixture
def start(server, tmp_path):
    """Open the settings as a new worker would."""
    with ExitStack() as stack:

        def start(function=parse, cache_file=tmp_path / "cache.json", **options):
            client = stack.enter_context(Client(server.url, **options))
            return client.settings("app/", function, cache_file=cache_file)

        yield start


def test_function_gets_relative_keys_and_unchanged_text(any_client):
    for key, value in ("a/b/x/y", "007 é\r\n"), ("a/b/raw", b"\xff"), ("a/c", ""):
        any_client.put(key, value)
    with any_client.namespace("a/").settings("b/", dict) as config:
        assert config.value == {"x/y": "007 é\r\n", "raw": "\udcff"}


def test_nested_settings_are_opt_in_and_share_the_flat_cache(any_client, tmp_path):
    any_client.put("a/hosts/0", "shop")
    file = tmp_path / "cache.json"
    with any_client.settings("a/", lambda keys: keys, nested=True, cache_file=file) as config:
        assert config.value == {"hosts": ["shop"]}
    assert '"hosts/0": "shop"' in file.read_text()
    with any_client.settings("a/", dict) as config:
        assert config.value == {"hosts/0": "shop"}
    for option in "nested", "report":
        with pytest.raises(ValueError, match="slash"):
            any_client.settings("a", dict, **{option: True})


def test_each_value_comes_from_one_revision_and_reads_send_nothing(any_server):
    seen, requests = [], []
    with Client(any_server.url) as client:
        config = client.settings("many/", lambda keys: seen.append(keys) or keys)
        for number in range(40):
            client.txn([], [Put(f"many/{key}", str(number)) for key in range(30)])
        config.wait_for()
        assert {(len(keys), len({*keys.values()})) for keys in seen[1:]} == {(30, 1)}
        client._client._endpoints._trace = requests.append
        assert (config.value["0"], config.error, requests) == ("39", None, [])


def test_rejected_change_keeps_the_value_and_is_logged_once_without_it(server, start, caplog):
    config, put = start(), server.client.put
    for episode in 1, 2:
        for _ in range(2):
            with pytest.raises(InvalidSettings, match="ValueError; changed keys: 'rate'"):
                config.wait_for(put("app/rate", "hunter2"))
        assert config.value == episode
        assert 0 < config.stale_seconds < 120
        assert "hunter2" in str(config.error.original)
        assert "hunter2" not in "".join(traceback.format_exception(config.error))
        assert "hunter2" not in caplog.text + repr(config.error)
        assert caplog.text.count("keeping the last valid settings") == episode
        config.wait_for(put("app/rate", "2"))
        assert (config.value, config.error, config.stale_seconds) == (2, None, 0)
    assert repr(config) == "<LiveSettings under 'app/'>"


@pytest.mark.parametrize("fault", ["down", "hung", "invalid", "deleted"])
def test_worker_starts_from_the_cache_and_catches_up(server, start, fault, monkeypatch, tmp_path):
    running, client = start(), server.client
    running.wait_for(client.put("app/rate", "2"))
    begin, end, error = {
        "down": (server.kill, server.start, Unavailable),
        "hung": (server.pause, server.resume, Unavailable),
        "invalid": (lambda: client.put("app/rate", "2,5"), list, InvalidSettings),
        "deleted": (lambda: client.delete_prefix("app/"), list, InvalidSettings),
    }[fault]
    begin()
    if fault == "hung":
        monkeypatch.undo()
    config = start(timeout_seconds=1000)
    assert (config.value, type(config.error)) == (2, error)
    wait_for(lambda: isinstance(running.error, error), 30, "the error")
    assert min(config.stale_seconds, running.stale_seconds) > 0
    for file in None, tmp_path / "missing":
        with pytest.raises(error, match="cannot start without valid settings for 'app/'"):
            start(cache_file=file, timeout_seconds=0.2 if fault == "hung" else 30)
    end()
    client.get("app/rate")
    revision = client.put("app/rate", "3")
    for worker in config, running:
        worker.wait_for(revision)
        assert (worker.value, worker.error, worker.stale_seconds) == (3, None, 0)


def test_without_a_cache_the_start_waits_for_a_slow_cluster(start, monkeypatch):
    monkeypatch.setattr(follower, "START_SECONDS", 0)
    assert start(timeout_seconds=60).value == 1


def test_cache_of_other_code_or_another_namespace_is_ignored(server, start, tmp_path, caplog):
    start()
    server.kill()
    with pytest.raises(Unavailable):
        start(lambda keys: keys["new"])
    with pytest.raises(Unavailable):
        server.client.namespace("b/").settings("app/", parse, cache_file=tmp_path / "cache.json")
    assert caplog.text.count("ignoring the settings cache") == 2


def test_cluster_wins_after_a_restore_to_an_earlier_revision(tmp_path):
    file, backup = tmp_path / "cache.json", tmp_path / "backup"
    with Cluster(tmp_path, size=1) as cluster, Client(cluster.members[0].client_url) as client:
        (member,) = cluster.members
        client.put("app/rate", "1")
        member.terminate()
        shutil.copytree(member.data_dir, backup)
        cluster.start()
        config = client.settings("app/", parse, cache_file=file)
        config.wait_for(client.put("app/rate", "2"))
        member.kill()
        shutil.rmtree(member.data_dir)
        backup.rename(member.data_dir)
        cluster.start()
        config.wait_for()
        member.kill()
        assert config.value == client.settings("app/", parse, cache_file=file).value == 1


def test_deletion_arrives_although_it_was_compacted_during_an_outage(server, tmp_path):
    file, link = tmp_path / "cache.json", server.link()
    server.client.put("app/old", "1")
    with Client(link.url) as client:
        config = client.settings("app/", dict, cache_file=file)
        link.crash()
        server.client.delete("app/old")
        server.client.compact(server.client.put("other", "1"))
        link.heal()
        config.wait_for(wait_seconds=60)
        assert (config.value, config.error) == ({"rate": "1"}, None)
    assert '"old"' not in file.read_text()


def test_cache_is_saved_at_most_once_per_update(server, start, monkeypatch):
    config = start()
    config.wait_for()
    monkeypatch.setattr(CacheFile, "save", save := Mock())
    for _ in range(10):
        config.wait_for(server.client.put("other", "1"))
    assert save.call_count <= config._followers.get().source.version


def test_unwritable_cache_stops_nothing_and_is_written_later(server, start, tmp_path, monkeypatch):
    monkeypatch.setattr(follower, "_SAVE_RETRY_SECONDS", 0.05)
    file = tmp_path / "blocked" / "cache.json"
    file.parent.touch()
    config = start(cache_file=file)
    config.wait_for(server.client.put("app/rate", "2"))
    assert (config.value, config.error) == (2, None)
    file.parent.unlink()
    wait_for(file.exists, 30, "the file")


def test_rejected_login_is_raised_at_the_start_and_reported_later(server, start, caplog):
    start().close()
    server.enable_auth("secret")
    root = server.client
    root.user_add("app", "secret")
    for user, password in ("", ""), ("app", "wrong"), ("app", "secret"):
        with pytest.raises(Refused):
            start(username=user, password=password)
    root.user_grant_role("app", "root")
    config = start(username="app", password="secret")
    caplog.clear()
    root.user_revoke_role("app", "root")
    root.put("app/rate", "2")
    wait_for(lambda: isinstance(config.error, PermissionDenied), 30, "the error")
    assert config.value == 1
    root.user_grant_role("app", "root")
    wait_for(lambda: (config.value, config.error) == (2, None), 30, "the recovery")
    assert "cannot read the settings under 'app/'" in caplog.text
    server.kill()
    wait_for(lambda: isinstance(config.error, Unavailable), 30, "the new reason")


def test_rejected_certificate_is_raised_despite_a_cache(init_cluster, tmp_path):
    def start(tls):
        with Client(init_cluster.endpoints, tls=tls, timeout_seconds=30) as client:
            return client.settings("app/", dict, cache_file=tmp_path / "cache.json")

    start(init_cluster.admin.tls)
    ca_file, pem = str(init_cluster.admin.folder / client_folder.CA), str(tmp_path / "other.pem")
    trustme.CA().issue_cert("root").private_key_and_cert_chain_pem.write_to_path(pem)
    for files in {}, {"ca_file": ca_file}, {"ca_file": ca_file, "cert_file": pem, "key_file": pem}:
        with pytest.raises(Unavailable, match="certificate"):
            start(tls_context(**files))


@pytest.mark.asyncio
async def test_asyncio_client_parses_outside_its_loop_and_uses_the_cache(server, tmp_path):
    may_return, file = threading.Event(), tmp_path / "cache.json"

    def slow_parse(keys):
        assert may_return.wait(30)
        return parse(keys)

    async with AsyncClient(server.url) as client:
        asyncio.get_running_loop().call_later(0.2, may_return.set)
        config = await client.settings("app/", slow_parse, cache_file=file)
        may_return.clear()
        with pytest.raises(TimeoutError, match="did not reach revision"):
            await config.wait_for(await client.put("app/rate", "2"), wait_seconds=0.2)
        may_return.set()
        await config.wait_for()
        server.kill()
        assert (await client.settings("app/", parse, cache_file=file)).value == 2
    assert (config.value, type(config.error)) == (2, Closed)
    with pytest.raises(Closed):
        await client.settings("app/", parse, cache_file=file)


def test_closing_and_failed_starts_leave_no_watch(server, start):
    with start() as config, pytest.raises(InvalidSettings, match="SystemExit"):
        start(sys.exit)
    wait_for(lambda: not server.watched(), 30, "the end of the watches")
    with pytest.raises(Closed):
        config.wait_for()
    assert (config.value, type(config.error)) == (1, Closed)


def test_bad_arguments_are_rejected(start):
    for function in None, asyncio.sleep:
        with pytest.raises(TypeError, match="parse"):
            start(function)
    with pytest.raises(ValueError, match="must name a file"):
        start(cache_file="")


def test_program_exits_although_the_cluster_hangs_and_parse_imports_its_module(server, tmp_path):
    (tmp_path / "app.py").write_text(
        "from pyetcd.client import Client\n"
        f"client = Client({server.url!r}, timeout_seconds=1000)\n"
        "client.settings('app/', lambda keys: __import__('app'), cache_file='cache.json')\n"
    )
    for then in server.pause, server.resume:
        subprocess.run([sys.executable, "-c", "import app"], cwd=tmp_path, check=True, timeout=50)
        then()


def test_wait_for_change_misses_no_accepted_value_and_ignores_rejected_ones(server, start):
    config = start()
    seen = config.value
    config.wait_for(server.client.put("app/rate", "2"))
    seen = config.wait_for_change(seen, wait_seconds=0)
    assert seen == 2
    with pytest.raises(InvalidSettings):
        config.wait_for(server.client.put("app/rate", "invalid"))
    with pytest.raises(TimeoutError, match="did not change"):
        config.wait_for_change(seen, wait_seconds=0.05)
    server.client.put("app/rate", "3")
    seen = config.wait_for_change(seen)
    assert seen == 3
    threading.Timer(0.05, config.close).start()
    with pytest.raises(Closed):
        config.wait_for_change(seen)


@pytest.mark.asyncio
async def test_async_settings_announce_changes_and_close_like_a_mapping(server):
    async with AsyncClient(server.url) as client:
        async with await client.settings("app/", parse) as config:
            waiting = asyncio.create_task(config.wait_for_change(config.value))
            await client.put("app/rate", "2")
            assert await waiting == 2
        async with await client.mapping("app/") as mapping:
            assert mapping == {"app/rate": b"2"}
        others = [await client.settings("app/", parse), await client.mapping("app/")]
        for other in others:
            await other.close()
        for closed in config, mapping, *others:
            with pytest.raises(Closed):
                await closed.wait_for(1000)


@pytest.mark.asyncio
async def test_wait_for_change_ends_if_the_function_returns_the_same_object(server):
    current = {}

    def update(keys):
        current.update(keys)
        return current

    async with AsyncClient(server.url) as client, await client.settings("app/", update) as config:
        waiting = asyncio.create_task(config.wait_for_change(config.value, wait_seconds=10))
        await client.put("app/rate", "2")
        assert await waiting == {"rate": "2"}
