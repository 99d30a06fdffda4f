"""The command line of `pyetcd init`, and the next steps that it prints."""

import argparse
import os
import shlex
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final, NoReturn

from pyetcd.client import client_folder
from pyetcd.deployment import InitError
from pyetcd.deployment.authority import LIFETIME
from pyetcd.deployment.folders import CLIENT_LIST, ROOT_PASSWORD, SHARED_SETTINGS, ClusterFolder
from pyetcd.deployment.machines import ADMIN, CLIENT_PORT, PEER_PORT, Machine, parse_machines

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
# Where the cluster is if the user has entered its directory, or a folder in it
_ENCLOSING: Final = (Path(), Path(os.pardir))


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
        case [word, *_] if word.isalpha():
            parser.error(f"expected add, client, renew or NAME=HOST, not {word!r}")
        case _ if given is None and any(map(_is_cluster, _ENCLOSING)):
            raise InitError(
                "this directory belongs to a cluster; to add a member, run pyetcd init add"
                " NAME=HOST, or set --dir to prepare another cluster"
            )
        case words:
            backups = DEFAULT_BACKUP_DIR if flags.backup_dir is None else flags.backup_dir
            machines = parse_machines(words)
            cluster = ClusterFolder.create(given or Path(DEFAULT_DIR), machines, backups)
            steps = _after_create(cluster, backups)
    return [*steps, *_trust(cluster)]


def _open(given: Path | None) -> ClusterFolder:
    """Find the cluster from its directory, the one above it, or the administrator's folder."""
    candidates = [given, given / os.pardir] if given else [*_ENCLOSING, Path(DEFAULT_DIR)]
    for path in candidates:
        if _is_cluster(path):
            return ClusterFolder(path)
    place = given or f"this directory or ./{DEFAULT_DIR}"
    raise InitError(
        f"there is no cluster in {place}; set --dir to the directory that pyetcd init wrote, which"
        f" contains {ADMIN}/{SHARED_SETTINGS}"
    )


def _is_cluster(path: Path) -> bool:
    return os.path.exists(path / ADMIN / SHARED_SETTINGS)


def _trust(cluster: ClusterFolder) -> Iterator[str]:
    """Let pyetcdctl use the client folders, and yield advice if that fails."""
    try:
        for folder in cluster.folders():
            if (folder / client_folder.KEY).exists():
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
    yield "\nRegister and install the member. It starts voting once it has caught up. Ignore the"
    yield "settings that `member add` prints, since the folder has its own:\n"
    yield f"  {_ctl(cluster)} member add {machine.name} --learner --peer-urls={url}"
    yield from _install(cluster, [machine], with_source=True)
    yield "\nThen give the other machines the new list:\n"
    yield from _install(cluster, cluster.machines[:-1], with_source=False)
    yield "\nFinally, run `sudo systemctl restart pyetcd` on those machines, one at a time, and"
    yield "wait for `pyetcdctl health` after each. Until then, they warn about the old list."


def _after_client(cluster: ClusterFolder, folder: Path) -> Iterator[str]:
    user, ctl = folder.name, _ctl(cluster)
    yield f"Wrote {folder}. Give the client its ca.pem, client.pem and client-key.pem."
    urls = ",".join(machine.url(CLIENT_PORT) for machine in cluster.machines)
    yield f"\nEndpoints: {urls}"
    yield "etcdctl:   --cacert=ca.pem --cert=client.pem --key=client-key.pem"
    yield 'Python:    tls_context(ca_file="ca.pem", cert_file="client.pem",'
    yield '                       key_file="client-key.pem")'
    yield f"\nOr copy the whole folder, and set {client_folder.VARIABLE} to its path. Then"
    yield "pyetcdctl and Client.from_environment() need no other settings."
    if user == "root":
        yield "\nThis certificate has full access to the cluster."
        return
    yield f"\nCreate the user, and grant it access, for example to the prefix {user}/:\n"
    yield f"  {ctl} user add {user} --no-password"
    yield f"  {ctl} role add {user}"
    yield f"  {ctl} role grant-permission {user} readwrite {user}/ --prefix"
    yield f"  {ctl} user grant-role {user} {user}"


def _after_renew(cluster: ClusterFolder) -> Iterator[str]:
    yield f"Issued new certificates and keys, which expire in {LIFETIME.days} days."
    yield "This revokes nothing: the old ones, including a removed member's, work until they"
    yield "expire. To lock someone out, see docs/deploy.md."
    yield "\nInstall them. Members load them without a restart:\n"
    yield from _install(cluster, cluster.machines, with_source=False)
    if clients := cluster.clients():
        yield f"\nThen give the clients in {cluster.admin / CLIENT_LIST} their new files:\n"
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
    yield "\nAfterwards, delete each copied folder, because it holds root's key and password."


def _ctl(cluster: ClusterFolder) -> str:
    """Return a command that reaches this cluster from the current directory."""
    if cluster.admin.samefile(os.curdir):
        return "pyetcdctl"
    return f"{client_folder.VARIABLE}={_quote(cluster.admin)} pyetcdctl"


def _quote(path: Path) -> str:
    # Without "./", a leading dash would start a flag, and scp would read "a:b" as a remote path.
    is_ambiguous = not path.is_absolute() and (str(path).startswith("-") or ":" in str(path))
    return shlex.quote(f"./{path}" if is_ambiguous else str(path))
