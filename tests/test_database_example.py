"""The snapshots of examples/database.py are exact, and its commands are deterministic."""

from collections.abc import Iterator
from contextlib import closing

import pytest

from examples.database import Database

STATEMENTS = [
    'CREATE TABLE "a ""b" (n, text, twice AS (2 * n))',
    "INSERT INTO \"a \"\"b\" VALUES (3, x'00ff'), (2, 'two'), (1.5, NULL)",
    'DELETE FROM "a ""b" WHERE n = 2',
    'CREATE INDEX by_n ON "a ""b" (n, text)',
    "CREATE TABLE ids (id INTEGER PRIMARY KEY AUTOINCREMENT)",
    "CREATE TABLE keys (key PRIMARY KEY) WITHOUT ROWID",
    "CREATE TRIGGER copy AFTER INSERT ON ids BEGIN INSERT INTO keys (key) VALUES (new.id); END",
    "INSERT INTO ids VALUES (1), (7)",
    "DELETE FROM ids WHERE id = 7",
    "ALTER TABLE keys ADD COLUMN value DEFAULT 5",
    "CREATE TABLE stamps (at DEFAULT CURRENT_TIMESTAMP)",
]
LATER = [
    "INSERT INTO ids VALUES (NULL) RETURNING id",
    "SELECT * FROM keys",
    'SELECT rowid, * FROM "a ""b"',
]


@pytest.fixture
def database() -> Iterator[Database]:
    database = Database()
    with closing(database.db):
        assert [database.apply(sql.encode()) for sql in STATEMENTS] == [[]] * len(STATEMENTS)
        yield database


def test_restored_database_continues_like_the_original(database: Database) -> None:
    chunks, restored = database.capture(), Database()
    results = [database.apply(sql.encode()) for sql in LATER]
    restored.restore(chunks)
    with closing(restored.db):
        assert [restored.apply(sql.encode()) for sql in LATER] == results
        assert results[0] == [(8,)]
        assert list(restored.capture()) == list(database.capture())


@pytest.mark.parametrize(
    "sql",
    [
        "INSERT INTO ids VALUES (random())",
        "INSERT INTO stamps DEFAULT VALUES",
        "INSERT INTO stamps VALUES (date('now'))",
        "INSERT INTO ids VALUES (2), (1)",
        "CREATE TABLE temp.notes (n)",
        "BEGIN",
        "PRAGMA foreign_keys = ON",
        "ATTACH '' AS other",
        "VACUUM",
        "nonsense",
    ],
)
def test_statement_that_fails_or_could_diverge_changes_nothing(
    database: Database, sql: str
) -> None:
    before = list(database.capture())
    assert database.apply(sql.encode()).startswith("error: ")
    assert list(database.capture()) == before
