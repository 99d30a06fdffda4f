"""Adapts a member's settings for `pyetcd start`, which runs it from its folder."""

import logging
import posixpath
import socket
from collections.abc import MutableMapping
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Final

from pyetcd.base.parsers.urls import address, parse_url_list
from pyetcd.base.system import probe
from pyetcd.config import IN_MEMORY, Config, ConfigError, Note, ShowAndExit, parse
from pyetcd.deployment import InitError, settings
from pyetcd.deployment.draft import Draft
from pyetcd.deployment.layout import HOME, IDENTITY, SETTINGS, admin_folder, is_cluster
from pyetcd.deployment.machines import LOCAL_EXAMPLE
from pyetcd.deployment.overrides import MemberSettings
from pyetcd.deployment.revocation import describe_outdated
from pyetcd.deployment.settings import BACKUP_DIR, DEFAULT_BACKUP_DIR
from pyetcd.http import ListenError, bind
from raft import DirectoryInUse, StorageConfig, lock_storage

USAGE: Final = """\
usage: pyetcd start FOLDER [flags]
       run a member that pyetcd init has prepared, without installing it

The member uses the settings and certificates in its folder, and keeps its data
and backups there too. If the administrator's folder is beside it, changes to
the settings there apply at each start. Flags take precedence over all settings.

Example: pyetcd start cluster/node1"""

# The directories of an installed member, and their counterparts in its folder
_PLACES: Final = {"/etc/pyetcd": "", HOME: "data", DEFAULT_BACKUP_DIR: "backups"}
_STORES: Final = ("ETCD_DATA_DIR", "ETCD_WAL_DIR", BACKUP_DIR)


def prepare(word: str, flags: list[str], environ: MutableMapping[str, str]) -> Config:
    """Add the settings in the folder `word` to `environ`, and return the member's configuration.

    Creates the backup directory, unless it raises ConfigError or ShowAndExit.
    """
    if word in ("-h", "-help", "--help"):
        raise ShowAndExit(f"{USAGE}\n")
    folder = Path(word).expanduser().absolute()
    path = folder / SETTINGS
    try:
        if not probe.is_file(path):
            raise InitError(
                f"there is no {path}; specify a member's folder from pyetcd init before any flags,"
                " as in pyetcd start cluster/node1"
            )
        variables, warnings = _read_folder(folder)
        installed = settings.values(variables)
        _check_machine(installed.get("ETCD_INITIAL_ADVERTISE_PEER_URLS", ""), path)
        environ.update({name: _relocate(name, text, folder) for name, text in installed.items()})
        config = parse(flags, environ)
        backups = config.backups.directory if config.backups else None
        if isinstance(backups, Path) and backups.is_relative_to(folder):
            backups.mkdir(mode=0o700, parents=True, exist_ok=True)
        elif isinstance(backups, Path) and not probe.exists(backups):
            warnings.append(
                f"the backup directory {backups} does not exist; create it, or mount its volume"
            )
    except InitError as error:
        raise ConfigError(str(error)) from None
    except OSError as error:
        raise ConfigError(f"cannot use {error.filename}: {error.strerror}") from None
    notes = [Note(__name__, logging.WARNING, warning) for warning in warnings]
    return replace(config, notes=(*config.notes, *notes))


def is_running(folder: Path) -> bool:
    """Return whether `pyetcd start` is running the member in this folder. Raises OSError."""
    for data_dir in probe.matching(folder / _PLACES[HOME], "*"):
        try:
            # On a volume, only root may look into lost+found.
            if data_dir.name != "lost+found" and probe.exists(data_dir / "member"):
                with lock_storage(StorageConfig(data_dir), any_format=True):
                    pass
        except DirectoryInUse:
            return True
        except FileNotFoundError:
            pass  # Its log is elsewhere. The data directory is locked first.
    return False


def _read_folder(folder: Path) -> tuple[settings.Variables, list[str]]:
    """Return a member's settings and any warnings, using the administrator's folder beside it."""
    warnings = []
    try:
        if (current := _read_current(folder)) is not None:
            return current
    except (InitError, OSError) as error:
        # An unfinished edit or merge must not keep a member from restarting.
        warnings.append(f"using the earlier settings in {folder / SETTINGS}: {error}")
    return settings.parse((folder / SETTINGS).read_bytes(), folder / SETTINGS), warnings


def _read_current(folder: Path) -> tuple[settings.Variables, list[str]] | None:
    resolved = folder.resolve()
    if is_cluster(resolved.parent):
        draft = Draft(resolved.parent)
        if draft.state.identity in draft.text(folder / IDENTITY):
            members = MemberSettings(draft, resolved.parent, adopts_edits=False)
            for machine in members.machines:
                if machine.name == resolved.name:
                    admin = admin_folder(resolved.parent)
                    return members.current(machine), describe_outdated(draft, admin, resolved)
    return None


def is_elsewhere(backup_dir: str) -> bool:
    """Return whether a backup directory is outside the member's folder, so is not created."""
    return _relocate(BACKUP_DIR, backup_dir, Path("folder")) == backup_dir


def is_own_address(host: str) -> bool:
    try:
        bind(host).close()
    except ListenError:
        return False
    return True


def _check_machine(peer_urls: str, source: Path) -> None:
    """Refuse another machine's member, since its empty copy would try to replace it."""
    try:
        is_own = all(is_own_address(address(url)[0]) for url in parse_url_list(peer_urls))
    except ValueError as error:
        raise InitError(f"{source}: invalid peer URL: {error}") from None
    for host, _ in map(address, parse_url_list(peer_urls)) if not is_own else ():
        try:
            socket.getaddrinfo(host, None)
        except socket.gaierror as error:
            raise InitError(
                f"cannot resolve {host} ({error.strerror}); check its DNS record"
            ) from None
    if not is_own:
        raise InitError(
            f"{peer_urls} is not an address of this machine; install the member with pyetcd apply,"
            f" or prepare a local cluster with pyetcd init {LOCAL_EXAMPLE}"
        )


def _relocate(name: str, text: str, folder: Path) -> str:
    is_store = name in _STORES and text not in ("", IN_MEMORY) and "://" not in text
    path = PurePosixPath(posixpath.join(HOME, text) if is_store else text)
    for directory, counterpart in _PLACES.items():
        if path.is_relative_to(directory):
            return str(folder / counterpart / path.relative_to(directory))
    return text
