"""Runs servers other than pyetcd, such as nginx with a configuration from the manual."""

import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from urllib.parse import urlsplit

import pytest

from scripts.harness.page import manual_page
from scripts.harness.processes import free_port, wait_for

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

HAPROXY = shutil.which("haproxy") or ""
HAPROXY_CONFIG = """
global
    maxconn 200
    nbthread 1
defaults
    mode http
    retries 0
    timeout connect 20s
    timeout client 1h
    timeout server 1h
frontend clients
    bind 127.0.0.1:{port}
    use_backend members if {{ path_beg {path} }}
backend members
{servers}
"""
needs_haproxy = pytest.mark.skipif(not HAPROXY, reason="needs HAProxy")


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


def nginx_server(heading: str, replacements: Mapping[str, object]) -> str:
    """Return the nginx configuration under a heading of the manual, adapted to this machine."""
    text = manual_page("proxies.md").partition(f"## {heading}\n")[2]
    server = text.partition("```nginx")[2].partition("```")[0]
    for printed, actual in replacements.items():
        assert printed in server
        server = server.replace(printed, str(actual))
    return server


def running_nginx(server: str, port: int, directory: Path) -> AbstractContextManager[None]:
    (directory / "nginx.conf").write_text(NGINX_CONFIG.format(server=server))
    return listening(port, NGINX, "-p", directory, "-c", "nginx.conf", directory=directory)


@contextmanager
def running_haproxy(urls: Sequence[str], *, path: str = "/", protocol: str = "h2") -> Iterator[str]:
    """Forward the requests for `path` to members in turn, and yield the URL of the proxy."""
    port = free_port()
    servers = "\n".join(
        f"    server member{number} {urlsplit(url).netloc} proto {protocol}"
        for number, url in enumerate(urls)
    )
    with TemporaryDirectory() as directory:
        config = Path(directory, "haproxy.cfg")
        config.write_text(HAPROXY_CONFIG.format(port=port, path=path, servers=servers))
        with listening(port, HAPROXY, "-db", "-f", config, directory=config.parent):
            yield f"http://127.0.0.1:{port}"
