"""The log of a server process, in which each output has its own queue and thread."""

import atexit
import io
import logging
import sys
import threading
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from pyetcd.base.system import logs
from pyetcd.base.system import real_time as time
from pyetcd.base.system.line_queues import CLOSE_SECONDS, Output, Wakeup, Writer
from pyetcd.base.system.log_outputs import JOURNAL, STREAMS, Journal, LogFile, Rotation, Stream

# How much of each second callers may spend waiting for their lines to be written. With a healthy
# output, a line is therefore not lost if the process is killed right after logging it.
WAIT_SECONDS: Final = 0.05

# The open outputs, by their names in `--log-outputs`
outputs: Final[dict[str, QueuedOutput]] = {}


class QueuedOutput:
    def __init__(self, name: str, open_output: Callable[[], Output], line: logs.Format) -> None:
        """Open the output and start its thread. Raises OSError."""
        self.line = line
        self._written = Wakeup()
        self._lock = threading.RLock()
        # The current second, and how much of it callers may still spend waiting
        self._second, self._allowance = 0, 0.0
        self.writer = Writer(
            "log", [name], lambda _: open_output(), self._describe_drops, self._written.send
        )
        self.queue = self.writer.queues[name]
        self.queue.output = open_output()
        self.writer.thread.start()

    def write(self, line: str, level: int) -> None:
        """Queue a line, from any thread."""
        with self._lock:
            is_behind = bool(self.queue.lines)
            self.queue.add(line, is_fatal=level >= logging.CRITICAL)
            self.writer.wake()
            if not is_behind:
                self._wait()

    def _wait(self) -> None:
        now = time.monotonic()
        if int(now) != self._second:
            self._second, self._allowance = int(now), WAIT_SECONDS
        deadline = now + self._allowance
        while self.queue.lines and not self.queue.error and self._allowance > 0:
            self._written.wait(self._allowance)
            self._allowance = deadline - time.monotonic()

    def _describe_drops(self, name: str, count: int) -> str:
        text = f"dropped {count} log lines, because {name} was blocked, full or too slow"
        return self.line(logging.LogRecord(__name__, logging.WARNING, __file__, 0, text, (), None))


class _QueuedStderr(io.TextIOBase):
    """Replaces `sys.stderr`, to which Python itself writes warnings and tracebacks."""

    def __init__(self, output: QueuedOutput) -> None:
        self._output = output

    def write(self, text: str) -> int:
        self._output.write(text, logging.ERROR)
        return len(text)

    def fileno(self) -> int:
        return 2


def start(
    package_levels: Mapping[str, int] | None = None,
    names: tuple[str, ...] = (),
    *,
    as_json: bool = False,
    rotation: Rotation | None = None,
) -> None:
    """Log to the named outputs, or to stderr. Raises OSError if one cannot be opened."""
    line = logs.json_line if as_json else logs.text_line
    for name in dict.fromkeys((*names, "stderr")):
        if name == JOURNAL:
            outputs[name] = QueuedOutput(name, Journal, Journal.line)
        elif name in STREAMS:
            outputs[name] = QueuedOutput(name, partial(Stream, name), line)
        else:
            outputs[name] = QueuedOutput(name, partial(LogFile, Path(name), rotation), line)
    chosen = [outputs[name] for name in names or ["stderr"]]
    logs.setup([logs.LineHandler(output.write, output.line) for output in chosen], package_levels)
    sys.stderr = _QueuedStderr(outputs["stderr"])
    atexit.register(close)


def close() -> None:
    """Write the remaining lines before the process exits, unless an output is too slow."""
    deadline = time.monotonic() + CLOSE_SECONDS
    for output in outputs.values():
        output.writer.close()
    for output in outputs.values():
        output.writer.thread.join(max(deadline - time.monotonic(), 0))
