"""The routine tasks, each with the commands from the manual and the checks that only it needs."""

import secrets
import ssl
import subprocess
import time
import zipfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final, TypeAlias

from pyetcd.deployment.authority import parse_certificates
from pyetcd.deployment.machines import CLIENT_PORT
from scripts.archive.packing import pack
from scripts.harness.archive import newest_archive
from scripts.harness.releases import ROOT, extract
from scripts.machines.administrator import Administrator
from scripts.machines.image import NEW_WHEELS, OLD_COMMIT, OLD_WHEELS
from scripts.machines.machine import Machine
from scripts.machines.writer import USER

Tasks: TypeAlias = dict[str, Callable[[Administrator], None]]
# Certificates, each with the machine from which it is used if it is for the peer port
_Pairs: TypeAlias = dict[Path, Machine | None]

_AUDIT_LOG: Final = "/var/lib/pyetcd/*.etcd/audit/admin*.log"
_LOCAL_EDIT: Final = "ETCD_MAX_BACKUPS=17"
# Long enough for the members to back up their latest changes
_SHIPPING_SECONDS: Final = 8


def install(admin: Administrator, sources: Path = ROOT, program: Path = NEW_WHEELS) -> None:
    """Deploy a release on new machines with its own commands, and add the application."""
    admin.forget_cluster()
    machines = admin.machines[:3]
    admin.create(machines)
    if program == newest_archive():
        for machine in machines:
            machine.run("rm -r /usr/bin/python3* /usr/lib/python3*")
    pairs = [f"node{number}={machine.address}" for number, machine in enumerate(machines, 1)]
    admin.run(f"pyetcd init {' '.join(pairs)}", sources=sources)
    if sources == ROOT:
        admin.run(f"pyetcd init client {USER} --prefix {USER}/")
        admin.apply("--source", program)
    else:
        steps = admin.run(f"pyetcd init client {USER}", sources=sources)
        admin.apply("--source", program, sources=sources)
        admin.run("\n".join(line for line in steps.splitlines() if line.startswith("  PYETCDCTL")))
    admin.deliver_client_folder()


def deploy(admin: Administrator) -> None:
    install(admin)
    admin.members["node1"].wait_until("pyetcdctl health | grep ^HEALTHY")
    admin.check()


def upgrade(admin: Administrator) -> None:
    sources = extract(OLD_COMMIT)
    assert sources is not None
    install(admin, sources, OLD_WHEELS)
    admin.members["node2"].run(f"echo {_LOCAL_EDIT} >> /etc/pyetcd.env")
    _switch_program(admin, NEW_WHEELS)
    for name, machine in admin.members.items():
        has_edit = _LOCAL_EDIT in machine.environment()
        assert has_edit == (name == "node2"), f"only node2 must have {_LOCAL_EDIT}; see {name}"


def roll_back(admin: Administrator) -> None:
    _switch_program(admin, OLD_WHEELS)
    _switch_program(admin, NEW_WHEELS)


def use_archive(admin: Administrator) -> None:
    archive, sources = newest_archive(), extract(OLD_COMMIT)
    assert archive is not None, "run make archive first"
    assert sources is not None
    install(admin, sources, OLD_WHEELS)
    _switch_archive(admin, archive)
    _switch_program(admin, OLD_WHEELS)
    install(admin, program=archive)
    with TemporaryDirectory() as directory:
        _switch_archive(admin, _repack(archive, Path(directory)))
    restore_to_time(admin)
    _switch_archive(admin, archive)


def _repack(archive: Path, directory: Path) -> Path:
    """Imitate the next release with an archive that has one more file."""
    subprocess.run(["tar", "-xzf", archive, "-C", directory, "--exclude=SHA256SUMS"], check=True)
    (root,) = directory.iterdir()
    (root / "NEWS").touch()
    return pack(root, directory)


def _switch_archive(admin: Administrator, archive: Path) -> None:
    with admin.without_downtime():
        admin.apply("--source", archive)
    read = ["tar", "-xzOf", str(archive), "--wildcards", "*/SHA256SUMS"]
    checksums = subprocess.check_output(read, text=True).strip()
    for name, machine in admin.members.items():
        interpreter = Path(machine.run(f"readlink /proc/{machine.service('MainPID')}/exe"))
        installed = machine.run(f"cat {interpreter.parents[1]}/SHA256SUMS")
        assert installed == checksums, f"{name} runs another release, from {interpreter}"


def _switch_program(admin: Administrator, wheels: Path) -> None:
    with admin.without_downtime():
        admin.apply("--source", wheels)
    (wheel,) = wheels.glob("pyetcd_server-*.whl")
    # The wheels of two commits can have the same version.
    with zipfile.ZipFile(wheel) as archive:
        (record,) = (name for name in archive.namelist() if name.endswith("/RECORD"))
        checksums = set(archive.read(record).decode().split())
    for name, machine in admin.members.items():
        maps = f"/proc/{machine.service('MainPID')}/maps"
        packages = machine.run(f"grep -m 1 -o '/opt/.*/site-packages' {maps}")
        installed = set(machine.run(f"cat {packages}/{record}").split())
        assert checksums <= installed, f"{name} runs another release, from {packages}"


def change_setting(admin: Administrator) -> None:
    setting = "ETCD_MAX_DAILY_BACKUPS=3"
    with admin.without_downtime():
        admin.configure(setting)
        admin.apply()
    admin.check_setting(setting)


def change_password(admin: Administrator) -> None:
    password = secrets.token_hex(16)
    with admin.without_downtime():
        (admin.folder / "root-password").write_text(f"{password}\n")
        admin.run("pyetcdctl user passwd root --interactive=false < cluster/admin/root-password")
        admin.apply()
    for name, machine in admin.members.items():
        assert machine.run("cat /etc/pyetcd/root-password") == password, f"{name} has the old one"


def add_client(admin: Administrator) -> None:
    """Add an application that knows the members only by a balancer's name."""
    name, folder = "etcd.example.com", admin.folder.parent / "clients" / "billing"
    before = [machine.service("InvocationID") for machine in admin.members.values()]
    with admin.without_downtime():
        admin.run(f"pyetcd init client billing --prefix billing/; pyetcd init balancer {name}")
        admin.apply()
    assert before == [machine.service("InvocationID") for machine in admin.members.values()]
    admin.run(f"PYETCDCTL_DIR={folder} pyetcdctl put billing/total 1")
    admin.run(f"PYETCDCTL_DIR={folder} pyetcdctl get {USER}/lock", status=1)
    tls = ssl.create_default_context(cafile=folder / "ca.pem")
    tls.load_cert_chain(folder / "client.pem", folder / "client-key.pem")
    for machine in admin.members.values():
        tls.wrap_socket(machine.connect(machine.address, CLIENT_PORT), server_hostname=name).close()


def renew(admin: Administrator) -> None:
    before = _installed(admin, "server.pem")
    with admin.without_downtime():
        admin.run("pyetcd init renew")
        admin.apply()
        admin.deliver_client_folder()
    assert before.isdisjoint(_installed(admin, "server.pem")), "an old certificate remains"


def revoke(admin: Administrator) -> None:
    """Lock out a client, a member's old keys and the administrator's old certificate."""
    admin.run("pyetcd init client laptop")
    laptop = admin.folder.parent / "clients" / "laptop"
    pairs = _keys_of(admin, "node2")
    for folder in (laptop, admin.folder):
        pairs[admin.lose(folder) / "client.pem"] = None
    _check_admitted(admin, pairs)
    with admin.without_downtime():
        for name in ("laptop", "admin", "node2"):
            admin.run(f"pyetcd init revoke {name}")
        admin.apply()
    admin.run("pyetcd init client laptop")
    enrolled = laptop / "client.pem"
    assert admin.admitting(enrolled) == admin.members.keys(), "a new certificate is rejected"
    _check_rejected(admin, pairs)
    _check_audited(admin, "TLS.RevokeCertificate")


def rotate(admin: Administrator) -> None:
    before = _installed(admin, "ca.pem", "peer-ca.pem")
    with admin.without_downtime():
        admin.run("pyetcd init rotate")
        admin.apply()
        admin.deliver_client_folder()
        admin.apply("--finish-rotation")
    # An open connection outlives a rotation, so only a new one tests the client's certificate.
    with admin.writing():
        pass
    assert before.isdisjoint(_installed(admin, "ca.pem", "peer-ca.pem")), "an old CA is trusted"
    _check_audited(admin, "TLS.DistrustCA")


def _keys_of(admin: Administrator, name: str) -> _Pairs:
    """Return copies of the certificates on a member's machine."""
    machine = admin.members[name]
    lost = admin.lose(machine.root / "etc/pyetcd")
    return {lost / "client" / "client.pem": None, lost / "peer.pem": machine}


def _check_admitted(admin: Administrator, pairs: _Pairs) -> None:
    for pair, source in pairs.items():
        assert admin.admitting(pair, source) == admin.members.keys(), f"{pair} never worked"


def _check_rejected(admin: Administrator, pairs: _Pairs) -> None:
    for pair, source in pairs.items():
        if source and not source.is_on:
            admin.create([source])
        assert not admin.admitting(pair, source), f"{pair} still works"


def _check_audited(admin: Administrator, method: str) -> None:
    for machine in admin.members.values():
        machine.wait_until(f"grep {method} {_AUDIT_LOG}")


@contextmanager
def _changing_only(admin: Administrator, name: str) -> Iterator[None]:
    """Check that a block restarts no other member, and locks out the machine that this one had."""
    others = [machine for other, machine in admin.members.items() if other != name]
    before = [machine.service("InvocationID") for machine in others]
    pairs = _keys_of(admin, name) if name in admin.members else {}
    _check_admitted(admin, pairs)
    with admin.without_downtime():
        yield
    _check_rejected(admin, pairs)
    after = [machine.service("InvocationID") for machine in others]
    assert after == before, f"a member other than {name} was restarted"


def add(admin: Administrator) -> None:
    spare = admin.spare()
    with _changing_only(admin, "node4"):
        admin.run(f"pyetcd init add node4={spare.address}")
        admin.apply()


def remove(admin: Administrator) -> None:
    if "node4" not in admin.members:
        add(admin)
    with _changing_only(admin, "node1"):
        admin.run("pyetcd init remove node1")
        admin.apply()


def move(admin: Administrator) -> None:
    spare = admin.spare()
    with _changing_only(admin, "node2"):
        admin.run(f"pyetcd init move node2={spare.address}")
        admin.apply()


def replace(admin: Administrator) -> None:
    spare = admin.spare()
    with _changing_only(admin, "node3"):
        admin.members["node3"].power_off()
        admin.wait_for_quorum()
        admin.run(f"pyetcd init move node3={spare.address}")
        admin.apply()


def reboot_without_quorum(admin: Administrator) -> None:
    rebooted, *others = admin.members.values()
    for machine in others:
        machine.run("systemctl stop pyetcd")
    rebooted.reboot()
    state = rebooted.service("ActiveState")
    assert state == "activating", f"the service is {state} instead of waiting for a quorum"
    admin.apply()
    admin.check()


def boot_without_volumes(admin: Administrator) -> None:
    machines = [*admin.members.values()]

    def for_each_volume(script: str) -> None:
        for machine in machines:
            machine.run(f"for path in /var/lib/pyetcd /var/backups/pyetcd; do {script}; done")

    for_each_volume("systemctl stop pyetcd; mv $path $path.volume; install -d -o pyetcd $path")
    for_each_volume("systemctl start --no-block pyetcd")
    for machine in machines:
        machine.wait_until("systemctl status pyetcd | grep 'disks may be missing'")
    assert "--start-over" in admin.apply(status=1)
    processes = [machine.service("InvocationID") for machine in machines]
    for_each_volume("mount --bind $path.volume $path")
    admin.wait_for_quorum()
    admin.check_cluster()
    assert [machine.service("InvocationID") for machine in machines] == processes
    for_each_volume("systemctl stop pyetcd; umount $path; rm -r $path; mv $path.volume $path")
    admin.apply()
    admin.check()


def repair_directories(admin: Administrator) -> None:
    deleted, recreated, foreign = admin.members.values()
    deleted.run("rm -r /var/backups/pyetcd")
    recreated.run("rm -r /var/backups/pyetcd; install -d -o pyetcd /var/backups/pyetcd")
    foreign.run("chown -R root /etc/pyetcd /var/backups/pyetcd")
    admin.apply()
    foreign.run("systemctl restart pyetcd")
    for machine in (deleted, recreated):
        machine.wait_until("ls /var/backups/pyetcd/*.db")
    admin.check()


def force_new_cluster(admin: Administrator) -> None:
    survivor, *lost = admin.members.values()
    admin.create(lost)
    survivor.run(
        """echo ETCD_FORCE_NEW_CLUSTER=true >> /etc/pyetcd.env
        systemctl restart pyetcd
        sed -i /^ETCD_FORCE_NEW_CLUSTER=/d /etc/pyetcd.env"""
    )
    admin.apply()
    admin.check()
    survivor.run(f"grep Cluster.ForceNewCluster {_AUDIT_LOG}")


def restore_to_time(admin: Administrator) -> None:
    with admin.writing():
        pass
    time.sleep(3)
    moment = time.strftime("%Y-%m-%d %H:%M:%S")
    time.sleep(3)
    with admin.client() as client:
        client.put("mistake", "")
    time.sleep(_SHIPPING_SECONDS)
    admin.apply("--restore", "--at", moment)
    with admin.client() as client:
        assert client.get("mistake") is None, f"a write after {moment} was restored"
    _check_audited(admin, "Cluster.Restore")
    admin.check()


def restore_after_total_loss(admin: Administrator) -> None:
    with admin.writing():
        pass
    time.sleep(_SHIPPING_SECONDS)
    copies = []
    for machine in admin.members.values():
        machine.power_off()
        copies.append(admin.lose(machine.root / "var/backups/pyetcd"))
    admin.create([*admin.members.values()])
    admin.apply("--restore", *copies)
    admin.check()


def uninstall(admin: Administrator) -> None:
    admin.apply("--uninstall")
    admin.check_secrets([])
    for name, machine in admin.members.items():
        machine.run(f"test -d /var/lib/pyetcd/{name}.etcd/member; test -d /var/backups/pyetcd")
        left = machine.run(
            "find /etc /opt /usr/local -name 'pyetcd*'; ss --no-header --listening --tcp src :2379"
        )
        assert not left, f"{name} still has {left}"


def _installed(admin: Administrator, *names: str) -> set[int]:
    """Return the serial numbers of the certificates in these files on the members' machines."""
    command = f"cd /etc/pyetcd; cat {' '.join(names)}"
    return {
        certificate.serial_number
        for machine in admin.members.values()
        for certificate in parse_certificates(machine.run(command).encode())
    }


ROUTINE: Final[Tasks] = {
    "upgrade": upgrade,
    "rollback": roll_back,
    "setting": change_setting,
    "password": change_password,
    "client": add_client,
    "renew": renew,
    "revoke": revoke,
    "rotate": rotate,
    "add": add,
    "remove": remove,
    "move": move,
    "replace": replace,
}
# These interrupt the service.
DRASTIC: Final[Tasks] = {
    "reboot": reboot_without_quorum,
    "lost-mounts": boot_without_volumes,
    "repair": repair_directories,
    "lost-quorum": force_new_cluster,
    "point-in-time": restore_to_time,
    "total-loss": restore_after_total_loss,
    "uninstall": uninstall,
    "deploy": deploy,
    "archive": use_archive,
}
