"""What `pyetcdctl downgrade status` says; `tests/releases/test_rollback.py` relies on it."""

import json

import pytest

from pyetcd.ctl.main import run
from pyetcd.monitoring import rollback
from pyetcd.server.leadership import leader_priority
from pyetcd.testing import Cluster, Server
from pyetcd.version import PREVIOUS_RELEASE, VERSION, major_minor
from scripts.harness.processes import Cluster as Processes
from scripts.harness.processes import free_port, wait_for
from scripts.harness.real_etcd import ETCD, needs_etcd


@pytest.fixture
def status(capsys):
    def ask(url, *flags):
        capsys.readouterr()
        code = run(["--endpoints", url, "downgrade", "status", *flags])
        return code, "".join(capsys.readouterr())

    return ask


@pytest.mark.slow
def test_status_needs_no_login(status):
    with Server() as server:
        server.enable_auth("secret")
        assert status(server.url) == (
            0,
            f"The cluster can roll back to pyetcd {PREVIOUS_RELEASE}: no newer feature has been"
            f" used.\n{server.name} runs {VERSION}\n",
        )
        member_id = f"{server.member_id:x}"
        assert json.loads(status(server.url, "-w", "json")[1]) == {
            "status": "possible",
            "release": PREVIOUS_RELEASE,
            "reason": "",
            "members": [{"id": member_id, "name": server.name, "version": VERSION}],
            "member": server.name,
            "member_id": member_id,
        }


@pytest.mark.slow
def test_only_a_member_with_a_quorum_promises_a_rollback(status, monkeypatch):
    monkeypatch.setattr(rollback, "QUORUM_SECONDS", 0.3)
    with Cluster(3) as cluster:
        first, second, third = cluster.members

        def expect(code, text):
            def is_right():
                found = status(first.url)
                return found[0] == code and text in found[1]

            wait_for(is_right, 30, text)

        cluster.partition([0], [1, 2])
        page = wait_for(
            lambda: (result := status(first.url, "-w", "json"))[0] == 0 and result[1],
            30,
            "the others",
        )
        assert json.loads(page)["member"] != first.name
        cluster.heal()
        third.kill()
        expect(0, f"{third.name} is not connected to {first.name}")
        second.kill()
        expect(3, f"Cannot tell whether the cluster can roll back: {first.name} has no quorum")
        second.start()
        expect(0, f"{second.name} runs {VERSION}")


@pytest.mark.slow
def test_rollback_target_is_this_release_if_a_newer_member_exists(status, monkeypatch):
    monkeypatch.setattr(leader_priority, "VERSION", "2.100.0")
    with Cluster(2, "--leader-priority=1") as cluster:
        code, printed = status(cluster.members[0].url)
    assert code == 0
    assert f"can roll back to pyetcd {major_minor(VERSION)}:" in printed
    assert printed.endswith(" runs 2.100.0\n")


def test_status_is_unknown_if_no_member_responds(status):
    code, printed = status(f"http://127.0.0.1:{free_port()}", "-w", "json")
    page = json.loads(printed)
    assert (code, page["status"], page["release"]) == (3, "unknown", "")
    assert "refused" in page["reason"].lower()


@needs_etcd
@pytest.mark.slow
def test_status_against_etcd_suggests_downgrade_validate(status, tmp_path):
    (member,) = Processes(tmp_path, size=1, command=[str(ETCD)]).members
    member.start()
    try:
        code, printed = wait_for(
            lambda: (
                (result := status(member.client_url)) and "keeps no record" in result[1] and result
            ),
            30,
            "etcd",
        )
    finally:
        member.close()
    assert code == 3
    assert "for etcd, use `downgrade validate`" in printed


@pytest.mark.parametrize(
    ("words", "complaint"), [(["1.2"], "no arguments"), (["-w", "table"], "not supported")]
)
def test_bad_arguments_are_rejected(status, words, complaint):
    code, printed = status(f"http://127.0.0.1:{free_port()}", *words)
    assert code not in (0, 2, 3)
    assert complaint in printed
