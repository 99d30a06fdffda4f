"""The Linux archive runs unprivileged and read-only, in a root with only glibc, sh and /proc."""

import os
import re
import shutil
import subprocess
from contextlib import closing
from pathlib import Path

import pytest
import trustme

from scripts.harness.archive import newest_archive
from scripts.harness.processes import Cluster, Member, wait_for
from scripts.harness.releases import ROOT

ARCHIVE = newest_archive()
HOME = "/opt/unpacked here"
BUNDLE = "/etc/pki/tls/certs/ca-bundle.crt"
MISLEADING = ["PYTHONHOME=/missing", "PYTHONPATH=/traps", "PYTHONINSPECT=1", "PYTHONMALLOC=?"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.extended,
    pytest.mark.skipif(ARCHIVE is None or os.geteuid() != 0, reason="needs root and make archive"),
]


class BareRoot:
    def __init__(self, path: Path) -> None:
        self.path = path
        libraries = re.findall(r"/\S+", subprocess.check_output(["ldd", "/bin/sh"], text=True))
        glibc = next(Path(name).parent for name in libraries if "libc.so" in name)
        for name in ("dl", "m", "pthread", "rt", "util"):
            libraries += glibc.glob(f"lib{name}.so.?")
        for file in ("/bin/sh", *libraries):
            shutil.copy(file, self.outside(file))
        self.outside("/traps/click.py").write_text("raise SystemExit(9)")
        # An ordinary file stands in for the device.
        self.outside("/dev/null").touch()
        self.outside("/dev/null").chmod(0o666)
        self.outside("/proc").mkdir()
        self.outside(HOME).mkdir()
        unpack = ["tar", "-xzf", ARCHIVE, "--strip-components=1", "-C", self.outside(HOME)]
        subprocess.run(unpack, check=True)
        path.chmod(0o755)

    def outside(self, path: str | Path) -> Path:
        """Return where a file of the root is on this machine, and create its directory."""
        found = self.path / Path(path).relative_to("/")
        found.parent.mkdir(parents=True, exist_ok=True)
        return found

    def add_writable(self, directory: Path) -> None:
        self.outside(directory).mkdir()
        self.outside(directory).chmod(0o777)

    def command(self, name: str) -> list[str]:
        chroot = [shutil.which("chroot"), "--userspec=65534:65534", str(self.path)]
        # The loader reads /proc/self/exe to find the library that the interpreter needs in `lib`.
        with_proc = ["unshare", "--mount", f"--mount-proc={self.outside('/proc')}"]
        return [*with_proc, "env", "-i", *MISLEADING, *chroot, f"{HOME}/{name}"]

    def run(self, name: str, *arguments: str, status: int = 0) -> str:
        command = [*self.command(name), *arguments]
        done = subprocess.run(command, input="", capture_output=True, text=True, timeout=120)
        assert done.returncode == status, done.stderr
        return done.stdout if status == 0 else done.stderr


@pytest.fixture(scope="module")
def root(tmp_path_factory) -> BareRoot:
    return BareRoot(tmp_path_factory.mktemp("root"))


def test_write_survives_the_member_that_took_it(root: BareRoot, tmp_path: Path) -> None:
    root.add_writable(tmp_path)
    with Cluster(tmp_path, command=root.command("etcd")) as cluster:
        leader, follower = cluster.leader(), cluster.followers()[0]
        root.run("etcdctl", f"--endpoints={leader.client_url}", "put", "clé", "value")
        leader.kill()
        cluster.leader()
        control = "pyetcdctl", f"--endpoints={follower.client_url}"
        assert root.run(*control, "get", "clé") == "clé\nvalue\n"
        root.run(*control, "snapshot", "save", f"{tmp_path}/saved")
        assert root.run("etcdutl", "snapshot", "status", f"{tmp_path}/saved")
        variables = root.run(*control, "lock", "name", "--", "/bin/sh", "-c", "export -p")
    assert "PYTHONHOME='/missing'" in variables.replace('"', "'")
    assert HOME not in variables


def test_clients_and_backups_trust_the_cas_of_the_machine(root: BareRoot, tmp_path: Path) -> None:
    root.add_writable(tmp_path)
    ca = trustme.CA()
    ca.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(root.outside("/a.pem"))
    with closing(Member("single", tmp_path, root.command("pyetcd"))) as member:
        member.client_url = member.client_url.replace("http:", "https:")
        member.set_cluster([member], "new", "test", ["--cert-file=/a.pem", "--key-file=/a.pem"])
        member.start()
        wait_for(lambda: "ready to serve" in member.log, 60, "the member")
        put = "pyetcdctl", f"--endpoints={member.client_url}", "put", "a", "1"
        s3 = f"""if True:
            import boto3, botocore
            config = botocore.config.Config(signature_version=botocore.UNSIGNED)
            boto3.client("s3", endpoint_url={member.client_url!r}, config=config).list_buckets()"""
        trustme.CA().cert_pem.write_to_path(root.outside(BUNDLE))
        assert "certificate" in root.run(*put, status=1)
        assert "CERTIFICATE_VERIFY_FAILED" in root.run("bin/python", "-Ic", s3, status=1)
        ca.cert_pem.write_to_path(root.outside(BUNDLE))
        assert root.run(*put) == "OK\n"
        assert "(404)" in root.run("bin/python", "-Ic", s3, status=1)


def test_backups_trust_a_directory_of_cas(root: BareRoot) -> None:
    root.outside("/cas/0123abcd.0").write_text("a certificate")
    program = """if True:
        import certifi, os
        os.environ["SSL_CERT_DIR"] = "/cas"
        print(open(certifi.where()).read())"""
    assert "a certificate" in root.run("bin/python", "-Ic", program)


def test_every_module_of_the_server_and_the_commands_can_be_imported(root: BareRoot) -> None:
    program = """if True:
        import importlib, pkgutil, pyetcd
        for module in pkgutil.walk_packages(pyetcd.__path__, "pyetcd."):
            if not any(part in module.name for part in ("__main__", "pytest", "pyinstaller")):
                print(importlib.import_module(module.name).__name__)"""
    assert "pyetcd.backup.archive.s3" in root.run("bin/python", "-Ic", program).split()


def test_nothing_refers_to_the_directory_of_the_build(root: BareRoot) -> None:
    found = subprocess.run(["grep", "-rlF", ROOT / "build", root.path], capture_output=True)
    assert (found.returncode, found.stdout) == (1, b"")


def test_licences_cover_the_libraries(root: BareRoot) -> None:
    licensed = {path.parent.name for path in root.outside(HOME).glob("licenses/*/*")}
    assert licensed >= {"python", "openssl", "libgcc", "cryptography", "pyetcd-server"}
    assert "readline" not in licensed
