"""The encoding of integers, at the boundaries between its lookup tables and its cache."""

from pyetcd.protocol.messages import wire


def test_varints_around_every_power_of_two_decode_to_the_same_number():
    numbers = [(1 << bits) + offset for bits in range(63) for offset in (-1, 0, 1, 12_345)]
    for number in [*numbers, *(-number for number in numbers)]:
        data = wire.varint(number)
        assert wire.read_varint(data, 0) == (number, len(data))
        assert len(data) == wire.varint_size(number)


def test_revisions_of_a_restored_cluster_do_not_flood_the_cache():
    """If they did, every list would take twice as long to encode, and evict the cached IDs."""
    wire._LONG.clear()
    for revision in range(6 << 40, (6 << 40) + 1_000):
        wire.varint(revision)
    assert len(wire._LONG) == 1


def test_cache_is_bounded_for_any_number_of_lease_ids():
    for lease_id in range(1 << 60, (1 << 60) + 5_000):
        wire.varint(lease_id)
    assert len(wire._LONG) < 2_500
