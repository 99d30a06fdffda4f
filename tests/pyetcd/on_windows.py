"""Runs what works on Windows without the modules and functions that Windows lacks.

With arguments, it is the command `pyetcd`.

Python's own modules and the libraries are imported first, because they ask which system runs them.
"""

import asyncio
import multiprocessing.connection
import os
import signal
import socket
import ssl
import subprocess
import sys
import tempfile
import urllib.request
import uuid
from functools import partial

import aiohttp
import click
import prometheus_client
import yaml

USED = (multiprocessing, subprocess, tempfile, uuid, aiohttp, prometheus_client, yaml)

MODULES = ("fcntl", "grp", "pty", "pwd", "readline", "resource", "syslog", "termios", "uvloop")
NAMES = {
    os: """O_CLOEXEC O_DIRECTORY O_NONBLOCK RWF_DSYNC chown fchmod fdatasync fork getpgid getpgrp
        getuid killpg mkfifo posix_fallocate pread pwrite pwritev setsid statvfs sysconf tcgetpgrp
        uname""",
    signal: """SIGALRM SIGCHLD SIGCONT SIGHUP SIGKILL SIGPIPE SIGQUIT SIGSTOP SIGTSTP SIGUSR1
        SIGUSR2 pthread_sigmask""",
    socket: "AF_UNIX SO_REUSEPORT TCP_NOTSENT_LOWAT TCP_USER_TIMEOUT",
    asyncio.SelectorEventLoop: "add_signal_handler remove_signal_handler",
}


def take_away() -> None:
    """Leave only what Windows has."""
    socket.socketpair = partial(socket.socketpair, socket.AF_UNIX)  # type: ignore[assignment]
    ssl.enum_certificates = lambda store: []  # type: ignore[attr-defined]
    sys.modules |= dict.fromkeys(MODULES)  # type: ignore[arg-type]
    for owner, names in NAMES.items():
        for name in names.split():
            if hasattr(owner, name):  # Builds for an old C library lack some already.
                delattr(owner, name)
    sys.platform = "win32"


def main() -> None:
    take_away()
    import pyetcd.pytest_plugin  # noqa: F401
    from pyetcd.client import Client
    from pyetcd.ctl.main import run
    from pyetcd.testing import Cluster, Server
    from pyetcd.testing.command import main as run_with_server

    with Server() as etcd, Client(etcd.url) as client, client.lock("l"):
        assert run([f"--endpoints={etcd.url}", "put", "k", "v"]) == 0
        click.echo(client.get("k"))
        assert b"etcd_server_has_leader" in urllib.request.urlopen(f"{etcd.url}/metrics").read()
    with Cluster(3) as cluster:
        cluster.leader.kill()
        click.echo(cluster.leader.client.put("k", "v"))
    assert run_with_server(["--", sys.executable, "-c", "print('child')"]) == 0


if __name__ == "__main__":
    if sys.argv[1:]:
        take_away()
        from pyetcd.__main__ import main
    main()
