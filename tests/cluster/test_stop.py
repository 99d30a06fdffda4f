"""A member stops on SIGTERM, and passwords stay secret."""

import signal
import sys
import threading
from pathlib import Path

import pytest

from scripts.harness.processes import NO_ANSWER, OTHER_SERVER, Cluster, Member, free_port, wait_for

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(OTHER_SERVER, reason="checks the log lines of pyetcd"),
]

PASSWORD = "hunter2"


def wait_for_proposal(member: Member) -> None:
    pending = "\netcd_server_pending_proposal_total 1\n"
    wait_for(
        lambda: pending in member.request("GET", "/metrics").body.decode(),
        30,
        "the request to wait",
    )


def catches(member: Member, signum: int) -> bool:
    """Return whether the process has a handler for a signal."""
    assert member.process is not None
    status = Path(f"/proc/{member.process.pid}/status").read_text()
    mask = int(status.partition("SigCgt:")[2].split()[0], 16)
    return bool(mask & (1 << (signum - 1)))


def test_terminated_member_without_quorum_responds_to_pending_requests(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader = cluster.leader()
        for member in cluster.followers():
            member.kill()
        answers = []
        writer = threading.Thread(target=lambda: answers.append(leader.put("key", "1")))
        writer.start()
        wait_for_proposal(leader)
        wait_for(lambda: leader.request("GET", "/health").status == 503, 30, "the leader to notice")
        leader.terminate()
        writer.join()
        assert [answer.status for answer in answers] == [500]
        assert answers[0].json()["cause"] == "etcdserver: server stopped"


@pytest.mark.skipif(sys.platform != "linux", reason="reads /proc")
def test_second_signal_forces_a_waiting_member_to_exit(tmp_path: Path) -> None:
    """After the first signal, the member waits for a request that needs a quorum."""
    with Cluster(tmp_path) as cluster:
        member, *others = cluster.members
        assert member.put("kept", "1").status == 201
        for other in others:
            other.kill()

        outcomes: list[object] = []

        def ask() -> None:
            try:
                outcomes.append(member.put("waits", "1").status)
            except NO_ANSWER as error:
                outcomes.append(error)

        asking = threading.Thread(target=ask)
        asking.start()
        wait_for_proposal(member)
        assert member.process is not None
        member.process.send_signal(signal.SIGTERM)
        wait_for(lambda: "shutting down" in member.log, 30, "the first signal to take effect")
        # The member removes its handler only after it has logged that line.
        wait_for(lambda: not catches(member, signal.SIGTERM), 30, "the default action of SIGTERM")
        member.process.send_signal(signal.SIGTERM)
        # The first signal alone would lead to the status 0.
        assert member.wait_exit() == -signal.SIGTERM
        asking.join()
        assert isinstance(outcomes[0], NO_ANSWER)
        for restarted in cluster.members:
            restarted.start()
        for restarted in cluster.members:
            restarted.wait_serving()
        assert member.value("kept", quorum="true") == "1"


def test_passwords_never_appear_in_logs_responses_or_command_lines(tmp_path: Path) -> None:
    member = Member("secret", tmp_path)
    closed = f"127.0.0.1:{free_port()}"
    member.environment["ETCD_DISCOVERY"] = f"http://user:{PASSWORD}@{closed}/v2/keys/d/token"
    member.flags.append("-debug")
    try:
        member.start()
        wait_for(lambda: closed in member.log, 30, "an attempt to reach the discovery URL")
        assert member.process is not None
        process = Path(f"/proc/{member.process.pid}/cmdline").read_text()
        assert member.name in process
        assert PASSWORD not in process + member.log
    finally:
        member.close()
    with Cluster(tmp_path, size=1, flags=["-debug"]) as cluster:
        (member,) = cluster.members
        body = {"user": "root", "password": PASSWORD}
        answers = [
            member.request("PUT", "/v2/auth/users/root", body=body),
            member.request("PUT", "/v2/auth/users/bad%20", body=body | {"user": "other"}),
            member.request("PUT", "/v2/auth/users/root", body=[PASSWORD]),
            member.request("PUT", "/v2/auth/enable"),
            member.request("GET", "/v2/auth/users"),
            member.request("GET", "/debug/vars"),
        ]
        assert answers[0].status == 201
        assert PASSWORD not in member.log
        assert [answer.body for answer in answers if PASSWORD.encode() in answer.body] == []
