"""What the administrator's folder wants on each machine: files, settings and the program."""

import posixpath
import subprocess
import tarfile
import zipfile
import zlib
from importlib.resources import files
from io import BytesIO
from pathlib import Path
from typing import Final, NamedTuple

from pyetcd.base.system import probe
from pyetcd.config.audit import AUDIT_DIRECTORY
from pyetcd.config.flags import ROOT_PASSWORD_FILE_VARIABLE, ROOT_PASSWORD_VARIABLE
from pyetcd.deployment import InitError, settings
from pyetcd.deployment.draft import digest
from pyetcd.deployment.folders import ClusterFolder
from pyetcd.deployment.layout import (
    CRL,
    GENERATED_SETTINGS,
    HOME,
    IDENTITY,
    PEER_CRL,
    SCRIPT,
    SETTINGS,
    UNIT,
)
from pyetcd.deployment.machines import Machine
from pyetcd.deployment.settings import Variables

# The folder, in the administrator's, that holds an archive or wheels
PROGRAM: Final = "program"
UNIT_PATH: Final = f"/etc/systemd/system/{UNIT}"
# Where install.sh puts the files that need no restart, by their names in a member's folder
CREDENTIALS: Final = {
    "ca.pem": ("/etc/pyetcd/ca.pem", "/etc/pyetcd/client/ca.pem"),
    **{
        name: (f"/etc/pyetcd/{name}",)
        for name in (
            *("peer-ca.pem", "server.pem", "server-key.pem", "peer.pem", "peer-key.pem"),
            *(CRL, PEER_CRL, "root-password", IDENTITY),
        )
    },
    **{
        name: (f"/etc/pyetcd/client/{name}",)
        for name in ("client.pem", "client-key.pem", "pyetcdctl.endpoints")
    },
}
_MEMBER_FILES: Final = (*CREDENTIALS, SETTINGS, GENERATED_SETTINGS, UNIT, SCRIPT)
_OWN_WHEEL: Final = "pyetcd_server-*.whl"
_SOURCES: Final = (
    "a clone of pyetcd, its Linux or source archive, its wheel or a directory of wheels"
)


class Desired(NamedTuple):
    machine: Machine
    # The files of the member's folder, and those of the program, by name
    files: dict[str, bytes]
    program: dict[str, bytes]
    variables: Variables
    # The name that install.sh gives the program's environment, or "" if the folder has no program
    release: str

    def value(self, name: str) -> str:
        return settings.value(self.variables, name)

    @property
    def data_dir(self) -> str:
        return data_dir_of(self.variables)

    @property
    def wal_dir(self) -> str:
        """An absolute path, or "" if the WAL is in the data directory."""
        return wal_dir_of(self.variables)

    @property
    def expects_auth(self) -> bool:
        """Whether the member has a root password, and so serves no data without a root user."""
        names = (settings.ROOT_PASSWORD_FILE, ROOT_PASSWORD_VARIABLE, ROOT_PASSWORD_FILE_VARIABLE)
        return any(map(self.value, names))

    @property
    def backup_location(self) -> str:
        """An absolute path, an S3 URL, or "" if the member saves no backups."""
        return backup_location_of(self.variables)

    @property
    def program_name(self) -> str:
        """The name of pyetcd's own archive or wheel."""
        return max(self.program, key=lambda name: Path(name).match(_OWN_WHEEL))

    @property
    def client_url(self) -> str:
        return settings.client_url(self.variables)

    @property
    def environment(self) -> dict[str, str]:
        return settings.values(self.variables)


def is_s3(location: str) -> bool:
    return location.lower().startswith("s3://")


def read_desired(folder: ClusterFolder) -> list[Desired]:
    """Bring the members' folders up to date, and return their contents. Raises InitError."""
    folder.generate(folder.path / machine.name for machine in folder.machines)
    draft = folder.draft
    program = {path.name: draft.require(path) for path in draft.files_in(folder.admin / PROGRAM)}
    release = release_of(program)
    result = []
    for machine in folder.machines:
        own, variables = folder.path / machine.name, folder.settings.variables(machine)
        # While a CA's key is lost, a member's certificates are missing until its machine is read.
        contents = {name: draft.read(own / name) or b"" for name in _MEMBER_FILES}
        has_s3 = release and is_s3(settings.value(variables, settings.BACKUP_DIR))
        result.append(
            Desired(machine, contents, program, variables, release + ("-s3" if has_s3 else ""))
        )
    return result


def release_of(program: dict[str, bytes]) -> str:
    """Return the name that install.sh derives from a program's files, or "" if there are none."""
    return digest(b"".join(program[name] for name in sorted(program)))[:12] if program else ""


def check_folder(folder: ClusterFolder, members: list[Desired]) -> None:
    """Raise InitError if the folder has something that must not be installed."""
    if members[0].program:
        _check_program(members[0].program, folder.admin / PROGRAM)
    for desired in members:
        own = folder.path / desired.machine.name
        if folder.draft.is_edited(own / SCRIPT):
            raise InitError(f"{own / SCRIPT} has been edited; delete it, or run it by hand")
        for path in folder.draft.files_in(own):
            if path.name not in _MEMBER_FILES:
                folder.draft.note(f"{path} is not installed, because pyetcd init did not write it.")
    folder.settings.check()


def script_for(folder: ClusterFolder, machine: Machine) -> dict[str, bytes]:
    """Return the files with which install.sh uninstalls a current or former member."""
    script = files("pyetcd.deployment").joinpath(SCRIPT).read_bytes()
    return {SCRIPT: script, IDENTITY: folder.identity(machine)}


def choose_program(folder: ClusterFolder, source: Path) -> None:
    """Make `source` the program in the administrator's folder. Raises InitError or OSError."""
    if wheels := sorted(probe.matching(source, "*.whl")):
        program = {path.name: path.read_bytes() for path in wheels}
    elif probe.is_dir(source):
        program = _archive(source, folder)
    else:
        program = {source.name: source.read_bytes()}
        _check_checksum(source, program[source.name])
    _check_program(program, source)
    store = folder.admin / PROGRAM
    for name, content in program.items():
        folder.draft.write(store / name, content)
    for path in folder.draft.files_in(store):
        if path.name not in program:
            folder.draft.write(path, None)


def data_dir_of(variables: Variables) -> str:
    default = f"{settings.value(variables, 'ETCD_NAME')}.etcd"
    return _absolute(settings.value(variables, "ETCD_DATA_DIR") or default)


def wal_dir_of(variables: Variables) -> str:
    return _absolute(settings.value(variables, "ETCD_WAL_DIR"))


def audit_dir_of(variables: Variables) -> str:
    """Return the audit log's directory, which does not exist if the output is a stream."""
    output = _absolute(settings.value(variables, "ETCD_AUDIT_LOG_OUTPUT").strip())
    return output or posixpath.join(data_dir_of(variables), AUDIT_DIRECTORY)


def backup_location_of(variables: Variables) -> str:
    location = settings.value(variables, settings.BACKUP_DIR)
    return location if is_s3(location) else _absolute(location)


def _absolute(path: str) -> str:
    return path and posixpath.normpath(posixpath.join(HOME, path))


def _archive(clone: Path, folder: ClusterFolder) -> dict[str, bytes]:
    def git(*arguments: str) -> bytes:
        done = subprocess.run(["git", "-C", clone, *arguments], capture_output=True)
        if done.returncode:
            reason = done.stderr.decode(errors="replace").strip()
            raise InitError(f"cannot pack {clone} ({reason}); --source takes {_SOURCES}")
        return done.stdout

    if git("status", "--porcelain", "--untracked-files=no"):
        folder.draft.note(f"The uncommitted changes in {clone} are not installed.")
    commit = git("rev-parse", "HEAD").decode()[:8]
    return {f"pyetcd-{commit}.tar.gz": git("archive", "--format=tar.gz", "HEAD")}


def _check_checksum(source: Path, content: bytes) -> None:
    """Compare a file with the checksum beside it, if there is one."""
    listing = source.with_name(f"{source.name}.sha256")
    if probe.exists(listing) and digest(content).encode() not in listing.read_bytes().lower():
        raise InitError(f"{source} does not match the checksum in {listing}; copy both files again")


def _check_program(program: dict[str, bytes], source: Path) -> None:
    own_wheels = [name for name in program if Path(name).match(_OWN_WHEEL)]
    if len(own_wheels) > 1:
        raise InitError(f"{source} has several wheels of pyetcd; pass --source with only one")
    if own_wheels:
        is_valid = all(zipfile.is_zipfile(BytesIO(content)) for content in program.values())
    else:
        is_valid = len(program) == 1 and _has_pyetcd(*next(iter(program.items())))
    if not is_valid:
        raise InitError(f"cannot find pyetcd in {source}; pass --source with {_SOURCES}")


def _has_pyetcd(name: str, content: bytes) -> bool:
    try:
        if name.endswith(".zip"):
            paths = zipfile.ZipFile(BytesIO(content)).namelist()
        else:
            with tarfile.open(fileobj=BytesIO(content)) as archive:
                paths = archive.getnames()
    except tarfile.TarError, zipfile.BadZipFile, zlib.error, EOFError, OSError:
        return False
    return any(Path(path).match("pyetcd/version.py") for path in paths)
