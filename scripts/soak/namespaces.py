"""A network namespace for each node, and a switch between them.

The namespaces have no names, so the kernel removes them when this process ends, even if it is
killed. This process moves into the namespace of the clients, and stays there. The addresses belong
to a range for documentation. Root, `/dev/net/tun`, `ip`, `nsenter` and `setpriv` are needed.
"""

import ctypes
import os
import shutil
import struct
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from scripts.harness.deployment import DOMAIN
from scripts.harness.hosts import Hosts
from scripts.harness.processes import Member
from scripts.soak.names import PEER_PORT, PORT
from scripts.soak.switch import CLEAR, Link, Table, encode_table

TUN: Final = Path("/dev/net/tun")
TOOLS: Final = {"ip": "iproute2", "nsenter": "util-linux", "setpriv": "util-linux"}
PREFIX: Final = "198.51.100"
CLIENTS: Final = 1
MTU_BYTES: Final = 9_000
_CLONE_NEWNS: Final = 0x0002_0000
_CLONE_NEWNET: Final = 0x4000_0000
_TUNSETIFF: Final = 0x4004_54CA
_IFF_TUN: Final = 0x0001
_IFF_NO_PI: Final = 0x1000


def why_not() -> str:
    """Return why namespaces are not possible here, and the remedy; "" if they are possible."""
    missing = sorted({package for tool, package in TOOLS.items() if shutil.which(tool) is None})
    if missing:
        return f"needs Linux with {', '.join(missing)} (apt-get install {' '.join(missing)})"
    if os.geteuid() != 0:
        return "needs root, to create network namespaces"
    if not os.access(TUN, os.R_OK | os.W_OK):
        return f"needs {TUN} (modprobe tun; in a container, --device {TUN} and CAP_NET_ADMIN)"
    try:
        subprocess.run(["unshare", "--net", "true"], check=True, capture_output=True)
    except (OSError, subprocess.CalledProcessError) as error:
        return f"cannot create a network namespace: {error}"
    return ""


def address(node: int) -> str:
    """Return the address of a node."""
    return f"{PREFIX}.{node}"


def leave_network() -> None:
    """Move this process into a network of its own, which has only loopback addresses."""
    _call("unshare", _CLONE_NEWNET)
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


@contextmanager
def private_network() -> Iterator[None]:
    """Like `leave_network`, but only for a block, and the threads and processes that it starts."""
    home = _own_namespace()
    try:
        leave_network()
        yield
    finally:
        _call("setns", home, _CLONE_NEWNET)
        os.close(home)


def host_name(node: int) -> str:
    """Return the name of a node, which resolves after `Network.publish_names`."""
    return f"node{node}.{DOMAIN}"


class Network:
    """A network that connects all nodes. Node 1 is this process with the clients.

    `links` has the faulty links, and `apply` activates them.
    """

    def __init__(self, nodes: list[int]) -> None:
        """Raises OSError or CalledProcessError."""
        self.links: Table = {}
        self.lost = 0
        self._namespaces: dict[int, int] = {}
        devices: dict[int, int] = {}
        home = _own_namespace()
        for node in nodes:
            leave_network()
            self._namespaces[node] = _own_namespace()
            devices[node] = _make_device(node)
        _call("setns", self._namespaces[CLIENTS], _CLONE_NEWNET)
        os.close(home)
        arguments = [f"{node}:{descriptor}" for node, descriptor in devices.items()]
        self._switch = subprocess.Popen(
            [sys.executable, "-m", "scripts.soak.switch", *arguments],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            pass_fds=list(devices.values()),
            # So that Ctrl-C interrupts only this process.
            start_new_session=True,
        )
        for descriptor in devices.values():
            os.close(descriptor)
        self.apply()

    def command(self, node: int, command: list[str]) -> list[str]:
        """Return a command that runs at a node, and ends with this process."""
        namespace = f"/proc/{os.getpid()}/fd/{self._namespaces[node]}"
        return ["nsenter", f"--net={namespace}", "setpriv", "--pdeathsig", "KILL", *command]

    def publish_names(self, directory: Path) -> None:
        """Let this thread, and all threads and processes that it starts, resolve `host_name`."""
        names = {host_name(node): address(node) for node in self._namespaces}
        hosts = Hosts(directory / "hosts", names)
        _call("unshare", _CLONE_NEWNS)
        # First, so that the other mount cannot propagate to the machine.
        subprocess.run(["mount", "--make-rprivate", "/"], check=True)
        subprocess.run(["mount", "--bind", hosts.path, "/etc/hosts"], check=True)

    def place(self, member: Member, node: int) -> None:
        """Make a member run at a node, with URLs for that node's address."""
        member.command = self.command(node, member.command)
        member.client_url = f"http://{address(node)}:{PORT}"
        member.peer_url = f"http://{address(node)}:{PEER_PORT}"

    def set(self, sources: list[int], targets: list[int], link: Link) -> None:
        """Change the links from some nodes to others, in this direction only; see `apply`."""
        for source in sources:
            for target in targets:
                if source != target:
                    self.links[source, target] = link

    def heal(self) -> None:
        """Repair all links."""
        self.links.clear()
        self.apply()

    def apply(self) -> None:
        """Send `links` to the switch, and wait until it uses them."""
        table = {ends: link for ends, link in self.links.items() if link != CLEAR}
        assert self._switch.stdin is not None, "no pipe"
        assert self._switch.stdout is not None, "no pipe"
        self._switch.stdin.write(encode_table(table) + "\n")
        self._switch.stdin.flush()
        self.lost = int(self._switch.stdout.readline())

    def close(self) -> None:
        """Stop the switch and remove the namespaces."""
        self._switch.kill()
        self._switch.wait()
        for pipe in (self._switch.stdin, self._switch.stdout):
            if pipe is not None:
                pipe.close()
        for descriptor in self._namespaces.values():
            os.close(descriptor)


def _own_namespace() -> int:
    return os.open("/proc/thread-self/ns/net", os.O_RDONLY | os.O_CLOEXEC)


def _call(function: str, *arguments: int) -> None:
    """Call libc on this thread. Raises OSError."""
    libc = ctypes.CDLL(None, use_errno=True)
    if getattr(libc, function)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{function}: {os.strerror(number)}")


def _make_device(node: int) -> int:
    """Create a network device in the namespace of this thread, and return its other end."""
    import fcntl  # Not at the top, because Windows lacks it.

    descriptor = os.open(TUN, os.O_RDWR | os.O_CLOEXEC | os.O_NONBLOCK)
    request = struct.pack("16sH22x", b"wire", _IFF_TUN | _IFF_NO_PI)
    fcntl.ioctl(descriptor, _TUNSETIFF, request)
    for arguments in (
        ["addr", "add", f"{address(node)}/24", "dev", "wire"],
        ["link", "set", "wire", "mtu", str(MTU_BYTES), "txqueuelen", "2000", "up"],
    ):
        subprocess.run(["ip", *arguments], check=True)
    return descriptor
