"""Makes the pictures in docs/use/ui.md, from the web page of a local cluster with some keys.

It needs Playwright, and Chromium as `chromium` or `chromium-headless-shell`.
"""

import json
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

from playwright.sync_api import Page, sync_playwright

from pyetcd.client import Client

SCRIPTS: Final = Path(__file__).resolve().parent
PICTURES: Final = SCRIPTS.parent / "docs" / "pictures"
# Another one than that of `make run`
BASE_PORT: Final = 24379


@contextmanager
def local_cluster() -> Iterator[None]:
    """Run three new members and their page."""
    with TemporaryDirectory() as directory:
        command = [sys.executable, "-m", "pyetcd", "playground", f"--base-port={BASE_PORT}"]
        process = subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE, text=True)
        try:
            if not any("is ready" in line for line in process.stdout):
                sys.exit("error: the cluster did not start")
            yield
        finally:
            process.send_signal(signal.SIGINT)
            process.communicate()


def write_keys() -> None:
    """Write some keys, change one of them, and delete two."""
    with Client(f"http://127.0.0.1:{BASE_PORT}") as client:
        for pool_size in (8, 16):
            database = {"host": "10.0.0.7", "port": 5432, "pool": {"size": pool_size}}
            client.put("config/shop/database.json", json.dumps(database, indent=2))
        client.put("config/shop/features.yaml", "checkout:\n  express: true\n")
        client.put("config/mail/sender", "shop@example.com")
        for host in ("10.0.0.21", "10.0.0.22", "10.0.0.23"):
            client.put(f"services/web/{host}", "8080")
        for key in ("config/shop/banner", "config/shop/prices.json"):
            client.put(key, "")
            client.delete(key)


def write_settings() -> None:
    """Write a shop's settings, mistype one of them, and report that as its workers would."""
    settings = {
        "allowed_hosts/0": "shop",
        "allowed_hosts/1": "api",
        "db/host": "10.0.0.7",
        "db/port": "5432",
        "discount": "0.1",
        "greeting": "Welcome",
    }
    with Client(f"http://127.0.0.1:{BASE_PORT}") as client:
        for name, value in settings.items():
            client.put(f"shop/config/{name}", value)
        accepted = client.put("shop/config/greeting", "Welcome to our winter sale")
        mistyped = client.put("shop/config/discount", "20%")
        fields = [{"name": "discount", "kind": "float_parsing"}]
        rejected = {"revision": mistyped, "keys": len(settings), "fields": fields}
        report = json.dumps({"revision": accepted, "keys": len(settings), "rejected": rejected})
        for worker in ("web1:4127", "web1:4128", "web2:3310", "web2:3311"):
            client.put(f"shop/config.workers/{worker}:0", report, ttl_seconds=600)


def show_settings(page: Page) -> None:
    """Show a folder with its workers' state and its recent changes."""
    page.goto(f"{page.url}#/keys/shop/config/")
    for text in ("4 workers rejected it", "Recent changes", "6 keys ·"):
        page.get_by_text(text).wait_for()


def show_election(page: Page) -> None:
    """Kill the leader, and wait until the page has told how another one was elected."""
    page.get_by_label("Write some keys").check()
    killed = page.locator("article.leader h3").inner_text()
    page.get_by_role("button", name=f"Kill {killed}").click()
    page.get_by_role("button", name="Show again").wait_for()


def show_history(page: Page) -> None:
    """Show what a revision has changed in a key."""
    page.goto(f"{page.url}#/keys/config/shop/database.json")
    page.get_by_text("Revision 3 changed").click()
    page.get_by_role("button", name="Undo this change").wait_for()


def main() -> None:
    """Make all pictures."""
    with local_cluster(), sync_playwright() as playwright:
        write_keys()
        write_settings()
        path = shutil.which("chromium") or shutil.which("chromium-headless-shell")
        browser = playwright.chromium.launch(executable_path=path, args=["--no-sandbox"])
        for name, show, height in (
            ("keys", show_history, 860),
            ("settings", show_settings, 860),
            ("cluster", show_election, 860),
        ):
            page = browser.new_page(viewport={"width": 1120, "height": height})
            page.goto(f"http://127.0.0.1:{BASE_PORT - 1}/")
            show(page)
            page.screenshot(path=PICTURES / f"{name}.png")


if __name__ == "__main__":
    main()
