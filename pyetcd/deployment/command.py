"""The command line of `pyetcd init`, and the next steps that it prints."""

import argparse
import os
import shlex
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NoReturn

from pyetcd.ctl import client_folder
from pyetcd.deployment import InitError
from pyetcd.deployment.authority import LIFETIME
from pyetcd.deployment.folders import ROOT_PASSWORD, SHARED_SETTINGS, ClusterFolder
from pyetcd.deployment.machines import ADMIN, PEER_PORT, Machine, parse_machines

DEFAULT_DIR: Final = "cluster"
DEFAULT_BACKUP_DIR: Final = "/var/backups/pyetcd"
USAGE: Final = f"""\
usage: pyetcd init NAME=HOST... [--backup-dir LOCATION]
       prepare a cluster with mutual TLS, authentication and continuous backups

       pyetcd init add NAME=HOST
       prepare another member

       pyetcd init client USER
       issue a certificate that logs in as USER

       pyetcd init renew
       replace the certificates of all members and clients

Each command writes files and prints the next steps, but contacts nothing. HOST
is a DNS name, or an IPv4 or IPv6 address of one of the machine's interfaces.

  --dir DIRECTORY        holds a folder for each member and client, and one for
                         the administrator (default: {DEFAULT_DIR})
  --backup-dir LOCATION  a directory on each machine, or s3://bucket/prefix
                         (default: {DEFAULT_BACKUP_DIR})

Example: pyetcd init node1=10.0.0.1 node2=10.0.0.2 node3=10.0.0.3"""

_SOURCE: Final = "pyetcd.tar.gz"


class _Parser(argparse.ArgumentParser):
    def error(self, message: str) -> NoReturn:
        raise InitError(f"{message}; see pyetcd init --help")


def main(arguments: Sequence[str]) -> int:
    """Run `pyetcd init`, and return the exit status."""
    if not arguments or not {"-h", "-help", "--help"}.isdisjoint(arguments):
        print(USAGE, file=sys.stdout if arguments else sys.stderr)
        return 0 if arguments else 2
    try:
        print("\n".join(_run(arguments)))
    except InitError as error:
        print(f"pyetcd: {error}", file=sys.stderr)
        return 1
    except OSError as error:
        print(f"pyetcd: cannot use {error.filename or 'a file'}: {error.strerror}", file=sys.stderr)
        return 1
    return 0


def _run(arguments: Sequence[str]) -> list[str]:
    """Carry out a command, and return the lines to print."""
    parser = _Parser(add_help=False, allow_abbrev=False)
    parser.add_argument("words", nargs="*")
    parser.add_argument("--dir", "-dir")
    parser.add_argument("--backup-dir", "-backup-dir")
    flags = parser.parse_intermixed_args(arguments)
    if flags.dir == "":
        parser.error("--dir is empty")
    given = None if flags.dir is None else Path(os.path.expanduser(flags.dir))
    match flags.words:
        case ["add" | "client" | "renew" as command, *_] if flags.backup_dir is not None:
            parser.error(f"--backup-dir applies only to a new cluster, not to {command}")
        case ["add", *words] if len(added := parse_machines(words)) == 1:
            cluster = _open(given)
            cluster.add_member(added[0])
            steps = _after_add(cluster, added[0])
        case ["client", user]:
            cluster = _open(given)
            steps = _after_client(cluster, cluster.add_client(user))
        case ["renew"]:
            cluster = _open(given)
            cluster.renew()
            steps = _after_renew(cluster)
        case ["add" | "client" | "renew" as command, *_]:
            takes = {"add": "one NAME=HOST", "client": "one user name", "renew": "no arguments"}
            parser.error(f"{command} takes {takes[command]}")
        case words:
            backups = DEFAULT_BACKUP_DIR if flags.backup_dir is None else flags.backup_dir
            machines = parse_machines(words)
            cluster = ClusterFolder.create(given or Path(DEFAULT_DIR), machines, backups)
            steps = _after_create(cluster, backups)
    return [*steps, *_trust(cluster)]


def _open(given: Path | None) -> ClusterFolder:
    """Find the cluster from its directory, the one above it, or the administrator's folder."""
    candidates = [given, given / os.pardir] if given else [Path(), Path(".."), Path(DEFAULT_DIR)]
    for path in candidates:
        if (path / ADMIN / SHARED_SETTINGS).exists():
            return ClusterFolder(path)
    raise InitError(
        f"there is no cluster in {given or DEFAULT_DIR}; set --dir to the directory that pyetcd"
        f" init wrote, which contains {ADMIN}/{SHARED_SETTINGS}"
    )


def _trust(cluster: ClusterFolder) -> Iterator[str]:
    """Let pyetcdctl use the client folders, and yield advice if that fails."""
    try:
        for folder in (cluster.admin, *cluster.clients()):
            client_folder.trust(str(folder))
    except OSError as error:
        yield f"\nCannot record that pyetcdctl may use these folders ({error}). Instead, run:\n"
        yield f"  export {client_folder.VARIABLE}={_quote(cluster.admin.resolve())}"


def _after_create(cluster: ClusterFolder, backups: str) -> Iterator[str]:
    count = len(cluster.machines)
    yield f"Wrote a folder for each member, and one for you, to {cluster.path}."
    yield f"Keep {cluster.admin} private and back it up: it has the CA keys and {ROOT_PASSWORD}."
    if count < 3 or count % 2 == 0:
        yield f"Failures tolerated: {(count - 1) // 2}. Three members tolerate one, and five two."
    if backups.lower().startswith("s3:"):
        yield "Unless the machines have IAM roles, add the AWS_ variables for the bucket to each"
        yield f"pyetcd.env, and to {ADMIN}/{SHARED_SETTINGS} for future members."
    else:
        yield f"Members save backups to {backups}, which should be on a separate disk."
    yield "\nIn a clone of pyetcd's repository, pack the source for the machines:\n"
    yield f"  git archive -o {_quote(cluster.path.resolve() / _SOURCE)} HEAD"
    yield "\nInstall the members. The cluster starts once all of them are running:\n"
    yield from _install(cluster, cluster.machines, with_source=True)
    yield "\nThen check the cluster:\n"
    yield f"  cd {_quote(cluster.admin)}"
    yield "  pyetcdctl health"


def _after_add(cluster: ClusterFolder, machine: Machine) -> Iterator[str]:
    url = shlex.quote(machine.url(PEER_PORT))
    yield f"Wrote {cluster.path / machine.name}, and added it to the other folders' member lists."
    yield "\nRegister and install the member. It starts voting once it has caught up:\n"
    yield f"  {_ctl(cluster)} member add {machine.name} --learner --peer-urls={url}"
    yield from _install(cluster, [machine], with_source=True)
    yield "\nThen give the other machines the new list. This restarts nothing:\n"
    yield from _install(cluster, cluster.machines[:-1], with_source=False)


def _after_client(cluster: ClusterFolder, folder: Path) -> Iterator[str]:
    user, ctl = folder.name, _ctl(cluster)
    yield f"Wrote {folder}. Give the client its ca.pem, client.pem and client-key.pem."
    if user == "root":
        yield "This certificate has full access to the cluster."
        return
    yield f"\nCreate the user, and grant it access, for example to the prefix {user}/:\n"
    yield f"  {ctl} user add {user} --no-password"
    yield f"  {ctl} role add {user}"
    yield f"  {ctl} role grant-permission {user} readwrite {user}/ --prefix"
    yield f"  {ctl} user grant-role {user} {user}"


def _after_renew(cluster: ClusterFolder) -> Iterator[str]:
    yield f"Replaced all certificates and their keys. The new ones expire in {LIFETIME.days} days."
    yield "\nInstall them. Members load them without a restart:\n"
    yield from _install(cluster, cluster.machines, with_source=False)
    if clients := cluster.clients():
        yield "\nThen give these clients their new files:\n"
        yield from (f"  {_quote(folder)}" for folder in clients)


def _install(
    cluster: ClusterFolder, machines: list[Machine], *, with_source: bool
) -> Iterator[str]:
    """Yield the commands that copy each machine's folder to it, and run the install script."""
    sources = [_SOURCE] if with_source else []
    for machine in machines:
        copied = " ".join(_quote(cluster.path / name) for name in (machine.name, *sources))
        yield f"  scp -r {copied} {shlex.quote(f'{machine.url_host}:')}"
        yield " ".join((f"  ssh -t {machine.host} sudo sh {machine.name}/install.sh", *sources))


def _ctl(cluster: ClusterFolder) -> str:
    """Return a command that reaches this cluster from the current directory."""
    if cluster.admin.samefile(os.curdir):
        return "pyetcdctl"
    return f"{client_folder.VARIABLE}={_quote(cluster.admin)} pyetcdctl"


def _quote(path: Path) -> str:
    # Without "./", a leading dash would start a flag, and scp would read "a:b" as a remote path.
    is_ambiguous = not path.is_absolute() and (str(path).startswith("-") or ":" in str(path))
    return shlex.quote(f"./{path}" if is_ambiguous else str(path))
