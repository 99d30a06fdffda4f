"""A real browser for the tests of the page: Chromium, which Playwright controls."""

import shutil
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from scripts.harness.processes import wait_for
from tests.cluster.local_cluster import LocalCluster
from tests.ui.actions import TIMEOUT_MILLISECONDS

if TYPE_CHECKING:
    from playwright.sync_api import Browser, BrowserContext, Page

    from pyetcd.testing import Server


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """The browser; without one, the test is skipped.

    Playwright's event loop counts as running until it stops, so no asyncio test could run after a
    browser that lasts for the whole session.
    """
    playwright = pytest.importorskip("playwright.sync_api")
    # The headless shell needs a fraction of the CPU time of the whole browser.
    path = shutil.which("chromium-headless-shell") or shutil.which("chromium")
    if path is None:
        pytest.skip("needs Chromium: apt-get install chromium-headless-shell")
    with playwright.sync_playwright() as running:
        browser = running.chromium.launch(
            executable_path=path,
            args=[
                "--no-sandbox",  # which root, as in containers, cannot have
                "--disable-gpu",  # Emulating one is slower than drawing without it.
                "--host-resolver-rules=MAP *.example 127.0.0.1",
            ],
        )
        yield browser
        browser.close()


@pytest.fixture
def context(browser: Browser) -> Iterator[BrowserContext]:
    """A window without history, whose pages must cause no errors."""
    context = browser.new_context()
    context.set_default_timeout(TIMEOUT_MILLISECONDS)
    errors: list[str] = []
    context.on("weberror", lambda event: errors.append(str(event.error)))
    yield context
    context.close()
    assert not errors


@pytest.fixture
def page(context: BrowserContext) -> Page:
    """One page."""
    return context.new_page()


@pytest.fixture
def local_cluster(
    browser: Browser, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Iterator[LocalCluster]:
    """The cluster of `make run`."""
    # Otherwise, a member can only be added in the first seconds after another one is isolated.
    monkeypatch.setenv("ETCD_STRICT_RECONFIG_CHECK", "false")
    cluster = LocalCluster(tmp_path)
    yield cluster
    cluster.press_ctrl_c()


@pytest.fixture
def peer_url() -> Iterator[str]:
    """A URL for a member that never starts. The others connect to it, so its port is taken."""
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        yield f"http://127.0.0.1:{taken.getsockname()[1]}"


@pytest.fixture
def etcd(etcd: Server) -> Iterator[Server]:
    """An empty server. The browser ends the watches of a closed page some time later."""
    yield etcd
    wait_for(lambda: not etcd.watched(), 20, "the end of all watches")
