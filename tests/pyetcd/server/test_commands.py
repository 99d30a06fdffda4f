"""Commands are encoded as log entries and decoded again."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

import pyetcd.member  # noqa: F401 - declares all commands
from pyetcd.protocol.messages.rpc import PutRequest
from pyetcd.server.commands import (
    AddMember,
    BadCommand,
    Command,
    ProposedCommand,
    Publish,
    RemoveMember,
    ReportDigest,
    SetVersion,
    Sync,
    UpdateMember,
    decode,
    encode,
)
from pyetcd.server.requests.request_ids import peek_request_id
from pyetcd.v2.commands import (
    CompareAndDelete,
    CompareAndSwap,
    Create,
    CreateInOrder,
    CreateRole,
    CreateUser,
    Delete,
    DeleteRole,
    DeleteUser,
    DisableAuth,
    EnableAuth,
    Set,
    Ttl,
    Update,
    UpdateRole,
    UpdateUser,
    ttl_expiration,
)

NOW = 1_700_000_000_000_000_000
ONE_OF_EACH: list[Command] = [
    Set("/a", "x", False, None, False),
    Create("/a", "", True, Ttl(0, NOW)),
    CreateInOrder("/queue", "job", False, None),
    Update("/a", "y", Ttl(0, NOW), True),
    CompareAndSwap("/a", "new", "old", 7, None, False),
    Delete("/a", True, True),
    CompareAndDelete("/a", "old", 0),
    Sync(1000),
    Publish(2**64 - 1, "infra0", ("http://127.0.0.1:2379",), 1),
    AddMember(2**64 - 1, "", ("http://127.0.0.1:2380",)),
    RemoveMember(1),
    UpdateMember(1, ("http://127.0.0.1:2380", "http://127.0.0.1:7001")),
    SetVersion("2.3.0"),
    ReportDigest(2**64 - 1, 1, 1000, 2**32 - 1),
    CreateUser("joe", "$2a$10$hash", None, True),
    UpdateUser("joe", "", ("reader",), ("writer", "\udcff")),
    DeleteUser("joe"),
    CreateRole("reader", (("/*", "/a"), None), (None, ()), None),
    UpdateRole("reader", ("/b",), (), (), ("/c*",)),
    DeleteRole("reader"),
    EnableAuth(),
    DisableAuth(),
    PutRequest(b"a", b"1"),
]


@pytest.mark.parametrize("command", ONE_OF_EACH, ids=lambda command: type(command).__name__)
def test_command_survives_a_round_trip(command: Command) -> None:
    decoded = decode(encode(2**64 - 1, command, 7))
    assert decoded == ProposedCommand(2**64 - 1, command, 7)
    assert type(decoded.command) is type(command)


@pytest.mark.slow
@pytest.mark.every_build
@given(st.binary(), st.binary())
def test_keys_and_values_can_be_any_bytes(key: bytes, value: bytes) -> None:
    command = Set(
        "/" + key.decode("utf-8", "surrogateescape"),
        value.decode("utf-8", "surrogateescape"),
        False,
        None,
        False,
    )
    assert decode(encode(1, command)).command == command


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        msgpack.packb(5),
        msgpack.packb(b"\x01 is no array, but begins with a number"),
        msgpack.packb([1, 1]),
        msgpack.packb([]),
        msgpack.packb([99, 1, 1, 0]),
        msgpack.packb([True, 1, 1, 0]),
        msgpack.packb([1, 1, 1, 0, "/too/short"]),
        msgpack.packb([6, 1, 1, 0, "/too/long", True, True, True]),
        msgpack.packb([6, 1, 1, 0, "/wrong/type", True, 1]),
        msgpack.packb([1, 1, 1, 0, "/wrong/ttl", "", False, 5, False]),
        msgpack.packb([1, 1, 1, 0, "/wrong/ttl", "", False, [5], False]),
        msgpack.packb([9, 1, 1, 0, 7, "name", "http://a:1", 1]),
        msgpack.packb([9, 1, 1, 0, 7, "name", ["http://a:1", 2], 1]),
        msgpack.packb([15, 1, 1, 0, "role", [["/a"]], None, None]),
        msgpack.packb([40, 1, 1, 0, "no bytes"]),
        msgpack.packb([40, 1, 1, 0, b"\xff no request"]),
    ],
)
def test_invalid_command_is_refused(data: bytes) -> None:
    with pytest.raises(BadCommand):
        decode(data)


@pytest.mark.parametrize(
    "data", [b"", b"\xc1", msgpack.packb([1, 1]), msgpack.packb([1, "x", 1, 1, 1])]
)
def test_data_without_a_request_id_is_refused(data: bytes) -> None:
    with pytest.raises(BadCommand):
        decode(data)


@pytest.mark.parametrize(
    ("ttl_seconds", "expiration"),
    [
        (0, NOW),
        (5, NOW + 5_000_000_000),
        # Overflow to a date before 2000, which the store takes for "never".
        (10_000_000_000, NOW + (10**19 - 2**64)),
        (2**63 // 10**9, NOW + 2**63 // 10**9 * 10**9 - 2**64),
        (2**64 - 1, NOW - 1_000_000_000),
    ],
)
def test_ttl_overflows_as_in_go(ttl_seconds: int, expiration: int) -> None:
    assert ttl_expiration(ttl_seconds, NOW) == expiration


@pytest.mark.slow
@pytest.mark.every_build
@given(st.integers(0, 2**64 - 1), st.integers(1, 2**63 - 1))
def test_expiration_of_any_ttl_fits_in_64_bits(ttl_seconds: int, now: int) -> None:
    assert -(2**63) <= ttl_expiration(ttl_seconds, now) < 2**63


@pytest.mark.slow
@pytest.mark.every_build
@given(st.integers(1 << 32, (1 << 64) - 1), st.binary())
def test_peeked_request_id_equals_the_decoded_one(request_id: int, other: bytes):
    """For other bytes the result is arbitrary, but there is no exception."""
    data = encode(request_id, Set("/k", "v", False, None, False))
    assert peek_request_id(data) == decode(data).request_id == request_id
    assert 0 <= peek_request_id(other) < 1 << 64


@pytest.mark.parametrize("data", [b"", b"\x99\x01\xcf", b"\x99\x01" + bytes(20)])
def test_peeked_request_id_of_short_data_is_0(data: bytes):
    assert peek_request_id(data) == 0
