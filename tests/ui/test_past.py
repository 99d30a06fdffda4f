"""Who has changed keys, when, and how a folder goes back, in a browser."""

import re
import time
from datetime import datetime

import pytest

from pyetcd.testing.gateway import enable_auth
from scripts.harness.processes import wait_for
from tests.ui.actions import log_in
from tests.ui.keys import delete, get, put

pytestmark = pytest.mark.slow

TIME = re.compile(r"\d+ \w+, \d\d:\d\d:\d\d")


def test_folder_can_be_reverted_to_a_time_and_the_revert_undone(etcd, page):
    put(etcd, "/shop/price", "10")
    put(etcd, "/shop/old", "x")
    # Times have whole seconds.
    time.sleep(1.1)
    right = datetime.now().astimezone()
    time.sleep(1.1)
    put(etcd, "/shop/price", "0")
    put(etcd, "/shop/new", "y")
    delete(etcd, "/shop/old")
    page.goto(f"{etcd.url}/ui/#/keys//shop/")
    page.get_by_text("Revert to an earlier time").click()
    page.get_by_label("Time", exact=True).fill(f"{right:%Y-%m-%dT%H:%M:%S}")
    page.get_by_role("button", name="Preview revert").click()
    page.get_by_text("3 keys changed since revision").wait_for()
    assert page.locator(".versions summary", has_text=TIME).count() == 3
    page.get_by_text("/shop/price").click()
    page.locator(".added").wait_for()
    assert page.locator(".removed, .added").all_inner_texts() == ["- 0", "+ 10"]
    page.get_by_role("button", name="Restore 2 keys, delete 1").click()
    page.get_by_text("2 keys restored, 1 key deleted.").wait_for()
    assert [get(etcd, f"/shop/{key}") for key in ("price", "old", "new")] == ["10", "x", None]
    page.get_by_role("button", name="Undo").click()
    wait_for(
        lambda: [get(etcd, f"/shop/{key}") for key in ("price", "old", "new")] == ["0", None, "y"],
        10,
        "the keys as they were before",
    )
    page.wait_for_function("!document.querySelector('.versions summary')")
    # Redo keeps a later change by somebody else.
    put(etcd, "/shop/price", "5")
    page.get_by_role("button", name="Redo").click()
    page.get_by_text("/shop/price is left out: it has been changed since.").wait_for()
    assert [get(etcd, f"/shop/{key}") for key in ("price", "old", "new")] == ["5", "x", None]


def test_time_before_the_retained_history_is_explained(etcd, page):
    put(etcd, "/shop/price", "10")
    page.goto(f"{etcd.url}/ui/#/keys//shop/")
    page.get_by_text("Revert to an earlier time").click()
    page.get_by_label("Time", exact=True).fill("2020-01-01T12:00:00")
    page.get_by_role("button", name="Preview revert").click()
    page.get_by_text("The history begins on").wait_for()


def test_history_deleted_keys_and_watch_show_time_and_user(etcd, page):
    enable_auth(etcd.url, "pw")
    page.goto(f"{etcd.url}/ui/#/watch/")
    log_in(page, "root", "pw")
    page.get_by_text("Waiting for changes").wait_for()
    page.evaluate(
        """async () => {
          const { call } = await import("./api.js");
          const key = btoa("price");
          for (const value of ["MQ==", "Mg=="]) await call("/v3/kv/put", { key, value });
          await call("/v3/kv/deleterange", { key });
        }"""
    )
    by_root = re.compile(TIME.pattern + ", root")
    page.locator(".origin", has_text=by_root).nth(2).wait_for()
    page.goto(f"{etcd.url}/ui/#/keys/price")
    page.locator(".notice", has_text=by_root).wait_for()
    page.locator("summary", has_text=by_root).nth(2).wait_for()
    page.get_by_role("button", name="Deleted keys").click()
    page.get_by_role("option", name=by_root).wait_for()
