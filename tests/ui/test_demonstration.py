"""The README's quick start with the browser open. The screenshots are saved in `tmp_path`."""

import re

import pytest

from pyetcd.ctl.main import run
from pyetcd.testing import Server
from pyetcd.testing.gateway import call
from scripts.harness.processes import wait_for

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(300)]

LAPTOP = {"width": 1366, "height": 720}
CARDS_FIT = """[...document.querySelectorAll("article")]
    .every(card => card.getBoundingClientRect().bottom + scrollY <= innerHeight)"""


def test_first_key_appears_and_survives_the_loss_of_each_member(
    local_cluster, page, tmp_path, monkeypatch, capfd
):
    endpoints = ",".join(f"127.0.0.1:{port}" for port in local_cluster.ports)
    monkeypatch.setenv("ETCDCTL_ENDPOINTS", endpoints)

    def ctl(*words):
        capfd.readouterr()
        return run(["--command-timeout=30s", *words]), *capfd.readouterr()

    def look(name):
        page.screenshot(path=tmp_path / f"{name}.png")
        page.locator(".error:visible").first.wait_for(state="detached")
        # A busy machine can cause other warnings for a while, which push the cards down.
        wait_for(lambda: page.evaluate(CARDS_FIT), 60, "all members to be on the screen")

    page.set_viewport_size(LAPTOP)
    page.goto(f"http://127.0.0.1:{local_cluster.ports[0] - 1}/ui/#/keys")
    empty = page.get_by_text("There are no keys yet")
    key = page.get_by_role("treeitem", name="message")
    empty.wait_for()
    assert ctl("put", "message", "hello") == (0, "OK\n", "")
    key.wait_for()
    empty.wait_for(state="hidden")
    look("first-key")

    page.get_by_role("link", name="Cluster").click()
    for name in ("infra0", "infra1", "infra2"):
        page.get_by_role("heading", name="All 3 members are up; writes continue").wait_for()
        page.get_by_role("button", name="Kill").nth(2).wait_for()
        assert page.locator("button.primary:visible").all_inner_texts() == ["Kill"] * 3
        assert not page.get_by_role("button", name=re.compile("Remove|Start")).count()
        page.get_by_role("button", name=f"Kill {name}").click()
        page.get_by_text(f"{name} is down or unreachable").wait_for()
        assert ctl("get", "message") == (0, "message\nhello\n", "")
        look(f"{name}-killed")
        page.get_by_role("button", name=f"Start {name}").click()

    page.get_by_role("link", name="Keys").click()
    key.wait_for()
    assert ctl("del", "message") == (0, "1\n", "")
    empty.wait_for()
    assert ctl("set", "old-api", "hello")[0] == 0
    page.get_by_role("treeitem", name="old-api").wait_for()
    look("first-v2-key")

    local_cluster.press_ctrl_c()
    stopped = page.get_by_text("The local cluster has stopped")
    stopped.wait_for()
    assert not page.get_by_role("treeitem").count()
    look("stopped")
    local_cluster.run()
    stopped.wait_for(state="hidden")
    page.get_by_role("treeitem", name="old-api").wait_for()


@pytest.mark.parametrize("view", ["leases", "locks"])
def test_open_view_fills_and_empties(etcd, page, view):
    page.goto(f"{etcd.url}/ui/#/{view}")
    empty, entry = page.get_by_text("There are no"), page.get_by_text("reports")
    empty.wait_for()
    with etcd.client.lock("reports", ttl_seconds=300):
        entry.wait_for()
        empty.wait_for(state="hidden")
    empty.wait_for()
    entry.wait_for(state="detached")


def test_open_users_view_fills_and_empties(etcd, page, tmp_path):
    page.goto(f"{etcd.url}/ui/#/users")
    empty = page.get_by_text("There are no users")
    empty.wait_for()
    call(etcd.url, "auth/user/add", name="alice", options={"no_password": True})
    call(etcd.url, "auth/role/add", name="readers")
    for name in ("alice", "readers"):
        page.get_by_text(name).wait_for()
    page.screenshot(path=tmp_path / "users.png")
    call(etcd.url, "auth/user/delete", name="alice")
    call(etcd.url, "auth/role/delete", role="readers")
    empty.wait_for()
    page.get_by_text("readers").wait_for(state="detached")


def test_open_watch_view_shows_the_first_key_and_its_deletion(etcd, page, tmp_path):
    page.goto(f"{etcd.url}/ui/#/watch")
    page.get_by_text("Waiting for changes").wait_for()
    etcd.client.put("message", "hello")
    page.get_by_text("hello").wait_for()
    etcd.client.delete("message")
    page.get_by_text("2 changes").wait_for()
    assert "deleted" in page.locator(".changes li").first.inner_text()
    page.screenshot(path=tmp_path / "watch.png")


def test_open_load_view_fills_and_empties(page, tmp_path, monkeypatch):
    monkeypatch.setattr("pyetcd.v3.load.WINDOW_SECONDS", 2)
    with Server() as server:
        page.goto(f"{server.url}/ui/#/load")
        table = page.get_by_role("table", name="Key prefixes")
        empty = table.get_by_text("None in the last minute")
        empty.wait_for()

        def is_write_shown():
            server.client.put("app/color", "red")
            return table.get_by_text("app/").is_visible()

        wait_for(is_write_shown, 60, "the prefix")
        page.screenshot(path=tmp_path / "load.png")
        empty.wait_for()
