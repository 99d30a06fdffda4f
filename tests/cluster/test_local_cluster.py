"""`pyetcd playground` with real members."""

import json
import os
import re
import signal
import socket
import subprocess
from collections.abc import Iterator
from functools import partial
from pathlib import Path
from urllib.request import urlopen

import pytest

from pyetcd.ctl.main import run
from scripts.harness.processes import IMPORT_PATH, free_port, port_is_free, request, wait_for
from tests.cluster.local_cluster import LocalCluster

pytestmark = pytest.mark.slow


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[LocalCluster]:
    cluster = LocalCluster(tmp_path)
    yield cluster
    if cluster.process.poll() is None:
        cluster.press_ctrl_c()


def test_restarted_member_serves_the_writes_that_it_missed(cluster: LocalCluster) -> None:
    assert f"infra0  http://127.0.0.1:{cluster.ports[0]}\n" in cluster.summary()
    assert cluster.command("kill", "infra0") == "infra0 killed\n"
    assert cluster.command("kill", "infra0") == "error: infra0 is not running\n"
    assert request(cluster.key(1), "PUT", form={"value": "hello"}).status == 201
    assert cluster.command("start", "infra0") == "infra0 started\n"
    assert cluster.command("start", "infra0") == "error: infra0 is already running\n"
    assert request(f"{cluster.key(0)}?quorum=true").json()["node"]["value"] == "hello"


def test_commands_of_the_summary_work_in_any_directory(cluster: LocalCluster) -> None:
    commands = cluster.summary().partition("another terminal:\n")[2].partition("\n\n")[0]
    elsewhere = cluster.directory / "elsewhere"
    elsewhere.mkdir()
    environment = os.environ | {"PYTHONPATH": IMPORT_PATH}
    printed = subprocess.check_output(
        commands, shell=True, cwd=elsewhere, env=environment, text=True
    )
    assert printed == "OK\ninfra0 killed\nmessage\nhello\ninfra0 started\n"


@pytest.mark.extended
def test_isolated_and_paused_members_miss_writes_until_they_are_started(
    cluster: LocalCluster,
) -> None:
    """A cluster of three can miss one member."""
    for number, command in ((1, "isolate"), (2, "pause")):
        name = f"infra{number}"
        assert cluster.command(command, name) == f"{name} {command.rstrip('e')}ed\n"
        assert request(cluster.key(0), "PUT", form={"value": name}).status in (200, 201)
        if command == "isolate":
            # Its clients still reach it.
            assert request(cluster.key(number)).json().get("node") is None
        assert cluster.command("start", name) == f"{name} started\n"
        assert request(f"{cluster.key(number)}?quorum=true").json()["node"]["value"] == name


def test_members_do_not_outlive_a_killed_playground(cluster: LocalCluster) -> None:
    assert cluster.command("pause", "infra0") == "infra0 paused\n"
    cluster.process.kill()
    cluster.process.wait()
    wait_for(lambda: all(map(port_is_free, cluster.ports)), 30, "the members to exit")


@pytest.mark.extended
def test_restart_ignores_an_alarm_and_the_places_of_another_server(
    cluster, monkeypatch, tmp_path
) -> None:
    members = f"http://127.0.0.1:{cluster.ports[0]}/v2/members"
    member_id = int(request(members).json()["members"][0]["id"], 16)
    alarm = json.dumps({"action": "ACTIVATE", "memberID": str(member_id), "alarm": "NOSPACE"})
    urlopen(members.replace("v2/members", "v3/maintenance/alarm"), alarm.encode()).close()
    cluster.press_ctrl_c()
    monkeypatch.setenv("ETCD_LISTEN_METRICS_URLS", f"http://127.0.0.1:{(port := free_port())}")
    (other := tmp_path / "other").mkdir()
    monkeypatch.setenv("ETCD_BACKUP_DIR", str(other))
    monkeypatch.setenv("ETCD_LOG_OUTPUTS", f"stderr,{other}/log")
    cluster.run()
    assert port_is_free(port)
    cluster.press_ctrl_c()
    assert not [*other.iterdir()]


@pytest.mark.extended
def test_member_starts_without_quorum(cluster: LocalCluster) -> None:
    for name in ("infra0", "infra1", "infra2"):
        cluster.command("kill", name)
    assert cluster.command("start", "infra0") == "infra0 started\n"


@pytest.mark.extended
def test_two_concurrent_starts_launch_one_process(cluster: LocalCluster) -> None:
    """The playground would forget the other process, which would outlive it."""
    cluster.command("kill", "infra0")
    page_address = ("127.0.0.1", cluster.ports[0] - 1)
    # The playground receives both requests in one turn of its event loop.
    cluster.process.send_signal(signal.SIGSTOP)
    pages = [socket.create_connection(page_address, timeout=60) for _ in range(2)]
    for page in pages:
        page.sendall(b"POST /members/infra0/start HTTP/1.0\r\nHost: localhost\r\n\r\n")
    cluster.process.send_signal(signal.SIGCONT)
    responses = set()
    for page in pages:
        with page, page.makefile() as response:
            responses.add(response.readlines()[-1].strip())
    assert responses == {"infra0 started", "infra0 is already running"}
    cluster.press_ctrl_c()
    log = (cluster.directory / "local-cluster" / "infra0.log").read_text()
    assert log.count("etcd Version:") == 2


def test_stopped_cluster_continues_with_its_data(cluster: LocalCluster) -> None:
    assert request(cluster.key(2), "PUT", form={"value": "hello"}).status == 201
    assert cluster.press_ctrl_c() == 0
    assert cluster.summary().endswith("to stop the cluster.\n")
    assert "shutting down" in (cluster.directory / "local-cluster" / "infra0.log").read_text()
    assert all(port_is_free(port) for port in cluster.ports)
    assert cluster.command("start", "infra0").startswith("error: no cluster is running")
    cluster.run()
    assert request(cluster.key(0)).json()["node"]["value"] == "hello"


@pytest.mark.extended
def test_second_cluster_is_refused_with_the_reason(cluster: LocalCluster, tmp_path: Path) -> None:
    port = cluster.ports[0]
    assert cluster.command() == "error: the cluster is already running\n"
    cluster.directory = tmp_path / "other"
    cluster.directory.mkdir()
    printed = cluster.command(f"--base-port={port}")
    assert printed.endswith(f"error: another program uses port {port}; stop it first\n")
    cluster.directory = tmp_path
    assert cluster.command("kill", "infra0") == "infra0 killed\n"


@pytest.mark.extended
def test_member_that_cannot_start_is_reported_with_its_reason(cluster: LocalCluster) -> None:
    cluster.command("kill", "infra0")
    log = next((cluster.directory / "local-cluster" / "infra0.etcd").rglob("*.wal"))
    log.write_bytes(b"damaged" * 1000)
    printed = cluster.command("start", "infra0")
    assert printed.startswith("error: infra0 has exited; local-cluster/infra0.log ends with: ")


@pytest.mark.extended
def test_remaining_members_start_after_one_was_removed(cluster: LocalCluster) -> None:
    members = f"http://127.0.0.1:{cluster.ports[1]}/v2/members"
    listed = {member["name"]: member["id"] for member in request(members).json()["members"]}
    # A young cluster refuses to change its members.
    wait_for(lambda: request(f"{members}/{listed['infra0']}", "DELETE").status in (204, 410), 60)
    cluster.press_ctrl_c()
    cluster.run()
    assert "warning: infra0 has exited" in cluster.summary()
    assert "delete local-cluster and" in cluster.summary()
    assert f":{cluster.ports[0]}" not in cluster.summary().partition("is ready")[2]
    assert request(cluster.key(1), "PUT", form={"value": "hello"}).status == 201


def test_killed_member_reads_as_a_stopped_one(cluster: LocalCluster, capsys) -> None:
    endpoints = ",".join(f"127.0.0.1:{port}" for port in cluster.ports)

    def report(expected: str) -> str:
        run(["--endpoints", endpoints, "health"])
        printed = capsys.readouterr().out
        return printed if expected in printed else ""

    for name in ("infra0", "infra1"):
        cluster.command("kill", name)
        printed = wait_for(partial(report, f"{name} is down or unreachable"), 40, "the warning")
        assert "was refused" in printed
        assert not re.search("proxy|TLS|member remove", printed)
        cluster.command("start", name)
        wait_for(partial(report, "All 3 members are up"), 40, "the member to return")
