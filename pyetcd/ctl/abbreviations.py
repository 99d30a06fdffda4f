"""Decides which commands an abbreviation refers to, so that a new command never changes it.

Among the original commands, a shared prefix is ambiguous. A later command gets only the
prefixes that no command before it has, so the lists below never need to change.
"""

from typing import Final

# The original commands in both APIs, by the name of their group.
_ORIGINAL: Final = {
    "pyetcdctl": (
        "alarm auth backup check cluster-health compaction completion cp defrag del diff doctor"
        " downgrade edit elect endpoint exec-watch export get health history import lease list"
        " lock ls make-mirror member mirror mk mkdir monitoring move-leader mv options put revert"
        " rm rmdir role set setdir snapshot top txn undelete update updatedir user version watch"
    ),
    "etcdutl": "backup completion defrag hashkv migrate snapshot version",
    "alarm": "disarm list",
    "auth": "disable enable status",
    "check": "datascale perf",
    "downgrade": "cancel enable status validate",
    "endpoint": "hashkv health slow status",
    "lease": "grant keep-alive list revoke timetolive",
    "member": "add list promote remove update",
    "monitoring": "alerts dashboard",
    "role": "add delete get grant grant-permission list remove revoke revoke-permission",
    "snapshot": "restore save status",
    "user": "add delete get grant grant-role list passwd remove revoke revoke-role",
}


def oldest(group: str, names: list[str]) -> list[str]:
    """Return the candidates for an abbreviation that matches `names`, in order of definition."""
    original = _ORIGINAL.get(group, "").split()
    return [name for name in names if name in original] or names[:1]
