"""Keys in a browser: find, edit, restore and watch them."""

import json
import re
from urllib.request import Request, urlopen

import pytest

from pyetcd.testing.gateway import call, enable_auth
from tests.ui.keys import delete, encode, get, put

pytestmark = pytest.mark.slow


def delete_on(page) -> None:
    """Delete the key that the page shows."""
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_text("This key was deleted").wait_for()


def test_key_is_found_changed_deleted_and_restored(etcd, page):
    put(etcd, "/app/config/color", "red\r\ngreen")
    put(etcd, "/app/config/size", "10")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_label("Search keys").fill("COLOR app")
    page.get_by_role("option", name="/app/config/color").click()
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Value", exact=True).fill("red\nblue")
    page.get_by_role("button", name="Save").click()
    page.get_by_text("written 2 times").wait_for()
    # The line ends stay as they were.
    assert get(etcd, "/app/config/color") == "red\r\nblue"

    delete_on(page)
    assert get(etcd, "/app/config/color") is None
    page.get_by_text("created").click()
    page.get_by_role("button", name="Restore this version").click()
    page.get_by_text("written once").wait_for()
    assert get(etcd, "/app/config/color") == "red\r\ngreen"


def test_user_resolves_a_conflict_between_two_changes_of_a_key(etcd, page):
    put(etcd, "color", "red")
    page.goto(f"{etcd.url}/ui/#/keys/color")
    for choice, theirs, expected in (
        ("Keep the cluster's version", "theirs", "theirs"),
        ("Save my version", "theirs, too", "mine"),
    ):
        page.get_by_role("button", name="Edit").click()
        page.get_by_label("Value", exact=True).fill("mine")
        put(etcd, "color", theirs)
        page.get_by_role("button", name="Save").click()
        page.get_by_text("Someone else has changed this key").wait_for()
        assert page.get_by_text(f"- {theirs}").is_visible()
        assert page.get_by_text("+ mine").is_visible()
        page.get_by_role("button", name=choice).click()
        # Not "Keep editing mine", which stays visible during the write
        page.get_by_role("button", name="Edit", exact=True).wait_for()
        assert get(etcd, "color") == expected
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Key", exact=True).fill("color")
    page.get_by_label("Key", exact=True).press("Control+s")
    page.get_by_text("This key exists").wait_for()
    page.get_by_role("button", name="Keep the cluster's version").click()
    page.get_by_role("heading", name="color").wait_for()
    assert get(etcd, "color") == "mine"


def edit(page, value) -> None:
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Value", exact=True).fill(value)


def test_broken_json_is_saved_only_after_a_warning(etcd, page):
    put(etcd, "shop", '{"port": 80}')
    page.goto(f"{etcd.url}/ui/#/keys/shop")
    edit(page, '{"port": not set}')
    page.get_by_role("button", name="Save").click()
    page.get_by_text("no longer valid JSON").wait_for()
    assert get(etcd, "shop") == '{"port": 80}'
    page.get_by_role("button", name="Save").click()
    page.get_by_role("button", name="Edit").wait_for()
    assert get(etcd, "shop") == '{"port": not set}'


def test_folder_shows_its_size_and_can_be_restored_after_deletion(etcd, page):
    put(etcd, "/app/large", "x" * 5000)
    put(etcd, "/app/list/1", "one")
    put(etcd, "/app/list/2", "two")
    put(etcd, "/application", "stays")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("button", name="Show sizes").click()
    page.get_by_role("button", name="/app/").click()
    page.get_by_text("3 keys · ").wait_for()
    assert page.locator(".usage button").all_text_contents() == ["large", "list/"]
    page.get_by_role("button", name="Export").click()
    with page.expect_download() as download:
        page.get_by_role("dialog").get_by_role("button", name="Export").click()
    assert download.value.suggested_filename == "app.json"
    exported = json.loads(download.value.path().read_text())
    assert exported == {"/app/large": "x" * 5000, "/app/list/1": "one", "/app/list/2": "two"}
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_text("3 keys deleted").wait_for()
    assert (get(etcd, "/app/list/1"), get(etcd, "/application")) == (None, "stays")
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("3 keys · ").wait_for()
    assert get(etcd, "/app/list/2") == "two"


def test_restored_keys_regain_their_leases(etcd, page):
    leases = [call(etcd.url, "lease/grant", TTL=500)["ID"] for _ in range(2)]
    for number, lease in enumerate(leases):
        call(etcd.url, "kv/put", key=encode(f"/app/{number}"), value=encode("it"), lease=lease)

    def leases_of_keys() -> list[str | None]:
        found = call(etcd.url, "kv/range", key=encode("/app/"), range_end=encode("/app0"))
        return [kv.get("lease") for kv in found["kvs"]]

    page.goto(f"{etcd.url}/ui/#/keys//app/")
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_text("2 keys deleted").wait_for()
    call(etcd.url, "lease/revoke", ID=leases[0])
    page.get_by_role("button", name="Undo").click()
    # Without its lease, the first key would stay for ever.
    page.get_by_text("1 key was not restored").wait_for()
    assert leases_of_keys() == [leases[1]]

    put(etcd, "/app/a")
    put(etcd, "/app/b")
    delete(etcd, "/app/", "/app0")
    # Without the note about the first key.
    page.reload()
    page.get_by_role("button", name="Deleted keys").click()
    page.get_by_text("3 keys deleted together").wait_for()
    call(etcd.url, "lease/revoke", ID=leases[1])
    page.get_by_role("button", name="Restore all").click()
    page.get_by_text("1 key was not restored").wait_for()
    assert leases_of_keys() == [None, None]


def test_deleted_v2_folder_can_be_restored(etcd, page):
    for name in ("app/a/1", "app/2"):
        urlopen(Request(f"{etcd.url}/v2/keys/{name}", b"value=it", method="PUT")).close()
    page.goto(f"{etcd.url}/ui/#/keys/?v2/app/")
    page.get_by_text("2 keys · ").wait_for()
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("2 keys · ").wait_for()
    with urlopen(f"{etcd.url}/v2/keys/app/a/1") as answer:
        assert json.load(answer)["node"]["value"] == "it"


def test_keyboard_navigates_from_the_search_to_a_key(etcd, page):
    put(etcd, "/a/color", "red")
    put(etcd, "/b/color", "blue")
    page.goto(f"{etcd.url}/ui/#/keys")
    search = page.get_by_label("Search keys")
    search.fill("color")
    page.get_by_role("option", name="/b/color").wait_for()
    for key in ("ArrowDown", "ArrowDown", "Enter"):
        page.keyboard.press(key)
    page.locator("pre").get_by_text("blue").wait_for()


@pytest.mark.extended
def test_search_survives_back_and_reload(etcd, page):
    for name in "ab":
        put(etcd, f"/{name}/what?", name)
    page.goto(f"{etcd.url}/ui/#/keys")
    search = page.get_by_label("Search keys")
    search.fill("what?")
    for name in "ab":
        page.get_by_role("option", name=f"/{name}/what?").click()
        page.get_by_role("heading", name=f"/{name}/what?").wait_for()
    page.go_back()
    page.get_by_role("heading", name="/a/what?").wait_for()
    page.reload()
    page.get_by_role("option", name="/b/what?").wait_for()
    assert search.input_value() == "what?"
    page.get_by_role("button", name="Deleted keys").click()
    page.reload()
    page.get_by_text("No deleted key contains “what?”").wait_for()


def test_search_matches_substrings_and_values_and_can_be_linked(etcd, page):
    put(etcd, "/shop/cart.json", "3")
    put(etcd, "/shop/prices", "cart of JSON")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_label("Search keys").fill("*cart*json")
    page.get_by_text("1 key with").wait_for()
    page.get_by_label("Also search values").check()
    page.get_by_text("2 keys with").wait_for()
    page.reload()
    option = page.get_by_role("option", name="/shop/prices")
    option.locator(".excerpt", has_text="cart of JSON").locator("mark", has_text="JSON").wait_for()
    option.click()
    page.locator("pre", has_text="cart of JSON").wait_for()
    assert page.get_by_label("Also search values").is_checked()


def test_newest_change_can_be_undone_in_place(etcd, page):
    for value in ("red", "blue"):
        put(etcd, "color", value)
    put(etcd, "size", "10")
    for key, text, expected in (
        ("color", "written 3 times", "red"),
        ("size", "This key was deleted", None),
    ):
        page.goto(f"{etcd.url}/ui/#/keys/{key}")
        page.get_by_role("heading", name=key).wait_for()
        page.locator("summary").first.click()
        page.get_by_role("button", name="Undo this change").click()
        page.get_by_text(text).wait_for()
        assert get(etcd, key) == expected


def test_history_shows_which_part_of_json_has_changed(etcd_factory, page):
    etcd = etcd_factory("--ui=read")
    for number in (3, 12345678901234567890):
        put(etcd, "shop", f'{{"name":"shop","replicas":{number},"ports":[80]}}')
    page.goto(f"{etcd.url}/ui/#/keys/shop")
    page.get_by_text("changed").click()
    changes = page.locator(".removed, .added")
    changes.first.wait_for()
    assert changes.all_inner_texts() == [
        '-   "replicas": 3,',
        '+   "replicas": 12345678901234567890,',
    ]
    assert not page.get_by_role("button", name=re.compile("Edit|Restore|Undo|New key")).count()


def test_first_key_is_written_on_an_empty_cluster(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("button", name="Write the first key").click()
    page.get_by_label("Key", exact=True).fill("/app/ü")
    page.get_by_label("Value", exact=True).fill("é")
    page.get_by_role("button", name="Save").click()
    page.get_by_role("treeitem", name="ü").wait_for()
    assert get(etcd, "/app/ü") == "é"


def test_deleted_keys_are_restored_at_once(etcd, page):
    # The list of deleted keys has only the first thousand.
    expected = [f"value {number}" for number in range(1100)]
    for number, value in enumerate(expected):
        put(etcd, f"/app/{number}", value)
    delete(etcd, "/app/", "/app0")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("button", name="Deleted keys").click()
    page.get_by_role("button", name="Restore all").click()
    page.get_by_text("There are no deleted keys").wait_for()
    assert [get(etcd, f"/app/{number}") for number in range(1100)] == expected


def test_v2_key_keeps_its_ttl_when_it_is_changed(etcd, page):
    request = Request(f"{etcd.url}/v2/keys/old/color", b"value=red&ttl=500", method="PUT")
    urlopen(request, timeout=10).close()
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("treeitem", name="v2 keys").wait_for()
    page.get_by_label("Search keys").fill("color")
    page.get_by_text("The search does not cover v2 keys").wait_for()
    page.get_by_label("Search keys").fill("")
    for name in ("v2 keys", "old", "color"):
        page.get_by_role("treeitem", name=name).click()
    page.get_by_role("button", name="Edit").click()
    page.get_by_label("Value", exact=True).fill("blue")
    page.get_by_role("button", name="Save").click()
    page.get_by_text("blue").wait_for()
    # The value appears at once, but the deletion needs its revision, which arrives with the size.
    page.get_by_text("4-byte value · expires in 8 min").wait_for()
    # v2 keys have none.
    assert not page.get_by_role("heading", name="History").is_visible()
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_text("it cannot be restored").wait_for()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_text("This key does not exist").wait_for()


def test_open_pages_see_each_others_changes(etcd, context):
    put(etcd, "/app/color", "red")
    pages = [context.new_page(), context.new_page()]
    for page in pages:
        page.goto(f"{etcd.url}/ui/#/keys//app/color")
        page.locator("pre").get_by_text("red", exact=True).wait_for()
    for page, other, color in (*pages, "green"), (*pages[::-1], "blue"):
        page.get_by_role("button", name="Edit").click()
        page.get_by_label("Value", exact=True).fill(color)
        page.get_by_role("button", name="Save").click()
        other.locator("pre").get_by_text(color, exact=True).wait_for()
    pages[0].get_by_role("button", name="New key").click()
    pages[0].get_by_label("Key", exact=True).fill("/app/size")
    pages[0].get_by_role("button", name="Save").click()
    pages[1].get_by_role("treeitem", name="size").wait_for()


@pytest.mark.extended
def test_folder_with_100000_keys_scrolls_to_any_of_them(etcd_factory, page):
    etcd = etcd_factory("--max-txn-ops=10000")
    for start in range(0, 100_000, 10_000):
        puts = [
            {"request_put": {"key": encode(f"/many/{n:05}")}} for n in range(start, start + 10_000)
        ]
        call(etcd.url, "kv/txn", success=puts)
    page.goto(f"{etcd.url}/ui/#/keys")
    tree = page.get_by_role("tree")
    page.get_by_role("treeitem", name="00000").wait_for()
    tree.evaluate("tree => tree.scrollTop = tree.scrollHeight / 2")
    page.get_by_role("treeitem", name="50000").wait_for()
    tree.press("End")
    page.get_by_role("treeitem", name="99999").wait_for()
    assert page.get_by_role("treeitem").count() < 100
    tree.press("Enter")
    page.get_by_role("heading", name="/many/99999").wait_for()


def test_stored_text_is_never_rendered_as_markup(etcd, page):
    markup = "<img src=x onerror=alert(1)></pre><script>alert(2)</script>"
    for key, value in (
        (markup, markup),
        ("json", json.dumps({markup: markup})),
        ("yaml", f"a: {markup}"),
    ):
        put(etcd, key, value)
        page.goto(f"{etcd.url}/ui/#/keys/{key}")
        page.locator("pre", has_text=markup).wait_for()
    delete(etcd, markup)
    page.get_by_role("button", name="Deleted keys").click()
    page.get_by_role("option", name=markup).wait_for()
    assert page.locator("img, main script").count() == 0


def test_value_that_an_edit_would_damage_can_only_be_deleted(etcd, page):
    put(etcd, b"/odd/\xff\x00", b"\x80\n")
    put(etcd, b"/odd/lines", b"a\r\nb\n")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("treeitem", name=r"\xff\x00").click()
    with page.expect_download() as download:
        page.get_by_role("button", name="Download").click()
    assert download.value.path().read_bytes() == b"\x80\n"
    for name, value in ((r"\xff\x00", "0000  80 0a"), ("lines", "a\nb")):
        page.get_by_role("treeitem", name=name).click()
        page.locator("pre", has_text=value).wait_for()
        page.reload()
        page.locator("pre", has_text=value).wait_for()
        page.get_by_text("cannot be edited here").wait_for()
        assert not page.get_by_role("button", name="Edit").is_visible()
        delete_on(page)


def test_user_sees_only_the_keys_that_their_role_permits(etcd, page):
    put(etcd, "/app/color", "red")
    put(etcd, "/secret/color", "blue")
    for method, fields in (
        ("auth/user/add", {"name": "alice", "password": "pw"}),
        ("auth/role/add", {"name": "app"}),
        ("auth/user/grant", {"user": "alice", "role": "app"}),
        (
            "auth/role/grant",
            {"name": "app", "perm": {"key": encode("/app/"), "range_end": encode("/app0")}},
        ),
    ):
        call(etcd.url, method, **fields)
    enable_auth(etcd.url, "root")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_label("Name").fill("alice")
    page.get_by_label("Password").fill("pw")
    page.get_by_role("dialog").get_by_role("button", name="Log in").click()
    page.get_by_role("treeitem", name="color").click()
    page.locator("pre").get_by_text("red", exact=True).wait_for()
    page.get_by_label("Search keys").fill("color")
    page.get_by_text("1 key with").wait_for()
    page.get_by_role("navigation").get_by_role("link", name="Watch").click()
    page.get_by_text("Waiting for changes").wait_for()
    page.get_by_label("Keys that begin with").fill("/")
    page.get_by_text("Enter a prefix that you can read").wait_for()
    page.get_by_label("Keys that begin with").fill("/app/")
    page.get_by_label("Keys that begin with").press("Enter")
    page.get_by_text("Waiting for changes").wait_for()


def test_watch_shows_changes_that_match_its_filter(etcd, page):
    page.goto(f"{etcd.url}/ui/#/watch")
    page.get_by_label("Keys that begin with").fill("/app/")
    page.get_by_label("Key or value contains").fill("RED")
    page.get_by_text("Waiting for changes").wait_for()
    page.reload()
    page.get_by_text("Waiting for changes").wait_for()
    for key, value in (("/app/a", "dark red"), ("/app/b", "blue"), ("/other", "red")):
        put(etcd, key, value)
    put(etcd, "/app/reduced", "")
    page.get_by_text("2 changes").wait_for()
    changes = page.locator("main li")
    assert changes.get_by_role("link").all_inner_texts() == ["/app/reduced", "/app/a"]
    changes.get_by_text("dark red").wait_for()
    page.get_by_label("Key or value contains").fill("dark")
    page.get_by_text("1 change since").wait_for()
    assert not changes.get_by_role("link", name="/app/reduced").is_visible()
    page.get_by_label("Key or value contains").fill("red")
    page.get_by_text("2 changes").wait_for()
    etcd.kill()
    etcd.start()
    # Before the page has connected again
    put(etcd, "/app/c", "red")
    page.get_by_text("3 changes").wait_for()
    # The watch ends with the view.
    changes.get_by_role("link", name="/app/a").click()
    page.get_by_role("heading", name="/app/a").wait_for()


def test_names_that_differ_in_whitespace_look_different(etcd, page):
    names = {
        "a": "a",
        "a ": "a␣",
        "a  b": "a␣␣b",
        "a b": "a b",
        "a\nb": "a↵b",
        "a\u200b": r"a\u{200b}",
    }
    for name in names:
        put(etcd, name)
    page.goto(f"{etcd.url}/ui/#/keys")
    for label in names.values():
        page.get_by_role("treeitem", name=label, exact=True).click()
        page.get_by_role("heading", name=label, exact=True).wait_for()


def test_all_keys_can_be_imported_and_exported_from_the_first_view(etcd, page):
    put(etcd, "/a", "1")
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("button", name="Import").wait_for()
    page.get_by_role("button", name="Export all keys").click()
    with page.expect_download() as download:
        page.get_by_role("dialog", name="Export 1 key").get_by_role("button", name="Export").click()
    assert "/a" in download.value.path().read_text()


def test_watch_shows_the_changed_json_field(etcd, page):
    put(etcd, "k", json.dumps({"padding": "x" * 500, "port": 80}))
    page.goto(f"{etcd.url}/ui/#/watch")
    page.get_by_text("Waiting for changes").wait_for()
    put(etcd, "k", json.dumps({"padding": "x" * 500, "port": 81}))
    assert page.locator(".changes ins").inner_text() == '+ "port": 81'
    assert page.locator(".changes del").inner_text().endswith(' "port": 80')


def test_banner_warns_of_stale_keys_while_the_member_has_no_quorum(etcd_cluster, page):
    member = etcd_cluster.members[0]
    put(member, "primary", "old-host")
    # The browser is on the isolated member's side of the partition.
    for other in etcd_cluster.members[1:]:
        page.route(f"{other.url}/**", lambda route: route.abort())
    with page.expect_response("**/readyz/*"):
        page.goto(f"{member.url}/ui/#/keys/primary")
    value, banner = page.get_by_text("old-host").first, page.get_by_text("may be out of date")
    value.wait_for()
    assert not banner.is_visible()
    etcd_cluster.partition([0])
    banner.wait_for()
    assert value.is_visible()
    etcd_cluster.heal()
    banner.wait_for(state="detached")


@pytest.mark.parametrize("is_folder", [False, True])
def test_value_written_while_the_dialog_is_open_is_deleted_only_if_the_user_insists(
    etcd, page, is_folder
):
    put(etcd, "app/color", "red")
    page.goto(f"{etcd.url}/ui/#/keys" + ("" if is_folder else "/app/color"))
    if is_folder:
        page.get_by_role("button", name="Show sizes").click()
        page.get_by_role("button", name="app/").click()
    page.get_by_role("button", name="Delete", exact=True).click()
    dialog = page.get_by_role("dialog")
    dialog.wait_for()
    put(etcd, "app/color", "green")
    if not is_folder:
        page.get_by_text("written 2 times").wait_for()
    dialog.get_by_role("button", name="Delete").click()
    dialog.get_by_text("nothing was deleted").wait_for()
    assert get(etcd, "app/color") == "green"
    put(etcd, "app/color", "blue")
    dialog.get_by_role("button", name="Delete anyway").click()
    dialog.wait_for(state="detached")
    assert get(etcd, "app/color") is None
