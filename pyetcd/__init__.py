"""A server for the etcd v2 and v3 APIs, built on the `raft` package.

Start with `cli.py`, which implements the `pyetcd` command, and `member.py`, which assembles a
member. Below them, `v2` and `v3` contain the APIs and their stores, `server` proposes and applies
commands, `bootstrap` decides how a member starts, and `config` defines the flags. `client` is the
Python client and `ctl` is the `pyetcdctl` command; neither depends on the server. `testing`
provides servers for tests.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import TYPE_CHECKING, Final

# Maps the module paths of earlier releases to the modules that now hold their contents.
MOVED: Final = {
    "certificate_checks": "certificates.checks certificates.connections",
    "certificate_expiry": "certificates.expiry",
    "discovery_service": "discovery.options discovery.registry discovery.service",
    "go_duration": "parsers.go_duration",
    "installation": "system.installation",
    "log_outputs": "system.log_outputs",
    "logs": "system.logs",
    "open_access": "authentication.open_access",
    "passwords": "authentication.passwords",
    "pem": "certificates.pem",
    "process": "system.process",
    "self_signed": "certificates.self_signed",
    "socket_options": "system.socket_options",
    "steps": "scheduler",
    "tls": "certificates.tls certificates.contexts certificates.clients certificates.files",
    "urls": "parsers.urls",
    "bootstrap.http_errors": "client.reasons",
    "bootstrap.waiting": "bootstrap.startup_ports",
    "http.frames": "framing.frames",
    "http.hpack": "framing.hpack",
    "server.waiting": "server.requests.waiters",
    "server.ancestry": "server.branches.ancestry",
    "server.budget": "server.memory.budget",
    "server.cluster_version": "server.cluster.cluster_version",
    "server.first_election": "server.startup.first_election",
    "server.held_writes": "server.requests.held_writes",
    "server.initial_size": "server.memory.initial_size",
    "server.leader_changes": "server.leadership.leader_changes",
    "server.leader_priority": "server.leadership.leader_priority",
    "server.membership": "server.cluster.membership",
    "server.memory_plan": "server.memory.plan",
    "server.proposals": "server.requests.proposals",
    "server.readers": "server.memory.readers",
    "server.readiness": "server.startup.readiness",
    "server.reconfiguration": "server.cluster.reconfiguration",
    "server.refusals": "server.cluster.refusals",
    "server.removal": "server.cluster.removal",
    "server.replacement": "server.startup.replacement",
    "server.request_ids": "server.requests.request_ids",
    "server.revision_floor": "server.branches.revision_floor",
    "server.sizes": "server.memory.sizes",
    "server.slow_requests": "server.requests.slow_requests",
    "server.timeouts": "server.requests.timeouts",
    "server.waiters": "server.requests.waiters",
    "sim.auth_admin": "sim.v2.auth_admin",
    "sim.bootstrap.machine": "sim.machine",
    "sim.clients": "sim.v2.clients",
    "sim.history": "sim.records.v2",
    "sim.http2_client": "sim.network.http2_client",
    "sim.link": "sim.network.link",
    "sim.request_checker": "sim.v2.request_checker",
    "sim.requests": "sim.v2.requests",
    "sim.rights": "sim.records.v2_rights",
    "sim.ttl_checker": "sim.v2.ttl_checker",
    "sim.v3_bystanders": "sim.v3.bystanders",
    "sim.v3_channel": "sim.v3.channel",
    "sim.v3_clients": "sim.v3.clients",
    "sim.v3_downloads": "sim.v3.downloads",
    "sim.v3_history": "sim.records.v3",
    "sim.v3_load": "sim.v3.load",
    "sim.v3_member_channel": "sim.v3.member_channel",
    "sim.v3_process": "sim.v3.process",
    "sim.v3_protocols": "sim.v3.protocols",
    "sim.v3_rights": "sim.records.v3_rights",
    "sim.v3_users": "sim.v3.users",
    "sim.v3_watchers": "sim.v3.watchers",
    "sim.v3_writer": "sim.v3.writer",
    "sim.watchers": "sim.v2.watchers",
    "sim.wire": "sim.network.wire",
    "ctl.client_folder": "client.client_folder",
    "ctl.other_api": "ctl.v2.other_api ctl.v3.other_api",
    "ctl.proposals": "ctl.argument_completion",
    "ctl.v3.key_import": "ctl.key_import",
    "maintenance.archive.ambiguity": "maintenance.archive.choice.ambiguity",
    "maintenance.archive.best_copy": "maintenance.archive.choice.best_copy",
    "maintenance.archive.replaced": "maintenance.archive.choice.replaced",
    "maintenance.archive.survey": "maintenance.archive.choice.survey",
    "packing": "pyinstaller",
    "v3.alarms": "v3.machine.alarms",
    "v3.browse": "v3.machine.browse",
    "v3.call": "v3.transport.call",
    "v3.commands": "v3.machine.commands",
    "v3.compaction_times": "v3.machine.compaction_times",
    "v3.counts": "v3.transport.counts",
    "v3.database": "v3.machine.database",
    "v3.deadline": "v3.transport.deadline",
    "v3.gateway": "v3.transport.gateway",
    "v3.grpc": "v3.transport.grpc",
    "v3.guard": "v3.services.guard",
    "v3.hashing": "v3.machine.hashing",
    "v3.past": "v3.machine.past",
    "v3.permissions": "v3.machine.permissions",
    "v3.quota": "v3.services.quota",
    "v3.requests": "v3.machine.requests",
    "v3.revision_times": "v3.machine.revision_times",
    "v3.runs": "v3.machine.runs",
    "v3.services.candidate": "v3.services.contention",
    "v3.services.candidates": "v3.services.lock_listing",
    "v3.services.division": "v3.services.pagination",
    "v3.signatures": "v3.services.signatures",
    "v3.state": "v3.machine.state",
    "v3.tokens": "v3.services.tokens",
    "v3.users": "v3.machine.users",
}


class _MovedModules:
    """An import hook for the modules in `MOVED`. Python tries it after all other finders."""

    def find_spec(self, name: str, *rest: object) -> ModuleSpec | None:
        package, _, module = name.partition(".")
        if package != __name__ or module not in MOVED:
            return None
        # `self` is a duck-typed loader, because importing `importlib.abc` would slow down startup.
        return ModuleSpec(name, self)  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create an empty module."""

    def exec_module(self, module: ModuleType) -> None:
        for place in MOVED[module.__name__.partition(".")[2]].split():
            names = vars(import_module(f"{__name__}.{place}"))
            vars(module).update({name: names[name] for name in names if not name.startswith("__")})


sys.meta_path.append(_MovedModules())

if not TYPE_CHECKING:  # Type checkers would accept any attribute.

    def __getattr__(name: str) -> object:
        """Explain a missing name to the users of another `pyetcd`, which this one has replaced."""
        reason = ""
        try:
            import_module("pyetcd.system.installation")
        except ImportError as conflict:
            reason = f": {conflict}"
        raise AttributeError(f"module 'pyetcd' has no attribute {name!r}{reason}")


if sys.flags.optimize:
    try:
        from raft import keep_assertions
    except ImportError:
        pass  # Only the client is installed.
    else:
        keep_assertions(__name__)
