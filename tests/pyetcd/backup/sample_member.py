"""The identity, log and state of a member to back up."""

from pyetcd.backup.reading import NoObserver
from pyetcd.member.bootstrap import Identity
from pyetcd.server.apply import Applier
from pyetcd.server.cluster.membership import Member, Membership, member_id
from pyetcd.server.commands import AddMember, config_change, encode
from pyetcd.v2.commands import Set, Ttl
from pyetcd.v2.state import V2State
from pyetcd.v3.machine.state import V3State
from raft import CONFIG, NORMAL, Entry, encode_change

URLS = ("http://a:1",)
ME = Member(member_id(URLS, "t"), "infra0", URLS)
IDENTITY = Identity(ME.id, 0xC1, ME.name, "t", False, (ME,))
# Cluster time.
NOW = 1_000_000_000_000_000_000


def log() -> list[Entry]:
    change = config_change(0, AddMember(ME.id, ME.name, ME.peer_urls))
    put = encode(1, Set("/a", "value", False, Ttl(60, 0), False))
    return [Entry(1, 1, CONFIG, encode_change(change)), Entry(2, 1, NORMAL, put, NOW)]


def applied() -> Applier:
    """Return the state after the log."""
    applier = Applier([V2State(), V3State()], Membership(IDENTITY.cluster_id), NoObserver())
    applier.cluster.add(ME)
    applier.apply(log()[1:])
    return applier
