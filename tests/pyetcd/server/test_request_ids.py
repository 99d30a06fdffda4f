"""Request ids."""

from pyetcd.server.requests.request_ids import RequestIds


def test_request_ids_have_etcds_layout() -> None:
    ids = RequestIds(0xBF9071F4639C75CC, 0x456)
    assert [ids.next() for _ in range(2)] == [0x75CC000000000457, 0x75CC000000000458]


def test_request_id_counter_wraps_around() -> None:
    ids = RequestIds(1, 2**48 - 1)
    assert [ids.next() for _ in range(2)] == [1 << 48, 1 << 48 | 1]
