"""Says which module has which command, so that a program imports only the command that it runs."""

from collections.abc import Iterator, Mapping, MutableMapping
from importlib import import_module
from typing import Final

import click

# Name -> its module, and its line in the help; hidden commands have none. The help would take three
# times as long if it imported all commands.
V3: Final = {
    "get": ("v3.keys", "Print keys and their values."),
    "put": ("v3.keys", "Set a key."),
    "del": ("v3.keys", "Delete keys, and print their number."),
    "compaction": ("v3.keys", "Drop all older revisions."),
    "txn": ("v3.txn", "Execute a transaction, which is read from stdin."),
    "list": ("v3.listing", "Print the keys and subfolders directly inside a folder."),
    "edit": ("v3.edit", "Change the value of a key in the editor of $VISUAL or $EDITOR."),
    "cp": ("v3.copies", "Copy a key with its lease, or a folder: cp --prefix /app/ /backup/."),
    "mv": ("v3.copies", "Rename a key, or a folder: mv --prefix /app/ /old/."),
    "export": ("v3.key_export", "Write keys to a file, as YAML or JSON."),
    "import": ("v3.key_import", "Set keys to the values in a YAML or JSON file."),
    "history": (
        "v3.history",
        "Print who has changed a key, when, and how, as far as the cluster has kept it.",
    ),
    "undelete": ("v3.history", "Set a deleted key to its last value, with its lease."),
    "diff": (
        "v3.diff",
        "Show what has changed between two moments, or how two keys or folders differ.",
    ),
    "revert": ("v3.past", "Restore keys to an earlier time in one atomic change."),
    "watch": (
        "v3.watch",
        "Print all changes of a key until Ctrl-C, and run a program for each of them.",
    ),
    "lease": ("v3.lease", "Create and renew leases."),
    "lock": ("v3.lock", "Wait for a lock, and own it until Ctrl-C, or while a program runs."),
    "elect": ("v3.lock", "Take part in an election with a value, and lead until Ctrl-C."),
    "mirror": ("v3.mirror", "Copy all keys and then all changes to another cluster, until Ctrl-C."),
    "make-mirror": ("v3.mirror", ""),
    "health": ("v3.health", "Tell whether the cluster is healthy, and what to do if it is not."),
    "top": ("v3.top", "Print the busiest clients and key prefixes of the last minute."),
    "endpoint": ("v3.endpoint", "Show the state of each endpoint."),
    "defrag": (
        "v3.endpoint",
        "Free unused space in the database of etcd; pyetcd needs no such command.",
    ),
    "check": ("v3.check", "Measure the speed of the cluster, or the memory that keys need."),
    "member": ("v3.cluster", "List and change the members of the cluster."),
    "alarm": ("v3.cluster", "List and end alarms."),
    "move-leader": ("v3.cluster", "Transfer the leadership to another member."),
    "downgrade": (
        "v3.cluster",
        "Check or change the version to which the cluster can be downgraded.",
    ),
    "auth": ("v3.auth", "Enable or disable authentication."),
    "user": ("v3.auth", "List and change users."),
    "role": ("v3.auth", "List and change roles, which have permissions for keys."),
    "version": ("about", "Print the versions of etcdctl, its API and this program."),
    "options": ("about", "Print the flags that all commands have."),
}
V2: Final = {
    "get": ("v2.keys", "Print the value of a key."),
    "set": ("v2.keys", "Set a key of the v2 API."),
    "mk": ("v2.keys", "Create a key; fail if it exists."),
    "update": ("v2.keys", "Change the value of an existing key."),
    "rm": ("v2.keys", "Delete a key or a directory."),
    "ls": ("v2.keys", "Print the keys in a directory."),
    "mkdir": ("v2.keys", "Create a directory; fail if it exists."),
    "setdir": ("v2.keys", "Create a directory, or change its TTL."),
    "updatedir": ("v2.keys", "Change the TTL of an existing directory."),
    "rmdir": ("v2.keys", "Delete an empty directory or a key."),
    "watch": ("v2.watch", "Print the next change of a key."),
    "exec-watch": ("v2.watch", "Run a program for every change of a key."),
    "cluster-health": ("v2.health", "Check the health of all members."),
    "member": ("v2.member", "List and change the members of the cluster."),
    "user": ("v2.user", "List and change users."),
    "role": ("v2.role", "List and change roles and their permissions."),
    "auth": ("v2.auth", "Enable or disable authentication."),
    "import": ("v2.snapshot_import", "Import the keys of an etcd 0.4 snapshot."),
}
# Of both APIs
SHARED: Final = {
    "backup": ("data_dir", "Copy a data directory."),
    "snapshot": ("snapshot", "Back up a running cluster, or restore a backup."),
    "doctor": ("data_dir", "Check data directories for damage, and find the newest of several."),
    "monitoring": ("monitoring", "Print alerts for Prometheus, or a dashboard for Grafana."),
    "completion": (
        "completion",
        "Print the code with which a shell completes commands, flags, keys and files.",
    ),
}


class Commands(MutableMapping[str, click.Command]):
    """Commands by name. The first table that has a name provides its command."""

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
            self._loaded.update((it.name, it) for it in module.COMMANDS if it.name == name)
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
