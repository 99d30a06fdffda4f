"""The administrator of the guests: runs the commands, and checks what they leave behind."""

import os
import shlex
import shutil
import ssl
import subprocess
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from http.client import HTTPSConnection
from pathlib import Path
from typing import Final

from pyetcd.client import Client, ClientError, tls_context
from pyetcd.deployment import settings
from pyetcd.deployment.layout import CRL, PEER_CRL, key_file
from pyetcd.deployment.machines import CLIENT_PORT
from scripts.harness.releases import ROOT
from scripts.machines.guests import PATIENCE_SECONDS, Guest
from scripts.machines.image import PREBUILT, Wheels
from scripts.machines.writer import USER, Writer, client_for

# An emulated member would miss the default timeouts whenever another one starts.
SLOW_TIMING: Final = "ETCD_HEARTBEAT_INTERVAL=2000\nETCD_ELECTION_TIMEOUT=20000\n"

# The files of a member's machine that must hold a secret. No others may.
_SECRET_FILES: Final = {
    f"/etc/pyetcd/{name}"
    for name in ("root-password", "server-key.pem", "peer-key.pem", "client/client-key.pem")
}
# The patterns arrive on standard input, because sudo logs the command.
_FIND_SECRETS: Final = "grep -rlsF -D skip -f - /etc /home /root /run /tmp /var || true"
_DESCRIBE: Final = """systemctl show --property=InvocationID,ActiveState pyetcd
    find /etc/pyetcd* /etc/systemd/system/pyetcd* /opt -maxdepth 2 -printf '%p %C@\\n' || true"""


def say(text: str) -> None:
    print(time.strftime("%H:%M:%S"), text, flush=True)


class Administrator:
    """Works in `directory`. Methods raise AssertionError."""

    def __init__(self, directory: Path, guests: list[Guest], wheels: Wheels) -> None:
        self.directory = directory
        self.guests = guests
        self.wheels = wheels
        self.folder = directory / "cluster" / "admin"
        self.writer = Writer()
        # How many commands and edits the current task has taken, and how long
        self.commands = 0
        self.seconds = 0.0

    @property
    def members(self) -> dict[str, Guest]:
        """The guests that the folder lists, by the names of their members."""
        path = self.folder / "shared.env"
        machines = settings.parse_member_list(settings.parse(path.read_bytes(), path), path)
        guests = {guest.address: guest for guest in self.guests}
        return {machine.name: guests[str(machine.host)] for machine in machines}

    def spare(self) -> Guest:
        """Return a running guest that has no member."""
        guest = next(guest for guest in self.guests if guest not in self.members.values())
        if not guest.is_on:
            self.create([guest])
        self.skip_builds([guest])
        return guest

    def create(self, guests: list[Guest]) -> None:
        say(f"booting {', '.join(guest.address for guest in guests)} from new disks")
        for guest in guests:
            guest.create()
        for guest in guests:
            guest.wait_until()

    def skip_builds(self, guests: Iterable[Guest]) -> None:
        """Give guests the programs that install.sh would take minutes to build there."""
        for guest in guests:
            guest.run(f"mkdir -p /opt/pyetcd-releases; cp -aln {PREBUILT}/* /opt/pyetcd-releases")

    def client(self, guests: list[Guest] | None = None) -> Client:
        return client_for(self.folder, guests or [*self.members.values()])

    def writing(self) -> AbstractContextManager[None]:
        """Let an application hold a lock and write during a block."""
        return self.writer.writing(client_for(self.directory / USER, self.guests))

    def deliver_client_folder(self) -> None:
        """Give the application its current certificates."""
        shutil.copytree(
            self.folder.parent / "clients" / USER, self.directory / USER, dirs_exist_ok=True
        )

    def wait_for_quorum(self) -> None:
        deadline = time.monotonic() + PATIENCE_SECONDS
        while True:
            with suppress(ClientError), self.client() as client:
                client.put("probe", "")
                return
            assert time.monotonic() < deadline, "the cluster has no quorum"
            time.sleep(5)

    def forget_cluster(self) -> None:
        """Turn off all guests, and delete the cluster's folders."""
        for guest in self.guests:
            guest.power_off()
        shutil.rmtree(self.folder.parent, ignore_errors=True)
        self.writer.acknowledged.clear()

    def save_journals(self) -> None:
        for guest in self.guests:
            if guest.is_on:
                with suppress(AssertionError, subprocess.TimeoutExpired):
                    journal = guest.run("journalctl --no-pager")
                    (self.directory / f"{guest.address}.journal").write_text(journal)

    # ----------------------------------------------------------------------------------- commands

    @contextmanager
    def uncounted(self) -> Iterator[None]:
        """Leave a block's commands out of the figures, because they are not part of the task."""
        before = self.commands, self.seconds
        yield
        self.commands, self.seconds = before

    def run(self, line: str, *, status: int = 0, sources: Path = ROOT) -> str:
        """Run a shell command, show its output as it arrives, and return it."""
        say(f"$ {line}")
        python = shlex.quote(sys.executable)
        functions = f"""pyetcd() {{ {python} -m pyetcd "$@"; }}
            pyetcdctl() {{ {python} -m pyetcd.ctl --command-timeout=2m "$@"; }}"""
        variables = {
            "PYTHONPATH": str(sources),
            "XDG_CONFIG_HOME": str(self.directory / "config"),
            "PYETCDCTL_DIR": str(self.folder),
        }
        began, output = time.monotonic(), ""
        with subprocess.Popen(
            ["bash", "-eo", "pipefail", "-c", f"{functions}\n{line}"],
            cwd=self.directory,
            env=os.environ | variables,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            for text in process.stdout or ():
                say(f"    {text.rstrip()}")
                output += text
        self.commands += 1
        self.seconds += time.monotonic() - began
        assert process.returncode == status, f"{line} has exited with {process.returncode}"
        return output

    def apply(self, *flags: str | Path, status: int = 0) -> str:
        words = ["pyetcd", "apply", "--yes", f"--timeout={PATIENCE_SECONDS}s", *map(str, flags)]
        return self.run(shlex.join(words), status=status)

    def configure(self, lines: str) -> None:
        self.run(f"printf %s {shlex.quote(lines)} >> cluster/admin/shared.env")

    # ------------------------------------------------------------------------------------- checks

    def check_cluster(self) -> None:
        """Check that the cluster has the listed members, and that each has every write."""
        with self.client() as client:
            voters = {member.name for member in client.member_list() if not member.is_learner}
        assert voters == self.members.keys(), f"the voters are {sorted(voters)}"
        for name, guest in self.members.items():
            with self.client([guest]) as client:
                found = {entry.key for entry in client.get_prefix(f"{USER}/writes/").kvs}
            lost = [key for key in self.writer.acknowledged if key not in found]
            assert not lost, f"{name} has lost {lost}"

    def check_lists(self) -> None:
        """Check that every member's machine has the folder's revocation lists."""
        for name, guest in self.members.items():
            for file in (CRL, PEER_CRL):
                found = guest.run(f"cat /etc/pyetcd/{file}")
                assert found == (self.folder / file).read_text().strip(), f"{name}: old {file}"

    def admitting(self, pair: Path, port: int = CLIENT_PORT) -> set[str]:
        """Return the members that respond to someone with this certificate and its key."""
        ca = self.folder / ("ca.pem" if port == CLIENT_PORT else "peer-ca.pem")
        tls = tls_context(ca_file=str(ca), cert_file=str(pair), key_file=str(key_file(pair)))
        names = set()
        for name, guest in self.members.items():
            connection = HTTPSConnection(guest.address, port, timeout=PATIENCE_SECONDS, context=tls)
            # A timeout is no rejection, so it fails the check.
            with closing(connection), suppress(ConnectionError, ssl.SSLError):
                connection.request("GET", "/version")
                connection.getresponse()
                names.add(name)
        return names

    def check_second_apply(self) -> None:
        before = [guest.run(_DESCRIBE) for guest in self.members.values()]
        assert "nothing to change" in self.apply(), "a second apply has a plan"
        after = [guest.run(_DESCRIBE) for guest in self.members.values()]
        assert after == before, f"a second apply has changed {before} to {after}"

    def check_secrets(self, installed: Iterable[Guest]) -> None:
        """Check that keys and the password are only where the `installed` guests need them."""
        patterns = f"BEGIN PRIVATE KEY\n{(self.folder / 'root-password').read_text()}"
        needed = dict.fromkeys(installed, _SECRET_FILES)
        for guest in self.guests:
            if guest.is_on:
                found = set(guest.run(_FIND_SECRETS, patterns).splitlines())
                assert found == needed.get(guest, set()), f"{guest.address} has secrets in {found}"
