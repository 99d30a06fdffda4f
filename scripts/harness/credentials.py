"""The certificate with which a client logs in to a cluster from `pyetcd init`."""

import ssl
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

from pyetcd.client import client_folder, tls_context


@dataclass(frozen=True)
class Credentials:
    """A client folder, which is also a valid value of `PYETCDCTL_DIR`."""

    folder: Path

    @property
    def ca_file(self) -> Path:
        return self.folder / client_folder.CA

    @property
    def cert_file(self) -> Path:
        return self.folder / client_folder.CERTIFICATE

    @property
    def key_file(self) -> Path:
        return self.folder / client_folder.KEY

    @cached_property
    def tls(self) -> ssl.SSLContext:
        return tls_context(
            ca_file=str(self.ca_file), cert_file=str(self.cert_file), key_file=str(self.key_file)
        )
