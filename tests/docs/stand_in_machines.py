"""Machines that boot at once, because they borrow the programs of this one.

A machine's /etc, /opt, /usr and /var are overlays that vanish with it, /run is its own, and all
else but its home directory is read-only, so install scripts run unchanged as root. `ssh`, `scp`,
`sudo`, systemd, Python and the package installers are stand-ins.
"""

import os
import shlex
import subprocess
import sys
import tarfile
from io import BytesIO
from pathlib import Path
from typing import Final

import pytest

import pyetcd
from scripts.archive.packing import pack
from scripts.harness.page import Network
from scripts.harness.releases import extract
from tests.docs.machines import MAIN_PID, UNSHARE, Machines, hold, write_programs

_STAND_INS: Final = Path(__file__).with_name("stand_ins")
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
mkdir -p /etc/systemd/system /usr/local/sbin /usr/local/include/python3.15 /run/service
cp {_STAND_INS}/environment {_STAND_INS}/systemctl ../remote/* /usr/local/sbin
cp {_STAND_INS}/python3 /usr/local/sbin/python3.15
ln -sf python3.15 /usr/local/sbin/python3
touch /usr/local/include/python3.15/Python.h
cp ../hosts ../sources /etc
touch journal.txt
ln -s "$PWD/journal.txt" /var/log
cd /run/service
echo inactive > ActiveState
echo 0 | tee MainPID > NRestarts
echo | tee Job StatusText > InvocationID
mount --make-rshared /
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

# For `release`: a program that accepts all settings and becomes ready, but serves nothing
IDLE: Final = """\
[ "$*" != "-m pyetcd" ] || exec $PYTHON -S -c 'import _signal, _socket
_socket.socket(_socket.AF_UNIX, _socket.SOCK_DGRAM).sendto(b"READY=1", "\\0notify")
_signal.pause()'
[ "$1" = -m ] || exit 0"""


class StandInMachines(Machines):
    written = "layers/*/upper /run ."

    def __init__(self, network: Network, directory: Path, hosts: dict[str, str]) -> None:
        if any(map(os.path.exists, ("/etc/pyetcd", "/etc/pyetcd.env", "/opt/pyetcd"))):
            pytest.skip("pyetcd is deployed on this machine, so its overlays would not be empty")
        super().__init__(network, directory, hosts)
        place = f"machines={directory}\n"
        write_programs(self.programs, ssh=place + _SSH, scp=place + _SCP)
        logged = 'echo "${0##*/} $*" >> /var/log/installers.txt'
        write_programs(
            directory / "remote",
            sudo='exec "$@"',
            systemd=f"exec {sys.executable} -S {_STAND_INS / 'systemd.py'}",
            journalctl="tail -n 15 /var/log/journal.txt",
            gcc="",
            dnf=logged,
            **{"apt-get": logged},
        )
        (directory / "sources").write_text(
            f"export PYTHON={sys.executable} PYTHONPATH={Path(pyetcd.__file__).parents[1]}\n"
        )

    def program(self, commit: str = "HEAD") -> Path:
        path = self._directory / f"{commit}.tar"
        if commit == "HEAD":
            release(path)
        else:
            release(path, f"PYTHONPATH={extract(commit) or pytest.skip(f'git lacks {commit}')}")
        return path

    def archive(self) -> Path:
        root = self._directory / "archive"
        python = '"$(dirname "$(realpath "$0")")/python"'
        write_programs(
            root / "bin",
            python='. /etc/sources; export VERSION=archive; exec $PYTHON "$@"',
            pyetcd=f'exec {python} -m pyetcd "$@"',
            pyetcdctl=f'exec {python} -m pyetcd.ctl "$@"',
        )
        write_programs(root / "pyetcd", **{"version.py": ""})
        path = root.with_suffix(".tar.gz")
        return path if path.exists() else pack(root, self._directory)

    def runs(self, host: str, source: Path) -> bool:
        variables = self.run(host, f"cat /proc/{MAIN_PID}/environ").split("\0")
        return f"VERSION={source.name.partition('.')[0]}" in variables

    def _start(self, home: Path) -> tuple[subprocess.Popen[bytes], str]:
        holder = hold([*UNSHARE, "sh", "-ec", _BOOT], home)
        spaces = f"/proc/{holder.pid}/ns"
        path = shlex.quote(f"/usr/local/sbin:/usr/local/bin:/usr/sbin:{os.defpath}:/sbin")
        return holder, (
            f"exec nsenter --net={spaces}/net --mount={spaces}/mnt --pid={spaces}/pid_for_children"
            f' env -i -C {home} PATH={path} TMPDIR=/var/tmp sh -ec "$1"'
        )

    def _wait_for_boot(self, host: str) -> None:
        pass

    def _save_journal(self, host: str) -> None:
        pass  # The service writes to that file.


def release(path: Path, program: str = "") -> None:
    """Write a source archive for the stand-in for pip. `program` runs before each command."""
    commands = f"export VERSION={path.stem}\n{program}"
    with tarfile.open(path, "w") as archive:
        for name, content in {"pyetcd/version.py": b"", "program": commands.encode()}.items():
            entry = tarfile.TarInfo(name)
            entry.size = len(content)
            archive.addfile(entry, BytesIO(content))
