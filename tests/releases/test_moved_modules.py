"""Programs find the modules of earlier releases at their old places."""

import pickle
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec

import pytest

from pyetcd import MOVED

# Something that other modules import from each one
CONTENTS = {
    "certificate_checks": "CheckedContext",
    "certificate_expiry": "read_expiry",
    "discovery_service": "DiscoveryService Options Registry read_options",
    "go_duration": "to_seconds",
    "http.frames": "frame",
    "http.hpack": "Decoder",
    "installation": "_check",
    "log_outputs": "open_outputs",
    "logs": "setup",
    "open_access": "V2_IS_OPEN",
    "passwords": "Bcrypt",
    "pem": "read_pem",
    "process": "end_on_signals",
    "self_signed": "SelfSigned",
    "socket_options": "try_options",
    "steps": "Steps finish",
    "tls": "Certificates TlsFiles TlsError CIPHERS client_context context_for",
    "urls": "parse_urls",
    "bootstrap.http_errors": "reason_of",
    "bootstrap.waiting": "WaitingPorts",
    "server.waiting": "Waiter",
    "server.ancestry": "Ancestry",
    "server.budget": "StateBudget",
    "server.cluster_version": "cluster_version",
    "server.first_election": "FirstElection",
    "server.held_writes": "HeldWrites",
    "server.initial_size": "InitialSize",
    "server.leader_changes": "LeaderChanges",
    "server.leader_priority": "LeaderPriority",
    "server.membership": "Membership",
    "server.memory_plan": "Plan",
    "server.proposals": "Pending",
    "server.readers": "Pin",
    "server.readiness": "Readiness",
    "server.reconfiguration": "check_relay",
    "server.refusals": "name_flags",
    "server.removal": "Removal",
    "server.replacement": "Replacements",
    "server.request_ids": "RequestIds",
    "server.revision_floor": "Bump",
    "server.sizes": "SizedState",
    "server.slow_requests": "SlowRequests",
    "server.timeouts": "Timeouts",
    "server.waiters": "Proposal",
    "sim.auth_admin": "AuthAdmin",
    "sim.bootstrap.machine": "Machine",
    "sim.clients": "Client",
    "sim.history": "History",
    "sim.http2_client": "Http2Client",
    "sim.link": "Link",
    "sim.request_checker": "RequestChecker",
    "sim.requests": "KeyRequest",
    "sim.rights": "Rights",
    "sim.ttl_checker": "TtlChecker",
    "sim.v3_bystanders": "Bystanders",
    "sim.v3_channel": "Channel",
    "sim.v3_clients": "V3Client",
    "sim.v3_downloads": "V3Downloader",
    "sim.v3_history": "V3History",
    "sim.v3_load": "V3Load",
    "sim.v3_member_channel": "MemberChannel",
    "sim.v3_process": "ClientProcess",
    "sim.v3_protocols": "JsonRpc",
    "sim.v3_rights": "V3Rights",
    "sim.v3_users": "V3User",
    "sim.v3_watchers": "V3Watcher",
    "sim.v3_writer": "V3Writer",
    "sim.watchers": "V2Watcher",
    "sim.wire": "Call",
    "ctl.client_folder": "find trust VARIABLE",
    "ctl.other_api": "note_on_v2 note_on_v3",
    "ctl.proposals": "proposals",
    "ctl.v3.key_import": "import_",
    "maintenance.archive.ambiguity": "AmbiguityCheck",
    "maintenance.archive.best_copy": "list_locations",
    "maintenance.archive.replaced": "Deletion",
    "maintenance.archive.survey": "Survey",
    "packing": "hook_directories",
    "v3.alarms": "Alarm",
    "v3.browse": "Usage",
    "v3.call": "Call",
    "v3.commands": "Compact",
    "v3.compaction_times": "CompactionTimes",
    "v3.counts": "CallCounts",
    "v3.database": "BadDatabase",
    "v3.deadline": "timeout_seconds",
    "v3.gateway": "Gateway",
    "v3.grpc": "Route",
    "v3.guard": "Guard",
    "v3.hashing": "hash_keys",
    "v3.past": "Changes",
    "v3.permissions": "KeyRanges",
    "v3.quota": "Quota",
    "v3.requests": "TxnContent",
    "v3.revision_times": "Clock RevisionTimes",
    "v3.runs": "Runs",
    "v3.services.candidate": "oldest_key",
    "v3.services.candidates": "CandidatesService",
    "v3.services.division": "divided_listing",
    "v3.signatures": "Signatures",
    "v3.state": "V3State",
    "v3.tokens": "Identity",
    "v3.users": "BadAuth",
}


@pytest.mark.parametrize("name", MOVED)
def test_moved_module_still_exposes_its_contents(name: str) -> None:
    module = import_module(f"pyetcd.{name}")
    assert [
        attribute for attribute in CONTENTS[name].split() if not hasattr(module, attribute)
    ] == []


def test_each_kind_of_import_finds_a_moved_module() -> None:
    program = (
        "import pyetcd.urls as first; from pyetcd import urls; from pyetcd.urls import UrlError;"
        "from pyetcd.parsers import urls as new; assert first is urls, (first, urls);"
        "assert UrlError is urls.UrlError is new.UrlError"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


def test_objects_of_moved_modules_can_be_unpickled() -> None:
    from pyetcd.certificates.files import TlsFiles

    assert pickle.loads(b"cpyetcd.tls\nTlsFiles\n.") is TlsFiles


@pytest.mark.parametrize("name", ["pyetcd.nonsense", "raft.runtime.nonsense"])
def test_missing_module_has_the_usual_error(name: str) -> None:
    with pytest.raises(ModuleNotFoundError, match=f"No module named '{name}'"):
        import_module(name)


@pytest.mark.parametrize(
    "name", ["divergence.state_check", "membership.force_new_cluster", "state.replicated_state"]
)
def test_module_in_a_folder_of_the_runtime_is_found_without_the_folder(name: str) -> None:
    old = import_module(f"raft.runtime.{name.partition('.')[2]}")
    assert old is import_module(f"raft.runtime.{name}")


def test_benchmark_runs_under_its_earlier_name() -> None:
    assert find_spec("scripts.failover").origin == find_spec("scripts.bench.failover").origin
