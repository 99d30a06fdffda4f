"""An action changes exactly what its preview or its editor has shown."""

import json

import pytest

from tests.ui.actions import choose_file
from tests.ui.keys import delete, get, put, put_together

pytestmark = pytest.mark.slow


def click(page, *names) -> None:
    for name in names:
        page.get_by_role("button", name=name, exact=True).click()


def test_concurrent_edit_of_another_line_is_a_conflict_even_after_a_double_click(etcd, page):
    put(etcd, "shop", "host: a\nport: 1\n")
    page.goto(f"{etcd.url}/ui/#/keys/shop")
    click(page, "Edit")
    page.get_by_label("Value", exact=True).fill("host: a\ntimeout: 5\nport: 1\n")
    put(etcd, "shop", theirs := "host: a\nport: 1\ntimeout: 60\n")
    held = []
    page.route("**/v3/kv/txn", lambda route: held.append(route))
    save = page.get_by_role("button", name="Save", exact=True)
    with page.expect_request("**/v3/kv/txn"):
        save.click()
    assert save.is_disabled()
    page.get_by_label("Value", exact=True).press("Control+s")
    (request,) = held
    request.continue_()
    # The second half of a double click arrives when the conflict has replaced the editor.
    page.get_by_role("button", name="Save my version").dispatch_event("click", {"detail": 2})
    assert page.get_by_role("button", name="Save my version").is_enabled()
    assert (len(held), get(etcd, "shop")) == (1, theirs)


def test_new_key_asks_about_each_name_that_exists(etcd, page):
    put_together(etcd, {"c/a": "old", "c/b": "old"})
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("treeitem", name="c").click()
    click(page, "New key", "Save")
    page.get_by_text("Type a name after the folder").wait_for()
    for name in ("c/a", "c/b"):
        page.get_by_label("Key", exact=True).fill(name)
        click(page, "Save", "Keep editing mine")
    page.get_by_label("Key", exact=True).fill("c/c")
    click(page, "Save")
    page.get_by_role("heading", name="c/c").wait_for()
    assert [get(etcd, f"c/{name}") for name in ("", "a", "b", "c")] == [None, "old", "old", ""]


def test_revert_shows_a_new_preview_instead_of_undoing_later_changes(etcd, page):
    put_together(etcd, {"app/a": "1", "app/b": "1"})
    put(etcd, "app/a", "2")
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    page.get_by_role("button", name="Revert to before revision").first.click()
    page.get_by_role("button", name="Restore 1 key").wait_for()
    put_together(etcd, {"app/b": "2", "app/c": "2"})
    click(page, "Restore 1 key")
    page.get_by_text("Check the new preview").wait_for()
    assert [get(etcd, f"app/{name}") for name in "abc"] == ["2", "2", "2"]
    click(page, "Restore 2 keys, delete 1")
    page.get_by_text("2 keys restored, 1 key deleted.").wait_for()


@pytest.mark.parametrize("changed", ["app/a", "new/a"])
def test_copy_shows_a_new_preview_if_either_side_has_changed(etcd, page, changed):
    put(etcd, "app/a", "1")
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    click(page, "Copy or rename")
    page.get_by_label("New name").fill("new ")
    click(page, "Preview copy")
    button = page.get_by_role("button", name="Copy 1 key")
    button.wait_for()
    put(etcd, changed, "2")
    button.click()
    page.get_by_text("Check the new preview").wait_for()
    assert get(etcd, "new/a") != "1"
    button.click()
    page.get_by_text("1 key copied to new/.").wait_for()
    assert get(etcd, "new/a") == get(etcd, "app/a")


def test_import_shows_a_new_preview_instead_of_a_part_of_the_file(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys/?all")
    choose_file(page, "app.json", json.dumps({"a": "mine", "b": "mine"}))
    page.get_by_role("button", name="Write 2 keys").wait_for()
    put(etcd, "a", "theirs")
    click(page, "Write 2 keys")
    page.get_by_role("button", name="Write 2 keys, replacing 1").wait_for()
    assert [get(etcd, name) for name in "ab"] == ["theirs", None]


def test_restore_all_goes_beyond_the_listed_keys(etcd, page):
    for start in range(0, 1100, 100):
        put_together(etcd, {f"big/{start + number}": "" for number in range(100)})
    put(etcd, "other")
    delete(etcd, "big/", "big0")
    delete(etcd, "other")
    page.goto(f"{etcd.url}/ui/#/keys/?deleted=")
    page.get_by_text("999 or more keys deleted together").wait_for()
    click(page, "Restore all")
    page.get_by_text("1,100 keys restored.").wait_for()
    assert (len(etcd.client.get_prefix("big/").kvs), get(etcd, "other")) == (1100, None)


def test_undo_of_a_deletion_reports_a_key_that_exists_again(etcd, page):
    put_together(etcd, {"app/a": "old", "app/b": "old"})
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    click(page, "Delete")
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_role("button", name="Undo").wait_for()
    put(etcd, "app/a", "new")
    click(page, "Undo")
    page.get_by_text("1 key was not restored, because the name is in use again").wait_for()


def test_deletion_whose_response_is_lost_may_have_succeeded(etcd, page):
    put(etcd, "app/a", "old")
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    click(page, "Delete")
    page.route("**/v3/kv/txn", lambda route: (route.fetch(), route.abort()))
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_role("dialog").get_by_text("may have succeeded").wait_for()
    page.keyboard.press("Escape")
    page.wait_for_function("document.activeElement !== document.body")


def test_lease_is_not_revoked_with_keys_that_the_dialog_has_not_counted(etcd, page):
    lease = etcd.client.lease_grant(600)
    etcd.client.put("first", "", lease=lease)
    page.goto(f"{etcd.url}/ui/#/leases")
    click(page, f"Revoke lease {lease:x}")
    dialog = page.get_by_role("dialog", name=f"{lease:x}")
    dialog.get_by_text("deleted immediately: first.").wait_for()
    etcd.client.put("second", "", lease=lease)
    click(dialog, "Revoke")
    dialog.get_by_text("was not revoked").wait_for()
    click(dialog, "Cancel")
    page.get_by_role("link", name="second").wait_for()
    click(page, f"Revoke lease {lease:x}", "Revoke")
    page.get_by_text("There are no leases").wait_for()
