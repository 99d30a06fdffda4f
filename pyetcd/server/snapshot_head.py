"""The first chunk of a member's snapshot, which names the format and holds the membership."""

import msgpack

from pyetcd.server.cluster.membership import Membership
from pyetcd.server.commands import COMMAND_VERSION, USERS_VERSION
from pyetcd.server.used_feature import UsedFeature
from raft import CorruptRecord, UnknownFormat

# The format name in the first chunk of a snapshot. The previous release must be able to read
# snapshots during an upgrade and after a rollback, so a newer format is written only once the
# feature that needs it is in use.
SNAPSHOT_FORMAT = "pyetcd/6"
# This format adds each revision's time and user.
DATED_FORMAT = "pyetcd/7"
# This format adds a `UsedFeature` to the header. The feature's version determines which releases
# can read the snapshot.
FEATURE_FORMAT = "pyetcd/8"
# The Unicode error handler, needed because names and URLs may contain invalid UTF-8
_UNICODE = "surrogateescape"


def encode_head(cluster: Membership) -> bytes:
    """Return the first chunk of a snapshot, which holds the membership."""
    name = SNAPSHOT_FORMAT if cluster.command_version < USERS_VERSION else DATED_FORMAT
    fields: list[object] = [name, cluster.encode()]
    if cluster.used_feature is not None:
        fields = [FEATURE_FORMAT, [cluster.used_feature, cluster.encode()]]
    head: bytes = msgpack.packb(fields, unicode_errors=_UNICODE)
    return head


def decode_head(head: bytes, name: str) -> Membership:
    """Decode the membership from the first chunk of the snapshot called `name`.

    Raises CorruptRecord if the chunk is malformed, and UnknownFormat if it needs another release.
    """
    try:
        found, content = msgpack.unpackb(head, unicode_errors=_UNICODE)
        feature: UsedFeature | None = None
        if found == FEATURE_FORMAT:
            record, content = content
            feature = UsedFeature.decode(record)
            if feature.version > COMMAND_VERSION:
                raise UnknownFormat(
                    f"{name} needs a newer release of pyetcd, because {feature.describe()}: use the"
                    " release that wrote it"
                )
        elif found not in (SNAPSHOT_FORMAT, DATED_FORMAT):
            raise UnknownFormat(
                f"{name} has the format {found!r:.40}, but this release of pyetcd reads "
                f"{FEATURE_FORMAT!r}: use the release that wrote it"
            )
        cluster = Membership.decode(content)
        cluster.used_feature = feature
        return cluster
    except (ValueError, TypeError, msgpack.UnpackException) as error:
        raise CorruptRecord(name, 0, f"invalid membership record ({error})") from error
