"""Debian machines with real systemd, sshd and sudo, as systemd-nspawn containers.

Their disks are in memory. They install wheels of the last commit, or the real Linux archive.
"""

import os
import shutil
import subprocess
import tempfile
import zipfile
from pathlib import Path
from typing import Final

import pytest

from scripts.harness.archive import newest_archive
from scripts.harness.page import Network
from scripts.harness.processes import wait_for
from tests.docs import systemd_image as image
from tests.docs.machines import MAIN_PID, UNSHARE, Machines, hold, write_programs

_JOIN: Final = 'echo $$ > "$0/cgroup.procs"; exec "$@"'
# Without xino, a directory gets a new inode number when it leaves the cache, and tar fails. /opt is
# not on the disk, because the manual's formula for its size leaves out the program. The status 133
# means that the machine reboots.
_BOOT: Final = """\
mount -t tmpfs run /run
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs disk layers
cd layers
mkdir lower upper work root
mount --bind "$0" lower
mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work,xino=on overlay root
mount -t tmpfs -o mode=755 programs root/opt
cp ../../hosts root/etc
chown --reference=root/home/admin ..
ip link set lo up
until
    env -i SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1 "$@" --quiet --boot --register=no --keep-unit \\
        --console=passive --resolv-conf=off --timezone=off --link-journal=no --machine=machine \\
        --directory=root --bind="${PWD%/*}:/home/admin:norbind"
    [ $? != 133 ]
do :; done </dev/null >&2 &
echo up
exec cat
"""
_SSH_CONFIG: Final = f"""\
Host *
  User admin
  IdentityFile "{image.KEY}"
  IdentitiesOnly yes
  BatchMode yes
  StrictHostKeyChecking no
  UserKnownHostsFile /dev/null
  LogLevel ERROR
"""


class SystemdMachines(Machines):
    written = "/etc /home /root /run /tmp /var"

    def __init__(self, network: Network, directory: Path, hosts: dict[str, str]) -> None:
        ssh, scp = shutil.which("ssh"), shutil.which("scp")
        if not (ssh and scp and shutil.which("debootstrap") and shutil.which("micromamba")):
            pytest.skip("needs debootstrap, micromamba and openssh-client")
        parent = _own_cgroup() or pytest.skip("needs version 2 of cgroups")
        image.provide_system()
        super().__init__(network, directory, hosts)
        # Stands in for ~/.ssh/config, whose location no variable changes
        self.ssh_config = directory / "ssh_config"
        self.ssh_config.write_text(_SSH_CONFIG)
        options = f'-F {self.ssh_config} "$@"'
        write_programs(self.programs, ssh=f"exec {ssh} {options}", scp=f"exec {scp} {options}")
        self._cgroup = Path(tempfile.mkdtemp(prefix="pyetcd-machines-", dir=parent))

    def program(self, commit: str = "HEAD") -> Path:
        return image.provide_wheels(commit)

    def archive(self) -> Path:
        return newest_archive() or pytest.skip("needs make archive")

    def runs(self, host: str, source: Path) -> bool:
        """Compare checksums, because the releases of two commits can have the same version."""
        if source.is_file():
            read = ["tar", "-xzOf", source, "--wildcards", "*/SHA256SUMS"]
            path = f"$(dirname $(readlink /proc/{MAIN_PID}/exe))/../SHA256SUMS"
            return self.run(host, f"cat {path}") == subprocess.check_output(read, text=True).strip()
        (wheel,) = source.glob("pyetcd_server-*.whl")
        with zipfile.ZipFile(wheel) as files:
            (record,) = (name for name in files.namelist() if name.endswith("/RECORD"))
            expected = {*files.read(record).decode().split()}
        # pip adds its own files to the list.
        path = f"$(grep -m 1 -o '/opt/.*/site-packages' /proc/{MAIN_PID}/maps)/{record}"
        return expected <= {*self.run(host, f"cat {path}").split()}

    def reboot(self, host: str) -> None:
        """Shut down properly, and boot again."""
        self.run(host, "touch /run/booted; systemd-run --on-active=1 systemctl reboot")
        self._wait_for_boot(host)

    def close(self) -> None:
        try:
            super().close()
        finally:
            for directory, _, _ in os.walk(self._cgroup, topdown=False):
                os.rmdir(directory)

    def _start(self, home: Path) -> tuple[subprocess.Popen[bytes], str]:
        cgroup = tempfile.mkdtemp(dir=self._cgroup)
        boot = [*UNSHARE, "--cgroup", "sh", "-ec", _BOOT, str(image.SYSTEM), *image.nspawn()]
        return hold(["sh", "-ec", _JOIN, cgroup, *boot], home), (
            f"systemd=$(head -n 1 {cgroup}/payload/init.scope/cgroup.procs)\n"
            'exec nsenter --all --target "$systemd" env -i -C /home/admin'
            ' PATH=/usr/local/bin:/usr/sbin:/usr/bin sh -ec "$1"'
        )

    def _wait_for_boot(self, host: str) -> None:
        script = "test ! -e /run/booted; systemctl is-active multi-user.target"
        command = [self.home(host) / "enter", script]
        wait_for(
            lambda: subprocess.run(command, capture_output=True).returncode == 0,
            120,
            f"the boot of {host}",
        )

    def _save_journal(self, host: str) -> None:
        # The cursor keeps each line from being appended twice. A new disk starts without one.
        script = "journalctl --quiet --unit=pyetcd --cursor-file=/var/log/cursor >> journal.txt"
        subprocess.run([self.home(host) / "enter", script])


def _own_cgroup() -> Path | None:
    """Return the directory of this process's cgroup, or None without version 2 of cgroups."""
    mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
    path = Path("/proc/self/cgroup").read_text().rpartition("0::/")[2].strip()
    return next((Path(mount[1], path) for mount in mounts if mount[2] == "cgroup2"), None)
