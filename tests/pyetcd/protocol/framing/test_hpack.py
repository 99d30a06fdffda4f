"""Header compression, with the library `hpack` as the other side."""

import random
from contextlib import suppress

import hpack
import pytest
from hpack.huffman_table import decode_huffman as reference_huffman
from hypothesis import given, settings
from hypothesis import strategies as st

from pyetcd.protocol.framing.hpack import (
    HEADER_BYTES,
    Decoder,
    Encoder,
    Field,
    HeaderError,
    decode_huffman,
)

VALUES = st.binary(max_size=8) | st.text("abcxyz019-_/", max_size=300).map(str.encode)


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=20, deadline=None)
@given(st.lists(VALUES, min_size=1, max_size=30), st.randoms(use_true_random=False))
def test_decoder_reads_the_blocks_of_another_encoder(
    values: list[bytes], rng: random.Random
) -> None:
    names = [b":path", b"accept", *(b"x-%d" % i for i in range(10))]
    encoder, decoder = hpack.Encoder(), Decoder()
    for _ in range(20):
        if rng.random() < 0.1:
            encoder.header_table_size = rng.choice((0, 100, 1000, 4096))
        headers = {name: rng.choice(values) for name in rng.sample(names, rng.randrange(10))}
        fields = [(name, value, rng.random() < 0.2) for name, value in headers.items()]
        assert decoder.decode(encoder.encode(fields, huffman=rng.random() < 0.7)) == headers


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=100, deadline=None)
@given(st.lists(st.tuples(VALUES, st.integers(0, 20)), max_size=60), st.integers(-1, 60))
def test_encoder_writes_blocks_for_another_decoder(
    items: list[tuple[bytes, int]], limited_at: int
) -> None:
    encoder, decoder = Encoder(), hpack.Decoder()
    for position, (value, number) in enumerate(items):
        if position == limited_at:
            decoder.max_allowed_table_size = 100
            encoder.limit_table(100)
        fields: tuple[Field, ...] = ((b":status", b"200"), (b"x-%d" % number, value))
        assert tuple(decoder.decode(encoder.encode(fields), raw=True)) == fields


def test_repeated_fields_take_one_byte_each() -> None:
    encoder = Encoder()
    fields: tuple[Field, ...] = ((b":status", b"200"), (b"content-type", b"application/grpc"))
    encoder.encode(fields)
    assert len(encoder.encode(fields)) == 2


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=500, deadline=None)
@given(st.lists(st.binary(min_size=1, max_size=40), min_size=1, max_size=10))
def test_any_input_decodes_to_headers_or_raises_an_error(blocks: list[bytes]) -> None:
    decoder = Decoder()
    with suppress(HeaderError):
        for block in blocks:
            headers = decoder.decode(block)
            assert sum(map(len, (*headers, *headers.values()))) <= HEADER_BYTES
            assert decoder._table_bytes <= 4096


def test_only_small_blocks_are_cached() -> None:
    decoder = Decoder()
    for count, is_remembered in ((1, True), (200, False)):
        block = b"".join(b"\x00\x04n%03d\x01v" % number for number in range(count))
        assert (decoder.decode(block) is decoder.decode(block)) == is_remembered


def test_repeated_invalid_request_stays_invalid() -> None:
    decoder = Decoder()
    blocks = [b"\x83\x86\x84"] * 2 + [b"\x83\x86"] * 2
    assert [decoder.is_request(decoder.decode(block)) for block in blocks] == [
        True,
        True,
        False,
        False,
    ]


def test_cached_block_does_not_inherit_the_size_error_of_a_large_one() -> None:
    decoder = Decoder()
    for block in (b"\x83\x86\x84", b"\x83" * 3000, b"\x83\x86\x84"):
        decoder.decode(block)
    assert (decoder.is_too_large, decoder.pseudo_fields) == (False, 3)


@pytest.mark.slow
@pytest.mark.every_build
@settings(max_examples=500, deadline=None)
@given(st.lists(st.sampled_from([0xFF, 0xFE, 0x07]) | st.integers(0, 255), max_size=8).map(bytes))
def test_huffman_decoder_accepts_exactly_what_the_reference_decoder_does(data: bytes) -> None:
    try:
        expected = reference_huffman(data)
    except hpack.HPACKDecodingError:
        with pytest.raises(HeaderError):
            decode_huffman(data)
    else:
        assert decode_huffman(data) == expected


def test_every_index_of_a_full_table_is_read_and_the_next_one_is_an_error() -> None:
    encoder, decoder = hpack.Encoder(), Decoder()
    fields = [(b"%d" % number, b"") for number in range(100)]
    for block in (fields, fields):
        assert decoder.decode(encoder.encode(block)) == dict(fields)
    decoder = Decoder()
    assert decoder.decode(b"\x40\x01a\x01b\xbe") == {b"a": b"b"}
    for block in (b"\x80", b"\xbf"):
        with pytest.raises(HeaderError, match="invalid header table index"):
            decoder.decode(block)


def test_full_table_evicts_its_oldest_field() -> None:
    decoder, oldest = Decoder(), b"\xff\x3e"  # index 189, the 128th of the dynamic table
    # A field counts 32 bytes plus its contents, so the table holds 128 empty ones.
    decoder.decode(b"\x40\x00\x00" * 128)
    assert decoder.decode(oldest) == {b"": b""}
    decoder.decode(b"\x40\x01a\x00")
    with pytest.raises(HeaderError, match="invalid header table index 189"):
        decoder.decode(oldest)


def test_first_of_two_fields_with_the_same_name_wins() -> None:
    block = hpack.Encoder().encode([(b"token", b"first"), (b"a", b"b"), (b"token", b"second")])
    assert Decoder().decode(block) == {b"token": b"first", b"a": b"b"}


def test_repeated_block_is_decoded_against_the_current_table() -> None:
    decoder = Decoder()
    blocks = (b"\x40\x01a\x011", b"\xbe", b"\xbe\x40\x01b\x012", b"\xbe\x40\x01b\x012", b"\xbe")
    assert [b"".join(decoder.decode(block)) for block in blocks] == [b"a", b"a", b"ab", b"b", b"b"]


def test_pseudo_headers_are_counted_again_when_the_names_change() -> None:
    decoder = Decoder()
    counts = []
    for block in (b"\x83\x86\x84", b"\x83\x86\x84\x84", b"\x82\x86\x84", b"\x90\x83", b"\x90"):
        decoder.decode(block)
        counts.append(decoder.pseudo_fields)
    assert counts == [3, -1, 3, -1, 0]


@pytest.mark.parametrize("seed", range(20))
def test_result_does_not_depend_on_the_previous_request(seed: int) -> None:
    """A long-lived decoder agrees with a new one while single fields change, as deadlines do."""
    rng = random.Random(seed)
    names = [b":method", b":scheme", b":path", b"te", b"grpc-timeout", b"token", b"connection"]
    values = [b"", b"trailers", b"/a", b"4999950u", b"x" * 3000, b"x" * (HEADER_BYTES - 100)]
    fields = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/"), (b"te", b"trailers")]
    fields += [(b"grpc-timeout", b"5S"), (b"token", b"a")]
    encoder, decoder = hpack.Encoder(), Decoder()
    earlier = []
    for _ in range(30):
        changed, at = fields.copy(), rng.randrange(len(fields))
        name = rng.choice(names) if rng.random() < 0.2 else fields[at][0]
        changed[at] = (name, rng.choice(values))
        fresh = Decoder()
        expected = fresh.decode(hpack.Encoder().encode(changed, huffman=False))
        headers = decoder.decode(encoder.encode(changed, huffman=False))
        assert (headers, decoder.timeout) == (expected, fresh.timeout)
        assert decoder.is_request(headers) == fresh.is_request(expected)
        assert decoder.is_too_large == fresh.is_too_large
        assert decoder.pseudo_fields == fresh.pseudo_fields
        assert decoder.charge.size >= 2 * sum(map(len, [*headers, *headers.values()]))
        earlier.append((headers, expected))
        if rng.random() < 0.3:
            fields = changed
    # Earlier requests may still be running.
    assert all(headers == expected for headers, expected in earlier)


def test_requests_that_differ_only_in_their_deadlines_share_their_headers() -> None:
    encoder, decoder = hpack.Encoder(), Decoder()
    results = []
    # The deadlines evict the other fields from the table several times.
    for timeout in (*(b"%du" % number for number in range(300)), b"1" * 9000):
        fields = {b":path": b"/etcdserverpb.KV/Put", b"grpc-timeout": timeout}
        results.append(decoder.decode(encoder.encode(fields)))
        assert decoder.timeout == timeout
    assert results[0] == {b":path": b"/etcdserverpb.KV/Put"}
    assert all(result is results[0] for result in results)
