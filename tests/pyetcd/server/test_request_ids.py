"""Request ids."""

import msgpack

from pyetcd.server.requests.request_ids import RequestIds, peek_request_id


def test_request_ids_have_etcds_layout() -> None:
    ids = RequestIds(0xBF9071F4639C75CC, 0x456)
    assert [ids.next() for _ in range(2)] == [0x75CC000000000457, 0x75CC000000000458]


def test_request_id_counter_wraps_around() -> None:
    ids = RequestIds(2, 2**48 - 1)
    assert [ids.next() for _ in range(2)] == [2 << 48, 2 << 48 | 1]


def test_only_a_complete_64_bit_id_is_read_without_decoding() -> None:
    data = msgpack.packb([1, 2**60])
    assert [peek_request_id(data[:size]) for size in range(12)] == [0] * 11 + [2**60]
    assert peek_request_id(msgpack.packb([1, 5, "a longer command"])) == 0
