"""Tests of the identity in the log, and of the warnings about flags that differ from it."""

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.base.parsers.urls import parse_urls_map
from pyetcd.config import parse
from pyetcd.member.bootstrap import BadIdentity, Identity
from pyetcd.server.cluster.membership import Membership
from pyetcd.server.startup.identity import FORMAT, ignored_flags

GUIDE = "infra0=http://127.0.0.1:2380,infra1=http://127.0.0.1:3380,infra2=http://127.0.0.1:4380"
TOKEN = "etcd-cluster-1"
PEER = ("http://a:1",)


def identity() -> Identity:
    """Return the identity of infra1 in the guide's cluster."""
    cluster = Membership.initial(parse_urls_map(GUIDE), TOKEN)
    member = cluster.by_name("infra1")
    assert member is not None
    return Identity(
        member.id, cluster.id, member.name, TOKEN, joined=False, members=tuple(cluster.in_order())
    )


def warnings_of(line: str, stored: Identity | None = None) -> list[str]:
    """Return the warnings about a command line."""
    return ignored_flags(stored or identity(), parse(line.split(), {}))


def test_identity_survives_a_round_trip() -> None:
    """Tokens can have invalid Unicode from a terminal."""
    for token in (TOKEN, "", "\udcff", "\n"):
        stored = identity()._replace(token=token)
        assert Identity.decode(stored.encode()) == stored


def test_identity_has_the_member_and_cluster_of_the_first_start() -> None:
    stored = identity()
    assert stored.member.peer_urls == ("http://127.0.0.1:3380",)
    assert stored.cluster() == Membership.initial(parse_urls_map(GUIDE), TOKEN)


def encoded(*, version: int = FORMAT, name: str = "a", peer_urls: tuple[str, ...] = PEER) -> bytes:
    """Return the encoding of an identity, whose only member has the name "a"."""
    members = [[1, "a", peer_urls, [], 1, False]]
    return bytes(msgpack.packb([version, 1, 1, name, "", False, members]))


@pytest.mark.parametrize(
    ("data", "problem"),
    [
        (b"", "invalid msgpack"),
        (b"\xc1", "invalid msgpack"),
        (encoded()[:-1], "invalid msgpack"),
        (encoded() + b"\x00", "invalid msgpack"),
        (msgpack.packb({}), "expected an identity"),
        (encoded(version=FORMAT - 1), f"expected an identity in format {FORMAT}"),
        (encoded(name="b"), "member 1 b is not among the members"),
        (encoded(peer_urls=()), "member 1 has no peer URL"),
    ],
)
def test_invalid_identity_is_refused(data: bytes, problem: str) -> None:
    assert Identity.decode(encoded()).name == "a"
    with pytest.raises(BadIdentity, match=problem):
        Identity.decode(data)


@pytest.mark.slow
@settings(max_examples=200, deadline=None)
@given(st.binary(max_size=64))
def test_random_bytes_are_not_an_identity(data: bytes) -> None:
    with pytest.raises(BadIdentity):
        Identity.decode(data)


@pytest.mark.parametrize(
    "line",
    [
        "",
        "-name infra1",
        f"-name infra1 -initial-cluster {GUIDE} -initial-cluster-token {TOKEN}",
        f"-initial-cluster {GUIDE}",
        "-initial-cluster-state existing",
    ],
)
def test_unchanged_or_missing_flags_cause_no_warning(line: str) -> None:
    assert warnings_of(line) == []


def test_token_of_a_joined_member_causes_no_warning() -> None:
    """Its IDs do not depend on a token."""
    stored = identity()._replace(token="", joined=True)
    assert warnings_of("-initial-cluster-token other", stored) == []


@pytest.mark.parametrize(
    ("line", "warning"),
    [
        ("-name infra0", "{}, which was named infra1 and is now infra0"),
        (
            "-initial-cluster-token other",
            "--initial-cluster-token is ignored: {}; to start a new cluster, use another"
            " --data-dir",
        ),
        (
            "-name infra1 -initial-cluster infra1=http://127.0.0.1:9380",
            "--initial-cluster is ignored: {}; to change its members, use pyetcdctl member",
        ),
    ],
)
def test_changed_flags_cause_a_warning(line: str, warning: str) -> None:
    owner = "d belongs to member df13fa9bb8a2ccdb of cluster 8a0d90c0afa94997"
    assert warnings_of(f"-data-dir d {line}") == [warning.format(owner)]
