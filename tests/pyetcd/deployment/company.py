"""A company's own CAs and certificates, made with the openssl command."""

import shutil
import subprocess
from pathlib import Path

import pytest

needs_openssl = pytest.mark.skipif(not shutil.which("openssl"), reason="needs openssl")

_AUTHORITY = ("basicConstraints=critical,CA:TRUE", "keyUsage=critical,keyCertSign,cRLSign")
_EC_KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256")


def issue(
    stem: str | Path,
    name: str,
    issuer: str | Path | None,
    *extensions: str,
    days: int = 3650,
    key: tuple[str, ...] = _EC_KEY,
) -> str:
    """Write STEM.pem and STEM-key.pem, and return the certificate."""
    command = ["openssl", "req", "-x509", "-nodes", "-days", str(days), *key]
    command += ["-subj", f"/CN={name}", "-keyout", f"{stem}-key.pem", "-out", f"{stem}.pem"]
    if issuer:
        command += ["-CA", f"{issuer}.pem", "-CAkey", f"{issuer}-key.pem"]
    if not any(extension.startswith("basicConstraints") for extension in extensions):
        extensions += ("basicConstraints=CA:FALSE",)
    for extension in extensions:
        command += ["-addext", extension]
    subprocess.run(command, check=True, capture_output=True)
    return Path(f"{stem}.pem").read_text()


def authority(
    name: str,
    issuer: str | None = None,
    *extensions: str,
    days: int = 3650,
    key: tuple[str, ...] = _EC_KEY,
) -> str:
    """Create a CA in the current directory, and return its certificate."""
    return issue(name, name, issuer, *_AUTHORITY, *extensions, days=days, key=key)


def install(name: str, stem: Path, bundle: str | None = None) -> None:
    """Copy a CA's key to the administrator's folder, with its certificate or a bundle."""
    Path(f"{stem}.pem").write_text(bundle or Path(f"{name}.pem").read_text())
    shutil.copy(f"{name}-key.pem", f"{stem}-key.pem")
