"""A worker keeps its report true, and the application never pays for a failure to report."""

import asyncio
import json
import os
from contextlib import ExitStack

import pytest

from pyetcd.client import AsyncClient, Client, InvalidSettings
from pyetcd.client.v3.settings import follower, reporter
from pyetcd.testing import Server
from pyetcd.testing.gateway import call
from scripts.harness.processes import wait_for
from tests.support.polling import until

pytestmark = pytest.mark.slow

REPORTS = "app/config.workers/"
RATE = "app/config/rate"


def parse(keys):
    return float(keys["rate"])


def expect(client, *expected):
    def reports():
        return [json.loads(kv.value) for kv in client.get_prefix(REPORTS).kvs]

    wait_for(lambda: reports() == [*expected], 60, f"the reports {expected}")


@pytest.fixture(autouse=True)
def timing(monkeypatch):
    monkeypatch.setattr(follower, "START_SECONDS", 60)
    for name in "_PAUSE_SECONDS", "_FIRST_RETRY_SECONDS", "_LAST_RETRY_SECONDS":
        monkeypatch.setattr(reporter, name, 0.05)


@pytest.fixture
def server():
    with Server() as server:
        yield server


@pytest.fixture
def start(server):
    with ExitStack() as stack:

        def start(cache_file=None, **options):
            client = stack.enter_context(Client(server.url, **options))
            return client.settings("app/config/", parse, cache_file=cache_file, report=True)

        yield start


def test_report_follows_changes_rejections_and_deletions_until_it_is_closed(
    any_server, monkeypatch
):
    # Only the revocation can remove the report in time.
    monkeypatch.setattr(reporter, "TTL_SECONDS", 600)
    monkeypatch.setattr(reporter, "_REVOKE_SECONDS", 60)
    root = any_server.client
    root.delete_prefix("")
    root.put("app/config/old", "")
    first = root.put(RATE, "1")
    root.put("unrelated", "")
    with Client(any_server.url) as client:
        config = client.namespace("app/").settings("config/", parse, report=True)
        expect(root, {"revision": first, "keys": 2})
        (kv,) = root.get_prefix(REPORTS).kvs
        assert (kv.key.split(":")[1], bool(kv.lease)) == (str(os.getpid()), True)

        wrong = root.put(RATE, "hunter2")
        fields = [{"name": "rate", "kind": "ValueError"}]
        reason = {"error": "ValueError", "fields": fields, "more_fields": 0}
        rejected = {"revision": wrong, "keys": 2, **reason}
        expect(root, {"revision": first, "keys": 2, "rejected": rejected})

        expect(root, {"revision": root.put(RATE, "1"), "keys": 2})
        before = root.get_prefix("").revision
        root.delete("app/config/old")
        expect(root, {"revision": before + 1, "keys": 1})
        config.close()
        expect(root)
    for _ in range(5):
        with Client(any_server.url) as client:
            client.settings("app/config/", parse, report=True)
            wait_for(lambda: root.get_prefix(REPORTS).kvs, 60, "another report")
        assert not root.get_prefix(REPORTS).kvs


def test_report_has_no_revision_from_before_a_restore(server):
    root = server.client
    for _ in range(5):
        root.put("app/config/old", "")
    root.delete("app/config/old")
    with Client(server.url) as client:
        config = client.settings("app/config/", dict, report=True)
        root.put("app/config/old", "")
        root.delete("app/config/old")
        expect(root, {"revision": (before := config_revision(config)), "keys": 0})
        server.reset()
        config.wait_for()
        assert config._followers.get().source.identify().revision < before


def config_revision(config):
    config.wait_for()
    return config._followers.get().source.identify().revision


def test_nothing_is_written_by_default(server):
    revision = server.client.put(RATE, "1")
    with server.client.settings("app/config/", parse) as config:
        config.wait_for(server.client.put(RATE, "2"))
        assert config._followers.get().reporter is None
    assert server.client.get_prefix("").revision == revision + 1


def test_worker_that_starts_from_its_cache_reports_the_rejection(server, start, tmp_path, caplog):
    good = server.client.put(RATE, "1")
    start(tmp_path / "cache.json").close()
    server.client.put(RATE, "hunter2")
    assert isinstance(start(tmp_path / "cache.json").error, InvalidSettings)
    assert "failing fields: rate (ValueError)" in caplog.text

    def is_reported():
        reports = [json.loads(kv.value) for kv in server.client.get_prefix(REPORTS).kvs]
        return any("rejected" in report and report["revision"] == good for report in reports)

    wait_for(is_reported, 60, "the rejection")


def test_report_returns_after_it_is_lost_or_overwritten(server, start):
    root = server.client
    report = {"revision": root.put(RATE, "1"), "keys": 1}
    start()
    for harm in (
        lambda kv: root.delete(kv.key),
        lambda kv: root.put(kv.key, "{}", lease=kv.lease),
        lambda kv: root.lease_revoke(kv.lease),
    ):
        expect(root, report)
        harm(root.get_prefix(REPORTS).kvs[0])
    expect(root, report)
    server.kill()
    server.start()
    root.get(RATE)
    expect(root, {"revision": root.put(RATE, "2"), "keys": 1})


def test_missing_permission_is_logged_once_and_can_be_granted_later(server, start, caplog):
    server.enable_auth("secret")
    root = server.client
    root.put(RATE, "1")
    root.user_add("app", "secret")
    root.role_add("app")
    root.user_grant_role("app", "app")
    root.role_grant_permission("app", "read", "app/config/", prefix=True)
    config = start(username="app", password="secret")
    warning = "cannot report under 'app/config.workers/'"
    wait_for(lambda: warning in caplog.text, 60, "the warning")
    for rate in "234":
        config.wait_for(revision := root.put(RATE, rate))
    assert (config.value, config.error) == (4, None)
    root.role_grant_permission("app", "write", REPORTS, prefix=True)
    expect(root, {"revision": revision, "keys": 1})
    expect(root, {"revision": root.put(RATE, "5"), "keys": 1})
    assert caplog.text.count(warning) == 1


def test_full_cluster_only_delays_the_report(server, start, caplog):
    root = server.client
    revision = root.put(RATE, "1")
    alarm = {"memberID": server.member_id, "alarm": "NOSPACE"}
    call(server.url, "maintenance/alarm", action="ACTIVATE", **alarm)
    config = start()
    wait_for(lambda: "space exceeded" in caplog.text, 60, "the warning")
    assert (config.value, config.error) == (1, None)
    call(server.url, "maintenance/alarm", action="DEACTIVATE", **alarm)
    expect(root, {"revision": revision, "keys": 1})


@pytest.mark.asyncio
async def test_closing_does_not_wait_for_a_hung_cluster(server, monkeypatch):
    monkeypatch.setattr(reporter, "TTL_SECONDS", 600)
    server.client.put(RATE, "1")
    tasks = asyncio.all_tasks()
    client = AsyncClient(server.url, timeout_seconds=600)
    await client.settings("app/config/", parse, report=True)
    await until(lambda: server.client.get_prefix(REPORTS).kvs)
    server.pause()
    async with asyncio.timeout(60):
        await client.close()
    await until(lambda: asyncio.all_tasks() == tasks)
