"""Runs a member with a bug that only one part of the comparison can notice.

python planted_bugs.py BUG FLAG...
"""

import sys
from unittest.mock import patch

from pyetcd import cli
from pyetcd.protocol.messages.rpc import DeleteRangeRequest
from pyetcd.v3.services.kv import KVService
from pyetcd.v3.store import Store
from pyetcd.v3.store.watchers import Watchers


def follower() -> None:
    """A follower ignores the limit of a range."""
    original = KVService.range

    def unlimited(service, request, call):
        if not service.server.is_leader:
            request.limit = 0
        original(service, request, call)

    KVService.range = unlimited


def watch() -> None:
    """Live watches miss the deletions of a revoked lease."""
    original = Store.revoke_lease

    def revoke_silently(store, lease_id):
        with patch.object(Watchers, "notify"):
            original(store, lease_id)

    Store.revoke_lease = revoke_silently


def gateway() -> None:
    """The JSON gateway ignores a deletion's `prev_kv`."""
    original = DeleteRangeRequest.from_json
    DeleteRangeRequest.from_json = lambda fields, *rest: original(
        fields | {"prev_kv": False}, *rest
    )


if __name__ == "__main__":
    globals()[sys.argv.pop(1)]()
    cli.main()
