"""For each kind of incident on real members, `health` names the cause and gives no wrong advice."""

import json
import re
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from pyetcd.ctl.main import run
from scripts.harness import hosts
from scripts.harness.faketime import LIBFAKETIME
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import OTHER_SERVER, wait_for
from tests.cluster.incidents import Scene

pytestmark = pytest.mark.slow

# The advice that is wrong for every incident that does not list it
ADVICE = ("replace its machine", "start it", "paused", "MTU", "DNS", "clock", "Finish the upgrade")
ADDRESS = r"node3\.pyetcd\.test:\d+"
SILENCE = "node3 .* accepts connections, but does not respond", "paused", "MTU", "log of node3"
UNTRUSTED = "current cert", "clock", "DNS"
# Each incident, what `health` must observe, and what it must advise
INCIDENTS = [
    (Scene.exit, f"node3 is down .* to {ADDRESS} was refused", "log of node3", "start it"),
    (Scene.lose_machine, f"no response from {ADDRESS}", "firewall", "replace its machine"),
    (Scene.pause, *SILENCE),
    (Scene.drop_large_packets, *SILENCE),
    (Scene.lose_name, f"node3 works only .* {ADDRESS} does not resolve", "DNS"),
    (Scene.lose_name_and_restart, f"node3 is running, .* {ADDRESS} does not resolve", "DNS"),
    (Scene.revert_certificates, f"rejects the certificate at {ADDRESS}", *UNTRUSTED),
    (Scene.set_clock_back, f"TLS fails, because {ADDRESS} rejects", "the clock of node3"),
    (Scene.mount_other_disk, f"another cluster responds at {ADDRESS}", "the right disk"),
    (Scene.run_http_server, f"{ADDRESS} does not respond .* is not TLS", "Another program"),
    (Scene.run_https_server, f"{ADDRESS} does not respond .* status 404", "Another program"),
    (Scene.leave_proxy_behind, f"{ADDRESS} closed the connection", "a proxy"),
    (Scene.boot_clone, "node3 runs at 127.0.0.1, and a copy .* from 127.0.0.9", "Stop the copy"),
]
# What a busy machine or a restart may really cause, whatever the incident
UNRELATED = ("cpu", "slow_disk", "backup")


@pytest.fixture(scope="module")
def cluster(tmp_path_factory) -> Iterator[InitCluster]:
    if reason := "needs pyetcd" if OTHER_SERVER else hosts.why_not():
        pytest.skip(reason)
    with InitCluster(tmp_path_factory.mktemp("incidents")) as running:
        yield running


@pytest.fixture
def health(cluster, capsys):
    files = {"cacert": "ca.pem", "cert": "client.pem", "key": "client-key.pem"}
    flags = [f"--{flag}={cluster.admin.folder / name}" for flag, name in files.items()]

    def wait(is_expected, endpoints=cluster.endpoints[:2]):
        """Return the first verdict that is as expected, without its unrelated issues."""
        seen = []

        def look():
            capsys.readouterr()
            run([*flags, "--endpoints", ",".join(endpoints), "health", "-w", "json"])
            verdict = json.loads(capsys.readouterr().out or '{"issues": []}')
            issues = [issue for issue in verdict["issues"] if issue["check"] not in UNRELATED]
            seen[:] = [verdict | {"issues": issues}]
            return verdict.get("writable") and is_expected(seen[0])

        try:
            wait_for(look, 40, "the verdict")
        finally:
            print(seen, cluster.members[-1].log_end())  # noqa: T201 (shown after a failure)
        return seen[0]

    return wait


@pytest.fixture
def position() -> int:
    """The index of the member that the incident befalls."""
    return -1


@pytest.fixture
def scene(cluster, health, tmp_path, position) -> Iterator[Scene]:
    """Afterwards, the incident is repaired, and `health` must have nothing left to say."""
    member = cluster.members[position]
    environment = member.environment
    with ExitStack() as stack:
        yield Scene(cluster, tmp_path, stack, position)
    member.close()
    member.environment = environment
    cluster.start()
    health(lambda verdict: not verdict["issues"] and "endpoint_errors" not in verdict)


@pytest.mark.parametrize("row", INCIDENTS, ids=lambda row: row[0].__name__)
def test_health_names_the_cause_and_gives_no_wrong_advice(scene, health, row):
    cause, observation, *advice = row
    if cause is Scene.set_clock_back and not LIBFAKETIME:
        pytest.skip("needs libfaketime")
    cause(scene)

    def is_named(verdict):
        issues = verdict["issues"]
        return len(issues) == 1 and re.search(observation, issues[0]["text"])

    verdict = health(is_named)
    (issue,) = verdict["issues"]
    assert (verdict["status"], issue["member"]) == ("warning", "node3")
    assert all(words in issue["remedy"] for words in advice)
    wrong = [words for words in ADVICE if words not in " ".join(advice)]
    assert not [words for words in wrong if words.lower() in issue["remedy"].lower()]
    assert "secret" not in str(issue)


@pytest.mark.parametrize("position", range(3))
@pytest.mark.parametrize("cause", [Scene.lose_name, Scene.exit])
def test_incident_is_named_for_each_member_with_all_endpoints(scene, health, cluster, cause):
    """A member that has lost its name still calls the cluster healthy."""
    cause(scene)
    verdict = health(lambda verdict: len(verdict["issues"]) == 1, cluster.endpoints)
    assert (verdict["status"], verdict["issues"][0]["member"]) == ("warning", scene.member.name)


def test_blocked_client_port_is_named_without_a_warning(scene, health, cluster):
    scene.block_client_port()
    verdict = health(
        lambda verdict: not verdict["issues"] and len(verdict["endpoint_errors"]) == 1,
        cluster.endpoints,
    )
    (failed,) = verdict["endpoint_errors"]
    assert failed["endpoint"] == scene.member.client_url
    assert re.search("timeout|timed out|deadline", failed["error"])
