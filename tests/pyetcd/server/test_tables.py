"""Large dictionaries are encoded in steps."""

import tracemalloc

import msgpack

from pyetcd.server.tables import Table, pack_in_steps


def test_large_record_is_in_memory_only_once_while_it_is_written():
    table = Table({f"{number}": bytes(50_000) for number in range(200)}, lambda *row: list(row))
    tracemalloc.start()
    try:
        chunks = pack_in_steps([7, table])
        chunk = next(chunks)
        size, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert size < 1.5 * len(chunk)
    assert msgpack.unpackb(chunk) == [7, list(table.rows())]
