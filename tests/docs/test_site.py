"""The site that `make site` has built, in a real browser."""

import functools
import re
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
    "--write-out": "commands.html#--write-out",
    "put ttl": "pyetcdctl.html#put-a-key-with-a-ttl",
    "pyetcdctl snapshot save": "commands.html#pyetcdctl-snapshot-save",
    "etcd_server_has_leader": "metrics.html#leader-and-quorum",
    "pagination": "python-client.html#paginate-a-range",
    "add member": "maintenance.html#add-a-member",
    "replace member": "maintenance.html#replace-a-member",
    "renew certificate": "tls.html#renew-the-certificates",
    "migrate from etcd": "migration.html",
    "torchrun": "v2-api.html#run-torchrun-pytorch-on-pyetcd",
    "ls": "pyetcdctl.html#list-keys-ls-and-count-them",
    "--count-only": "pyetcdctl.html#list-keys-ls-and-count-them",
    "atomic counter": "python-client.html#optimistic-transactions-stm-and-atomic-counters",
    "too many open files": "limits.html",
    "delete wal files": "recovery.html#a-disk-is-full",
    "two nodes": "concepts.html#cluster-size-are-two-nodes-enough",
    "back to etcd": "migration.html#from-pyetcd-back-to-etcd",
    "support policy": "install.html#platforms-and-support-policy",
    "telemetry": "security.html#telemetry-and-outside-services",
    "raft library": "index.html",
}
# The pages that a query about using pyetcd must list last
OFF_TOPIC = re.compile(r"raft|repository/(?!index|SECURITY)")

pytestmark = [pytest.mark.slow, pytest.mark.extended, pytest.mark.timeout(240)]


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


def search(page: Page, query: str) -> None:  # noqa: F811
    """Type a query into the search box, and wait for its results."""
    box = page.get_by_role("textbox", name="Search")
    status = page.locator(".md-search-result__meta")
    box.click()
    for text, shown in ("", "Type to start"), (query, "matching"):
        box.fill(text)
        box.press("End")  # The theme reacts to keys, not to input events.
        status.get_by_text(shown).wait_for()
    assert "No matching" not in status.inner_text(), query


def test_search_finds_the_right_section_and_prefers_user_pages(
    site: str,
    page: Page,  # noqa: F811
) -> None:
    page.goto(f"{site}/index.html")
    found = {}
    for query in BEST:
        search(page, query)
        # A result links to its page, and then to the best section unless that is the introduction.
        link = page.locator(".md-search-result__item:first-child > a").last
        found[query] = link.evaluate("link => link.pathname.split('/').pop() + link.hash")
    assert found == BEST

    # Each of these is prominent in a document for developers, or on a page about Raft.
    for query in ("snapshots", "faults", "leader election"):
        search(page, query)
        pages = page.locator(".md-search-result__item > a:first-child")
        links = pages.evaluate_all("links => links.map(link => link.pathname)")
        off_topic = [bool(OFF_TOPIC.search(link)) for link in links]
        assert off_topic == sorted(off_topic), (query, links)
        assert not off_topic[0], (query, links)


def test_link_to_a_flag_shows_its_whole_description_on_a_phone(site: str, page: Page) -> None:  # noqa: F811
    page.set_viewport_size({"width": 375, "height": 667})
    page.goto(f"{site}/reference/configuration.html#--snapshot-count")
    description = page.locator(":target + p")
    assert description.inner_text().startswith("Number of log entries between snapshots.")
    assert page.locator(":target + p + p").inner_text() == "Default: 10000"
    area = description.bounding_box()
    assert area is not None
    assert area["x"] + area["width"] <= 375


@pytest.mark.usefixtures("site")
def test_every_linked_page_exists() -> None:
    """Even in strict mode, MkDocs accepts links into hidden folders, which it does not publish."""
    targets = {
        path.parent / link
        for path in SITE.rglob("*.html")
        for link in re.findall(r'<a href="(?!/)([^":#]+)["#]', path.read_text())
    }
    assert SITE / "reference/performance.html" in targets
    assert [target for target in targets if not target.exists()] == []
