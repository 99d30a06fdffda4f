"""Gives Python on Linux the names that it has on macOS. The kernel's behaviour stays the same."""

import _socket
import fcntl
import importlib
import os
import resource
import signal
import sys
import sysconfig
import time
from types import SimpleNamespace
from typing import Any, Final

# The prefixes of the names that macOS lacks. epoll remains, and stands in for kqueue.
_MISSING: Final = {
    os: "fdatasync posix_fa POSIX_FADV sched_getaffinity sched_setaffinity sched_setscheduler pipe2"
    " eventfd memfd_create pidfd_open copy_file_range splice getrandom getxattr setxattr listxattr"
    " removexattr getresuid setresuid setns unshare O_NOATIME O_PATH O_TMPFILE RWF_",
    _socket: "TCP_KEEPIDLE TCP_USER_TIMEOUT TCP_INFO TCP_CORK TCP_QUICKACK SO_PEERCRED SO_DOMAIN"
    " SO_PROTOCOL SOCK_CLOEXEC SOCK_NONBLOCK MSG_MORE AF_NETLINK IP_BIND_ADDRESS_NO_PORT",
    fcntl: "F_SETPIPE_SZ F_GETPIPE_SZ F_SETLEASE F_GETLEASE F_SETSIG",
    resource: "prlimit RUSAGE_THREAD",
    signal: "SIGPWR SIGRT sigtimedwait sigwaitinfo pidfd_send_signal",
    time: "CLOCK_BOOTTIME pthread_getcpuclockid",
}
_F_FULLFSYNC: Final = 51
_real_fcntl, _real_fsync = fcntl.fcntl, os.fsync


def _fcntl(descriptor: int, command: int, *arguments: Any) -> Any:
    if command != _F_FULLFSYNC:
        return _real_fcntl(descriptor, command, *arguments)
    _real_fsync(descriptor)
    return 0


sys.modules["_scproxy"] = SimpleNamespace(
    _get_proxies=dict, _get_proxy_settings=lambda: {"exclude_simple": False}
)
_socket.TCP_KEEPALIVE = _socket.TCP_KEEPIDLE
_socket.TCP_NOTSENT_LOWAT = 25  # macOS has the option, but some builds for Linux lack its name.
fcntl.F_FULLFSYNC, fcntl.fcntl = _F_FULLFSYNC, _fcntl
del os.O_DIRECT
os.process_cpu_count = os.cpu_count  # That of Linux calls `sched_getaffinity`.
for module, prefixes in _MISSING.items():
    for name in dir(module):
        if name.startswith(tuple(prefixes.split())):
            delattr(module, name)

# These two load files that exist only for the real platform.
sysconfig.get_config_vars()
importlib.import_module("ctypes.util")
sys.platform = "darwin"
