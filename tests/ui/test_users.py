"""Logins, users and roles in a browser."""

import pytest

from pyetcd.testing.gateway import enable_auth
from tests.ui.actions import log_in

pytestmark = pytest.mark.slow


def test_new_user_can_log_in_and_sees_why_changes_are_refused(etcd, page):
    page.goto(f"{etcd.url}/ui/#/users")
    page.get_by_role("button", name="Add role").click()
    page.get_by_label("Name").fill("editor")
    page.get_by_label("Its users may").select_option("READWRITE")
    page.get_by_label("Key", exact=True).fill("app/")
    page.get_by_role("dialog").get_by_role("button", name="Add").click()
    page.get_by_text("read and write keys that begin with").wait_for()

    page.get_by_role("button", name="Add user").click()
    page.get_by_label("Name").fill("alice")
    page.get_by_label("Password").fill("secret")
    page.get_by_role("checkbox", name="editor").check()
    page.get_by_role("dialog").get_by_role("button", name="Add").click()
    page.get_by_role("button", name="Edit alice").wait_for()

    page.get_by_role("button", name="Turn on").click()
    page.get_by_label("Root password").fill("root")
    page.get_by_label("Repeat the password").fill("root")
    page.get_by_role("dialog").get_by_role("button", name="Turn on").click()
    log_in(page, "alice", "secret")
    page.get_by_text("You can only see your own user").wait_for()
    assert not page.get_by_role("button", name="Add user").is_visible()

    page.get_by_role("link", name="Keys").click()
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Key", exact=True).fill("other")
    page.get_by_role("button", name="Save").click()
    page.get_by_role("alert").get_by_text("A user with the root role can grant it").wait_for()
    page.get_by_role("link", name="Cluster").click()
    page.get_by_text("Only users with the root role can change the members").wait_for()
    assert not page.get_by_role("button", name="Remove").is_visible()
    page.get_by_text("Only users with the root role can see this").nth(1).wait_for()


def test_login_succeeds_after_a_wrong_password(etcd, page):
    enable_auth(etcd.url, "root")
    page.goto(f"{etcd.url}/ui/#/users")
    dialog = page.get_by_role("dialog", name="Log in")
    dialog.get_by_label("Name").fill("root")
    dialog.get_by_role("button", name="Log in").click()
    dialog.get_by_text("Wrong name or password").wait_for()
    log_in(page, "root", "root")
    page.get_by_role("button", name="Log out").click()
    dialog.wait_for()
    assert page.evaluate("JSON.parse(sessionStorage.session)") == {"token": "logged-out"}


def test_change_whose_response_is_truncated_can_be_retried(etcd, page):
    page.goto(f"{etcd.url}/ui/#/users")
    page.route("**/role/add", lambda route: route.fulfill(body='{"header":'), times=1)
    page.get_by_role("button", name="Add role").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Name").fill("reader")
    dialog.get_by_role("button", name="Add").click()
    dialog.get_by_text("Type a key, or choose all keys").wait_for()
    dialog.locator("select[name=extent]").select_option("All keys")
    dialog.get_by_role("button", name="Add").click()
    dialog.get_by_text("The response was cut off").wait_for()
    dialog.get_by_role("button", name="Add").click()
    dialog.wait_for(state="detached")


def test_read_only_keys_offer_no_edit_actions(etcd, page):
    client = etcd.client
    for key in ("app/fixed", "app/own/1"):
        client.put(key, "v")
    client.role_add("r")
    client.role_grant_permission("r", "read", "app/", prefix=True)
    client.user_add("ann", "secret")
    client.user_grant_role("ann", "r")
    etcd.enable_auth("secret")
    page.goto(f"{etcd.url}/ui/#/keys/app/own/1")
    log_in(page, "ann", "secret")
    page.locator(".detail.readonly pre.value").wait_for()
    for name in ("Edit", "Delete", "New key", "Copy"):
        assert not page.get_by_role("button", name=name, exact=True).is_visible()

    etcd.client.role_grant_permission("r", "write", "app/own/", prefix=True)
    page.reload()
    page.get_by_role("treeitem", name="fixed").click()
    page.locator(".detail.readonly pre.value").wait_for()
    assert page.get_by_role("button", name="New key").is_visible()
    page.get_by_role("button", name="Copy", exact=True).click()
    assert not page.get_by_role("button", name="Preview rename").is_visible()
    page.get_by_label("New name").fill("app/own/2")
    for name in ("Preview copy", "Copy 1 key"):
        page.get_by_role("button", name=name).click()
    page.get_by_role("button", name="Undo").wait_for()
    assert etcd.client.get("app/own/2") is not None
    page.get_by_role("treeitem", name="1", exact=True).click()
    page.get_by_role("button", name="Edit").wait_for()


@pytest.mark.extended
def test_phone_layout_shows_who_deleted_a_key(etcd, page):
    etcd.enable_auth("secret")
    etcd.client.put("config/shop/production/prices.json", "")
    etcd.client.delete("config/shop/production/prices.json")
    page.set_viewport_size({"width": 390, "height": 700})
    page.goto(f"{etcd.url}/ui/#/keys")
    log_in(page, "root", "secret")
    page.get_by_role("button", name="Deleted keys").click()
    origin = page.get_by_role("option").get_by_text(", root")
    assert origin.evaluate("node => node.scrollWidth <= node.clientWidth")
