"""Runs `pyetcd init` in the current directory, and inspects what it has written."""

import shutil
import ssl
from collections.abc import Callable
from contextlib import AbstractContextManager, redirect_stderr, redirect_stdout, suppress
from io import StringIO
from pathlib import Path

from pyetcd.base.certificates.clients import verify_as_go_does
from pyetcd.base.certificates.pem import load_verify_locations
from pyetcd.deployment.authority import parse_certificates
from pyetcd.deployment.command import main
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.in_place import prepare
from pyetcd.deployment.revocation import read_entries
from raft import StorageConfig, lock_storage

MEMBERS = ("node1=10.0.0.1", "node2=db2.example.com", "node3=fd00::3")
HOSTS = dict(member.split("=") for member in MEMBERS)
CLUSTER = Path("cluster")
ADMIN = CLUSTER / "admin"
NODE1 = CLUSTER / "node1"
APP = CLUSTER / "clients" / "app"
SHARED = ADMIN / "shared.env"
OVERRIDES = ADMIN / "members" / "node1.env"
# The commands that change an existing cluster
COMMANDS = (
    "renew",
    "add node4=10.0.0.4",
    "move node2=10.0.0.22",
    "remove node3",
    "client web",
    "revoke node2",
    "rotate",
)
_created: dict[Path, bytes] = {}
# By the contents of their files, because loading them takes most of the time of a handshake
_contexts: dict[object, ssl.SSLContext] = {}


def run(*arguments: str) -> tuple[int, str]:
    """Return a command's exit status and output. One that fails must not change any file."""
    before, output = contents(), StringIO()
    with redirect_stdout(output), redirect_stderr(output):
        status = main(arguments)
    assert status == 0 or contents() == before
    return status, output.getvalue()


def init(*arguments: str) -> str:
    status, output = run(*arguments)
    assert status == 0, output
    return output


def refusal(*arguments: str) -> str:
    status, output = run(*arguments)
    assert status == 1, output
    return output


def running(name: str) -> AbstractContextManager[object]:
    """Lock a member's data directory, as its process does."""
    storage = StorageConfig(prepare(f"cluster/{name}", [], {}).data_dir)
    storage.wal_path.mkdir(parents=True)
    return lock_storage(storage)


def create_anew() -> None:
    """Prepare a cluster of `MEMBERS` with the client `app`."""
    init(*MEMBERS)
    init("client", "app")


def create() -> None:
    """Like `create_anew`, but later calls copy the first one, so nothing may be patched."""
    if not _created:
        create_anew()
        _created.update(contents(CLUSTER))
    restore(_created)


def restore(files: dict[Path, bytes]) -> None:
    """Make these the only files in the cluster's directory."""
    shutil.rmtree(CLUSTER, ignore_errors=True)
    for path, content in files.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch(0o600)
        path.write_bytes(content)


def change(method: Callable[[ClusterFolder], object]) -> str:
    """Change the folders as `pyetcd apply` does, and return the notes."""
    folder = ClusterFolder(CLUSTER, adopts_edits=True)
    method(folder)
    folder.save()
    return "\n".join(folder.notes)


def contents(folder: Path = Path()) -> dict[Path, bytes]:
    return {path: path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def settings(name: str) -> dict[str, str]:
    lines = (CLUSTER / name / "pyetcd.env").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines)


def is_revoked(certificate: Path, folder: Path = NODE1) -> bool:
    """Return whether a member with this folder would reject a certificate as revoked."""
    crl = folder / ("peer-crl.pem" if certificate.name == "peer.pem" else "crl.pem")
    serial = parse_certificates(certificate.read_bytes())[0].serial_number
    return serial in read_entries(crl.read_bytes())


def append(path: Path, text: str) -> None:
    path.parent.mkdir(exist_ok=True)
    with path.open("a") as file:
        file.write(text)


def replace(path: Path, old: str, new: str) -> None:
    assert old in path.read_text()
    path.write_text(path.read_text().replace(old, new))


def connects(
    client: Path, server: Path, host: str, ca: str = "ca.pem", *, is_strict: bool = True
) -> bool:
    """Return whether a handshake succeeds between two pairs, such as node1/client and node1/server.

    Each side trusts the file `ca` in its own folder. The strict checks are the default since Python
    3.13, and the others are those of members and of pyetcd's clients.
    """
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    sides = (
        _context(ssl.PROTOCOL_TLS_CLIENT, client, ca, is_strict).wrap_bio(back, there, False, host),
        _context(ssl.PROTOCOL_TLS_SERVER, server, ca, is_strict).wrap_bio(there, back, True),
    )
    try:
        for side in sides:
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        for side in sides:
            side.do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return True


def _context(protocol: int, pair: Path, ca: str, is_strict: bool) -> ssl.SSLContext:
    paths = (pair.with_name(ca), Path(f"{pair}.pem"), Path(f"{pair}-key.pem"))
    key = (protocol, is_strict, *map(Path.read_bytes, paths))
    if key not in _contexts:
        context = ssl.SSLContext(protocol)
        load_verify_locations(context, paths[0])
        context.load_cert_chain(*paths[1:])
        context.verify_mode = ssl.CERT_REQUIRED
        if is_strict:
            context.verify_flags |= ssl.VERIFY_X509_STRICT
        else:
            verify_as_go_does(context)
        _contexts[key] = context
    return _contexts[key]


def reach(clients: Path, servers: Path, *, is_strict: bool = True) -> dict[str, bool]:
    """Return who in one copy of the cluster's directory can connect to node1 in another."""
    server, host = servers / "node1", HOSTS["node1"]
    return {
        who: connects(clients / pair, server / port, host, ca, is_strict=is_strict)
        for who, pair, port, ca in (
            ("app", "clients/app/client", "server", "ca.pem"),
            ("admin", "admin/client", "server", "ca.pem"),
            ("member", "node2/client", "server", "ca.pem"),
            ("peer", "node2/peer", "peer", "peer-ca.pem"),
        )
    }
