"""A member's identity: its IDs, its name and the cluster membership at its first start.

A member stores its identity in its log when it first starts. As in etcd, later starts use the
stored identity and ignore flags such as `--initial-cluster`. `ignored_flags` warns about each flag
that differs, because the user may have chosen the wrong data directory.
"""

from typing import Final, NamedTuple

import msgpack

from pyetcd.config import Config
from pyetcd.server.cluster.membership import BadMembers, Member, Membership

# The encoding version, stored as the first field. Increment it if the layout changes.
FORMAT: Final = 2


class BootstrapError(Exception):
    """A member cannot start. The one-line message says what is wrong and how to fix it."""


class ClusterFull(BootstrapError):
    """The discovery token's cluster already has all of its members."""


class BadIdentity(ValueError):
    """The bytes could not be decoded as an identity."""


class Identity(NamedTuple):
    """The identity that a member was given at its first start.

    Invariant: `members` contains this member, with `member_id` and `name`.
    """

    member_id: int
    cluster_id: int
    name: str
    # The token that is mixed into the IDs; "" if the member joined a running cluster.
    token: str
    # Whether the member joined a running cluster.
    joined: bool
    # All members at the first start, sorted by ID.
    members: tuple[Member, ...]

    @property
    def member(self) -> Member:
        """This member's entry as of its first start."""
        return next(member for member in self.members if member.id == self.member_id)

    def member_as_of(self, config: Config) -> Member:
        """Return this member's entry, with the name and peer URLs overridden by explicit flags."""
        member, explicit = self.member, config.explicit
        name = config.name if "name" in explicit else member.name
        if "initial-advertise-peer-urls" in explicit:
            return Member(member.id, name, config.initial_advertise_peer_urls)
        return Member(member.id, name, member.peer_urls)

    def cluster(self) -> Membership:
        return Membership(self.cluster_id, {member.id: member for member in self.members})

    def encode(self) -> bytes:
        members = [member.encode() for member in self.members]
        packed: bytes = msgpack.packb(
            [
                FORMAT,
                self.member_id,
                self.cluster_id,
                self.name,
                self.token,
                self.joined,
                members,
            ],
            # The name and token may be invalid Unicode, and must round-trip unchanged.
            unicode_errors="surrogatepass",
        )
        return packed

    @staticmethod
    def decode(data: bytes) -> Identity:
        """Decode a stored identity. Raises BadIdentity if `data` is malformed."""
        try:
            value = msgpack.unpackb(data, unicode_errors="surrogatepass")
        # msgpack's exceptions have no common base class.
        except (ValueError, msgpack.UnpackException) as error:
            raise BadIdentity(f"invalid msgpack: {error}") from None
        match value:
            case [
                int(version),
                int(member),
                int(cluster),
                str(name),
                str(token),
                bool(joined),
                [*members],
            ] if version == FORMAT:
                try:
                    decoded = tuple(Member.decode(item) for item in members)
                except BadMembers as error:
                    raise BadIdentity(str(error)) from None
                if (member, name) not in [(other.id, other.name) for other in decoded]:
                    raise BadIdentity(f"member {member:x} {name} is not among the members")
                return Identity(member, cluster, name, token, joined, decoded)
            case _:
                raise BadIdentity(f"expected an identity in format {FORMAT}, not {value!r:.100}")


def ignored_flags(identity: Identity, config: Config) -> list[str]:
    """Return a warning for each flag that differs from the stored identity."""
    if config.discovery_url or config.discovery_srv:
        way = "discovery token" if config.discovery_url else "DNS SRV discovery"
        return [
            f"{way} ignored since a cluster has already been initialized. Valid log found at"
            f' "{config.wal_dir}"'
        ]
    owner = (
        f"{config.data_dir} belongs to member {identity.member_id:x} of cluster"
        f" {identity.cluster_id:x}"
    )
    warnings: list[str] = []
    if "name" in config.explicit and config.name != identity.name:
        warnings.append(f"{owner}, which was named {identity.name} and is now {config.name}")
    # A member that joined a running cluster got its IDs from that cluster, not from a token.
    has_token = "initial-cluster-token" in config.explicit and not identity.joined
    if has_token and config.initial_cluster_token != identity.token:
        warnings.append(
            f"--initial-cluster-token is ignored: {owner}; to start a new cluster, use another"
            " --data-dir"
        )
    if "initial-cluster" in config.explicit:
        stored = {url for member in identity.members for url in member.peer_urls}
        if stored != {url for urls in config.initial_cluster.values() for url in urls}:
            warnings.append(
                f"--initial-cluster is ignored: {owner}; to change its members, use pyetcdctl"
                " member"
            )
    return warnings
