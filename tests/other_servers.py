"""Runs servers other than pyetcd, such as nginx with a configuration from the manual."""

import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

import pytest

from scripts.harness.processes import wait_for

NGINX = shutil.which("nginx") or ""
NGINX_CONFIG = """
daemon off; master_process off; pid nginx.pid; events {{}}
http {{
    access_log off;
    client_body_temp_path .; proxy_temp_path .; fastcgi_temp_path .;
    uwsgi_temp_path .; scgi_temp_path .;
    http2_max_concurrent_streams 16; keepalive_requests 50;
    {server}
}}
"""
needs_nginx = pytest.mark.skipif(not NGINX, reason="needs nginx")


@contextmanager
def listening(port: int, *command: object, directory: Path) -> Iterator[None]:
    def is_open() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    with subprocess.Popen([*map(str, command)], cwd=directory) as process:
        try:
            wait_for(is_open, 30, "the port")
            yield
        finally:
            process.kill()


def nginx_server(page: str, replacements: Mapping[str, object]) -> str:
    """Return the nginx configuration on a page of the manual, adapted to this machine."""
    text = (Path(__file__).parents[1] / "docs" / page).read_text()
    server = text.partition("```nginx")[2].partition("```")[0]
    for printed, actual in replacements.items():
        assert printed in server
        server = server.replace(printed, str(actual))
    return server


def running_nginx(server: str, port: int, directory: Path) -> AbstractContextManager[None]:
    (directory / "nginx.conf").write_text(NGINX_CONFIG.format(server=server))
    return listening(port, NGINX, "-p", directory, "-c", "nginx.conf", directory=directory)
