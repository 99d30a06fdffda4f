"""Empty machines for a reader to deploy on, each with its own network, files and processes.

A machine's /etc, /opt, /var and /usr/local/bin are overlays that vanish with it, so install scripts
run unchanged as root. `ssh`, `scp`, `sudo`, `systemctl` and the package installers are stand-ins.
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

_PYTHON: Final = f"env PYTHONPATH={Path(pyetcd.__file__).parents[1]} {sys.executable}"
_BOOT: Final = """\
mount -t tmpfs layers layers
for path in /etc /opt /var /usr/local/bin; do
    layer=$PWD/layers$path
    mkdir -p $layer/upper $layer/work
    mount -t overlay overlay -o lowerdir=$path,upperdir=$layer/upper,workdir=$layer/work $path
done
mkdir -p /etc/systemd/system
cp ../hosts /etc/hosts
ip link set lo up
echo up
exec cat
"""
# `pip install` checks that its source has arrived, and then links to the sources under test.
_PIP: Final = f"""\
for source; do :; done
tar -tf "$source" >/dev/null
printf '#!/bin/sh\\nexec {_PYTHON} -m pyetcd "$@"\\n' > /opt/pyetcd/bin/pyetcd
printf '#!/bin/sh\\nexec {_PYTHON} -m pyetcd.ctl "$@"\\n' > /opt/pyetcd/bin/pyetcdctl
chmod +x /opt/pyetcd/bin/*
"""


class Machines:
    """The machines on the reader's network. The reader needs `programs` in PATH."""

    def __init__(self, network: Network, directory: Path, hosts: dict[str, str]) -> None:
        """`hosts` maps host names to addresses, for the machines to resolve."""
        self._network = network
        self._directory = directory
        self._hosts = hosts
        self._holders: list[subprocess.Popen[bytes]] = []
        self.programs = directory / "reader"
        self._remote_programs = directory / "remote"
        _write_programs(
            self.programs,
            pipx="",
            ssh=f'[ "$1" != -t ] || shift\nhost=$1\nshift\nexec "{directory}/$host/enter" "$*"',
            scp=f"""\
for target; do :; done
for source in "$@"; do
    case $source in -r | "$target") continue ;; esac
    cp -r "$source" "{directory}/$(echo "${{target%:}}" | tr -d '[]')"
done""",
        )
        _write_programs(
            self._remote_programs,
            sudo='exec "$@"',
            systemctl=f'exec {sys.executable} -S {Path(__file__).with_name("systemctl.py")} "$@"',
            python3=f'mkdir -p "$3/bin"\ncp {directory}/pip "$3/bin"',
            **{"apt-get": ""},
        )
        _write_programs(directory, pip=_PIP)
        names = "".join(f"{address} {name}\n" for name, address in hosts.items())
        (directory / "hosts").write_text(f"127.0.0.1 localhost\n{names}")
        self._in_network(
            "ip link add name lan up type bridge\n"
            "ip address add 10.0.0.254/24 dev lan\n"
            "ip address add fd00::fe/64 dev lan nodad || true"
        )

    def boot(self, host: str) -> None:
        """Start a machine. Raises PermissionError if this system does not allow that."""
        home = self._directory / host
        (home / "layers").mkdir(parents=True)
        # All of the machine's processes die when its standard input is closed.
        holder = subprocess.Popen(
            ["unshare", "--net", "--mount", "--pid", "--fork", "--mount-proc", "sh", "-ec", _BOOT],
            cwd=home,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )
        self._holders.append(holder)
        assert holder.stdout is not None
        if holder.stdout.readline() != b"up\n":
            raise PermissionError("cannot create namespaces with overlay mounts")
        spaces = f"/proc/{holder.pid}/ns"
        path = shlex.quote(f"{self._remote_programs}:/usr/local/bin:/usr/sbin:{os.defpath}:/sbin")
        _write_programs(
            home,
            enter=f"exec nsenter --net={spaces}/net --mount={spaces}/mnt"
            f' --pid={spaces}/pid_for_children env -i -C {home} PATH={path} sh -ec "$1"',
        )
        address = ip_address(self._hosts.get(host, host))
        suffix = "/24 dev eth0" if address.version == 4 else "/64 dev eth0 nodad"
        self._in_network(
            f"ip link add name port{holder.pid} up master lan type veth"
            f" peer name eth0 netns {holder.pid}\n"
            f"{home}/enter 'ip address add {address}{suffix}; ip link set eth0 up'"
        )

    def logs(self) -> dict[str, str]:
        """Return what the service has logged on each machine."""
        return {path.parent.name: path.read_text() for path in self._directory.glob("*/log")}

    def close(self) -> None:
        for holder in self._holders:
            holder.communicate()

    def _in_network(self, script: str) -> None:
        subprocess.run(self._network.enter(["sh", "-ec", script]), check=True)


def _write_programs(directory: Path, **scripts: str) -> None:
    directory.mkdir(parents=True, exist_ok=True)
    for name, script in scripts.items():
        (directory / name).write_text(f"#!/bin/sh -e\n{script}\n")
        (directory / name).chmod(0o755)
