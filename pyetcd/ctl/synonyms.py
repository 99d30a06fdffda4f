"""Suggestions for users who type a command or flag from another tool or API version."""

from typing import Final

# Maps an unknown command (including any group name) to the v2 command to suggest instead.
V2_COMMANDS: Final = {
    **dict.fromkeys(("put", "write"), "set KEY VALUE"),
    **dict.fromkeys(("del", "delete", "remove", "unset"), "rm KEY"),
    **dict.fromkeys(("create", "make", "add"), "mk KEY VALUE"),
    **dict.fromkeys(("dir", "keys", "list"), "ls KEY"),
    **dict.fromkeys(("read", "cat"), "get KEY"),
    **dict.fromkeys(("endpoint", "health", "status"), "cluster-health"),
    "members": "member list",
    "users": "user list",
    "roles": "role list",
    "lease": "set KEY VALUE --ttl SECONDS",
    "txn": "set KEY VALUE --swap-with-value OLD_VALUE",
    "version": "--version",
    **dict.fromkeys(("find", "tree"), "ls --recursive -p /"),
    "cp": 'set NEW_KEY "$(pyetcdctl get KEY)"',
    "mv": 'set NEW_KEY "$(pyetcdctl get KEY)", then rm KEY',
    "login": "--username NAME COMMAND",
    "config": "--help",
    "save": "snapshot save",
    "restore": "snapshot restore",
    "member delete": "remove",
    "user create": "add",
    "user delete": "remove",
    "user grant-role": "grant",
    "user revoke-role": "revoke",
    "role create": "add",
    "role delete": "remove",
    "role grant-permission": "grant",
    "role revoke-permission": "revoke",
}

# Maps an unknown command (including any group name) to the v3 command to suggest instead.
V3_COMMANDS: Final = {
    **dict.fromkeys(("delete", "remove", "unset"), "del KEY"),
    **dict.fromkeys(("create", "add", "write"), "put KEY VALUE"),
    **dict.fromkeys(("keys", "find", "tree"), 'list FOLDER, or get "" --prefix --keys-only'),
    "copy": "cp KEY NEW_KEY",
    **dict.fromkeys(("move", "rename"), "mv KEY NEW_KEY"),
    **dict.fromkeys(("undo", "rollback"), "revert KEY --to MOMENT"),
    "login": "--user=NAME COMMAND",
    "config": "options",
    "status": "endpoint status",
    "save": "snapshot save",
    "restore": "snapshot restore",
    "member delete": "remove",
    "user remove": "delete",
    "role remove": "delete",
}

# Maps an unknown flag on a v2 command to the flag or command to suggest instead.
V2_FLAGS: Final = {
    "prefix": "ls --recursive KEY",
    "from-key": "ls --recursive KEY",
    "keys-only": "ls KEY",
    "prev-kv": "--output extended",
    "lease": "--ttl",
}

# Maps an unknown flag on a non-v2 command to the flag or command to suggest instead.
V3_FLAGS: Final = {
    "prefix": "get --prefix KEY",
    "from-key": "get --from-key KEY",
    "keys-only": "get --keys-only KEY",
    "prev-kv": "history KEY",
    "recursive": "--prefix",
    "after-index": "--rev",
    "ttl": "--lease",
    **dict.fromkeys(("swap-with-value", "swap-with-index", "with-value", "with-index"), "txn"),
}
