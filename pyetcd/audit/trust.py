"""Records changes of the CAs that a member trusts, and of the certificates that it rejects.

The last recorded state is saved, so that a change is also noticed if the member was stopped.
"""

import json
import logging
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeAlias

from pyetcd.audit.classes import Audit
from pyetcd.audit.log import APPLIED, AuditLog, Sender, Target
from pyetcd.base.certificates.tls import Certificates
from pyetcd.base.system.side_thread import BackgroundFile

log = logging.getLogger(__name__)

# A company's CRL can have more entries than the audit log has space for.
MAX_RECORDS: Final = 100
_FILE: Final = "audited-trust.json"

# The CAs' subjects by fingerprint, or "" by serial number
_Entries: TypeAlias = Mapping[str, str]


class TrustAudit:
    def __init__(self, audit: AuditLog, directory: Path | None) -> None:
        """Without a `directory` for the saved state, each start records everything as new."""
        self._audit = audit
        self._file = BackgroundFile(directory / _FILE, log) if directory else None
        self._recorded = _read(directory / _FILE) if directory else {}

    def watch(self, certificates: Certificates) -> None:
        """Record what has changed on a port, now and from now on."""
        certificates.on_change = lambda: self._compare(certificates)
        self._compare(certificates)

    def stop(self) -> None:
        if self._file is not None:
            self._file.stop()

    def _compare(self, certificates: Certificates) -> None:
        port, checks, before = certificates.port, certificates.connections.checks, self._recorded
        trusted = checks.authorities.subjects() if checks.authorities else {}
        revoked = {f"{serial:x}": "" for serial in checks.revoked}
        for field, current, adding, removing in (
            ("fingerprint", trusted, "TLS.TrustCA", "TLS.DistrustCA"),
            ("serial", revoked, "TLS.RevokeCertificate", "TLS.ReinstateCertificate"),
        ):
            earlier = before.get(f"{port} {field}", {})
            if current != earlier:
                self._record(adding, port, field, current, earlier)
                self._record(removing, port, field, earlier, current)
                self._recorded = self._recorded | {f"{port} {field}": current}
        if self._file is not None and self._recorded is not before:
            self._file.save(json.dumps(self._recorded).encode())

    def _record(self, method: str, port: str, field: str, found: _Entries, other: _Entries) -> None:
        """Record the entries that `other` lacks."""
        names = sorted(found.keys() - other.keys())
        targets: list[Target] = [
            {"port": port, field: name, "subject": found[name]} for name in names[:MAX_RECORDS]
        ]
        if len(names) > MAX_RECORDS:
            targets.append({"port": port, "omitted": len(names) - MAX_RECORDS})
        if targets:
            self._audit.event(Audit.ADMIN, method, Sender(), targets).finish(APPLIED)


def _read(path: Path) -> dict[str, _Entries]:
    with suppress(OSError, ValueError, AttributeError):
        return {
            kind: {name: str(subject) for name, subject in entries.items()}
            for kind, entries in json.loads(path.read_bytes()).items()
        }
    return {}
