"""A view that is incomplete or stale says so."""

import pytest

from pyetcd.testing.gateway import call
from tests.ui.actions import expect_texts
from tests.ui.keys import put, put_together

pytestmark = pytest.mark.slow


def open_watch(page, member) -> None:
    page.goto(f"{member.url}/ui/#/watch")
    page.get_by_text("Waiting for changes").wait_for()


def test_watch_reports_changes_that_were_compacted_before_they_arrived(etcd, page):
    open_watch(page, etcd)
    page.route("**/v3/{watch,kv/range}", lambda route: route.abort())
    etcd.kill()
    etcd.start()
    for name in "abc":
        put(etcd, name)
    revision = call(etcd.url, "kv/range", key="YQ==")["header"]["revision"]
    call(etcd.url, "kv/compaction", revision=revision)
    page.unroute_all()
    page.get_by_text(f"Changes before revision {revision} may be missing").wait_for()
    expect_texts(page, ".changes a", ["c"])


def test_watch_keeps_what_its_filter_hides_and_says_what_it_drops(etcd, page):
    open_watch(page, etcd)
    search = page.get_by_label("Key or value contains")
    search.fill("österreich")
    put(etcd, "hidden")
    put(etcd, "Österreich")
    expect_texts(page, ".changes a", ["Österreich"])
    search.fill("")
    expect_texts(page, ".changes a", ["Österreich", "hidden"])
    for letter in "ab":
        put_together(etcd, {f"{letter}{number}": "" for number in range(100)})
    page.get_by_text("202 changes since this watch started. Only the newest 200").wait_for()
    search.fill("hidden")
    page.get_by_text("0 changes, and maybe older ones").wait_for()


def test_watch_reports_a_member_that_hangs_and_resumes_afterwards(etcd, page):
    open_watch(page, etcd)
    etcd.pause()
    try:
        page.get_by_text("No member responded in time").wait_for()
    finally:
        etcd.resume()
    put(etcd, "after")
    expect_texts(page, ".changes a", ["after"])


def test_watch_reconnects_if_only_its_stream_is_stuck(etcd, page):
    page.add_init_script(
        """const original = fetch;
        window.fetch = async (url, options) => {
            if (!url.endsWith("/v3/watch")) return original(url, options);
            window.fetch = original;
            const created = '{"result": {"header": {"revision": "%d"}, "created": true}}\\n';
            const start = (stream) => stream.enqueue(new TextEncoder().encode(created));
            return new Response(new ReadableStream({ start }));
        };""".replace("%d", str(etcd.client.put("before", "")))
    )
    open_watch(page, etcd)
    put(etcd, "after")
    expect_texts(page, ".changes a", ["after"])


def test_watch_follows_a_member_whose_revision_has_gone_back(etcd, page):
    def ahead(route):
        """Imitate the member that this one replaces."""
        created = '{"result": {"header": {"revision": "999999999"}, "created": true}}\n'
        route.fulfill(body=created)

    page.route("**/v3/watch", ahead, times=1)
    open_watch(page, etcd)
    page.get_by_text("The member has gone back to revision").wait_for()
    put(etcd, "after")
    expect_texts(page, ".changes a", ["after"])


@pytest.mark.parametrize("view", ["locks", "watch"])
def test_view_warns_while_its_member_has_no_quorum(etcd, page, view):
    page.route("**/readyz/*", lambda route: route.fulfill(status=503))  # an imitation
    page.goto(f"{etcd.url}/ui/#/{view}")
    page.get_by_text("may be out of date").wait_for()


def test_playground_blames_the_right_members_and_can_start_them_all_again(local_cluster, page):
    page.goto(f"http://127.0.0.1:{local_cluster.ports[0] - 1}/")
    page.locator("article.leader").wait_for()
    for action in ("Pause infra1", "Isolate infra0"):
        page.get_by_role("button", name=action).press("Enter")
    for state in ("paused", "isolated"):
        page.get_by_text(f"It was {state}. Click Start").wait_for()
    assert page.evaluate("document.activeElement.ariaLabel") == "Start infra0"
    for name in ("infra0", "infra1", "infra2"):
        page.evaluate("(name) => fetch(`/members/${name}/kill`, {method: 'POST'})", name)
    page.reload()
    page.get_by_role("button", name="Start infra1").click()
    page.get_by_role("button", name="Kill infra1").wait_for()
