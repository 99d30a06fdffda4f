"""The frame around the views."""

import pytest

from tests.ui.actions import stop_timers

pytestmark = pytest.mark.slow


def test_each_link_shows_a_view_that_fits_a_phone_screen(etcd, page):
    page.set_viewport_size({"width": 360, "height": 640})
    page.goto(etcd.url)
    links = page.get_by_role("navigation").get_by_role("link")
    links.nth(6).wait_for()  # One link appears only once the permissions are known.
    assert links.count() == 7
    for link in links.all():
        link.click()
        page.locator(f"main .{link.inner_text().lower()}").wait_for()
        assert link.get_attribute("aria-current") == "page"
        assert page.evaluate("document.documentElement.scrollWidth") == 360


def test_keyboard_shortcuts_search_edit_and_show_help(etcd, page):
    etcd.client.put("/app/color", "red")
    page.goto(etcd.url)
    page.get_by_role("heading", name="Cluster").wait_for()
    page.keyboard.press("?")
    page.get_by_role("dialog").get_by_text("Search the keys").wait_for()
    page.keyboard.press("Escape")
    page.keyboard.press("/")
    page.locator("input[type=search]:focus").wait_for()
    # A slash in the search is text.
    page.keyboard.type("/colo")
    page.get_by_role("option", name="/app/color").wait_for()
    # Results that arrive after Enter keep the focus.
    page.keyboard.type("r")
    page.keyboard.press("Enter")
    page.get_by_text("1 key with “/color”").wait_for()
    page.keyboard.press("Enter")
    page.get_by_role("button", name="Edit").wait_for()
    page.keyboard.press("e")
    page.get_by_label("Value", exact=True).fill("blue")
    page.keyboard.press("Control+s")
    page.get_by_role("button", name="Edit").wait_for()
    assert etcd.client.get("/app/color").value == b"blue"


def test_shortcut_works_right_after_a_dialog_has_closed(etcd, page):
    """The browser leaves the focus in a closed dialog until it draws the next frame."""
    page.goto(etcd.url)
    page.get_by_role("heading", name="Cluster").wait_for()
    page.keyboard.press("?")
    page.get_by_role("dialog").evaluate("""(dialog) => {
        dialog.close();
        const slash = new KeyboardEvent("keydown", { key: "/", bubbles: true });
        document.activeElement.dispatchEvent(slash);
    }""")
    assert page.evaluate("location.hash") == "#/keys"


def test_editor_for_a_new_key_opens_while_the_view_is_loading(etcd, page):
    etcd.client.put("color", "red")
    page.goto(etcd.url)
    page.get_by_role("heading", name="Cluster").wait_for()
    page.keyboard.press("n")
    page.get_by_role("treeitem", name="color").wait_for()
    assert page.get_by_role("heading", name="New key").is_visible()


def search_while_loading(etcd, page):
    """Find the key `color`, and return the held request that the view is still waiting for."""
    etcd.client.put("color", "red")
    held = []
    page.route("**/v2/keys**", lambda route: held.append(route))
    # Otherwise, the held request would time out, and the view would finish loading.
    stop_timers(page)
    page.goto(f"{etcd.url}/ui/#/keys")
    page.get_by_role("searchbox").fill("col")
    page.clock.run_for(1000)
    page.get_by_role("option", name="color").wait_for()
    (route,) = held
    return route


def test_search_result_opens_while_the_view_is_loading(etcd, page):
    route = search_while_loading(etcd, page)
    page.get_by_role("option", name="color").click()
    route.continue_()
    page.get_by_role("button", name="Edit").wait_for()
    assert page.locator("pre.value").inner_text() == "red"


def test_search_is_cleared_while_the_view_is_loading(etcd, page):
    route = search_while_loading(etcd, page)
    page.get_by_role("searchbox").fill("")
    page.clock.run_for(1000)
    assert not page.get_by_role("option", name="color").is_visible()
    route.continue_()
    page.get_by_role("treeitem", name="color").wait_for()


def test_leaving_a_view_while_it_loads_does_not_change_the_url(etcd, page):
    search_while_loading(etcd, page)
    page.get_by_role("option", name="color").click()
    page.get_by_role("navigation").get_by_role("link", name="Cluster").click()
    page.get_by_role("heading", name="Cluster").wait_for()
    page.clock.run_for(1000)
    assert page.evaluate("location.hash") == "#/cluster"


@pytest.mark.parametrize("is_secure", [True, False])
def test_key_link_and_value_are_copied(etcd, context, page, is_secure):
    etcd.client.put("/app/ü", '{"port":80}')
    context.grant_permissions(["clipboard-read", "clipboard-write"])
    read = "navigator.clipboard.readText()"
    if not is_secure:
        # As on pages of other machines without TLS
        page.add_init_script("navigator.clipboard.writeText = undefined")
    # Otherwise, "Copied" could disappear before the test sees it.
    stop_timers(page)
    page.goto(f"{etcd.url}/ui/#/keys?search=ü")
    page.get_by_role("option", name="/app/ü").click()
    for label, expected in (("value", '{"port":80}'), ("name", "/app/ü"), ("link", None)):
        page.get_by_role("button", name=f"Copy {label}").click()
        page.get_by_role("button", name="Copied").wait_for()
        assert page.evaluate(read) == (expected or page.url)
        page.clock.run_for(1500)
        page.get_by_role("button", name=f"Copy {label}").wait_for()
