"""Copies, names and files of keys in a browser."""

import json
from base64 import b64decode, b64encode

import pytest
import yaml

from pyetcd.testing.gateway import call
from pyetcd.v3.services.key_file import MAX_FILE_BYTES
from tests.ui.actions import choose_file

pytestmark = pytest.mark.slow

VALUES = {
    b"/app/binary": b"\x80\x00",
    b"/app/bin\xffname": b"it",
    b"/app/bin\\xffname": b"its twin",
    b"/app/" + b"long" * 300: b"name",
    b"/app/empty": b"",
    b"/app/lines": b"  two\n\n blanks: |\n",
    b"/app/more": b"a\nb\n\n",
    b"/app/none": b"a\nb",
    b"/app/blank ends": b"a \nb",
    b"/app/number": b"0123",
    b"/app/odd # 'name': \"x\"": '\x85\u2028"\\\r\n\t:ü😀'.encode(),
    b"/app/word": b"true",
}


def encode(data: bytes) -> str:
    return b64encode(data).decode()


def write(etcd, values, **options) -> None:
    for key, value in values.items():
        call(etcd.url, "kv/put", key=encode(key), value=encode(value), **options)


def read(etcd, folder: bytes) -> dict[bytes, bytes]:
    end = folder[:-1] + bytes([folder[-1] + 1])
    found = call(etcd.url, "kv/range", key=encode(folder), range_end=encode(end)).get("kvs", [])
    return {b64decode(kv["key"]): b64decode(kv.get("value", "")) for kv in found}


def export(page, form) -> str:
    page.get_by_role("button", name="Export").click()
    page.get_by_label("Format").select_option(form)
    with page.expect_download() as download:
        page.get_by_role("dialog").get_by_role("button", name="Export").click()
    assert download.value.suggested_filename == f"app.{form.lower()}"
    return download.value.path().read_bytes().decode()


@pytest.mark.parametrize(("form", "parse"), [("JSON", json.loads), ("YAML", yaml.safe_load)])
def test_exported_folder_can_be_imported_and_the_import_undone(etcd, page, form, parse):
    write(etcd, VALUES)
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    exported = export(page, form)
    content = parse(exported)
    assert content["/app/binary"] == {"base64": encode(b"\x80\x00")}
    for key, value in VALUES.items():
        if b"bin" not in key:
            assert content[key.decode()] == value.decode()

    changed = {**VALUES, b"/app/word": b"false"}
    del changed[b"/app/none"]
    write(etcd, {b"/app/word": b"false"})
    call(etcd.url, "kv/deleterange", key=encode(b"/app/none"))
    choose_file(page, f"app.{form.lower()}", exported)
    page.get_by_text("1 key new, 1 key changed").wait_for()
    page.get_by_text("/app/word changed").click()
    page.get_by_text("- false").wait_for()
    page.get_by_role("button", name="Write 2 keys").click()
    page.get_by_text("2 keys written").wait_for()
    assert read(etcd, b"/app/") == VALUES
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("1 key restored, 1 key deleted").wait_for()
    assert read(etcd, b"/app/") == changed


def test_keys_with_a_lease_are_not_imported(etcd, page):
    lease = call(etcd.url, "lease/grant", TTL=500)["ID"]
    write(etcd, {b"/app/lock": b"host"}, lease=lease)
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    exported = export(page, "JSON")
    call(etcd.url, "lease/revoke", ID=lease)
    choose_file(page, "app.json", exported[:-3] + ',\n"/app/a": "it"}')
    page.get_by_text("1 key with a lease left out").wait_for()
    page.get_by_role("button", name="Write 1 key").click()
    page.get_by_text("1 key written").wait_for()
    assert read(etcd, b"/app/") == {b"/app/a": b"it"}


def test_unreadable_file_is_rejected_with_the_reason(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys/?all")
    for content, reason in (
        ("a: 1\n'a': 2", 'keys.yaml: line 2: "a" is in the file twice'),
        ("", "the file contains no keys"),
        ("a: " + "x" * MAX_FILE_BYTES, "The file is larger than 1.5 MiB"),
    ):
        choose_file(page, "keys.yaml", content)
        page.get_by_role("alert").get_by_text(reason).wait_for()
    assert read(etcd, b"a") == {}


def test_import_defaults_to_the_open_folder(etcd, page):
    write(etcd, {b"/qa/replicas": b"1", b"/prod/replicas": b"9"})
    page.goto(f"{etcd.url}/ui/#/keys//qa/")
    choose_file(page, "prod.yaml", "/prod/replicas: 2")
    page.get_by_text("/qa/replicas changed").wait_for()
    page.get_by_label("Then add this prefix").fill("/prod")
    assert page.get_by_role("button", name="Write").count() == 0
    page.get_by_role("button", name="Update preview").click()
    page.get_by_text("this writes 1 key outside /qa/").wait_for()
    choose_file(page, "application.yaml", "server:\n  port: 80")
    page.get_by_role("button", name="Write 1 key", exact=True).click()
    page.get_by_text("1 key written").wait_for()
    assert read(etcd, b"/qa/") == {b"/qa/replicas": b"1", b"/qa/server/port": b"80"}
    page.get_by_text("Compare with another folder").click()
    page.get_by_label("Other folder").fill("/prod")
    page.get_by_role("button", name="Compare").click()
    page.get_by_text("server/port only in /qa/").wait_for()
    page.get_by_text("replicas differs").click()
    page.get_by_text("+ 9").wait_for()
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("1 key deleted").wait_for()
    assert read(etcd, b"/qa/") == {b"/qa/replicas": b"1"}


def test_files_written_by_hand_and_by_pyetcdctl_are_imported(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys/?all")
    by_hand = "---\n/a/url: http://x:80 # comment\n\n'/a/it''s': 'it''s'\n"
    by_hand += "/a/text: |\n   1\n    2\n/a/no:\n"
    output = json.dumps({"kvs": [{"key": encode(b"/a/x"), "value": encode(b"\xff"), "lease": 0}]})
    for name, content, number in (
        ("keys", by_hand, "4 keys"),
        ("keys", output, "1 key"),
        ("keys.yaml", "{/b/host: db1, /b/port: 80}", "2 keys"),
    ):
        choose_file(page, name, content)
        page.get_by_role("button", name=f"Write {number}").click()
        page.get_by_text(f"{number} written").wait_for()
    assert read(etcd, b"/a/") == {
        b"/a/it's": b"it's",
        b"/a/no": b"",
        b"/a/text": b"1\n 2\n",
        b"/a/url": b"http://x:80",
        b"/a/x": b"\xff",
    }


def test_folder_is_copied_and_renamed_as_a_whole(etcd, page):
    values = {b"/app/%03d" % number: b"%d" % number for number in range(120)}
    write(etcd, values)
    write(etcd, {b"/used/007": b""})
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    for action, name, label, replaced in (
        ("copy", "/used/", "Copy 120 keys, replacing 1", {b"/used/007": b""}),
        ("rename", "/moved", "Rename 120 keys", {}),
    ):
        page.get_by_role("button", name="Copy or rename").click()
        page.get_by_label("New name").fill(name)
        page.get_by_role("button", name=f"Preview {action}").click()
        page.get_by_role("button", name=label, exact=True).click()
        undo = page.get_by_role("button", name="Undo")
        undo.wait_for()
        folder = name.rstrip("/").encode() + b"/"
        assert read(etcd, folder) == {
            key.replace(b"/app/", folder): value for key, value in values.items()
        }
        assert read(etcd, b"/app/") == (values if action == "copy" else {})
        undo.click()
        page.get_by_role("button", name="Redo").wait_for()
        assert (read(etcd, folder), read(etcd, b"/app/")) == (replaced, values)


def test_renamed_key_keeps_the_time_that_was_left(etcd, page):
    lease = call(etcd.url, "lease/grant", TTL=500)["ID"]
    write(etcd, {b"old": b"it"}, lease=lease)
    page.goto(f"{etcd.url}/ui/#/keys/old")
    page.get_by_role("button", name="Copy or rename").click()
    page.get_by_label("New name").fill("new")
    for button in ("Preview rename", "Rename 1 key", "Open the new key"):
        page.get_by_role("button", name=button).click()
    page.get_by_role("heading", name="new").wait_for()
    page.get_by_text("expires in 8 min").wait_for()
    assert (read(etcd, b"new"), read(etcd, b"old")) == ({b"new": b"it"}, {})


@pytest.mark.parametrize("action", ["copy", "rename"])
def test_folder_with_a_running_program_is_copied_without_its_lease(etcd, page, action):
    lease, other = (int(call(etcd.url, "lease/grant", TTL=500)["ID"]) for _ in range(2))
    lock = f"job/{lease:x}"
    for name in (lock, "token"):
        etcd.client.put(f"app/{name}", "new", lease=lease)
    etcd.client.put("app/web", "new")
    etcd.client.put("new/web", "old", lease=other)
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    page.get_by_role("button", name="Copy or rename").click()
    page.get_by_label("New name").fill("new/")
    page.get_by_role("button", name=f"Preview {action}").click()
    page.get_by_text("will get a new lease with the time that is left").wait_for()
    page.get_by_text("The new values will expire with that lease.").wait_for()
    page.get_by_role("button", name="replacing 1").click()
    page.get_by_role("button", name="Open the new folder").wait_for()
    leases = {kv.key: kv.lease for kv in etcd.client.get_prefix("").kvs}
    assert (leases[f"app/{lock}"], leases["new/web"]) == (lease, other)
    assert leases["new/token"] not in (0, lease, other)
    assert (f"new/{lock}" in leases, "app/web" in leases) == (False, action == "copy")
    etcd.advance(510)
    assert [kv.key for kv in etcd.client.get_prefix("").kvs] == ["app/web"] * (action == "copy")


def test_undoing_a_deletion_does_not_restore_a_lock(etcd, page):
    lease = int(call(etcd.url, "lease/grant", TTL=500)["ID"])
    for name in (f"job/{lease:x}", "web"):
        etcd.client.put(f"app/{name}", "", lease=lease)
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("1 key was not restored").wait_for()
    assert [kv.key for kv in etcd.client.get_prefix("").kvs] == ["app/web"]


def test_any_two_revisions_are_compared(etcd, page):
    for value in (b"red", b"green", b"blue"):
        write(etcd, {b"color": value})
    page.goto(f"{etcd.url}/ui/#/keys/color")
    page.locator("summary").first.click()
    changes = page.locator(".removed, .added")
    changes.get_by_text("green").wait_for()
    undo = page.get_by_role("button", name="Undo this change")
    undo.wait_for()
    page.get_by_label("Compared with").select_option(index=1)
    changes.get_by_text("red").wait_for()
    assert changes.all_inner_texts() == ["- red", "+ blue"]
    assert undo.count() == 0


def test_undo_restores_a_large_value_that_follows_small_ones(etcd, page):
    # Together, they exceed the limit for one request.
    values = {b"/app/%02d" % number: b"x" * 7000 for number in range(50)}
    values[b"/app/large"] = b"y" * 1_400_000
    write(etcd, values)
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("51 keys · ").wait_for()
    assert read(etcd, b"/app/") == values


def test_import_that_fails_halfway_can_be_undone(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys/?all")
    content = json.dumps({f"/app/{number:03}": "it" for number in range(150)})
    choose_file(page, "app.json", content)
    writes = []

    def refuse_second_write(route):
        is_write = '"MOD"' in route.request.post_data
        writes.extend([route] if is_write else [])
        if is_write and len(writes) == 2:
            route.fulfill(status=400, json={"message": "etcdserver: permission denied"})
        else:
            route.continue_()

    page.route("**/v3/kv/txn", refuse_second_write)
    page.get_by_role("button", name="Write 150 keys").click()
    page.get_by_text("You do not have permission to do this").wait_for()
    assert len(read(etcd, b"/app/")) == 100
    assert "may have been" not in page.get_by_text("100 of 150 keys written").inner_text()
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("100 keys deleted").wait_for()
    assert read(etcd, b"/app/") == {}


def test_import_whose_response_is_lost_is_not_reported_as_unwritten(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys/?all")
    choose_file(page, "app.json", json.dumps({f"/app/{number:03}": "it" for number in range(150)}))

    def lose_last_response(route):
        response = route.fetch()
        if len(read(etcd, b"/app/")) == 150:
            route.abort()
        else:
            route.fulfill(response=response)

    page.route("**/v3/kv/txn", lose_last_response)
    page.get_by_role("button", name="Write 150 keys").click()
    status = page.get_by_text("100 of 150 keys written").inner_text()
    assert "More may have been written, which Undo does not cover." in status


def test_rename_that_is_retried_on_another_member_can_be_undone(etcd, page):
    values = {b"/app/a": b"1", b"/app/b": b""}
    write(etcd, values)
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    page.get_by_role("button", name="Copy or rename").click()
    page.get_by_label("New name").fill("/new/")
    page.get_by_role("button", name="Preview rename").click()

    def send_twice(route):
        route.fetch()
        route.fulfill(response=route.fetch())

    page.route("**/v3/kv/txn", send_twice)
    page.get_by_role("button", name="Rename 2 keys").click()
    assert page.get_by_text("keys renamed to /new/.").inner_text() == "2 keys renamed to /new/."
    page.get_by_role("button", name="Undo").click()
    page.get_by_role("button", name="Redo").wait_for()
    assert (read(etcd, b"/app/"), read(etcd, b"/new/")) == (values, {})


@pytest.mark.parametrize("value", [b"theirs", b"mine"])
def test_import_skips_a_key_that_is_written_while_it_runs(etcd, page, value):
    page.goto(f"{etcd.url}/ui/#/keys/?all")
    choose_file(page, "app.json", json.dumps({"/app/a": "mine", "/app/b": "mine"}))
    button = page.get_by_role("button", name="Write 2 keys")
    button.wait_for()

    def write_first(route):
        if '"MOD"' in route.request.post_data and not read(etcd, b"/app/"):
            write(etcd, {b"/app/a": value})
        route.continue_()

    page.route("**/v3/kv/txn", write_first)
    button.click()
    page.get_by_text("1 of 2 keys written. 1 key left out").wait_for()
    page.get_by_role("button", name="Undo").click()
    page.get_by_role("button", name="Redo").wait_for()
    assert read(etcd, b"/app/") == {b"/app/a": value}


@pytest.mark.parametrize("is_redo", [False, True])
def test_rename_is_not_undone_for_a_key_whose_old_name_is_taken(etcd, page, is_redo):
    write(etcd, {b"/app/a": b"1", b"/app/b": b"2"})
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    page.get_by_role("button", name="Copy or rename").click()
    page.get_by_label("New name").fill("/new/")
    for button in ("Preview rename", "Rename 2 keys", *(["Undo"] if is_redo else [])):
        page.get_by_role("button", name=button).click()
    button = page.get_by_role("button", name="Redo" if is_redo else "Undo")
    button.wait_for()
    taken, kept = ("/new/", "/app/") if is_redo else ("/app/", "/new/")
    write(etcd, {f"{taken}a".encode(): b"default"})
    button.click()
    page.get_by_text("Incomplete: 2 keys left out").wait_for()
    page.get_by_text(f"{kept}a is left out: it has the value of {taken}a").wait_for()
    expected = {f"{taken}a": b"default", f"{taken}b": b"2", f"{kept}a": b"1"}
    assert {key.decode(): value for key, value in read(etcd, b"/").items()} == expected


def test_import_replaces_the_exported_folder_and_shows_warnings(etcd, page):
    write(etcd, {b"/env/b/cart/x": b"old"})
    page.goto(f"{etcd.url}/ui/#/keys//env/b/")
    for name, key, expected, is_guess in (
        ("env-a.json", "/env/a/cart/x", "/env/b/cart/x", False),
        ("qa (1).json", "/qa/db/y", "/env/b/db/y", False),
        ("renamed.json", "/env/a/cart/z", "/env/b/cart/z", True),
    ):
        choose_file(page, name, json.dumps({key: "new"}))
        page.get_by_text(expected).last.wait_for()
        page.get_by_role("button", name="Write 1 key").wait_for()
        assert page.get_by_text("this assumes that /env/b/ replaces /env/a/").count() == is_guess
    choose_file(page, ".env", "A=1\nA=2\n")
    page.get_by_text('Warning: line 2: "A" replaces its value').wait_for()


def test_hidden_values_leave_the_reason_for_a_rejected_file_readable(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    page.get_by_role("switch", name="Hide values").click()
    choose_file(page, "theme.yaml", "color: #ff0000")
    error = page.get_by_role("alert").filter(has_text="Cannot import").inner_text()
    assert "starts a comment" in error
    assert "ff0000" not in error


def test_import_names_stale_keys_and_prunes_them_all_or_nothing(etcd, page):
    spared = {b"/apple": b"x", b"/app/lock": b"x"}
    write(etcd, {b"/app/A": b"1", b"/app/OLD": b"1", b"/apple": b"x"})
    write(etcd, {b"/app/lock": b"x"}, lease=call(etcd.url, "lease/grant", TTL=500)["ID"])
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    choose_file(page, ".env.production", "A=2\n")
    page.get_by_text("Not in the file, but kept: /app/OLD.").wait_for()
    page.get_by_label("Then add this prefix").fill("/app")
    page.get_by_label("Delete the keys that the file lacks").check()
    button = page.get_by_role("button", name="Write 1 key, replacing 1, and delete 1 key")
    button.wait_for()
    write(etcd, {b"/app/OLD": b"2"})
    before = read(etcd, b"/app")
    button.click()
    page.get_by_text("Check the new preview").wait_for()
    assert read(etcd, b"/app") == before
    button.click()
    page.get_by_role("button", name="Undo").wait_for()
    assert read(etcd, b"/app") == {b"/app/A": b"2", **spared}
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("2 keys restored").wait_for()
    assert read(etcd, b"/app") == before


def test_pruning_needs_a_prefix_and_must_fit_one_transaction(etcd, page):
    write(etcd, {b"/app/old": b"1"})
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    choose_file(page, "app.toml", f"ports = {list(range(100))}")
    page.get_by_text("100 keys new").wait_for()
    page.get_by_label("Delete the keys that the file lacks").check()
    page.get_by_text("does not fit one transaction").wait_for()
    page.get_by_label("Then add this prefix").fill("")
    page.get_by_role("button", name="Update preview").click()
    page.get_by_text("open a folder or add a prefix").wait_for()
    assert page.get_by_role("button", name="Write").count() == 0


@pytest.mark.parametrize(("folder", "prefix"), [("/", "/"), ("?all", "/"), ("/app/", "//")])
def test_pruning_is_refused_for_a_prefix_of_only_slashes(etcd, page, folder, prefix):
    write(etcd, {b"/app/old": b"1", b"//old": b"1"})
    page.goto(f"{etcd.url}/ui/#/keys/{folder}")
    choose_file(page, "app.toml", "port = 80")
    page.get_by_text("1 key new").wait_for()
    page.get_by_label("Then add this prefix").fill(prefix)
    page.get_by_label("Delete the keys that the file lacks").check()
    page.get_by_text("a prefix other than /").wait_for()
    assert page.get_by_role("button", name="Write").count() == 0
    page.get_by_label("Then add this prefix").fill("/app")
    page.get_by_role("button", name="Update preview").click()
    page.get_by_role("button", name="Write 1 key, and delete 1 key").wait_for()


@pytest.mark.parametrize(
    ("name", "content", "expected"),
    [
        ("app-config.json", {"app/config/db/x": "1"}, ["app/qa/db/x"]),
        ("renamed.json", {"app/config/db/x": "1"}, ["app/qa/db/x"]),
        ("any.json", {"app/qa/x": "1"}, ["app/qa/x"]),
        ("any.json", {"db": {"x": "1"}}, ["app/qa/db/x"]),
        ("users.json", {"users": ["ann"]}, ["app/qa/users/0"]),
        ("any.json", {"app": {"x": "1"}}, ["app/qa/app/x"]),
    ],
)
def test_import_of_relative_names_stays_in_the_open_folder(etcd, page, name, content, expected):
    page.goto(f"{etcd.url}/ui/#/keys/app/qa/")
    choose_file(page, name, json.dumps(content))
    page.get_by_role("button", name="Write").click()
    page.get_by_role("button", name="Undo").wait_for()
    assert [kv.key for kv in etcd.client.get_prefix("").kvs] == expected


def test_import_asks_for_prefixes_if_only_some_keys_are_in_the_open_folder(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys//app/")
    choose_file(page, "keys.json", json.dumps({"/app/x": "1", "/db/x": "1"}))
    page.get_by_text("Only some of the names in this file begin with /app/").wait_for()
    assert page.get_by_role("button", name="Write").count() == 0
    page.get_by_role("button", name="Update preview").click()
    page.get_by_text("this writes 1 key outside /app/").wait_for()


def test_list_replaces_the_stored_one_in_one_transaction(etcd, page):
    write(etcd, {b"c/users/0/name": b"ann", b"c/users/0/admin": b"true", b"c/users/1/name": b"bob"})
    write(etcd, {b"c/users.txt": b"kept", b"c/hosts": b"[]"})
    page.goto(f"{etcd.url}/ui/#/keys/c/")
    # These keys fill most of the first transaction.
    settings = {f"a{number}": "" for number in range(99)}
    settings |= {"users": [{"name": "bob"}], "hosts": ["x"]}
    choose_file(page, "any.json", json.dumps(settings))
    page.get_by_role("button", name="Write 101 keys, replacing 1, and delete 3 keys").click()
    page.get_by_text("104 keys written or deleted.").wait_for()
    assert read(etcd, b"c/u") == {b"c/users/0/name": b"bob", b"c/users.txt": b"kept"}
    assert read(etcd, b"c/h") == {b"c/hosts/0": b"x"}
    revision = etcd.client.get("c/users/0/name").mod_revision
    assert len(etcd.client.get_prefix("c/users/", revision=revision - 1).kvs) == 3


def test_list_beyond_one_transaction_can_be_created_but_not_replaced(etcd, page):
    page.goto(f"{etcd.url}/ui/#/keys/c/")
    choose_file(page, "any.json", json.dumps({"hosts": ["old"] * 150}))
    page.get_by_role("button", name="Write 150 keys").click()
    page.get_by_text("150 keys written.").wait_for()
    revisions = [kv.mod_revision for kv in etcd.client.get_prefix("c/hosts/").kvs]
    assert min(revisions) < revisions[0] == max(revisions)
    choose_file(page, "any.json", json.dumps({"hosts": ["new"] * 150}))
    page.get_by_text("The list c/hosts does not fit one transaction").wait_for()
