"""Opens a secret URL in the user's browser.

All local users can read the arguments of a process, so the browser is started with the name of a
private file that redirects to the URL.
"""

import html
import os
import sys
import threading
import webbrowser
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

_PAGE: Final = (
    '<!doctype html><meta name="referrer" content="no-referrer">'
    '<meta http-equiv="refresh" content="0; url={url}"><a href="{url}">Open the pyetcd web UI</a>\n'
)


def has_browser() -> bool:
    """Return whether to open a browser, which should neither take the terminal nor run as root."""
    if os.environ.get("SUDO_USER"):
        return False
    names = ("BROWSER", "DISPLAY", "WAYLAND_DISPLAY")
    return sys.platform in ("darwin", "win32") or any(map(os.environ.get, names))


@contextmanager
def opened_in_browser(url: str) -> Iterator[None]:
    """Open the URL through a file that exists until the block exits."""
    # Only this user can enter the directory.
    with TemporaryDirectory(prefix="pyetcdctl-ui-") as directory:
        path = Path(directory, "open.html")
        path.write_text(_PAGE.format(url=html.escape(url)), encoding="utf-8")
        # With some browsers, the call returns only when the user quits them.
        threading.Thread(target=webbrowser.open, args=[path.as_uri()], daemon=True).start()
        yield
