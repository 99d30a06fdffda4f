"""What must hold on the machines after every task of `pyetcd apply`."""

import re
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pyetcd.deployment.layout import CRL, PEER_CRL
from tests.docs.administrator import APP, Administrator
from tests.docs.machines import MAIN_PID

# The files of a member's machine that must hold a secret. No others may.
_SECRET_FILES: Final = {
    f"/etc/pyetcd/{name}"
    for name in ("root-password", "server-key.pem", "peer-key.pem", "client/client-key.pem")
}
_DESCRIBE: Final = """systemctl show --property=InvocationID,ActiveState pyetcd
    find /etc/pyetcd* /etc/systemd/system/pyetcd* /opt -maxdepth 2 -printf '%p %C@\\n' || true"""
# The exit codes of curl for a connection that is refused, reset or closed. A timeout is none.
_REJECTED: Final = ("7", "35", "52", "55", "56")


@contextmanager
def without_downtime(admin: Administrator, *, may_fail: bool = True) -> Iterator[None]:
    """Check that the application keeps its lock during a block, and then check the machines."""
    admin.deliver()
    with admin.writing(admin.home / APP, may_fail=may_fail):
        yield
    check_machines(admin)


@contextmanager
def without_restarts(admin: Administrator, *, but: str = "") -> Iterator[None]:
    """Check that a block restarts none of the current members, except the one with that name."""
    hosts = [host for name, host in admin.members.items() if name != but]
    before = processes(admin, hosts)
    yield
    assert processes(admin, hosts) == before, "a member was restarted"


def processes(admin: Administrator, hosts: Iterable[str] = ()) -> list[str]:
    """Return the IDs of the services' current runs, by default on the members' machines."""
    show = "systemctl show --property=InvocationID --value pyetcd"
    return [admin.machines.run(host, show) for host in hosts or admin.members.values()]


def check_machines(admin: Administrator) -> None:
    check_cluster(admin)
    check_secrets(admin, admin.members.values())
    for name in (CRL, PEER_CRL):
        expected = (admin.folder / name).read_text().strip()
        assert {*admin.everywhere(f"cat /etc/pyetcd/{name}")} == {expected}, f"an old {name}"
    before = admin.everywhere(_DESCRIBE)
    assert "There is nothing to change." in admin.run(f"(cd {admin.folder}; pyetcd apply)")
    assert admin.everywhere(_DESCRIBE) == before, "a second apply has changed something"


def check_cluster(admin: Administrator) -> None:
    """Check that the voters are the folder's members, and that each has every write."""
    ctl = f"PYETCDCTL_DIR={admin.folder} pyetcdctl"
    listed = admin.run(f"{ctl} member list")
    assert dict(re.findall(r"started, (\w+), https://(.*?):2380.*false", listed)) == admin.members
    for name, host in admin.members.items():
        keys = admin.home / "keys"
        admin.run(f"{ctl} --endpoints https://{host}:2379 get --prefix --keys-only {APP}/ > {keys}")
        lost = {*admin.acknowledged.read_text().split()} - {*keys.read_text().split()}
        assert not lost, f"{name} has lost writes"


def check_secrets(admin: Administrator, installed: Iterable[str]) -> None:
    """Check that keys and the password are only where the `installed` machines need them."""
    machines, needed = admin.machines, dict.fromkeys(installed, _SECRET_FILES)
    patterns = f"BEGIN PRIVATE KEY\n{(admin.folder / 'root-password').read_text()}"
    search = f"grep -rlsF -D skip --exclude-dir=layers -f - {machines.written} || true"
    for host in machines.running:
        # The stand-ins report a path within the overlay's layer.
        paths = re.sub(r"layers(/\w+)/upper", r"\1", machines.run(host, search, patterns))
        assert {*paths.splitlines()} == needed.get(host, set()), f"the secrets on {host}"


def check_release(admin: Administrator, source: Path) -> None:
    for name, host in admin.members.items():
        assert admin.machines.runs(host, source), f"{name} does not run {source}"


def members_with(admin: Administrator, setting: str) -> list[str]:
    """Return the members whose processes have this NAME=VALUE."""
    environments = admin.everywhere(f"cat /proc/{MAIN_PID}/environ")
    pairs = zip(admin.members, environments, strict=True)
    return [name for name, variables in pairs if setting in variables.split("\0")]


def check_audited(admin: Administrator, method: str) -> None:
    log = "/var/lib/pyetcd/*.etcd/audit/admin*.log"
    for host in admin.members.values():
        admin.on(host, f"until grep {method} {log}; do sleep 0.5; done")


def admitting(admin: Administrator, pair: Path, peer: str = "") -> list[str]:
    """Return the members that respond to someone with the files `pair`.pem and `pair`-key.pem.

    A peer certificate works only from its own address, so `peer` names the machine that uses it.
    """
    place, port, ca = (f"from {peer}", 2380, "peer-ca.pem") if peer else ("", 2379, "ca.pem")
    files = f"--cacert {admin.folder}/{ca} --cert {pair}.pem --key {pair}-key.pem"
    curl = f"{place} curl --silent --http1.1 --max-time 60 -o response {files}"
    names = []
    for name, host in admin.members.items():
        status = admin.run(f"(cd {admin.home}; {curl} https://{host}:{port}/version) || echo $?")
        assert status.strip() in ("", *_REJECTED)
        names += [] if status else [name]
    return names


def steal(admin: Administrator, name: str) -> dict[Path, str]:
    """Copy the keys on a member's machine, and return them for `admitting` if they work."""
    host = admin.members[name]
    admin.on(host, "cp -r /etc/pyetcd stolen")
    copy = (admin.machines.home(host) / "stolen").rename(admin.home / f"stolen-{name}-{host}")
    pairs = {copy / "client" / "client": "", copy / "peer": host}
    for pair, peer in pairs.items():
        assert admitting(admin, pair, peer) == [*admin.members], f"{pair} never worked"
    return pairs


def check_locked_out(admin: Administrator, pairs: dict[Path, str]) -> None:
    for pair, peer in pairs.items():
        if peer and peer not in admin.machines.running:
            admin.machines.boot(peer)
        assert admitting(admin, pair, peer) == [], f"{pair} still works"
