"""The routine tasks, each with the commands from the manual and the checks that only it needs."""

import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from pyetcd.deployment.authority import parse_certificates
from pyetcd.deployment.machines import CLIENT_PORT, PEER_PORT
from scripts.harness.releases import extract
from scripts.machines.administrator import SLOW_TIMING, Administrator
from scripts.machines.image import OLD_COMMIT, OLD_PROGRAM
from scripts.machines.writer import USER

_LOCAL_EDIT: Final = "ETCD_MAX_BACKUPS=17"
_ENVIRONMENT: Final = (
    "tr '\\0' '\\n' < /proc/$(systemctl show --property=MainPID --value pyetcd)/environ"
)
# Covers the difference between the guests' clocks and this machine's, and the shipping of changes
_MARGIN_SECONDS: Final = 20


def install_old_release(admin: Administrator) -> None:
    """Follow the manual of release 1.4, and edit the settings on one machine."""
    sources = extract(OLD_COMMIT)
    assert sources is not None
    admin.create(admin.guests[:3])
    admin.run(_init(admin), sources=sources)
    admin.run(f"pyetcd init client {USER}", sources=sources)
    admin.deliver_client_folder()
    admin.configure(SLOW_TIMING)
    for name, guest in admin.members.items():
        # That release ignores later edits of shared.env.
        with (admin.folder.parent / name / "pyetcd.env").open("a") as settings:
            settings.write(SLOW_TIMING)
        guest.run(f"cp -al {OLD_PROGRAM} /opt/pyetcd")
        admin.run(f"scp -r cluster/{name} {guest.address}:")
        admin.run(f"ssh {guest.address} 'sudo sh {name}/install.sh && rm -r {name}'")
    admin.members["node2"].run(f"echo {_LOCAL_EDIT} >> /etc/pyetcd.env")
    admin.wait_for_quorum()
    admin.run(
        f"pyetcdctl user add {USER} --no-password; pyetcdctl role add {USER};"
        f" pyetcdctl role grant-permission {USER} readwrite {USER}/ --prefix;"
        f" pyetcdctl user grant-role {USER} {USER}"
    )


@contextmanager
def _without_downtime(admin: Administrator) -> Iterator[None]:
    with admin.writing():
        yield
    _check(admin)


def _check(admin: Administrator) -> None:
    with admin.uncounted():
        admin.check_cluster()
        admin.check_secrets(admin.members.values())
        admin.check_lists()
        admin.check_second_apply()


def upgrade(admin: Administrator) -> None:
    # The first guest builds the program itself.
    admin.skip_builds([*admin.members.values()][1:])
    with _without_downtime(admin):
        admin.apply("--source", admin.wheels.new)
    _check_program(admin, is_new=True)
    for name, guest in admin.members.items():
        has_edit = _LOCAL_EDIT in guest.run(_ENVIRONMENT).split()
        assert has_edit == (name == "node2"), f"only node2 must have {_LOCAL_EDIT}; see {name}"


def roll_back(admin: Administrator) -> None:
    admin.skip_builds(admin.members.values())
    with _without_downtime(admin):
        admin.apply("--source", admin.wheels.old)
    _check_program(admin, is_new=False)
    with admin.uncounted(), admin.writing():
        admin.apply("--source", admin.wheels.new)


def change_setting(admin: Administrator) -> None:
    setting = "ETCD_MAX_DAILY_BACKUPS=3"
    with _without_downtime(admin):
        admin.configure(f"{setting}\n")
        admin.apply()
    for name, guest in admin.members.items():
        assert setting in guest.run(_ENVIRONMENT).split(), f"{name} runs without {setting}"


def undo_bad_setting(admin: Administrator) -> None:
    shared = admin.folder / "shared.env"
    original = shared.read_bytes()
    with _without_downtime(admin):
        # This passes validation, but the port belongs to the guest's sshd.
        admin.configure("ETCD_LISTEN_METRICS_URLS=http://127.0.0.1:22\n")
        output = admin.apply(status=1)
        shared.write_bytes(original)
        assert "127.0.0.1:22" in output.partition("journal")[2], "the cause is not shown"
        assert "the member is up again" in output, "the member is not back"


def renew(admin: Administrator) -> None:
    before = _installed(admin, "server.pem")
    with _without_downtime(admin):
        admin.run("pyetcd init renew")
        admin.apply()
        admin.deliver_client_folder()
    assert before.isdisjoint(_installed(admin, "server.pem")), "an old certificate remains"


def revoke(admin: Administrator) -> None:
    """Lock out a client, a member's old keys and the administrator's old certificate."""
    with admin.uncounted():
        admin.run("pyetcd init client laptop")
    lost = _copy_folders(admin)
    pairs = {
        lost / name / "client.pem": CLIENT_PORT for name in ("clients/laptop", "admin", "node2")
    }
    pairs[lost / "node2" / "peer.pem"] = PEER_PORT
    for pair, port in pairs.items():
        assert admin.admitting(pair, port) == admin.members.keys(), f"{pair} never worked"
    with _without_downtime(admin):
        for name in ("laptop", "admin", "node2"):
            admin.run(f"pyetcd init revoke {name}")
        admin.apply()
    with admin.uncounted():
        admin.run("pyetcd init client laptop")
    enrolled = admin.folder.parent / "clients" / "laptop" / "client.pem"
    assert admin.admitting(enrolled) == admin.members.keys(), "a new certificate is rejected"
    for pair, port in pairs.items():
        assert not admin.admitting(pair, port), f"{pair} still works"


def _copy_folders(admin: Administrator) -> Path:
    copy = admin.directory / "lost"
    shutil.rmtree(copy, ignore_errors=True)
    return shutil.copytree(admin.folder.parent, copy, ignore=shutil.ignore_patterns("program"))


@contextmanager
def _retiring(admin: Administrator, name: str) -> Iterator[None]:
    """Check that after a block, the keys that a member had before it open neither port."""
    lost = _copy_folders(admin) / name
    with _without_downtime(admin):
        yield
    for file, port in (("client.pem", CLIENT_PORT), ("peer.pem", PEER_PORT)):
        assert not admin.admitting(lost / file, port), f"the old {file} of {name} still works"


def rotate(admin: Administrator) -> None:
    before = _installed(admin, "ca.pem", "peer-ca.pem")
    with _without_downtime(admin):
        admin.run("pyetcd init rotate")
        admin.apply()
        admin.deliver_client_folder()
        admin.apply("--finish-rotation")
    # An open connection outlives a rotation, so only a new one tests the client's certificate.
    with admin.writing():
        pass
    assert before.isdisjoint(_installed(admin, "ca.pem", "peer-ca.pem")), "an old CA is trusted"


def add(admin: Administrator) -> None:
    spare = admin.spare()
    with _without_downtime(admin):
        admin.run(f"pyetcd init add node4={spare.address}")
        admin.apply()


def remove(admin: Administrator) -> None:
    if "node4" not in admin.members:
        with admin.uncounted():
            add(admin)
    with _retiring(admin, "node1"):
        admin.run("pyetcd init remove node1")
        admin.apply()


def move(admin: Administrator) -> None:
    spare = admin.spare()
    with _retiring(admin, "node2"):
        admin.run(f"pyetcd init move node2={spare.address}")
        admin.apply()


def replace(admin: Administrator) -> None:
    spare = admin.spare()
    with _retiring(admin, "node3"):
        admin.members["node3"].power_off()
        admin.wait_for_quorum()
        admin.run(f"pyetcd init move node3={spare.address}")
        admin.apply()


def reboot_without_quorum(admin: Administrator) -> None:
    rebooted, *others = admin.members.values()
    for guest in others:
        guest.run("systemctl stop pyetcd")
    boot_id = "/proc/sys/kernel/random/boot_id"
    before = rebooted.run(f"cat {boot_id}; systemd-run --quiet --on-active=2 systemctl reboot")
    rebooted.wait_until(f"! grep {before} {boot_id} && systemctl is-active multi-user.target")
    state = rebooted.run("systemctl show --property=ActiveState --value pyetcd")
    assert state == "activating", f"the service is {state} instead of waiting for a quorum"
    admin.apply()
    _check(admin)


def restore_to_time(admin: Administrator) -> None:
    with admin.writing():
        pass
    time.sleep(_MARGIN_SECONDS)
    moment = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(_MARGIN_SECONDS)
    with admin.client() as client:
        client.put("mistake", "")
    time.sleep(_MARGIN_SECONDS)
    admin.apply("--restore", "--at", moment)
    with admin.client() as client:
        assert client.get("mistake") is None, f"a write after {moment} was restored"
    _check(admin)


def restore_after_total_loss(admin: Administrator) -> None:
    with admin.writing():
        pass
    time.sleep(_MARGIN_SECONDS)
    with admin.uncounted():
        for name, guest in admin.members.items():
            # A member that is writing a backup makes tar exit with 1.
            pack = f"ssh {guest.address} 'sudo tar -c -C /var/backups/pyetcd . || test $? = 1'"
            admin.run(f"mkdir -p saved/{name}; {pack} | tar -x -C saved/{name}")
    copies = [f"saved/{name}" for name in admin.members]
    admin.create([*admin.members.values()])
    admin.skip_builds(admin.members.values())
    admin.apply("--restore", *copies)
    _check(admin)


def uninstall(admin: Administrator) -> None:
    admin.apply("--uninstall")
    admin.check_secrets([])
    for name, guest in admin.members.items():
        guest.run(f"test -d /var/lib/pyetcd/{name}.etcd/member; test -d /var/backups/pyetcd")
        left = guest.run(
            "find /etc /opt /usr/local -name 'pyetcd*'; ss --no-header --listening --tcp src :2379"
        )
        assert not left, f"{name} still has {left}"


def deploy(admin: Administrator) -> None:
    admin.forget_cluster()
    admin.create(admin.guests[:3])
    admin.skip_builds(admin.guests[:3])
    admin.run(_init(admin))
    with admin.uncounted():
        admin.configure(SLOW_TIMING)
    admin.apply("--source", admin.wheels.new)
    assert admin.run("pyetcdctl health").startswith("HEALTHY"), "the cluster is not healthy"
    admin.members["node1"].run("pyetcdctl --command-timeout=2m put greeting hello")
    _check(admin)


# In the order in which they run. All but the last need the cluster that `upgrade` leaves behind.
TASKS: Final[dict[str, Callable[[Administrator], None]]] = {
    "upgrade": upgrade,
    "rollback": roll_back,
    "setting": change_setting,
    "bad-setting": undo_bad_setting,
    "renew": renew,
    "revoke": revoke,
    "rotate": rotate,
    "add": add,
    "remove": remove,
    "move": move,
    "replace": replace,
    "reboot": reboot_without_quorum,
    "point-in-time": restore_to_time,
    "total-loss": restore_after_total_loss,
    "uninstall": uninstall,
    "deploy": deploy,
}


def _init(admin: Administrator) -> str:
    pairs = [f"node{number}={guest.address}" for number, guest in enumerate(admin.guests[:3], 1)]
    return f"pyetcd init {' '.join(pairs)}"


def _check_program(admin: Administrator, *, is_new: bool) -> None:
    """Check which release the members run. Only the new one has `pyetcd apply`."""
    maps = "/proc/$(systemctl show --property=MainPID --value pyetcd)/maps"
    for name, guest in admin.members.items():
        packages = guest.run(f"grep -m 1 -o '/opt/.*/site-packages' {maps}")
        has_apply = "apply" in guest.run(f"ls {packages}/pyetcd/deployment").split()
        assert has_apply == is_new, f"{name} runs the wrong release, from {packages}"


def _installed(admin: Administrator, *names: str) -> set[int]:
    """Return the serial numbers of the certificates in these files on the members' machines."""
    command = f"cd /etc/pyetcd; cat {' '.join(names)}"
    return {
        certificate.serial_number
        for guest in admin.members.values()
        for certificate in parse_certificates(guest.run(command).encode())
    }
