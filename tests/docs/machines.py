"""Empty machines for a reader to deploy on, each with its own network, files and processes.

A machine's /etc, /opt, /usr and /var are overlays that vanish with it, /run is its own, and all
else but its home directory is read-only, so install scripts run unchanged as root. `ssh`, `scp`,
`sudo`, systemd, Python and the package installers are stand-ins.
"""

import os
import shlex
import subprocess
import sys
from ipaddress import ip_address
from pathlib import Path
from typing import Final

import pyetcd
from scripts.harness.page import Network

_HERE: Final = Path(__file__).parent
_BOOT: Final = f"""\
shared=$(findmnt -ln --options rw --output TARGET | grep -Ev '^/(dev|proc|sys)(/|$)')
mount --bind "$PWD" "$PWD"
cd "$PWD"
mount -t tmpfs layers layers
for path in /etc /opt /usr /var; do
    layer=$PWD/layers$path
    mkdir -p $layer/upper $layer/work
    echo "overlay $path overlay lowerdir=$path,upperdir=$layer/upper,workdir=$layer/work"
done > layers/fstab
echo "$shared" | while read -r path; do mount -o remount,bind,ro "$path"; done
mount -t tmpfs run /run
mount --all --fstab layers/fstab
mkdir -p /etc/systemd/system /usr/local/sbin /run/service
cp {_HERE}/stand_ins/* ../remote/* /usr/local/sbin
cp ../hosts ../sources /etc
touch journal.txt
ln -s "$PWD/journal.txt" /var/log
cd /run/service
echo inactive > ActiveState
echo 0 | tee MainPID > NRestarts
echo | tee Job StatusText > InvocationID
ip link set lo up
echo up
exec cat
"""
# Like the real one, it passes the command to a shell, whose startup files may print something.
_SSH: Final = """\
while :; do
    case $1 in -o) shift 2 ;; -*) shift ;; *) break ;; esac
done
host=$1
shift
[ -e "$machines/$host/enter" ] || { echo "ssh: $host: No route to host" >&2; exit 255; }
exec "$machines/$host/enter" "[ ! -e .profile ] || . ./.profile; $*"
"""
_SCP: Final = """\
for target; do :; done
for source in "$@"; do
    case $source in -r | "$target") continue ;; esac
    cp -r "$source" "$machines/$(echo "${target%:}" | tr -d '[]')"
done"""


class Machines:
    """The machines on the reader's network. The reader needs `programs` in PATH."""

    def __init__(self, network: Network, directory: Path, hosts: dict[str, str]) -> None:
        """`hosts` maps host names to addresses, for the machines to resolve."""
        self._network = network
        self._directory = directory
        self._hosts = hosts
        self._holders: dict[str, subprocess.Popen[bytes]] = {}
        self._disk_bytes = 0
        self.programs = directory / "reader"
        place = f"machines={directory}\n"
        _write_programs(self.programs, pipx="", ssh=place + _SSH, scp=place + _SCP)
        logged = 'echo "${0##*/} $*" >> /var/log/installers.txt'
        _write_programs(
            directory / "remote",
            sudo='exec "$@"',
            systemd=f"exec {sys.executable} -S {_HERE / 'systemd.py'}",
            journalctl="tail -n 15 /var/log/journal.txt",
            gcc="",
            dnf=logged,
            **{"apt-get": logged},
        )
        names = "".join(f"{address} {name}\n" for name, address in hosts.items())
        (directory / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (directory / "sources").write_text(
            f"export PYTHON={sys.executable} PYTHONPATH={Path(pyetcd.__file__).parents[1]}\n"
        )
        self._in_network(
            "ip link add name lan up type bridge\n"
            "ip address add 10.0.0.254/24 dev lan\n"
            "ip address add fd00::fe/64 dev lan nodad || true"
        )

    def boot(self, *hosts: str) -> None:
        """Start empty machines. Raises PermissionError if this system does not allow that."""
        for host in hosts:
            self._boot(host)
        if self._disk_bytes:
            self.resize_disks(self._disk_bytes)

    def resize_disks(self, size_bytes: int) -> None:
        """Set the size of each machine's only disk, also for the machines that are booted later."""
        self._disk_bytes = size_bytes
        for host in self._holders:
            script = f"mount -o remount,size={size_bytes} $PWD/layers"
            subprocess.run([self.home(host) / "enter", script], check=True)

    def _boot(self, host: str) -> None:
        home = self.home(host)
        (home / "layers").mkdir(parents=True, exist_ok=True)
        # All of the machine's processes die when its standard input is closed.
        self._holders[host] = holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-ec", _BOOT],
            cwd=home,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        assert holder.stdout is not None
        if holder.stdout.readline() != b"up\n":
            raise PermissionError("cannot create namespaces with overlay mounts")
        spaces = f"/proc/{holder.pid}/ns"
        path = shlex.quote(f"/usr/local/sbin:/usr/local/bin:/usr/sbin:{os.defpath}:/sbin")
        _write_programs(
            home,
            enter=f"exec nsenter --net={spaces}/net --mount={spaces}/mnt"
            f" --pid={spaces}/pid_for_children"
            f' env -i -C {home} PATH={path} TMPDIR=/var/tmp sh -ec "$1"',
        )
        address = ip_address(self._hosts.get(host, host))
        suffix = "/24 dev eth0" if address.version == 4 else "/64 dev eth0 nodad"
        self._in_network(
            f"ip link add name port{holder.pid} up master lan type veth"
            f" peer name eth0 netns {holder.pid}\n"
            f"{home}/enter 'ip address add {address}{suffix}; ip link set eth0 up'\n"
            "ip neighbour flush dev lan"
        )

    def destroy(self, host: str) -> None:
        """Kill a machine's processes, and discard its disk."""
        (self.home(host) / "enter").unlink(missing_ok=True)
        holder = self._holders.pop(host)
        holder.communicate()
        # A connection that cannot finish closing keeps the network namespace alive for minutes,
        # and it would compete with a new machine for the address. Otherwise, the port is gone.
        self._in_network(f"ip link delete port{holder.pid} 2>/dev/null || true")

    def change_address(self, old: str, new: str) -> None:
        self.home(new).mkdir()
        enter = (self.home(old) / "enter").rename(self.home(new) / "enter")
        self._holders[new] = self._holders.pop(old)
        script = f"ip address delete {old}/24 dev eth0; ip address add {new}/24 dev eth0"
        subprocess.run([enter, script], check=True)

    def beside(self, command: list[str]) -> list[str]:
        """Return a command that runs `command` on the reader's network, with its host names."""
        script = 'mount --bind "$0" /etc/hosts; exec "$@"'
        hosts = str(self._directory / "hosts")
        return self._network.enter(["unshare", "--mount", "sh", "-ec", script, hosts, *command])

    def home(self, host: str) -> Path:
        """Return the directory in which `ssh` starts, which the test can use too."""
        return self._directory / host

    def logs(self) -> dict[str, str]:
        """Return what the service has logged on each machine."""
        paths = sorted(self._directory.glob("*/journal.txt"))
        return {path.parent.name: path.read_text() for path in paths}

    def close(self) -> None:
        for host in [*self._holders]:
            self.destroy(host)

    def _in_network(self, script: str) -> None:
        subprocess.run(self._network.enter(["sh", "-ec", script]), check=True)


def _write_programs(directory: Path, **scripts: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, script in scripts.items():
        (directory / name).write_text(f"#!/bin/sh -e\n{script}\n")
        (directory / name).chmod(0o755)
