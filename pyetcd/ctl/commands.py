"""Maps each command to its module, so that only the command being run is imported."""

from collections.abc import Iterator, Mapping, MutableMapping
from importlib import import_module
from typing import Final

import click

# Maps each command to its module and its help line, which is empty for hidden commands. The lines
# duplicate the docstrings, because importing every command would make --help three times slower.
V3: Final = {
    "get": ("v3.keys", "Print keys and their values."),
    "put": ("v3.keys", "Set a key."),
    "del": ("v3.keys", "Delete keys, and print how many were deleted."),
    "compaction": ("v3.keys", "Discard the history before a revision."),
    "txn": ("v3.txn", "Run a transaction read from stdin."),
    "list": ("v3.listing", "Print the keys and subfolders directly inside a folder."),
    "edit": ("v3.edit", "Edit a key's value in $VISUAL or $EDITOR."),
    "cp": ("v3.copies", "Copy a key or a folder."),
    "mv": ("v3.copies", "Rename a key or a folder."),
    "export": ("v3.key_export", "Export keys to a YAML or JSON file."),
    "import": ("key_import", "Import keys from a YAML, JSON, TOML or .env file."),
    "history": (
        "v3.history",
        "Show who changed a key, when and how, since the last compaction.",
    ),
    "undelete": ("v3.history", "Restore a deleted key's last value and lease."),
    "diff": (
        "v3.diff",
        "Compare keys at two points in time, or compare two keys or folders.",
    ),
    "revert": ("v3.past", "Atomically revert keys to an earlier time or revision."),
    "watch": (
        "v3.watch",
        "Watch a key until interrupted, optionally running a program for each change.",
    ),
    "lease": ("v3.lease", "Manage leases."),
    "lock": ("v3.lock", "Acquire a lock, and hold it until interrupted or while a program runs."),
    "elect": ("v3.lock", "Campaign in a leader election, and lead until interrupted."),
    "mirror": (
        "v3.mirror.command",
        "Continuously replicate keys to another cluster until interrupted.",
    ),
    "make-mirror": ("v3.mirror.command", ""),
    "health": ("v3.health", "Check the cluster's health, and suggest a remedy for each problem."),
    "top": ("v3.top", "Print the busiest clients and key prefixes of the last minute."),
    "endpoint": ("v3.endpoint", "Show the state of each endpoint."),
    "defrag": (
        "v3.endpoint",
        "Defragment an etcd database; pyetcd does not need this.",
    ),
    "check": ("v3.check", "Measure the cluster's performance or memory usage."),
    "member": ("v3.cluster", "Manage cluster membership."),
    "alarm": ("v3.cluster", "List and disarm alarms."),
    "move-leader": ("v3.cluster", "Transfer leadership to another member."),
    "downgrade": (
        "v3.cluster",
        "Check whether a rollback is possible, or manage a downgrade of etcd.",
    ),
    "auth": ("v3.auth", "Enable or disable authentication."),
    "user": ("v3.auth", "Manage users."),
    "role": ("v3.auth", "Manage roles and their permissions."),
    "ui": ("v3.ui", "Open the web UI with this command's credentials, until interrupted."),
    "workers": ("v3.workers", "Show whether the workers of an application use its settings."),
    "version": ("about", "Print the versions of etcdctl, its API and this program."),
    "options": ("about", "Print the global flags."),
}
V2: Final = {
    "get": ("v2.keys", "Print the value of a key."),
    "set": ("v2.keys", "Set a v2 key."),
    "mk": ("v2.keys", "Create a key, failing if it already exists."),
    "update": ("v2.keys", "Change the value of an existing key."),
    "rm": ("v2.keys", "Delete a key or a directory."),
    "ls": ("v2.keys", "Print the keys in a directory."),
    "mkdir": ("v2.keys", "Create a directory, failing if it already exists."),
    "setdir": ("v2.keys", "Create a directory, or change its TTL."),
    "updatedir": ("v2.keys", "Change the TTL of an existing directory."),
    "rmdir": ("v2.keys", "Delete an empty directory or a key."),
    "watch": ("v2.watch", "Print the next change of a key."),
    "exec-watch": ("v2.watch", "Run a program for every change of a key."),
    "member": ("v2.member", "Manage cluster membership."),
    "user": ("v2.user", "Manage users."),
    "role": ("v2.role", "Manage roles and their permissions."),
    "auth": ("v2.auth", "Enable or disable authentication."),
    "import": ("v2.snapshot_import", "Import the keys of an etcd 0.4 snapshot."),
}
# Commands shared by both APIs
SHARED: Final = {
    "cluster-health": ("v2.health", "Check that each member is healthy, or wait until all are."),
    "backup": ("data_dir", "Copy a data directory."),
    "snapshot": ("snapshot", "Back up a running cluster, or restore a backup."),
    "doctor": (
        "data_dir",
        "Check data directories for corruption, and identify the most recent one.",
    ),
    "monitoring": ("monitoring", "Print Prometheus alerting rules or a Grafana dashboard."),
    "completion": (
        "completion",
        "Print a shell completion script for commands, flags, keys and files.",
    ),
}

# The sections of --help. It only names the other commands, which exist for compatibility.
GROUPS: Final = {
    "Keys": "get put del list watch edit cp mv txn export import workers",
    "History": "history diff undelete revert compaction",
    "Leases and locks": "lease lock elect",
    "Cluster": "health top endpoint member move-leader alarm downgrade check monitoring",
    "Backups": "snapshot doctor mirror",
    "Access": "user role auth",
    "Tools": "ui completion options version",
}


class Commands(MutableMapping[str, click.Command]):
    """A mapping that imports commands lazily. If several tables define a name, the first wins."""

    def __init__(self, *tables: Mapping[str, tuple[str, str]]) -> None:
        self.modules: dict[str, str] = {}
        self.lines: dict[str, str] = {}
        self._loaded: dict[str, click.Command] = {}
        for table in tables:
            for name, (module, line) in table.items():
                self.modules.setdefault(name, module)
                self.lines.setdefault(name, line)

    def __getitem__(self, name: str) -> click.Command:
        if name not in self._loaded:
            module = import_module(f"pyetcd.ctl.{self.modules[name]}")
            (self._loaded[name],) = (
                value
                for value in vars(module).values()
                if isinstance(value, click.Command) and value.name == name
            )
        return self._loaded[name]

    def __setitem__(self, name: str, command: click.Command) -> None:
        self.modules[name], self._loaded[name] = "", command

    def __delitem__(self, name: str) -> None:
        del self.modules[name]

    def __contains__(self, name: object) -> bool:
        return name in self.modules

    def __iter__(self) -> Iterator[str]:
        return iter(self.modules)

    def __len__(self) -> int:
        return len(self.modules)
