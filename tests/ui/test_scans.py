"""Search results, deleted keys and folder sizes follow the store, at a limited cost."""

import pytest

pytestmark = [pytest.mark.slow, pytest.mark.extended]

# Returns the seconds, in virtual time, at which scans with the given durations start.
SCAN_STARTS = """async ([durations, hiddenUntil]) => {
    const { followScan } = await import("/ui/follow.js");
    let now = 0;
    performance.now = () => now;
    window.setTimeout = (wake, milliseconds) => wake(now += milliseconds);
    const hidden = { get: () => now < hiddenUntil * 1000, configurable: true };
    Object.defineProperty(document, "hidden", hidden);
    const [starts, leave] = [[], new AbortController()];
    const read = () => {
        starts.push(now / 1000);
        now += durations.shift() * 1000;
        if (!durations.length) leave.abort();
    };
    await followScan({}, { read, draw: () => {}, signal: leave.signal });
    return starts;
}"""


@pytest.fixture
def page(page):
    """A page on which scans seem to take no time, however busy the machine is."""
    page.add_init_script("performance.now = () => 1")
    return page


def await_polls(page):
    """Wait for long enough that a scan would have been repeated."""
    for _ in range(3):
        page.wait_for_event("response", lambda response: "/v2/keys" in response.url)


def test_search_and_sizes_fill_and_empty(etcd, page, tmp_path):
    page.goto(f"{etcd.url}/ui/#/keys/app/?search=red?values")

    def expect(*texts):
        for text in texts:
            page.get_by_text(text).wait_for()

    expect("No key contains", "There are no keys here")
    for value in ("dark red", "light red"):
        etcd.client.put("app/color", value)
        page.get_by_role("listbox").get_by_text(value).wait_for()
        expect("1 key with", "1 key · ")
    page.get_by_role("button", name="Export").wait_for()
    page.screenshot(path=tmp_path / "search.png")
    etcd.client.delete("app/color")
    expect("No key contains", "There are no keys here")
    assert not page.get_by_role("button", name="Export").count()


def test_deleted_keys_fill_and_empty_but_not_under_the_pointer(etcd, page, tmp_path):
    page.goto(f"{etcd.url}/ui/#/keys/?deleted=")
    empty = page.get_by_text("There are no deleted keys")
    empty.wait_for()
    etcd.client.put("color", "red")
    etcd.client.delete("color")
    page.get_by_role("button", name="Restore").hover()
    page.screenshot(path=tmp_path / "deleted.png")
    etcd.client.put("color", "blue")
    await_polls(page)
    assert not empty.count()
    page.mouse.move(0, 0)
    empty.wait_for()


def test_refresh_keeps_the_position_in_the_results_and_the_undo_button(etcd, page):
    for number in range(100, 150):
        etcd.client.put(f"app/{number}", "")
    page.goto(f"{etcd.url}/ui/#/keys/app/?search=app")
    page.get_by_text("50 keys with").wait_for()
    page.get_by_role("listbox").press("End")
    etcd.client.put("app/150", "")
    page.get_by_text("51 keys with").wait_for()
    assert page.locator(".list:focus .active").inner_text() == "app/149"
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_role("dialog").get_by_role("button", name="Delete").click()
    await_polls(page)
    page.get_by_role("button", name="Undo").click()
    page.get_by_text("51 keys · ").wait_for()


def test_scans_are_rare_while_they_are_slow_and_stop_in_a_hidden_tab(etcd, page):
    page.goto(f"{etcd.url}/version")
    assert page.evaluate(SCAN_STARTS, [[2, 2, 2, 0, 0], 0]) == [0, 3, 205, 407, 408]
    assert page.evaluate(SCAN_STARTS, [[0, 5, 0], 0]) == [0, 1, 7]
    assert page.evaluate(SCAN_STARTS, [[0, 0, 0], 60]) == [0, 60, 61]
