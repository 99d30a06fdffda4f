"""No flag lets an old copy of the folder undo what a later one has applied."""

import json
import time

import pytest
from cryptography.hazmat.primitives.hashes import SHA256

from pyetcd.deployment.authority import parse_certificates
from tests.pyetcd.deployment import company
from tests.pyetcd.deployment.apply.lab import Lab, source
from tests.pyetcd.deployment.apply.model import ADMIN

pytestmark = pytest.mark.slow

# What a lost copy has done, by the words with which the old one is refused
CHANGES = {
    "which the member rejects": Lab.rotate,
    "stop trusting CN=": lambda lab: lab.init("rotate"),
    "admit node2=10.0.0.2": lambda lab: lab.init("remove node2"),
    "remove lb from server.pem": lambda lab: lab.init("balancer lb"),
    "ETCD_MAX_WALS: 7 -> (not set)": lambda lab: lab.set("ETCD_MAX_WALS=7"),
    "ETCD_AUDIT_LOG: (not set) -> true": lambda lab: lab.set("ETCD_AUDIT_LOG="),
    "OTHER: (set) -> (not set)": lambda lab: lab.set("OTHER=hunter2", "secrets.env"),
    "overwrite root-password": lambda lab: (ADMIN / "root-password").write_text("hunter2\n"),
    "replace pyetcd 2.6": lambda lab: lab.apply(f"{source('2.6')} --allow-downtime"),
    "may have been customized": lambda lab: lab.set("# Customized", "../node1/pyetcd.service"),
    "that someone has supplied": lambda lab: company.issue(
        "cluster/node1/server", "a", ADMIN / "ca", "subjectAltName=IP:10.0.0.1", days=99
    ),
}


@company.needs_openssl
@pytest.mark.parametrize("loss", CHANGES)
def test_old_copy_is_refused_until_it_is_rebuilt(lab: Lab, loss: str) -> None:
    lab.deploy(2)
    old = lab.state()
    CHANGES[loss](lab)
    lab.apply("--allow-downtime")
    lab.load_folder(old)
    for mode in ("", "--restore", "--uninstall"):
        output = lab.refuse(f"--take-over {mode}")
        assert loss in output
        assert "hunter2" not in output
    lab.init(output.rpartition("pyetcd init ")[2])
    lab.check_idle()


def test_retired_ca_is_refused_even_in_a_current_folder(lab: Lab) -> None:
    lab.deploy(1)
    retired = {path: path.read_bytes() for path in ADMIN.glob("ca*.pem")}
    lab.rotate()
    for path, content in retired.items():
        path.write_bytes(content)
    assert "which the member rejects" in lab.refuse()


def test_retired_ca_is_refused_beside_the_current_one(lab: Lab) -> None:
    lab.deploy(1)
    retired = (ADMIN / "ca.pem").read_text()
    lab.rotate()
    lab.set(retired, "ca.pem")
    assert "which the member rejects" in lab.refuse()


def test_old_copy_repeats_no_grant(lab: Lab) -> None:
    lab.deploy(1)
    lab.init("client app --prefix app/")
    lab.world.host(1).last_run = "another"
    assert "grant app access" in lab.refuse("--take-over")
    assert "grants for app are dropped" in lab.init("rebuild-folder 10.0.0.1")
    lab.check_idle()


def test_copy_that_undoes_nothing_takes_over_with_changes_of_its_own(lab: Lab) -> None:
    lab.deploy(1)
    lab.init("client app")
    old = lab.state()
    lab.init("revoke app")
    lab.init("renew")
    lab.apply()
    lab.load_folder(old)
    lab.init("rotate")
    lab.set("ETCD_MAX_WALS=7\nETCD_AUDIT_LOG=false")
    lab.apply(f"--take-over --allow-downtime {source('2.6')}")
    lab.check_converged()


def test_taking_over_gives_a_revoked_client_no_new_certificate(lab: Lab) -> None:
    lab.deploy(1)
    lab.init("client app")
    old = lab.state()
    lab.init("revoke app")
    lab.apply()
    lab.load_folder(old)
    assert "app has been revoked" in lab.apply("--take-over").output
    assert not (ADMIN.parent / "clients/app").exists()


@pytest.mark.parametrize(
    ("ca", "age_seconds", "serials", "loss"),
    [
        ("own", 0, {}, ""),
        ("other", 0, {}, "which the member rejects"),
        ("other", 86400 * 7, {"ab": ""}, ""),
        ("own", 0, {"ab": ""}, "accept revoked client certificates"),
        ("own", 0, 7, ""),
    ],
)
def test_data_remembers_its_trust_after_an_uninstall(lab: Lab, ca, age_seconds, serials, loss):
    lab.deploy()
    own = parse_certificates((ADMIN / "ca.pem").read_bytes())[0].fingerprint(SHA256()).hex()
    record = {"client fingerprint": {own if ca == "own" else "00": ""}, "client serial": serials}
    lab.world.host(2).reports = {"trust": f"{int(time.time()) - age_seconds}\n{json.dumps(record)}"}
    lab.apply()  # The installed files are better evidence.
    lab.apply("--uninstall")
    assert loss in (lab.refuse() if loss else lab.apply().output)


def test_data_remembers_its_peer_ca_too(lab: Lab) -> None:
    lab.deploy()
    lab.apply("--uninstall")
    record = json.dumps({"peer fingerprint": {"00": ""}})
    lab.world.host(2).reports = {"trust": f"{int(time.time())}\n{record}"}
    assert "which the member rejects" in lab.refuse()
