"""Locks and elections in a browser."""

from contextlib import suppress
from threading import Event, Thread

import pytest

from pyetcd.client import Client, LeaseLost
from pyetcd.testing.gateway import call, enable_auth
from tests.ui.actions import log_in
from tests.ui.keys import encode, get

pytestmark = pytest.mark.slow


def end_lock(etcd, name) -> str:
    """Own a lock for a moment; return its key, which is then deleted."""
    with etcd.client.lock(name, value="old owner") as lock:
        return lock.key


def test_view_shows_who_owns_a_lock_and_who_waits(etcd, page):
    page.goto(f"{etcd.url}/ui/#/locks")
    page.get_by_text("There are no active locks").wait_for()
    is_done = Event()

    def work(program):
        with suppress(LeaseLost), Client(etcd.url) as client, client.lock("backup", value=program):
            is_done.wait()

    threads = []
    for program in ("first", "second"):
        threads.append(Thread(target=work, args=[program]))
        threads[-1].start()
        page.get_by_role("listitem").get_by_text(program).wait_for()
    page.get_by_text("1 waiting").wait_for()
    items = page.get_by_role("listitem").all_inner_texts()
    assert "owner" in items[0]
    assert "first" in items[0]
    assert "waits" in items[1]
    assert "127.0.0.1:" in items[1]
    page.get_by_role("button", name="Release backup").click()
    page.get_by_role("dialog").get_by_role("button", name="Release").click()
    page.get_by_text("none waiting").wait_for()
    assert "second" in page.get_by_role("listitem").inner_text()
    is_done.set()
    for thread in threads:
        thread.join()
    page.get_by_text("There are no active locks").wait_for()


def test_view_shows_every_holder_of_a_semaphore(etcd, page):
    lease = call(etcd.url, "lease/grant", TTL=500)["ID"]
    for number in range(3):
        call(etcd.url, "kv/put", key=encode(f"pool/slots2-{int(lease):x}-{number}"), lease=lease)
    page.goto(f"{etcd.url}/ui/#/locks")
    page.get_by_text("1 waiting").wait_for()
    places = [text.split()[0] for text in page.get_by_role("listitem").all_inner_texts()]
    assert places == ["owner", "owner", "waits"]
    assert page.get_by_text("owner (limit 2)").count() == 2


def test_expired_lock_key_is_restored_only_on_request_and_shown_as_blocking(etcd, page):
    key = end_lock(etcd, "backup")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("button", name="Deleted keys").click()
    deleted = page.get_by_role("option", name=key)
    deleted.get_by_text("lease gone").wait_for()
    assert deleted.get_by_role("button").count() == 0
    deleted.click()
    page.get_by_role("button", name="Restore", exact=True).click()
    page.get_by_text("no one else can acquire it").wait_for()
    assert get(etcd, key) is None
    page.get_by_role("button", name="Restore without lease").click()
    page.get_by_text("written once").wait_for()

    def work():
        with Client(etcd.url) as client, client.lock("backup", value="next owner"):
            pass

    waiting = Thread(target=work)
    waiting.start()
    page.get_by_role("link", name="Locks").click()
    page.get_by_text("has no lease").wait_for()
    assert "next owner" in page.get_by_role("listitem").filter(has_text="waits").inner_text()
    page.get_by_role("button", name=f"Delete {key}").click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    waiting.join()


def test_age_of_a_lock_comes_from_a_member_that_knows_it(etcd_cluster, page):
    page.route("**/ui/locks", lambda route: route.fulfill(json=answer(route.request.url)))
    first, second, _ = etcd_cluster.members

    def answer(url):
        candidate = {"name": encode("job"), "key": encode("job/a"), "value": "", "state": "holds"}
        return {"candidates": [candidate | ({"seconds": "125"} if second.url in url else {})]}

    page.goto(f"{first.url}/ui/#/locks")
    page.get_by_text("requested 2 min 5 s ago").wait_for()
    page.route("**/ui/locks", lambda route: route.fulfill(json=answer("")))
    page.get_by_text("time unknown").wait_for()


def test_unprivileged_user_is_told_that_locks_may_be_hidden(etcd, page):
    lease = call(etcd.url, "lease/grant", TTL=500)["ID"]
    call(etcd.url, "kv/put", key=encode(f"backup/{int(lease):x}"), lease=lease)
    call(etcd.url, "auth/user/add", name="alice", password="pw")
    enable_auth(etcd.url, "root")
    page.goto(f"{etcd.url}/ui/#/locks")
    log_in(page, "alice", "pw")
    page.get_by_text("keys that you may read").wait_for()
