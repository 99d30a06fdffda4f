"""A serving member imports nothing on its event loop, which would wait for the disk."""

import os
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from pyetcd.member.pages import PAGES
from pyetcd.v3.methods import METHODS
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import NO_ANSWER, OTHER_SERVER, Cluster, wait_for
from tests.pyetcd.v3.filled import filled

pytestmark = [pytest.mark.slow, pytest.mark.skipif(OTHER_SERVER, reason="needs pyetcd")]

HOOK = """
import os, sys, threading

RECORD = os.path.join(os.path.dirname(__file__), "imports")

def record(event, arguments):
    if event == "import" and threading.current_thread() is threading.main_thread():
        if os.path.exists(RECORD):
            frame = sys._getframe(1)
            with open(RECORD, "a") as file:
                print(arguments[0], "in", frame.f_code.co_filename, frame.f_lineno, file=file)

sys.addaudithook(record)
print("recording imports", file=sys.stderr)
"""
COMMANDS = (
    "health",
    "put a b",
    "history a",
    "top",
    "snapshot save saved",
    "defrag",
    "user add ann:pw",
)
V2_PATHS = ("keys/", "members", "stats/self", "stats/store", "auth/users", "admin/snapshot")


@pytest.mark.parametrize("is_secure", [False, True], ids=["by hand", "from init"])
def test_serving_member_imports_nothing_on_its_loop(is_secure: bool, tmp_path: Path) -> None:
    if is_secure and (reason := hosts.why_not()):
        pytest.skip(reason)
    (hook := tmp_path / "hook").mkdir()
    (hook / "sitecustomize.py").write_text(HOOK)
    flags = ["--enable-v2", "--snapshot-count=5", "--bcrypt-cost=4"]
    cluster = (InitCluster if is_secure else Cluster)(tmp_path, size=2, flags=flags)
    for member in cluster.members:
        member.environment["PYTHONPATH"] = str(hook)
    with cluster:
        member, other = cluster.members
        assert "recording imports" in member.log
        (hook / "imports").touch()
        ctl = [sys.executable, "-m", "pyetcd.ctl", f"--endpoints={member.client_url}"]
        if is_secure:
            admin = cluster.admin
            ctl += [f"--cacert={admin.ca_file}", f"--cert={admin.cert_file}"]
            ctl += [f"--key={admin.key_file}"]
            for path in tmp_path.rglob("*.pem"):
                os.utime(path)
        for command in COMMANDS:
            done = subprocess.run([*ctl, *command.split()], cwd=tmp_path, capture_output=True)
            assert done.returncode == 0 or command == "health", done.stderr
        member.put("key", "value", ttl=5)
        paths = [*(page.path for page in PAGES), *(f"/v2/{path}" for path in V2_PATHS)]
        requests = [("GET", path, None) for path in paths if path != "/ui/live"]
        for row in METHODS.values():
            body = filled(row.method.request, flags=False).to_dict()
            requests += [("POST", path, body) for path in row.method.http_paths[:1]]
        for method, path, body in requests:
            with suppress(*NO_ANSWER):  # Streams have no end.
                member.request(method, path, body=body, seconds=0.5)
        other.kill()
        wait_for(lambda: member.request("GET", "/health/cluster").json()["issues"], 30, "an issue")
        member.kill()
    assert (hook / "imports").read_text() == ""
