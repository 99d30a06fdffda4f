"""Tests of the three ways to start, and of the errors that prevent a start."""

from itertools import product

import pytest

from pyetcd.base.parsers.urls import parse_urls_map
from pyetcd.config import parse
from pyetcd.member.bootstrap import BootstrapError, Identity, Outcome, Start
from pyetcd.server.cluster.membership import Member, Membership
from tests.pyetcd.member.bootstrap.network import FakeNetwork, first_start, restart
from tests.support.polling import time_limit

pytestmark = pytest.mark.asyncio

PEERS = "a=http://1.0.0.1:1,b=http://1.0.0.2:1,c=http://1.0.0.3:1"
A, B, C = (f"http://1.0.0.{number}:1" for number in (1, 2, 3))
FLAGS = f"-name a -initial-advertise-peer-urls {A} -initial-cluster {PEERS} -data-dir d"
JOINING = f"--initial-cluster-state existing --initial-cluster {PEERS}"
RUNNING = Membership(
    0xFEED,
    {
        1: Member(1, "", (A,)),
        2: Member(2, "b", (B,), ("http://1.0.0.2:2",)),
        3: Member(3, "c", (C,), ("http://1.0.0.3:2",)),
    },
)


async def outcome_of(
    line: str, fake: FakeNetwork | None = None, stored: bytes | None = None
) -> Outcome:
    """Return how a member starts with a command line."""
    config, network = parse(line.split(), {}), (fake or FakeNetwork()).network()
    if stored is None:
        return await first_start(config, network)
    return await restart(config, stored, network)


async def error_of(line: str, fake: FakeNetwork | None = None, stored: bytes | None = None) -> str:
    """Return the error that prevents a start."""
    with pytest.raises(BootstrapError) as caught:
        await outcome_of(line, fake, stored)
    assert "\n" not in str(caught.value)
    return str(caught.value)


async def test_new_member_takes_its_identity_from_the_flags() -> None:
    """All members of the cluster compute the same IDs."""
    got = await outcome_of(f"{FLAGS} -initial-cluster-token t")
    expected = Membership.initial(parse_urls_map(PEERS), "t")
    mine = expected.by_name("a")
    assert mine is not None
    assert got == Outcome(
        Start.NEW,
        Identity(mine.id, expected.id, "a", "t", False, tuple(expected.in_order())),
    )


async def test_single_new_member_has_etcds_ids_and_contacts_no_peer() -> None:
    fake = FakeNetwork()
    got = await outcome_of("", fake)
    assert f"{got.identity.member_id:x}" == "ce2a822cea30bfca"
    assert f"{got.identity.cluster_id:x}" == "7e27652122e8b2ae"
    assert fake.asked == []


async def test_new_member_asks_its_peers_whether_it_has_run_before() -> None:
    fake = FakeNetwork()
    fake.serve(Membership.initial(parse_urls_map(PEERS), "etcd-cluster"), B)
    got = await outcome_of(FLAGS, fake)
    assert got.start is Start.NEW
    assert sorted(fake.asked) == [f"{B}/members", f"{C}/members"]


async def test_new_member_that_has_run_before_is_refused() -> None:
    """It has lost its votes. One other member that knows it is enough."""
    known = Membership.initial(parse_urls_map(PEERS), "etcd-cluster")
    mine = known.by_name("a")
    assert mine is not None
    known.publish(mine.id, "a", ("http://1.0.0.1:2",), 1)
    fake = FakeNetwork(silent={f"{B}/members"})
    fake.serve(known, C)
    line = await error_of(FLAGS, fake)
    assert line.startswith(f"member {mine.id:x} has already been bootstrapped")
    command = "pyetcdctl --endpoints=CLIENT_URL member"
    assert f"{command} remove {mine.id:x}; {command} add a --peer-urls={A}; then" in line
    assert fake.cancelled == [f"{B}/members"]


async def test_initial_member_that_finds_another_cluster_is_rejected() -> None:
    """Otherwise it would wait for ever, and later ignore the corrected flags."""
    fake = FakeNetwork()
    fake.serve(RUNNING, C)
    line = await error_of(f"{FLAGS} -initial-cluster-token other", fake)
    assert line.startswith("cluster ID mismatch: cluster feed runs at URLs of --initial-cluster")
    assert line.endswith(f"to join them, set {JOINING}")


@pytest.mark.sampled
async def test_another_cluster_prevents_a_new_one_if_it_has_a_quorum_or_expects_us() -> None:
    """The remnant of a lost one sees a cluster ID mismatch, and its scripts let it join again."""
    for learner, unstarted, running in product(("", A, B), ("", A, B), ({B}, {C}, {B, C})):
        members = {
            number: Member(
                number, "m", (url,), (url,) if url != unstarted else (), 0, url == learner
            )
            for number, url in enumerate((B, A, C), 1)
        }
        fake, voters = FakeNetwork(), {A, B, C} - {learner}
        fake.serve(Membership(0xFEED, members), *running)
        if unstarted == A or len(voters & running) > len(voters - running):
            assert "cluster ID mismatch" in await error_of(FLAGS, fake)
        else:
            assert (await outcome_of(FLAGS, fake)).start is Start.NEW


@pytest.mark.sampled
@pytest.mark.parametrize("lagging", [B, C])
@pytest.mark.parametrize(("name", "url"), [("a", A), ("d", "http://1.0.0.4:1")])
async def test_lagging_peer_does_not_hide_that_a_member_has_run_before(lagging, name, url) -> None:
    peers = f"{PEERS},d=http://1.0.0.4:1"
    known, fake = Membership.initial(parse_urls_map(peers), "etcd-cluster"), FakeNetwork()
    fake.serve(known, lagging)
    known.publish(known.by_name(name).id, name, (url,), 1)
    fake.serve(known, *{B, C} - {lagging})
    flags = f"-name {name} -initial-advertise-peer-urls {url} -initial-cluster {peers}"
    assert "has already been bootstrapped" in await error_of(flags, fake)


async def test_removed_initial_member_does_not_reuse_its_previous_id() -> None:
    known = Membership.initial(parse_urls_map(PEERS), "etcd-cluster")
    mine = known.by_name("a")
    assert mine is not None
    known.remove(mine.id)
    fake = FakeNetwork()
    fake.serve(known, C)
    line = await error_of(FLAGS, fake)
    assert line.startswith(f"member {mine.id:x} was removed from cluster {known.id:x}; to rejoin")
    known.add(Member(7, "", (A,)))
    fake.serve(known, C)
    assert (await error_of(FLAGS, fake)).endswith(f"to rejoin, set {JOINING}")


@pytest.mark.parametrize("state", ["new", "existing"])
async def test_name_of_another_member_is_refused(state: str) -> None:
    fake = FakeNetwork()
    known = Membership(1, {2: RUNNING.members[2], 3: RUNNING.members[3], 4: Member(4, "", (A,))})
    fake.serve(known, C)
    flags = f"-name b -initial-advertise-peer-urls {A} -initial-cluster-state {state}"
    line = await error_of(f"{flags} -initial-cluster b={B},c={C},b={A}", fake)
    assert "several members" in line
    assert "choose a different --name" in line or "give each its own --name" in line


async def test_joining_member_with_the_name_of_a_running_one_is_refused() -> None:
    fake = FakeNetwork()
    fake.serve(RUNNING, C)
    flags = f"-name b -initial-advertise-peer-urls {A} -initial-cluster-state existing"
    line = await error_of(f"{flags} -initial-cluster {PEERS}", fake)
    assert line.startswith(f"b is the name of a member that runs at {B}; choose a different --name")


async def test_joining_member_with_a_mismatched_url_gets_both_corrections() -> None:
    fake = FakeNetwork()
    fake.serve(RUNNING, C)
    other = "http://1.0.0.7:1"
    flags = f"-name a -initial-advertise-peer-urls {other} -initial-cluster-state existing"
    line = await error_of(f"{flags} -initial-cluster a={other},b={B},c={C}", fake)
    assert f"set --initial-advertise-peer-urls {A} {JOINING}, or correct them" in line
    assert line.endswith(f"member update 1 --peer-urls={other}")


@pytest.mark.parametrize("state", ["new", "existing"])
async def test_name_missing_in_initial_cluster_is_refused(state: str) -> None:
    line = await error_of(
        f"-name d -initial-advertise-peer-urls http://1.0.0.4:1 -initial-cluster {PEERS}"
        f" -initial-cluster-state {state}"
    )
    assert line == (
        'couldn\'t find local name "d" in the initial cluster configuration --initial-cluster'
        f" {PEERS}; set --name to one of its names, or add d=http://1.0.0.4:1"
    )


@pytest.mark.parametrize("state", ["new", "existing"])
async def test_duplicate_url_in_initial_cluster_is_refused(state: str) -> None:
    line = await error_of(f"-name a -initial-cluster a={A},b={A} -initial-cluster-state {state}")
    assert line == (
        f"initial cluster a={A},b={A} has duplicate url {A}; list each URL only once in"
        " --initial-cluster"
    )


async def test_duplicate_id_in_initial_cluster_is_refused() -> None:
    """The URLs differ, but their joined texts are the same."""
    members = "a=http://a:1?x,a=http://b:1,b=http://a:1?xhttp://b:1"
    line = await error_of(f"-name a -initial-cluster {members}")
    assert line.startswith("member exists with identical ID ")
    assert line.endswith("; change --initial-cluster")


@pytest.mark.parametrize("state", ["new", "auto"])
async def test_peer_urls_missing_in_initial_cluster_are_refused(state: str) -> None:
    flags = f"-name a -data-dir memory: -initial-cluster {PEERS} -initial-cluster-state {state}"
    async with time_limit():
        line = await error_of(flags)
    corrected = PEERS.replace(f"a={A}", "a=http://localhost:2380,a=http://localhost:7001")
    assert line == (
        "--initial-cluster must include a=http://localhost:2380,a=http://localhost:7001 given"
        " --initial-advertise-peer-urls=http://localhost:2380,http://localhost:7001; set"
        f" --initial-cluster {corrected}, or --initial-advertise-peer-urls {A}"
    )


async def test_peer_urls_with_two_schemes_for_one_address_are_refused() -> None:
    tls = A.replace("http:", "https:")
    line = await error_of(f"{FLAGS} -listen-peer-urls {A} -initial-advertise-peer-urls {tls}")
    assert line.startswith(f"--listen-peer-urls {A} and --initial-advertise-peer-urls {tls} have")


async def test_peer_urls_that_match_through_dns_are_accepted() -> None:
    """The text in -initial-cluster determines the ID."""
    fake = FakeNetwork(hosts={"host-a": "1.0.0.1"})
    got = await outcome_of(f"-name a -initial-advertise-peer-urls {A} -initial-cluster "
                        "a=http://host-a:1", fake)  # fmt: skip
    assert got.identity.member.peer_urls == ("http://host-a:1",)
    line = f"-name a -initial-advertise-peer-urls {A} -initial-cluster a=http://host-b:1"
    assert "must include" in await error_of(line, fake)


async def test_joining_member_takes_its_identity_from_the_cluster() -> None:
    fake = FakeNetwork()
    fake.serve(RUNNING, C)
    got = await outcome_of(f"{FLAGS} -initial-cluster-state existing", fake)
    assert got.start is Start.JOIN
    assert got.identity == Identity(
        1,
        0xFEED,
        "a",
        "",
        True,
        (Member(1, "a", (A,)), RUNNING.members[2], RUNNING.members[3]),
    )


@pytest.mark.sampled
@pytest.mark.parametrize("advertised", ["", f"--initial-advertise-peer-urls={A}"])
@pytest.mark.parametrize("is_learner", [False, True])
async def test_joining_member_that_has_run_before_is_refused_unless_more_lists_disagree(
    advertised: str, is_learner: bool
) -> None:
    """It has lost its votes and log entries. etcd accepts it."""
    others = {id: Member(id, f"m{id}", (f"{B}{id}", f"{C}{id}")) for id in (1, 2, 3)}
    listed = [f"{other.name}={url}" for other in others.values() for url in other.peer_urls]
    line = f"--name=a {advertised} {JOINING} --initial-cluster=a={A},{','.join(listed)}"
    added = Member(7, "", (A,), is_learner=is_learner)
    has_run = added._replace(name="a", client_urls=(A,))
    for entries in product([has_run], *[[added, has_run, None]] * 2):
        fake = FakeNetwork()
        for id, entry in enumerate(entries, 1):
            if entry:
                fake.serve(Membership(9, others | {7: entry}), f"{C}{id}")
        if entries.count(added) > entries.count(has_run):
            assert (await outcome_of(line, fake)).identity.member_id == 7
        else:
            assert "member 7 has already been bootstrapped" in await error_of(line, fake)
        assert f"{A}/members" not in fake.asked


async def test_joining_member_uses_the_first_response() -> None:
    fake = FakeNetwork(silent={f"{B}/members"})
    fake.serve(RUNNING, C)
    await outcome_of(f"{FLAGS} -initial-cluster-state existing", fake)
    assert fake.cancelled == [f"{B}/members"]


async def test_joining_member_matches_host_names_with_addresses() -> None:
    fake = FakeNetwork(hosts={"host-b": "1.0.0.2"})
    running = Membership(1, {1: Member(1, "", (A,)), 2: Member(2, "b", ("http://host-b:1",))})
    fake.serve(running, B)
    line = f"-name a -initial-cluster a={A},b={B} -initial-cluster-state existing"
    assert (await outcome_of(line, fake)).identity.members[1] == running.members[2]
    # Two spellings of one address must not both match the same entry.
    assert "unmatched" in await error_of(line.replace(A, "http://host-b:1"), fake)


@pytest.mark.parametrize(
    ("members", "reason"),
    [(PEERS, f"no response from {B},{C}"), (f"a={A}", "it names no other member")],
)
async def test_joining_member_fails_if_no_peer_responds(members: str, reason: str) -> None:
    line = await error_of(f"-name a -initial-cluster {members} -initial-cluster-state existing")
    assert line == (
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from the"
        f" given urls ({reason}); list the running members in --initial-cluster, or set"
        " --initial-cluster-state new if this is the first start of the whole cluster"
    )


async def test_joining_member_not_in_the_cluster_gets_the_add_command() -> None:
    fake = FakeNetwork()
    fake.serve(Membership(1, {2: RUNNING.members[2], 3: RUNNING.members[3]}), B)
    line = await error_of(f"{FLAGS} -initial-cluster-state existing", fake)
    assert line == (
        "error validating peerURLs: member count is unequal, 3 in --initial-cluster and 2 in"
        " cluster 1; add this member first: pyetcdctl --endpoints=http://1.0.0.2:2 member add a"
        f" --peer-urls={A}; then start it with the flags that this prints"
    )


async def test_joining_member_with_missing_members_gets_the_right_flag() -> None:
    fake = FakeNetwork()
    fake.serve(RUNNING, B)
    line = await error_of(
        f"-name a -initial-cluster a={A},b={B} -initial-cluster-state existing", fake
    )
    assert line == (
        "error validating peerURLs: member count is unequal, 2 in --initial-cluster and 3 in"
        f" cluster feed; set {JOINING}"
    )


async def test_joining_member_that_was_added_without_tls_gets_the_update_command() -> None:
    fake = FakeNetwork()
    fake.serve(RUNNING, B)
    secure = A.replace("http", "https")
    files = "-peer-cert-file c -peer-key-file k"
    line = await error_of(
        f"-name a -initial-advertise-peer-urls {secure} -initial-cluster a={secure},b={B},c={C}"
        f" -listen-peer-urls https://1.0.0.1:1 {files} -initial-cluster-state existing",
        fake,
    )
    assert line.endswith(
        f"; member 1 was added with {A}; correct that: pyetcdctl --endpoints=http://1.0.0.2:2"
        f" member update 1 --peer-urls={secure}"
    )


async def test_joining_member_with_a_wrong_url_gets_the_right_flag() -> None:
    fake = FakeNetwork()
    fake.serve(RUNNING, B)
    line = await error_of(
        f"-name a -initial-cluster a={A},b={B},c=http://1.0.0.9:1 -initial-cluster-state existing",
        fake,
    )
    assert line == (
        "error validating peerURLs: unmatched member while checking PeerURLs,"
        f" c=http://1.0.0.9:1 is not in cluster feed; set {JOINING}"
    )


async def test_restart_uses_the_stored_identity_and_contacts_no_peer() -> None:
    first = await outcome_of(FLAGS)
    stored = first.identity.encode()
    fake = FakeNetwork()
    for line in ("-data-dir d", FLAGS, f"{FLAGS} -initial-cluster-state existing"):
        got = await outcome_of(line, fake, stored)
        assert got == Outcome(Start.RESTART, first.identity, ())
    assert fake.asked == []


async def test_restart_with_changed_flags_warns() -> None:
    first = await outcome_of(FLAGS)
    stored = first.identity.encode()
    got = await outcome_of(f"-name a -initial-cluster a={A}", stored=stored)
    (warning,) = got.warnings
    assert warning.startswith("--initial-cluster is ignored: ")


@pytest.mark.parametrize("stored", [b"", b"nonsense"])
async def test_restart_with_an_invalid_identity_is_refused(stored: bytes) -> None:
    line = await error_of("-data-dir d", stored=stored)
    assert line.startswith("the log in d/member/wal has no valid member identity (")
