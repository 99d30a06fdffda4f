"""Keeps nginx's backends.conf in sync with the addresses under nginx/backends/.

Run it in the directory of nginx.conf, which has `upstream app { include backends.conf; }`.
"""

import subprocess
import threading
from pathlib import Path

from pyetcd.client import Client


def apply(backends: dict[str, str]) -> None:
    candidate = Path("backends.new")
    candidate.write_text("".join(f"server {address};\n" for address in backends.values()))
    main = Path("nginx.conf").read_text()
    Path("check.conf").write_text(main.replace("backends.conf", candidate.name))
    subprocess.run(["nginx", "-t", "-q", "-c", Path.cwd() / "check.conf"], check=True)
    candidate.replace("backends.conf")
    # This fails harmlessly if nginx is not running yet.
    subprocess.run(["nginx", "-s", "reload", "-c", Path.cwd() / "nginx.conf"])


with Client.from_environment() as client:
    client.settings("nginx/backends/", apply, cache_file="backends.json")
    threading.Event().wait()
