"""Compares each message class with Google's implementation, on random messages."""

import json
from contextlib import suppress
from functools import cache
from importlib import import_module
from pathlib import Path

import pytest
from google.protobuf import descriptor_pb2, json_format
from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message import Message as GoogleMessage
from google.protobuf.message_factory import GetMessageClass
from hypothesis import given, settings
from hypothesis import strategies as st

import pyetcd.v3.machine.state  # noqa: F401 - declares the requests that are commands
from pyetcd.protocol.messages import DecodeError, Encoded, Message
from pyetcd.protocol.messages.auth import Permission
from pyetcd.protocol.messages.auth_service import AuthRoleGrantPermissionRequest, AuthUserAddRequest
from pyetcd.protocol.messages.kv import Event, KeyValue
from pyetcd.protocol.messages.maintenance import StatusResponse
from pyetcd.protocol.messages.rpc import (
    DeleteRangeRequest,
    PutRequest,
    RequestOp,
    TxnRequest,
    WatchCreateRequest,
    WatchResponse,
)
from pyetcd.protocol.messages.wire import MAX_DEPTH, MAX_PACKED, SHORT_LIMIT
from pyetcd.server.commands import decode, encode
from pyetcd.v3.store.version import Version, without_value
from scripts.v3_messages import read_definitions
from tests.support.executed_lines import counts_lines, lines_of

VALUES = {
    FieldDescriptor.TYPE_BYTES: st.binary(max_size=300),
    FieldDescriptor.TYPE_STRING: st.text(st.characters(codec="utf-8")),
    FieldDescriptor.TYPE_BOOL: st.booleans(),
    FieldDescriptor.TYPE_INT64: st.integers(-1, 300) | st.integers(-(2**63), 2**63 - 1),
    FieldDescriptor.TYPE_UINT64: st.integers(0, 300) | st.integers(0, 2**64 - 1),
    FieldDescriptor.TYPE_UINT32: st.integers(0, 2**32 - 1),
}


def google_classes() -> list[type[GoogleMessage]]:
    """Return Google's class for each message of pyetcd/protocol/proto."""
    files = read_definitions().file
    pool = DescriptorPool()
    for file in (descriptor_pb2.DESCRIPTOR.serialized_pb, *(f.SerializeToString() for f in files)):
        pool.AddSerializedFile(file)
    return [
        GetMessageClass(pool.FindMessageTypeByName(f"{file.package}.{message.name}"))
        for file in files
        if not file.name.startswith("google/")
        for message in file.message_type
    ]


GOOGLE_CLASSES = google_classes()


def our_class(descriptor: Descriptor) -> type[Message]:
    module = import_module(f"pyetcd.protocol.messages.{Path(descriptor.file.name).stem}")
    return getattr(module, descriptor.name)


@cache
def random_messages(descriptor: Descriptor, depth: int = 0) -> st.SearchStrategy[GoogleMessage]:
    """Generate messages with any of their fields."""
    fields = {}
    for field in descriptor.fields:
        if field.message_type and depth == 4:
            continue
        if field.message_type:
            values = random_messages(field.message_type, depth + 1)
        elif field.enum_type:
            values = st.sampled_from([value.number for value in field.enum_type.values])
        else:
            values = VALUES[field.type]
        fields[field.name] = st.lists(values, max_size=3) if field.is_repeated else values
    contents = st.fixed_dictionaries({}, optional=fields)
    return contents.map(lambda content: GetMessageClass(descriptor)(**content))


# Google's own decoder causes this warning in Python 3.15.
@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.filterwarnings("ignore:.*in URL-safe Base64 data:FutureWarning")
@pytest.mark.parametrize(
    "google_class", GOOGLE_CLASSES, ids=lambda message_class: message_class.DESCRIPTOR.name
)
@settings(max_examples=5, deadline=None)
@given(data=st.data())
def test_message_matches_google_protobuf(google_class, data):
    theirs = data.draw(random_messages(google_class.DESCRIPTOR))
    ours = our_class(google_class.DESCRIPTOR).decode(theirs.SerializeToString())
    assert google_class.FromString(ours.encode()) == theirs
    assert json_format.Parse(ours.to_json(), google_class()) == theirs
    for snake_case in (True, False):
        content = json_format.MessageToDict(theirs, preserving_proto_field_name=snake_case)
        assert type(ours).from_json(content) == ours


def test_json_escapes_only_what_it_must():
    message = AuthUserAddRequest(name='é"\n\x01\x7f', password="\\u0041")
    expected = r'{"name":"é\"\n\u0001' + "\x7f" + r'","password":"\\u0041"}'
    assert message.to_json() == expected


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("name", ["PutRequest", "DeleteRangeRequest", "TxnRequest"])
@settings(max_examples=20, deadline=None)
@given(data=st.data())
def test_request_in_the_log_equals_the_proposed_one(name, data):
    """The proposing member applies the request itself, and the others apply what they decode."""
    (google_class,) = [
        message_class for message_class in GOOGLE_CLASSES if message_class.DESCRIPTOR.name == name
    ]
    theirs = data.draw(random_messages(google_class.DESCRIPTOR))
    proposed = our_class(google_class.DESCRIPTOR).decode(theirs.SerializeToString())
    logged = decode(encode(1, proposed)).command
    assert logged == proposed
    assert logged.to_json() == proposed.to_json()


@pytest.mark.slow
@pytest.mark.every_build
@settings(deadline=None)
@given(data=st.data())
def test_damaged_message_raises_only_decode_error(data):
    google_class = data.draw(st.sampled_from(GOOGLE_CLASSES))
    encoded = bytearray(data.draw(random_messages(google_class.DESCRIPTOR)).SerializeToString())
    position = data.draw(st.integers(0, len(encoded)))
    encoded[position : position + 1] = data.draw(st.binary(max_size=2))
    with suppress(DecodeError):
        our_class(google_class.DESCRIPTOR).decode(bytes(encoded))


@pytest.mark.parametrize("value", ["20", "2e1", "20.0", "200E-1", 20, 2e1])
def test_number_can_be_a_string_in_json(value):
    assert PutRequest.from_json({"lease": value}).lease == 20


@pytest.mark.parametrize(
    "value",
    [
        [],
        {"key": 1},
        {"key": "a*b"},
        {"lease": True},
        {"lease": "x"},
        {"lease": "1.5"},
        {"lease": " 1"},
        {"lease": 1.5},
        {"lease": float("nan")},
        {"lease": str(2**63)},
        {"prev_kv": 1},
    ],
)
def test_json_of_wrong_type_is_refused(value):
    with pytest.raises(DecodeError):
        PutRequest.from_json(value)
    with pytest.raises(DecodeError):
        TxnRequest.from_json({"success": [{"request_put": value}]})


@pytest.mark.parametrize(
    "data",
    [
        pytest.param(b"\x0a", id="tag without length"),
        pytest.param(b"\x0a\x02a", id="too few bytes"),
        pytest.param(b"\x0a\x80", id="incomplete length"),
        pytest.param(b"\x0a" + b"\xff" * 9 + b"\x01", id="negative length"),
        pytest.param(b"\x18" + b"\xff" * 10 + b"\x01", id="integer of 11 bytes"),
        pytest.param(b"\x00\x00", id="field 0"),
        pytest.param(b"\x7b\x7c", id="group"),
        pytest.param(b"\x7d\x00\x00\x00", id="incomplete unknown field"),
    ],
)
def test_malformed_message_is_refused(data):
    with pytest.raises(DecodeError):
        PutRequest.decode(data)


@pytest.mark.parametrize("bits", range(63))
def test_integers_of_all_lengths_are_encoded_as_in_google_protobuf(bits):
    (google_class,) = [
        message_class
        for message_class in GOOGLE_CLASSES
        if message_class.DESCRIPTOR.name == "KeyValue"
    ]
    for number in (2**bits - 1, 2**bits, -(2**bits)):
        data = google_class(mod_revision=number).SerializeToString()
        assert KeyValue(mod_revision=number).encode() == data
        assert KeyValue.decode(data).mod_revision == number


@pytest.mark.parametrize("size", [0, 1, 127, 128, 2**13 - 1, 2**14 - 1, 2**14])
@pytest.mark.parametrize("lease", [0, 7, -1])
def test_version_is_encoded_like_a_key_value(size, lease):
    for number in (1, 2**7 - 1, 2**14 - 1, 2**21 - 1, 2**28 - 1, 2**62):
        fields = b"k" * (size + 1), number, number + 1, number + 2, b"v" * size, lease
        tombstone = fields[0], 0, number
        for version, kv in (
            (Version(*fields), KeyValue(*fields)),
            (without_value(Version(*fields)), KeyValue(*fields[:4], lease=lease)),
            (Version(*tombstone), KeyValue(*tombstone)),
        ):
            assert Event(kv=version).encode() == Event(kv=kv).encode()
            assert version.encoded_size() == len(kv.encode())


@pytest.mark.parametrize("size", [SHORT_LIMIT - 1, SHORT_LIMIT])
def test_version_with_a_long_key_is_encoded_like_a_key_value(size):
    fields = bytes(size), 2, 2, 1
    assert Event(kv=Version(*fields)).encode() == Event(kv=KeyValue(*fields)).encode()


@pytest.mark.parametrize("text", ["/+8A\n", "/+8\r\nA\r\n", "_-8A", "/+8A"])
def test_base64_variants_of_other_languages_are_accepted(text):
    assert PutRequest.from_json({"key": text}) == PutRequest(b"\xff\xef\x00")


@counts_lines
def test_json_with_many_unknown_fields_needs_few_steps():
    """One request with 100,000 of them would stop all others."""
    content = dict.fromkeys(map(str, range(10_000)), 1)
    assert 0 < lines_of(lambda: PutRequest.from_json(content)) < len(content)


def test_long_list_of_enums_is_refused():
    """It would need a hundred times its size."""
    longest = WatchCreateRequest(b"a", filters=[1] * MAX_PACKED)
    assert WatchCreateRequest.decode(longest.encode()) == longest
    assert WatchCreateRequest.from_json({"key": "YQ==", "filters": ["NODELETE"] * 1000}) == longest
    longest.filters.append(1)
    with pytest.raises(DecodeError, match="more than 1000 bytes"):
        WatchCreateRequest.decode(longest.encode())
    with pytest.raises(DecodeError, match="at most 1000 items"):
        WatchCreateRequest.from_json({"filters": [1] * 1001})


def test_string_is_utf8_or_latin_1():
    """etcd accepts any bytes."""
    assert StatusResponse.decode(b"\x12\x02\xc3\xb6") == StatusResponse(version="ö")
    assert StatusResponse.decode(b"\x12\x01\xf6") == StatusResponse(version="ö")
    with pytest.raises(DecodeError):
        StatusResponse.from_json({"version": "\ud800"})


def test_unknown_fields_are_ignored():
    unknown = b"\x78\x80\x01\x7a\x01x\x7d1234\x7912345678\xf8\x07\x01"
    assert PutRequest.decode(unknown + PutRequest(b"k").encode()) == PutRequest(b"k")


def test_last_field_of_oneof_replaces_others():
    put = RequestOp(request_put=PutRequest())
    delete = RequestOp(request_delete_range=DeleteRangeRequest())
    assert RequestOp.decode(put.encode() + delete.encode()) == delete
    with pytest.raises(DecodeError, match="only one of request_put and request_delete_range"):
        RequestOp.from_json({"request_put": {}, "request_delete_range": {}})


def test_nested_transactions_are_limited():
    allowed = TxnRequest()
    for _ in range(MAX_DEPTH // 2):
        allowed = TxnRequest(success=[RequestOp(request_txn=allowed)])
    assert TxnRequest.decode(allowed.encode()) == allowed
    assert TxnRequest.from_json(json.loads(allowed.to_json())) == allowed
    refused = TxnRequest(success=[RequestOp(request_txn=allowed)])
    with pytest.raises(DecodeError):
        TxnRequest.decode(refused.encode())
    with pytest.raises(DecodeError):
        TxnRequest.from_json(json.loads(refused.to_json()))


def test_encoded_messages_can_be_concatenated():
    events = WatchResponse(events=[Event(kv=KeyValue(b"k"))])
    joined = Encoded(WatchResponse(watch_id=7).encode() + events.encode())
    assert WatchResponse.decode(joined.encode()) == WatchResponse(watch_id=7, events=events.events)


@pytest.mark.parametrize("name", ["r", "*"])
def test_long_bytes_give_the_same_json_when_encoded_in_chunks(name: str) -> None:
    """Also beside a text that looks like what stands for them."""
    permission = Permission(key=bytes(500_000), range_end=bytes(range(256)) * 100)
    request = AuthRoleGrantPermissionRequest(name, permission)
    assert b"".join(request.json_pieces()) == request.to_json().encode()
