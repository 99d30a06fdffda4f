"""The site that `make site` has built, in a real browser."""

import functools
import threading
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from tests.ui.conftest import browser, context, page  # noqa: F401 (fixtures)

if TYPE_CHECKING:
    from playwright.sync_api import Page

SITE = Path(__file__).parents[2] / "build" / "site"
# Each query, and the section that must be the first result
BEST = {
    "--data-dir": "configuration.html#--data-dir",
    "--initial-cluster": "configuration.html#--initial-cluster",
    "--initial-cluster-state=auto": "configuration.html#--initial-cluster-state",
    "-election-timeout": "configuration.html#--election-timeout",
    "--if-backups-exist": "configuration.html#--if-backups-exist",
    "--peer-key-file": "configuration.html#--peer-key-file",
    "--unsafe-no-fsync": "configuration.html#ignored-flags",
    "--write-out": "pyetcdctl.html#--write-out",
    "pagination": "python-client.html#paginate-a-range",
    "add member": "members.html#add-a-member",
}

pytestmark = [pytest.mark.slow, pytest.mark.timeout(240)]


@pytest.fixture(scope="module")
def site() -> Iterator[str]:
    """Serve the site, and return its URL."""
    if not SITE.exists():
        pytest.skip("needs the site: make site")
    handler = functools.partial(SimpleHTTPRequestHandler, directory=str(SITE))
    with ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_search_leads_to_the_section_that_was_asked_for(site: str, page: "Page") -> None:  # noqa: F811
    page.goto(f"{site}/index.html")
    box = page.get_by_role("textbox", name="Search")
    status = page.locator(".md-search-result__meta")
    box.click()
    found = {}
    for query in BEST:
        for text, shown in ("", "Type to start"), (query, "matching"):
            box.fill(text)
            box.press("End")  # The theme reacts to keys, not to input events.
            status.get_by_text(shown).wait_for()
        assert "No matching" not in status.inner_text(), query
        link = page.locator(".md-search-result__item > a[href*='#']").first.get_attribute("href")
        assert link is not None
        found[query] = f"{link.partition('?')[0].rpartition('/')[2]}#{link.partition('#')[2]}"
    assert found == BEST


def test_link_to_a_flag_shows_its_whole_description_on_a_phone(site: str, page: "Page") -> None:  # noqa: F811
    page.set_viewport_size({"width": 375, "height": 667})
    page.goto(f"{site}/configuration.html#--snapshot-count")
    description = page.locator(":target + p")
    assert description.inner_text().startswith("Number of log entries between snapshots.")
    assert page.locator(":target + p + p").inner_text() == "Default: 10000"
    area = description.bounding_box()
    assert area is not None
    assert area["x"] + area["width"] <= 375
