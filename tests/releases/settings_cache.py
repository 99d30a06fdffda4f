"""Records a settings cache of a release, from which the clients of later releases must start.

`python -m tests.releases.settings_cache` runs the latest release in `RELEASES`, and writes
`settings/NAME.json`.
"""

import json
import subprocess
import sys
from pathlib import Path
from typing import Final

from scripts.harness.releases import PREVIOUS, RELEASES, extract, interpreter

CACHES: Final = Path(__file__).with_name("settings")
# A cache names its cluster. Only `save` listens at this address, and only when it records a file.
RECORDED_URL: Final = "http://127.77.9.1:23790"
VALUES: Final = {"greeting": "Grüße\n", "hosts/0": "a", "hosts/1": "b", "empty": "", "tags": "[]"}

_SAVE: Final = """
import json, sys
from pyetcd.testing import Server
url, path, values = sys.argv[1:]
with Server(f"--listen-client-urls={url}", f"--advertise-client-urls={url}") as server:
    for key, value in json.loads(values).items():
        server.client.put(f"app/{key}", value)
    server.client.settings("app/", dict, cache_file=path).close()
"""
_LOAD: Final = """
import json, sys
from pyetcd.client import Client
url, path = sys.argv[1:]
with Client(url) as client:
    print(json.dumps(client.settings("app/", dict, cache_file=path).value))
"""


def save(python: list[str], url: str, path: Path) -> None:
    """Let a release serve `VALUES` at a URL, and cache them in a file."""
    subprocess.run([*python, "-c", _SAVE, url, path, json.dumps(VALUES)], check=True)


def load(python: list[str], url: str, path: Path) -> object:
    """Return the settings with which a release starts while the server at the URL is down."""
    return json.loads(subprocess.check_output([*python, "-c", _LOAD, url, path]))


def main() -> None:
    """Write the cache of the latest release."""
    sources = extract(RELEASES[PREVIOUS])
    if sources is None:
        sys.exit(f"git does not have release {PREVIOUS}; run git fetch --unshallow")
    save(interpreter(sources), RECORDED_URL, CACHES / f"{PREVIOUS}.json")


if __name__ == "__main__":
    main()
