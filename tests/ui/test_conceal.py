"""The switch that hides values, in a browser."""

import pytest

from pyetcd.testing.gateway import call
from tests.ui.actions import choose_file
from tests.ui.keys import put, put_together

pytestmark = pytest.mark.slow

# Returns all that can appear on the screen, including tooltips and the tab's title.
ON_SCREEN = """() => [
    document.title,
    document.body.innerText,
    ...[...document.querySelectorAll("[title]")].map((element) => element.title),
    ...[...document.querySelectorAll("textarea")]
        .filter((area) => getComputedStyle(area).webkitTextSecurity === "none")
        .map((area) => area.value),
].join()"""


def switch(page):
    return page.get_by_role("switch", name="Hide values")


def test_switch_hides_values_in_every_view(etcd, page):
    def check(*selectors):
        for selector in selectors:
            page.locator(selector, has_text="hunter").first.wait_for()
        assert "hunter" in page.evaluate(ON_SCREEN)
        switch(page).click()
        assert "hunter" not in page.evaluate(ON_SCREEN)
        switch(page).click()

    def go(path):
        page.goto(f"{etcd.url}/ui/#/{path}")

    go("watch/")
    page.get_by_text("Waiting for changes").wait_for()
    for number in (1, 2):
        put(etcd, "app/password", f"hunter{number}\nline")
    put(etcd, "app/binary", b"\xffhunter")
    lease = call(etcd.url, "lease/grant", TTL=500)["ID"]
    put_together(etcd, {f"job/{int(lease):x}": "hunter3"}, lease=lease)
    check(".changes ins", ".changes li:has-text('job/')")
    go("locks")
    check(".items")
    go("keys/app/binary")
    check("pre.hex")

    go("keys/app/password?search=ter2?values")
    page.locator("summary").first.click()
    check(".excerpt", "pre.value", "summary", ".diff")
    page.get_by_role("button", name="Edit").click()
    put(etcd, "app/password", "hunter4\nline")
    page.get_by_label("Value", exact=True).fill("hunter5\nline")
    check()
    page.get_by_role("button", name="Save").click()
    check(".conflict")
    page.get_by_role("button", name="Keep the cluster's version").click()

    go("keys/app/")
    page.get_by_role("button", name="Revert to before").first.click()
    choose_file(page, "app.yaml", "password: hunter6")
    check("table", ".recent ol", ".reverting", "summary:has-text('hunter6')")
    choose_file(page, "app.yaml", "password: !hunter")
    check("[role=alert]")


def test_switch_applies_to_other_tabs_and_is_remembered_on_other_ports(etcd, etcd_factory, context):
    first, second = context.new_page(), context.new_page()
    for page in (first, second):
        page.goto(f"{etcd.url}/ui/#/keys")
    other_url = etcd_factory().url
    for is_on in (True, False):
        switch(first).click()
        second.get_by_role("switch", checked=is_on).wait_for()
        later = context.new_page()
        later.goto(f"{other_url}/ui/#/keys")
        later.get_by_role("heading", name="Keys").wait_for()
        assert switch(later).is_checked() == is_on
        later.close()
