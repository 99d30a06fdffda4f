"""The state of an application's workers above its settings, in a browser."""

import json

import pytest

from pyetcd.testing.gateway import call, enable_auth
from scripts.harness.processes import wait_for
from tests.ui.actions import expect_texts, log_in
from tests.ui.keys import delete, encode, put, put_together

pytestmark = pytest.mark.slow

LINES = ".workers p"
DISCOUNT = {"name": "discount", "kind": "float_parsing"}


def report(etcd, reports, folder="shop/config.workers/"):
    """Write reports by worker name, and return their lease."""
    lease = call(etcd.url, "lease/grant", TTL=500)["ID"]
    values = {
        f"{folder}{name}:token": content if isinstance(content, bytes) else json.dumps(content)
        for name, content in reports.items()
    }
    put_together(etcd, values, lease=lease)
    return lease


def write_settings(etcd):
    """Write three settings, and return the report of a worker that uses them."""
    put_together(etcd, {"shop/config/db/host": "db", "shop/config/db/port": "5432"})
    return {"revision": etcd.client.put("shop/config/discount", "0.1"), "keys": 3}


def test_state_follows_changes_rejections_and_deletions(etcd, page):
    used = write_settings(etcd)
    old = used["revision"]
    report(etcd, {"a:1": used, "b:2": used | {"unknown": 1}, "c:3": used})
    put(etcd, "shop/config.workers/no:lease:token", json.dumps(used))
    page.goto(f"{etcd.url}/ui/#/keys/shop/config/")
    expect_texts(page, ".workers[data-state=accepted] p", [f"3 of 3 workers use revision {old}"])

    new = etcd.client.put("shop/config/discount", "10%")
    fields = [DISCOUNT, {"name": "db", "kind": "model_type"}, {"name": "disc", "kind": "missing"}]
    rejected = {"revision": new, "keys": 3, "error": "E", "fields": fields, "more_fields": 3}
    report(etcd, dict.fromkeys(["a:1", "b:2"], used | {"rejected": rejected}))
    reasons = "discount (float_parsing), db (model_type), disc (missing) and 3 more"
    expect_texts(
        page,
        ".workers[data-state=rejected] p",
        [
            f"0 of 3 workers use revision {new}",
            f"2 workers rejected it: {reasons}",
            f"a:1, b:2 still use revision {old}",
            "1 worker has not received it yet",
            f"c:3 still uses revision {old}",
        ],
    )
    kinds = ["model_type", "model_type", "float_parsing"]
    expect_texts(page, "tr.rejected .problem", [f"rejected: {kind}" for kind in kinds])

    # A deletion lowers the highest revision, so only the number of keys tells who has seen it.
    delete(etcd, "shop/config/discount")
    report(etcd, {"c:3": {"revision": new + 2, "keys": 2}})
    lines = [
        f"1 of 3 workers use revision {new + 2}",
        "2 workers have not received it yet",
        f"a:1, b:2 still use revision {old}",
    ]
    expect_texts(page, ".workers[data-state=waiting] p", lines)
    expect_texts(page, "tr.rejected", [])  # The table is drawn after a request of its own.

    # This revision is from before a restore.
    report(etcd, {"c:3": {"revision": new + 1000, "keys": 2}})
    page.get_by_text("3 workers have not received it yet").wait_for()


def test_subfolder_shows_many_workers_in_groups_until_their_lease_is_revoked(etcd, page):
    used = write_settings(etcd)
    revision = used["revision"]
    rejecting = {"revision": 1, "keys": 0, "rejected": used | {"error": "KeyError", "fields": []}}
    # A worker is behind for as long as it reports an outdated rejection.
    behind = used | {"rejected": {"revision": revision, "keys": 4, "fields": [DISCOUNT]}}
    names = [f"web:{number}" for number in range(100, 200)]
    lease = report(etcd, {"ok:1": used, "late:1": behind} | dict.fromkeys(names, rejecting))
    page.goto(f"{etcd.url}/ui/#/keys/shop/config/db/")
    lines = [
        f"1 of 102 workers use revision {revision} of shop/config/",
        "100 workers rejected it: KeyError",
        f"{', '.join(names[:6])} and 94 more still use revision 1",
        "1 worker has not received it yet",
        f"late:1 still uses revision {revision}",
    ]
    expect_texts(page, LINES, lines)
    page.get_by_role("button", name="94 more").click()
    page.get_by_text(f"{', '.join(names)} still use").wait_for()
    call(etcd.url, "lease/revoke", ID=lease)
    expect_texts(page, LINES, [])


def test_reports_are_untrusted(etcd, page):
    used = write_settings(etcd)
    wrong_parts = [{"fields": 1}, {"fields": [None]}, {"error": {}}, {"more_fields": "x"}]
    unreadable = [b"", b"\xff", None, [], {"revision": "9", "keys": 3}, used | {"rejected": 1}]
    unreadable += [used | {"rejected": used | part} for part in wrong_parts]
    markup = "<img src=x>"
    rejected = used | {"fields": [{"name": markup, "kind": f"\u202e{markup}"}]}
    reports = {f"w:{number}": content for number, content in enumerate(unreadable)}
    report(etcd, reports | {markup: used | {"rejected": rejected}})
    page.goto(f"{etcd.url}/ui/#/keys/shop/config/")
    expect_texts(
        page,
        ".workers li > :first-child",
        [
            f"1 worker rejected it: {markup} (\\u{{202e}}{markup})",
            "10 workers have unreadable reports",
        ],
    )
    assert not page.locator("img").count()


@pytest.mark.parametrize("is_forbidden", [False, True])
def test_folder_without_readable_reports_pays_nothing_and_shows_no_error(etcd, page, is_forbidden):
    used = write_settings(etcd)
    report(etcd, {"a:1": used}, "shop/config.workers/" if is_forbidden else "shop/other.workers/")
    if is_forbidden:
        call(etcd.url, "auth/user/add", name="ann", password="pw")
        call(etcd.url, "auth/role/add", name="r")
        call(etcd.url, "auth/user/grant", user="ann", role="r")
        permission = {"key": encode("shop/config/"), "range_end": encode("shop/config0")}
        call(etcd.url, "auth/role/grant", name="r", perm=permission)
        enable_auth(etcd.url, "pw")
    responses = []
    page.on("response", lambda response: responses.append(response))
    page.goto(f"{etcd.url}/ui/#/keys/shop/config/")
    if is_forbidden:
        log_in(page, "ann", "pw")
    page.get_by_role("table").get_by_text("5432").wait_for()
    page.get_by_text("Recent changes").wait_for()
    assert not page.locator(".workers, .error:visible").count()
    assert page.get_by_role("button", name="Revert to before").count() == 2 * (not is_forbidden)
    assert 403 not in [response.status for response in responses]
    assert not any("sort_target" in (response.request.post_data or "") for response in responses)
    if is_forbidden:
        page.goto(f"{etcd.url}/ui/#/keys/shop/config.workers/")
        page.get_by_text("Permission denied: this folder has no keys that you may read").wait_for()


def parse_discount(keys):
    return float(keys["discount"])


def test_typo_that_is_saved_on_the_page_of_a_key_shows_all_its_workers(etcd, page):
    write_settings(etcd)
    inner = etcd.client.settings("shop/config/", parse_discount, report=True)
    with inner, etcd.client.settings("shop/", dict, report=True):
        page.goto(f"{etcd.url}/ui/#/keys/shop/config/discount")
        page.locator(".workers[data-state=accepted]").nth(1).wait_for()
        page.get_by_role("button", name="Edit").click()
        page.locator("textarea").fill("3 weeks")
        page.get_by_role("button", name="Save").click()
        page.locator(".workers[data-state=rejected]", has_text="of shop/config/").wait_for()
        page.locator(".workers[data-state=accepted]", has_text="of shop/").wait_for()


def test_change_of_an_outer_folder_shows_the_workers_that_it_affects(etcd, page):
    report(etcd, {"a:1": write_settings(etcd)}, "other.workers/")
    etcd.client.put("draft/config/discount", "3 weeks")
    with etcd.client.settings("shop/config/", parse_discount, report=True):
        wait_for(lambda: etcd.client.get_prefix("shop/config.workers/").kvs, 20, "a report")
        page.goto(f"{etcd.url}/ui/#/keys/draft/")
        page.get_by_role("button", name="Copy or rename").click()
        page.get_by_label("New name").fill("shop/")
        page.get_by_role("button", name="Preview copy").click()
        page.get_by_role("button", name="Copy 1 key").click()
        page.locator(".workers[data-state=rejected]", has_text="of shop/config/").wait_for()
        page.get_by_role("button", name="Undo").click()
        page.locator(".workers[data-state=accepted]").wait_for()
        assert page.locator(".workers").count() == 1


def test_revert_of_an_outer_folder_shows_the_workers_inside_it(etcd, page):
    etcd.client.put("shop/name", "Teapots")
    etcd.client.put("shop/config/discount", "3 weeks")
    revision = etcd.client.put("shop/config/discount", "0.1")
    with etcd.client.settings("shop/config/", parse_discount, report=True):
        wait_for(lambda: etcd.client.get_prefix("shop/config.workers/").kvs, 20, "a report")
        page.goto(f"{etcd.url}/ui/#/keys/shop/")
        page.get_by_role("table", name="Values").wait_for()
        request = {"key": encode("shop/"), "range_end": encode("shop0"), "revision": revision - 1}
        revert = "async body => (await import('./api.js')).call('/v3/history/revert', body)"
        page.evaluate(revert, request)
        page.locator(".workers[data-state=rejected]", has_text="of shop/config/").wait_for()
