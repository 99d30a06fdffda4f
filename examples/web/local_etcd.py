"""A pytest plugin that starts a server before anything imports cluster.py."""

import os
from tempfile import TemporaryDirectory

from pyetcd.testing import Server

server, home = Server(), TemporaryDirectory()
server.start()
server.client.put("app/config/greeting", "Hello")
os.environ.update(ETCDCTL_ENDPOINTS=server.url, HOME=home.name)


def pytest_unconfigure() -> None:
    server.close()
    home.cleanup()
