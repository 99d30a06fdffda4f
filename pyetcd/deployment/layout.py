"""Where a cluster's directory is, and what the files in its folders are called."""

import os
from pathlib import Path
from typing import Final

from pyetcd.deployment import InitError
from pyetcd.deployment.machines import ADMIN

DEFAULT_DIR: Final = "cluster"
# The unit's working directory, from which a member resolves relative paths
HOME: Final = "/var/lib/pyetcd"
# Where the cluster is if the user has entered its directory, or a folder in it
ENCLOSING: Final = (Path(), Path(os.pardir))
_SEARCHED: Final = (*ENCLOSING, Path(DEFAULT_DIR))

# Files in the administrator's folder
SHARED_SETTINGS: Final = "shared.env"
ROOT_PASSWORD: Final = "root-password"
CLIENT_LIST: Final = "clients.txt"
# The clients whose certificates name no user. It exists only once there is one.
PROXY_LIST: Final = "proxies.txt"
# The folder in which NAME.env overrides the shared settings for one member
OVERRIDES: Final = "members"

# Files in a member's folder
SETTINGS: Final = "pyetcd.env"
# A copy of SETTINGS that shows what has been edited, here and on the machine
GENERATED_SETTINGS: Final = "generated.env"
# The member's name and the cluster's identity, with CERTIFIED_BY between them
IDENTITY: Final = "member"
CERTIFIED_BY: Final = ", certified by "
UNIT: Final = "pyetcd.service"
SCRIPT: Final = "install.sh"
# The administrator's folder has the originals of these.
CRL: Final = "crl.pem"
PEER_CRL: Final = "peer-crl.pem"
# The certificates, with the lists on which they are revoked. Other folders have only the first.
CERTIFICATES: Final = {"client.pem": CRL, "server.pem": CRL, "peer.pem": PEER_CRL}


def find_cluster(given: Path | None) -> Path:
    """Find the cluster from its directory, the one above it, or the administrator's folder."""
    for path in (given, given / os.pardir) if given else _SEARCHED:
        if is_cluster(path):
            return path
    place = given or f"this directory or ./{DEFAULT_DIR}"
    raise InitError(
        f"there is no cluster in {place}; set --dir to the directory that pyetcd init wrote, which"
        f" contains {ADMIN}/{SHARED_SETTINGS}"
    )


def is_cluster(path: Path) -> bool:
    return os.path.exists(path / ADMIN / SHARED_SETTINGS)


def is_default(path: Path) -> bool:
    """Return whether commands in the current directory use the cluster in `path` without --dir."""
    return path in _SEARCHED and not any(map(is_cluster, _SEARCHED[: _SEARCHED.index(path)]))


def key_file(certificate_file: Path) -> Path:
    return certificate_file.with_stem(f"{certificate_file.stem}-key")
