"""Runs `pyetcd init`, and starts members with the settings that it has generated.

This takes the place of `install.sh` and systemd, and changes only what a test machine forces:

- Absolute paths move into a directory for each member.
- Members that share a machine get other ports.
- Server certificates get a second name, under which a balancer serves all members.
"""

import os
import re
import subprocess
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from cryptography import x509
from cryptography.hazmat.primitives import hashes

from pyetcd.client.client_folder import ENDPOINTS
from pyetcd.deployment.authority import KeyPair
from pyetcd.deployment.layout import ROOT_PASSWORD
from pyetcd.deployment.machines import ADMIN, CLIENTS
from scripts.harness.credentials import Credentials
from scripts.harness.processes import COMMAND, IMPORT_PATH, NO_ANSWER, Member

# No DNS server resolves names in this top-level domain.
DOMAIN: Final = "pyetcd.test"
# The second name in every server certificate. All processes can resolve it.
SHARED_HOST: Final = "localhost"
# Where `install.sh` puts the files of a member's folder
_INSTALLED: Final = "/etc/pyetcd/"
_PYETCD: Final = (sys.executable, "-m", "pyetcd")


class Deployment:
    """The folders that `pyetcd init` writes. Methods raise CalledProcessError if it fails."""

    def __init__(
        self,
        directory: Path,
        hosts: Mapping[str, str],
        ports: Mapping[str, int] | None = None,
        creator: Sequence[str] = _PYETCD,
    ) -> None:
        """`hosts` maps member names to host names, and `ports` maps `HOST:PORT` to another port.

        `creator` is the program that creates the folders. Later changes are made by this release.
        """
        self.directory = directory
        self.folder = directory / "cluster"
        self.admin = Credentials(self.folder / ADMIN)
        self._ports = dict(ports or {})
        self._init(*(f"{name}={host}" for name, host in hosts.items()), command=creator)
        self.root_password = (self.admin.folder / ROOT_PASSWORD).read_text().strip()
        for name in hosts:
            self._add_shared_host(name)

    def add_client(self, user: str, *flags: str) -> Credentials:
        """Issue a certificate that logs in as `user`. This does not create the user."""
        self._init("client", user, *flags)
        return Credentials(self.folder / CLIENTS / user)

    def add_proxy(self, name: str) -> Credentials:
        """Issue a certificate that does not identify a user."""
        self._init("proxy", name)
        return Credentials(self.folder / CLIENTS / name)

    def add_member(self, name: str, host: str) -> None:
        """Prepare another member, and add it to the lists that the others read when they start."""
        self._init("add", f"{name}={host}")
        self._add_shared_host(name)

    def remove_member(self, name: str) -> None:
        """Take a member off all lists, and delete its settings, so that it cannot start again."""
        self._init("remove", name)

    def settings(self, name: str) -> dict[str, str]:
        """Return the variables in a member's environment file, adapted to this machine."""
        text = self._with_ports((self.folder / name / "pyetcd.env").read_text())
        settings = dict(line.split("=", 1) for line in text.splitlines())
        for variable, value in settings.items():
            if value.startswith(_INSTALLED):
                settings[variable] = str(self.folder / name / value.removeprefix(_INSTALLED))
            elif value.startswith("/"):
                settings[variable] = f"{self.directory / name}{value}"
        return settings

    def _init(self, *arguments: str, command: Sequence[str] = _PYETCD) -> None:
        # `pyetcd init` keeps edited endpoints, so delete those that have other ports.
        for path in self._endpoint_files():
            path.unlink()
        # The command records its folders in the user's configuration.
        variables = {"XDG_CONFIG_HOME": str(self.directory / "config")}
        if command[0] == sys.executable:  # Another installation must import its own modules.
            variables["PYTHONPATH"] = IMPORT_PATH
        subprocess.run(
            [*command, "init", *arguments, "--dir", self.folder],
            env=os.environ | variables,
            stdout=subprocess.DEVNULL,
            check=True,
        )
        for path in self._endpoint_files():
            path.write_text(self._with_ports(path.read_text()))

    def _endpoint_files(self) -> list[Path]:
        return [*self.folder.rglob(ENDPOINTS)] if self._ports else []

    def _with_ports(self, text: str) -> str:
        def replace(match: re.Match[str]) -> str:
            return f"{match[1]}:{self._ports.get(match[0], match[2])}"

        return re.sub(r"(?<=//)([\w.-]+):(\d+)", replace, text)

    def _add_shared_host(self, name: str) -> None:
        """Sign a member's server certificate again, with `SHARED_HOST` as the only difference."""
        path = self.folder / name / "server.pem"
        ca_key = self.admin.folder / "ca-key.pem"
        ca = KeyPair.load(self.admin.ca_file.read_bytes(), ca_key.read_bytes())
        pair = KeyPair.load(path.read_bytes(), path.with_name("server-key.pem").read_bytes())
        old = pair.certificate
        builder = x509.CertificateBuilder(
            old.issuer,
            old.subject,
            pair.key.public_key(),
            old.serial_number,
            old.not_valid_before_utc,
            old.not_valid_after_utc,
        )
        for extension in old.extensions:
            value = extension.value
            if isinstance(value, x509.SubjectAlternativeName):
                value = x509.SubjectAlternativeName([*value, x509.DNSName(SHARED_HOST)])
            builder = builder.add_extension(value, extension.critical)
        path.write_bytes(KeyPair(builder.sign(ca.key, hashes.SHA256()), pair.key).certificate_pem)


class DeployedMember(Member):
    """A member that reads its generated settings at every start, as systemd does.

    `flags` and `environment` add to these settings. The v2 API is off unless they enable it.
    """

    def __init__(self, name: str, deployment: Deployment, command: list[str] = COMMAND) -> None:
        super().__init__(name, deployment.directory, command)
        self._deployment = deployment
        settings = deployment.settings(name)
        self.flags = []
        self.client_url = settings["ETCD_ADVERTISE_CLIENT_URLS"]
        self.peer_url = settings["ETCD_INITIAL_ADVERTISE_PEER_URLS"]
        self.data_dir = Path(settings["ETCD_DATA_DIR"])
        self.backup_dir = Path(settings["ETCD_BACKUP_DIR"])
        self.tls = deployment.admin.tls

    def start(self) -> None:
        self.backup_dir.mkdir(parents=True, exist_ok=True)
        super().start()

    def variables(self) -> dict[str, str]:
        return self._deployment.settings(self.name) | self.environment

    def member_id(self) -> int:
        return int(self._status()["header"]["member_id"])

    def is_leader(self) -> bool:
        status = self._status()
        return "leader" in status and status["leader"] == status["header"]["member_id"]

    def raft_index(self) -> int:
        try:
            return int(self._status().get("raftIndex", 0))
        except NO_ANSWER:
            return 0

    def contents(self) -> tuple[int, object]:
        """Return the revision and all keys of the v3 API."""
        everything = {"key": "AA==", "range_end": "AA==", "serializable": True}
        listing = self.request("POST", "/v3/kv/range", body=everything).json()
        return int(listing["header"]["revision"]), listing.get("kvs", [])

    def _status(self) -> dict[str, Any]:
        response = self.request("POST", "/v3/maintenance/status", body={}, seconds=2.0)
        status: dict[str, Any] = response.json()
        return status
