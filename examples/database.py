"""A replicated SQLite database. Each server runs the SQL statements that you type, one per line.

    python examples/database.py 1 server1 7001 7002 7003    # likewise for servers 2 and 3
    python examples/database.py 4 server4 --join 7004       # then type "add 4 7004" on another one

"remove 3" removes a server, and "backup FILE" saves a backup.
"""

import asyncio
import sqlite3
import sys
from collections.abc import Iterable, Iterator
from contextlib import closing
from typing import Any

import msgpack

import raft

# These functions can return different values on each server, so clients must pass the values.
VARYING = [
    "random",
    "randomblob",
    "date",
    "time",
    "datetime",
    "julianday",
    "unixepoch",
    "strftime",
    "timediff",
    "current_date",
    "current_time",
    "current_timestamp",
    "changes",
    "total_changes",
    "last_insert_rowid",
    "sqlite_version",
]
# These actions change something that a snapshot does not contain.
DENIED = {sqlite3.SQLITE_ATTACH, sqlite3.SQLITE_PRAGMA, sqlite3.SQLITE_TRANSACTION}
DENIED |= {sqlite3.SQLITE_SAVEPOINT, sqlite3.SQLITE_ANALYZE, sqlite3.SQLITE_CREATE_VTABLE}


class Database:
    def __init__(self) -> None:
        self.db = connect()
        self.restore([])

    def apply(self, command: bytes) -> list[Any] | str:
        try:
            return self.db.execute(command.decode()).fetchall()
        except sqlite3.Error as error:
            if getattr(error, "sqlite_errorname", "").startswith(("SQLITE_FULL", "SQLITE_IOERR")):
                raise  # Only this server's disk has failed, so the library stops the server.
            return f"error: {error}"

    def capture(self) -> raft.Frozen:
        self.db.backup(copy := connect())
        return raft.Frozen(dump(copy))

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.db.close()
        self.db = db = connect()
        db.execute("BEGIN")
        for sql, rows in map(msgpack.unpackb, chunks):
            _ = db.executemany(sql, rows) if rows else db.execute(sql)
        db.execute("COMMIT")
        db.set_authorizer(authorize)
        for name in VARYING:
            db.create_function(name, -1, None)


def connect() -> sqlite3.Connection:
    """Open an empty database on disk, in a private file that even a crash cannot leave behind."""
    return sqlite3.connect("", isolation_level=None, check_same_thread=False)


def authorize(action: int, _a: object, _b: object, database: str | None, _c: object) -> int:
    is_temporary = action == sqlite3.SQLITE_INSERT and database == "temp"
    return sqlite3.SQLITE_DENY if action in DENIED or is_temporary else sqlite3.SQLITE_OK


def dump(db: sqlite3.Connection) -> Iterator[bytes]:
    """Yield the statements that rebuild a database, each with its rows, and close the database."""
    schema = "SELECT type, name, sql FROM sqlite_schema WHERE sql NOT NULL"
    order = "ORDER BY type = 'trigger', name = 'sqlite_sequence', rowid"
    columns = """SELECT printf('"%w"', name) FROM pragma_table_info(?1) UNION ALL
        SELECT '_rowid_' FROM pragma_table_list(?1) WHERE NOT wr"""
    with closing(db):
        for kind, name, sql in db.execute(f"{schema} {order}"):
            if name != "sqlite_sequence":
                yield msgpack.packb([sql, []])
            elif db.execute("SELECT 1 FROM sqlite_sequence").fetchone():
                yield msgpack.packb(["DELETE FROM sqlite_sequence", []])  # Inserts have filled it.
            if kind == "table":
                names = [column for (column,) in db.execute(columns, [name])]
                table, listed = '"{}"'.format(name.replace('"', '""')), ",".join(names)
                insert = f"INSERT INTO {table} ({listed}) VALUES ({','.join('?' * len(names))})"
                cursor = db.execute(f"SELECT {listed} FROM {table} NOT INDEXED")
                while rows := cursor.fetchmany(100):
                    yield msgpack.packb([insert, rows])


async def execute(server: raft.Server[list[Any] | str], line: str) -> object:
    match line.split():
        case ["add", number, port]:
            await server.add_server(int(number), f"http://127.0.0.1:{port}")
        case ["remove", number]:
            await server.remove_server(int(number))
        case ["backup", path]:
            await server.read_barrier()
            await server.save_snapshot(path)
        case [first, *_] if first.upper() == "SELECT":
            await server.read_barrier()
            return server.application.db.execute(line).fetchall()
        case _:
            return await server.propose(line.encode())
    return "ok"


async def main(number: int, directory: str, *ports: str) -> None:
    urls = {at: f"http://127.0.0.1:{port}" for at, port in enumerate(ports, 1)}
    url, founders = (urls[2], None) if ports[0] == "--join" else (urls[number], urls)
    async with raft.Server(number, Database(), directory, url, founders=founders) as server:
        while line := await asyncio.to_thread(sys.stdin.readline):
            try:
                print(await execute(server, line), flush=True)
            except (raft.RaftError, sqlite3.Error, OSError, ValueError) as error:
                print("error:", error, flush=True)


if __name__ == "__main__":
    asyncio.run(main(int(sys.argv[1]), *sys.argv[2:]))
