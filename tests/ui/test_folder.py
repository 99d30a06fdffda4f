"""A folder's values and recent changes, and the short values in other lists, in a browser."""

import json
import re
from urllib.request import Request, urlopen

import pytest

from tests.ui.actions import choose_file, expect_texts
from tests.ui.keys import delete, get, put, put_together

pytestmark = pytest.mark.slow

NAMES = "table.values tbody th"
VALUES = "table.values tbody td:nth-child(2)"


def test_folder_lists_its_values_on_one_line_each_and_follows_changes(etcd, page):
    shown = {
        "binary": (b"\x80" * 2048, "binary, 2 kB"),
        "db/port": ("5432", "5432"),
        "empty": ("", "(empty)"),
        "json": ('{\n  "a": [\n    1\n  ]\n}', '{ "a": [ 1 ] }'),
        "lines": ("a: 1\nb: 2\n", "a: 1↵b: 2↵"),
        # The member cuts this value in the middle of a character.
        "long": ("x" + "€" * 100, "x" + "€" * 39 + "…"),
        "markup": ("<img src=x>", "<img src=x>"),
        "space": ("true ", "true␣"),
    }
    put_together(etcd, {f"app/{name}": value for name, (value, _) in shown.items()})
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    expect_texts(page, NAMES, list(shown))
    expect_texts(page, VALUES, [text for _, text in shown.values()])
    expect_texts(page, "table.values tbody td:last-child", [re.compile(r"\d\d:\d\d:\d\d")] * 8)
    delete(etcd, "app/e", "app/z")
    put(etcd, "app/db/port", "6432")
    expect_texts(page, VALUES, ["binary, 2 kB", "6432"])
    page.get_by_role("button", name="Show sizes").click()
    expect_texts(page, ".usage button", ["binary", "db/"])
    page.get_by_role("button", name="Show values").click()
    page.get_by_role("table").get_by_role("button", name="db/port").click()
    page.get_by_role("heading", name="app/db/port").wait_for()


def test_large_folder_and_large_values_are_read_in_part(etcd, page):
    for start in range(0, 300, 100):
        put_together(etcd, {f"app/k{number:03}": "" for number in range(start, start + 100)})
    put_together(etcd, {f"app/db/{number}": "" for number in range(10)})
    for letter in "ab":
        put(etcd, "app/huge", letter * 1_000_000)
    sizes = []
    page.on("requestfinished", lambda request: sizes.append(request.sizes()["responseBodySize"]))
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    names = ["db/", "huge", *(f"k{number:03}" for number in range(300))]
    for count in (30, 230, 302):
        if count > 30:
            page.get_by_role("button", name="Show more keys").click()
        expect_texts(page, NAMES, names[:count])
    expect_texts(page, f"{VALUES} >> nth=0", ["10 keys"])
    # An import that fills a whole response does not hide the revisions before it.
    notes = ["and 2 more", "and many more keys", "and many more keys"]
    expect_texts(page, ".recent li > small", notes)
    page.get_by_role("button", name="Show older changes").click()
    expect_texts(page, ".recent li > small", [*notes, notes[-1]])
    assert 0 < max(sizes) < 100_000


def test_revert_starts_from_a_recent_change(etcd, page):
    put_together(etcd, {"app/price": "10", "app/old": "x"})
    put(etcd, "app/price", "0")
    put(etcd, "other", "y")
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    earlier = ["price 10→0", "old newx", "price new10"]
    expect_texts(page, ".recent .changed", earlier)
    delete(etcd, "app/old")
    expect_texts(page, ".recent .changed", ["old deletedx", *earlier])
    page.get_by_role("button", name="Revert to before").nth(1).click()
    expect_texts(page, ".reverting .previews", ["x", "0→10"])
    assert get(etcd, "app/price") == "0"
    page.get_by_role("button", name="Restore 2 keys").click()
    expect_texts(page, VALUES, ["x", "10"])
    page.get_by_role("button", name="Undo").click()
    expect_texts(page, VALUES, ["0"])


def test_polls_search_only_the_new_part_of_the_history(etcd, page):
    revision = etcd.client.put("app/a", "1")
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    expect_texts(page, ".recent ins", ["1"])
    with page.expect_request("**/v3/history/changes") as poll:
        put(etcd, "other")
    assert int(poll.value.post_data_json["min_revision"]) == revision + 1


def test_history_and_import_preview_show_where_long_values_differ(etcd, page):
    old, new, newest = ("é" * 301 + f"size={size}" for size in (8, 16, 32))
    put(etcd, "app/db", old)
    put(etcd, "app/db", new)
    start = "…" + "é" * 7 + "size="
    page.goto(f"{etcd.url}/ui/#/keys/app/db")
    expect_texts(page, "summary .previews", [f"{start}8→{start}16", "é" * 60 + "…"])
    page.goto(f"{etcd.url}/ui/#/keys/app/")
    choose_file(page, "app.json", json.dumps({"db": newest, "port": 80}))
    expect_texts(page, "summary .previews", [f"{start}16→{start}32", "80"])


def test_v2_folder_lists_its_values(etcd, page):
    for name in ("app/db/port", "app/host"):
        urlopen(Request(f"{etcd.url}/v2/keys/{name}", b"value=it", method="PUT")).close()
    page.goto(f"{etcd.url}/ui/#/keys/?v2/app/")
    expect_texts(page, NAMES, ["db/", "host"])
    expect_texts(page, VALUES, ["", "it"])
