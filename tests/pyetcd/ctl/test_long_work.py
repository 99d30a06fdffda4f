"""Tests of the progress that commands show during long operations."""

import io
import os
from types import SimpleNamespace

import pytest

from pyetcd.ctl import long_work


@pytest.mark.parametrize(("seconds", "is_shown"), [(0.0, True), (60.0, False)])
def test_terminal_shows_progress_only_for_long_operations(
    monkeypatch: pytest.MonkeyPatch, seconds: float, is_shown: bool
) -> None:
    """Otherwise its control characters come before JSON, for programs that read a terminal."""
    screen, terminal = os.openpty()
    monkeypatch.setattr(long_work, "SHOWN_SECONDS", seconds)
    with os.fdopen(screen, "rb", 0) as reading, os.fdopen(terminal, "w") as writing:
        monkeypatch.setattr("sys.__stderr__", writing)
        with long_work.progress("reading") as add:
            add(1)
        writing.write("end\n")
        writing.flush()
        shown = b""
        # The kernel passes on what was written in pieces.
        while not shown.endswith(b"end\r\n"):
            shown += reading.read(10_000)
    assert (shown != b"end\r\n") is is_shown
    assert (b"reading" in shown) is is_shown


@pytest.mark.parametrize("stream", [io.StringIO(), None], ids=["redirected", "closed"])
def test_progress_without_a_terminal_is_a_periodic_line_with_the_total(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], stream: io.StringIO | None
) -> None:
    times = (100 + step * long_work.LINE_SECONDS / 2 for step in range(5))
    monkeypatch.setattr(long_work, "time", SimpleNamespace(monotonic=lambda: next(times)))
    monkeypatch.setattr("sys.__stderr__", stream)
    with long_work.progress("reading") as add:
        for _ in range(5):
            add(1)
    assert capsys.readouterr().err == "reading: 3 B\nreading: 5 B\n"
