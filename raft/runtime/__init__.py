"""Runs one Raft server by connecting the consensus core to a disk, a network and a state machine.

- `driver` carries out the core's work in a safe order. Start reading here. It does no I/O itself,
  so the simulator runs the same code.
- `node` runs the driver in an asyncio event loop.
- `server` is the high-level API: a node with its own storage and transport, whose `propose` returns
  the state machine's result.

A node also uses `batching`, `disk_threads` and `peer_events`. A server calls the program through
`application`, and `run` builds it from these folders:

    state/       the replicated state
    requests/    proposals that wait for their results
    membership/  the servers of the cluster, and the versions that they run
    snapshots/   snapshots and backups
    divergence/  comparisons of results and states across servers

This package depends on `raft.consensus`, `raft.storage` and `raft.transport`.
"""

import sys
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Final

# The modules that earlier releases had directly in this package, and their folders.
_FOLDERS: Final = {
    f"{__name__}.{module}": f"{__name__}.{folder}.{module}"
    for folder, modules in {
        "divergence": "outcomes consistency_check state_check state_digest state_formats"
        " state_records",
        "membership": "members directories releases versions force_new_cluster",
        "requests": "proposals window",
        "snapshots": "server_snapshots snapshot_policy backup",
        "state": "replicated_state capture parts",
    }.items()
    for module in modules.split()
}


class _EarlierPaths:
    """An import hook that finds those modules under their earlier names."""

    def find_spec(self, name: str, *rest: object) -> ModuleSpec | None:
        return ModuleSpec(name, self) if name in _FOLDERS else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> None:
        """Let Python create a placeholder."""

    def exec_module(self, placeholder: ModuleType) -> None:
        sys.modules[placeholder.__name__] = import_module(_FOLDERS[placeholder.__name__])


sys.meta_path.append(_EarlierPaths())
