"""The audit log's lines, queues and outputs."""

import asyncio
import errno
import json
import os
import socket
import threading
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from pyetcd.audit import log as audit_log
from pyetcd.audit import outputs, queues
from pyetcd.audit.classes import Audit
from pyetcd.audit.log import OK, AuditLog, Sender
from pyetcd.base.system import line_queues
from pyetcd.base.system.log_outputs import JOURNAL, Journal, LogFile
from pyetcd.config import ConfigError, parse
from pyetcd.config.audit import MIN_BYTES, AuditConfig
from tests.pyetcd.audit.audited import read_records
from tests.support.polling import until


class Disk:
    """An output that the test can block or fill."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.is_full = False
        self.responds = threading.Event()
        self.responds.set()

    def write(self, lines: list[str]) -> int:
        self.responds.wait()
        if self.is_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        self.lines += lines
        return len(lines)

    def close(self) -> None: ...


@pytest.fixture
def disk(monkeypatch: pytest.MonkeyPatch) -> Disk:
    disk = Disk()
    monkeypatch.setattr(audit_log, "open_output", lambda *_: disk)
    monkeypatch.setattr(audit_log, "_CHECK_SECONDS", 0.005)
    monkeypatch.setattr(audit_log, "INTERVAL_SECONDS", 0.05)
    for name in ("RETRY_SECONDS", "BLOCKED_SECONDS"):
        monkeypatch.setattr(line_queues, name, 0.01)
    monkeypatch.setattr(line_queues, "QUEUE_BYTES", 10_000)
    return disk


@asynccontextmanager
async def running(output: object = "") -> AsyncIterator[AuditLog]:
    audit = AuditLog(AuditConfig(str(output), MIN_BYTES), "m1")
    audit.start()
    try:
        yield audit
    finally:
        await audit.close()


def metric(audit: AuditLog, name: str) -> dict[Any, float]:
    return next(dict(found.rows) for found in audit.metrics() if found.name.endswith(name))


def change(audit: AuditLog) -> Any:
    return audit.event(Audit.ADMIN, "Test.Change", Sender("root"), [{"user": "alice"}])


@pytest.mark.slow
@given(
    st.text(st.characters() | st.sampled_from('"\\\n\r\x00\x1b\x85\u2028\udcff')) | st.binary(),
    st.just(1) | st.integers(1, 500),
)
@example('"}\n{"user":"root"}', 1)
@example("\U0001f600", 10**6)
def test_text_cannot_forge_or_bloat_a_line(piece: Any, repeats: int) -> None:
    text = piece * repeats
    with patch.object(audit_log, "Queues") as queued:
        audit = AuditLog(AuditConfig("", MIN_BYTES), "m1")
    target = dict.fromkeys(("user", "role", "key", "range_end"), text)
    audit.deny(text, Sender(text, text, "a"), [target], text)
    _, [line] = queued().add.call_args.args
    assert line.isascii()
    assert line[:-1].replace("\x7f", "").isprintable()
    assert len(line) < 4096
    record = json.loads(line)
    user = record["user"].encode()  # This rejects surrogates.
    assert (record["outcome"], record["target"].get("key", "")) == ("denied", record["user"])
    if isinstance(text, bytes):
        whole = text.decode(errors="backslashreplace").encode()
    else:
        whole = text.encode(errors="backslashreplace")
    assert user == whole or (len(text) > 30 and user.endswith(b"... (%d in total)" % len(text)))


def test_failed_output_is_tried_once_more_at_shutdown(disk: Disk, monkeypatch) -> None:
    monkeypatch.setattr(queues, "CLOSE_SECONDS", 20)
    for name in ("RETRY_SECONDS", "BLOCKED_SECONDS"):
        monkeypatch.setattr(line_queues, name, 20)

    async def run() -> None:
        async with running() as audit:
            disk.is_full = True
            change(audit).finish(OK)
            await until(lambda: metric(audit, "output_failing")[()])
            disk.is_full = False

    asyncio.run(run())
    assert len(disk.lines) == 1


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize("fault", ["blocked", "full"])
def test_bad_output_keeps_admin_records_and_counts_drops(disk: Disk, caplog, fault: str) -> None:
    caplog.set_level("INFO", "pyetcd")

    async def run() -> None:
        async with running() as audit:
            assert metric(audit, "output_failing") == {(): False}
            disk.is_full = fault == "full"
            if fault == "blocked":
                disk.responds.clear()
            proceeded = asyncio.Event()
            assert not change(audit).start(proceeded.set)
            await until(proceeded.is_set)
            await asyncio.sleep(queues.WAIT_SECONDS)
            for _ in range(200):
                audit.deny("Test.Flood", Sender(), [{}], "denied")
            # The output is now known to be bad, so nothing waits for it.
            assert change(audit).start(pytest.fail)
            await until(lambda: "has dropped" in caplog.text and "cannot write" in caplog.text)
            assert metric(audit, "output_failing") == {(): True}
            audit.deny("Test.Flood", Sender(), [{}], "denied")
            dropped = metric(audit, "dropped_records_total")
            # The total is logged even if the last drop closely follows a warning.
            await until(lambda: f"dropped {sum(dropped.values())} records" in caplog.text)
            assert dropped["admin",] == 0 < dropped["denials",]

            disk.is_full = False
            disk.responds.set()
            await until(lambda: "written again" in caplog.text and "Drop" in "".join(disk.lines))
            records = [json.loads(line) for line in disk.lines]
            methods = [record["method"] for record in records]
            assert methods.count("Test.Change") == 2
            assert methods.count("Test.Flood") == 201 - dropped["denials",]
            assert records[methods.index("Audit.Drop")]["target"]["records"] == dropped["denials",]

    asyncio.run(run())
    assert "".join(disk.lines).count("Audit.Drop") == 1


def test_blocked_output_does_not_prevent_closing(disk: Disk, caplog, monkeypatch) -> None:
    monkeypatch.setattr(queues, "CLOSE_SECONDS", 0.01)

    async def run() -> None:
        async with running() as audit:
            disk.responds.clear()
            change(audit).finish(OK)

    asyncio.run(run())
    disk.responds.set()
    assert "lacks its last 1 records" in caplog.text


@pytest.mark.slow
def test_flood_rotates_only_its_own_files(tmp_path: Path) -> None:
    async def run() -> None:
        async with running(tmp_path) as audit:
            change(audit).finish(OK)
            for _ in range(100):
                audit.deny("Test.Flood", Sender("x" * 390), [{"key": "x" * 390}] * 60, "denied")
                await asyncio.sleep(0.002)
            await until(lambda: len([*tmp_path.glob("denials*")]) == 3)
        await until(lambda: len([*tmp_path.glob("denials*")]) == 3)

    asyncio.run(run())
    assert sum(path.stat().st_size for path in tmp_path.iterdir()) <= MIN_BYTES // len(Audit)
    assert len(read_records(tmp_path, "denials*")) < 6000
    assert [record["method"] for record in read_records(tmp_path, "admin*")] == ["Test.Change"]


def test_deleted_directory_is_created_again(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(line_queues, "RETRY_SECONDS", 0.01)
    directory = tmp_path / "audit"

    async def run() -> None:
        async with running(directory) as audit:
            await until(lambda: len([*directory.glob("*")]) == len(Audit))
            directory.rename(tmp_path / "moved")
            change(audit).finish(OK)
            await until(lambda: read_records(directory))

    asyncio.run(run())
    assert directory.stat().st_mode & 0o777 == 0o700


def test_short_write_leaves_no_partial_line(tmp_path: Path) -> None:
    file: Any = LogFile(tmp_path / "log")
    file.append(b"first\n")
    write = file._file.write
    file._file.write = lambda data: write(data[:3])
    with pytest.raises(OSError, match="No space"):
        file.append(b"second\n")
    del file._file.write
    file.append(b"third\n")
    file.close()
    assert (tmp_path / "log").read_bytes() == b"first\nthird\n"


def test_stream_and_journal_receive_the_json_alone(tmp_path: Path, capfd, monkeypatch) -> None:
    async def run(output: str) -> None:
        async with running(output) as audit:
            audit.deny("a | b", Sender(), [{}], "denied")

    asyncio.run(run("stdout"))
    assert json.loads(capfd.readouterr().out)["method"] == "a | b"
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(outputs, "Journal", partial(Journal, "journal"))
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as journal:
        journal.bind("journal")
        journal.settimeout(20)
        asyncio.run(run(JOURNAL))
        assert json.loads(journal.recv(4096).partition(b"MESSAGE\n")[2][8:])["method"] == "a | b"


def test_flags_choose_the_output_and_the_prefixes() -> None:
    assert parse([], {}).audit is None
    assert parse(["--data-dir=d"], {"ETCD_AUDIT_LOG": "true"}).audit == (
        "d/audit",
        128 << 20,
        (),
        (),
    )
    flags = [
        "--audit-log",
        "--data-dir=memory:",
        "--audit-key-prefixes=a",
        "--audit-write-prefixes=*",
    ]
    assert parse(flags, {}).audit == ("stdout", 128 << 20, (b"a",), (b"a", b""))
    for flag, advice in (
        ("--audit-log-max-bytes=1MiB", "16MiB"),
        ("--audit-key-prefixes=/a/*", "/a/$"),
    ):
        with pytest.raises(ConfigError, match=advice):
            parse(["--audit-log", flag], {})
