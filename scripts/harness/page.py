"""Runs the code blocks of a page as a reader would, and compares the output.

A block of `sh` runs in the reader's own terminal, and every command in it must succeed. If the text
before it says `**terminal NAME**`, it runs in that terminal, and the reader does not wait for its
end. The reader also obeys "press Ctrl-C in terminal NAME" between the blocks. A block of `python`
runs in one `python -m asyncio`, and may not raise.

Tests and earlier manuals instead start a block with `# In terminal NAME:` or `# terminal NAME`,
which an interactive zsh would not take for a comment. With `, after Ctrl-C`, the reader first
interrupts the program that runs there; with `: press Ctrl-C`, that is all. `# In terminals a, b`
names several terminals.

A block of `text` has lines that the block before it printed. If its first line is
`# Output in terminal NAME:`, the reader waits until that terminal shows them. `…` stands for any
text, and each time of day for any other. A block of `output` is the same, but shows a complete
sample: each word with a digit, such as an ID, an address or a size, stands for any other such word.

All terminals share a network namespace, so that the ports on the page are free.
"""

import os
import re
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import datetime
from pathlib import Path
from typing import Final

_DOCS: Final = Path(__file__).parents[2] / "docs"
_BLOCK: Final = re.compile(
    r"^```(\w+)\n(.*?)^```$|[Pp]ress\s+Ctrl-C\s+in\s+terminal\s+(\w+)|\*\*terminal\s+(\w+)\*\*",
    re.MULTILINE | re.DOTALL,
)
_TERMINAL: Final = re.compile(
    r"# (?:In |Output in )?terminals? (\w+(?:, \w+)*?)(, after Ctrl-C|: press Ctrl-C)?:?\n"
)
_TIME: Final = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")
# A word with a digit, and its unit. Each part of a key or a path counts as a word. A short hash may
# happen to have only letters.
_FIGURE: Final = re.compile(
    r"[\w.:@%+-]*\d[\w.:@%+-]*(?: (?:[kKMG]i?B|B|[mµ]?s|min)\b)?|\b[a-f]{6,}\b"
)
# `pyetcdctl health` shows this limit only in a container or on a small machine.
_MEMORY_LIMIT: Final = re.compile(r"(?<=^Memory: 0) of 0$", re.MULTILINE)
# The padding and the rules of a table, whose widths depend on the figures
_PADDING: Final = re.compile(r"([ =-])\1+")
_OUTPUT_LANGUAGES: Final = ("text", "output")
# Longer than any command of a page takes, including the wait for a healthy cluster.
_SECONDS: Final = 40.0
# Printed after each block.
_ENDED: Final = "@@ended@@"
# The terminal of all blocks of Python.
_PYTHON: Final = "python"
# `python -m asyncio` without its line editor, which takes each line of a pipe for a whole statement
_PROMPT: Final = (
    "import runpy, sys; sys.modules['_pyrepl'] = None;"
    " runpy.run_module('asyncio', run_name='__main__')"
)
# The errors for a process that has exited since it was listed
_HAS_EXITED: Final = (FileNotFoundError, ProcessLookupError)
BASH: Final = ("bash",)
# Interactive, because it then parses commands differently, but without the features that need a tty
ZSH: Final = (
    *("env", "PS1=", "PS2=", "setsid", "zsh", "-f", "-i"),
    *("--no-zle", "--no-monitor", "--no-prompt-sp", "--no-bg-nice"),
)


@dataclass(frozen=True, slots=True)
class Block:
    """One code block of a page."""

    line: int
    language: str
    # "" is the reader's own terminal.
    terminal: str
    ctrl_c: bool
    text: str


def manual_page(name: str) -> str:
    """Return the page of the manual with this file name, from whichever folder has it."""
    (path,) = _DOCS.rglob(name)
    return path.read_text()


def blocks(guide: str) -> list[Block]:
    """Return all code blocks of a page, in order."""
    found = []
    next_terminal = ""
    for match in _BLOCK.finditer(guide):
        language, text, interrupted, announced = match.groups()
        if announced:
            next_terminal = announced
            continue
        if interrupted:
            language, text = "sh", f"# In terminal {interrupted}: press Ctrl-C\n"
        place = _TERMINAL.match(text)
        names, ctrl_c = (place[1], place[2] is not None) if place else (next_terminal, False)
        if not interrupted:
            next_terminal = ""
        text = text[place.end() :] if place else text
        line = guide[: match.start()].count("\n") + 1
        found += [Block(line, language, name, ctrl_c, text) for name in names.split(", ")]
    return found


def missing_lines(expected: str, printed: str, *, is_sample: bool = False) -> list[str]:
    """Return the expected lines that were not printed. The figures of a sample may differ."""

    def masked(text: str) -> str:
        text = _TIME.sub("TIME", text)
        if not is_sample:
            return text
        return _MEMORY_LIMIT.sub("", _PADDING.sub(r"\1", _FIGURE.sub("0", text)))

    missing = []
    printed = masked(printed)
    for line in expected.splitlines():
        pattern = ".*".join(re.escape(part) for part in masked(line).split("…"))
        if not re.search(f"^{pattern}$", printed, re.MULTILINE):
            missing.append(line)
    return missing


class Network:
    """A network namespace with nothing but a loopback; PermissionError where that is forbidden."""

    def __init__(self) -> None:
        # Ends when its stdin does, also if the tests are killed.
        command = ["unshare", "--net", "sh", "-c", "ip link set lo up && echo up && exec cat"]
        self._holder = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        )
        assert self._holder.stdout is not None
        assert self._holder.stderr is not None
        if self._holder.stdout.readline() != b"up\n":
            problem = self._holder.stderr.read().decode()
            self.close()
            raise PermissionError(problem)

    def enter(self, command: list[str]) -> list[str]:
        """The command that runs `command` in this network."""
        return ["nsenter", f"--net=/proc/{self._holder.pid}/ns/net", *command]

    def close(self) -> None:
        self._holder.communicate()


class Terminal:
    """A shell, or a Python prompt, and all that it has printed."""

    def __init__(
        self, network: Network, directory: Path, name: str, shell: tuple[str, ...] = BASH
    ) -> None:
        self.name = name
        self.printed = ""
        self._blocks = 0
        kept = {k: v for k, v in os.environ.items() if not k.startswith("ETCD")}
        programs = Path(sys.executable).parent
        kept["PATH"] = f"{programs}:{kept['PATH']}"
        program = {"": [*shell, "-e"], _PYTHON: ["python", "-u", "-c", _PROMPT]}
        self._process = subprocess.Popen(
            network.enter(program.get(name, [*shell])),
            cwd=directory,
            env=kept,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        if name == _PYTHON:
            self._write("import sys; sys.ps1 = sys.ps2 = ''\n")
        else:
            # At a real terminal, curl prints each line at once, and no progress between the lines.
            self._write('curl() { stdbuf -oL curl -sS "$@"; }\n')

    def type(self, text: str) -> None:
        """Start a block, and do not wait for its end."""
        self._blocks += 1
        if self.name == _PYTHON:
            self._write(f"{text}\nprint('{_ENDED}')\n")
        else:
            # Without /dev/null, a program of this block would read the next block.
            self._write(f"{{\n{text}\n}} </dev/null\necho {_ENDED}\n")

    def wait(self) -> str:
        """Wait until all blocks have ended; return what the last one has printed."""
        self._read_until(lambda: self.printed.count(_ENDED) == self._blocks)
        return self.printed.split(_ENDED)[self._blocks - 1]

    def wait_for_log(self, message: str, since: datetime) -> None:
        """Wait until a member has logged this message after the local time `since`."""
        line = re.compile(rf"^(\S+ \S+) \w \| \w+: {re.escape(message)}", re.MULTILINE)
        start = f"{since:%F %T.%f}"
        self._read_until(lambda: any(stamp > start for stamp in line.findall(self.printed)))

    def wait_for(self, text: str, *, is_sample: bool) -> None:
        """Wait until the terminal shows these lines."""
        self._read_until(lambda: not missing_lines(text, self.printed, is_sample=is_sample))

    def _write(self, text: str) -> None:
        assert self._process.stdin is not None
        self._process.stdin.write(text.encode())
        self._process.stdin.flush()

    def _read_until(self, done: Callable[[], bool]) -> None:
        assert self._process.stdout is not None
        deadline = time.monotonic() + _SECONDS
        while not done():
            left = deadline - time.monotonic()
            ready, _, _ = select.select([self._process.stdout], [], [], max(left, 0))
            data = os.read(self._process.stdout.fileno(), 65536) if ready else b""
            if not data:
                problem = "has ended" if ready else "takes too long"
                raise AssertionError(f"terminal {self.name!r} {problem}:\n{self.printed[-3000:]}")
            self.printed += data.decode(errors="replace").replace("\r", "")

    def press_ctrl_c(self) -> None:
        """Interrupt what runs in the foreground, and wait until it has ended."""
        for pid in self._descendants():
            # As a real terminal does: a program in a process group of its own gets no signal.
            with suppress(*_HAS_EXITED):
                if os.getpgid(pid) == os.getpgid(self._process.pid):
                    os.kill(pid, signal.SIGINT)
        self.wait()

    def close(self) -> None:
        """Kill everything that runs, and read the rest of its output."""
        for pid in self._descendants():
            with suppress(*_HAS_EXITED):
                os.kill(pid, signal.SIGKILL)
        self._process.kill()
        rest, _ = self._process.communicate()
        self.printed += rest.decode(errors="replace")

    def _descendants(self) -> list[int]:
        found = [self._process.pid]
        for pid in found:
            with suppress(*_HAS_EXITED):
                found += map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
        return found[1:]


class Reader:
    """Runs a page from top to bottom."""

    def __init__(self, network: Network, directory: Path) -> None:
        self.network = network
        self.shell: tuple[str, ...] = BASH
        self._directory = directory
        self._terminals: dict[str, Terminal] = {}

    def read(self, page: str, *, alone: bool = False) -> None:
        """Run all blocks; an AssertionError names the line of the block that failed.

        With `alone`, each block runs in a new shell, and each block of Python in a new process, so
        that a reader can copy it without the others.
        """
        printed = ""
        for block in blocks(page):
            if alone and not block.terminal and block.language not in _OUTPUT_LANGUAGES:
                self._close_own_terminal()
            if alone and block.language == _PYTHON:
                block = replace(block, language="sh", text=f"python - <<'@@'\n{block.text}@@\n")
            try:
                if block.language in _OUTPUT_LANGUAGES:
                    self._compare(block, printed)
                elif block.language in ("sh", _PYTHON):
                    printed = self._run(block)
            except AssertionError as error:
                error.add_note(f"line {block.line} of the page:\n{block.text}")
                for terminal in self.close():
                    error.add_note(f"--- {terminal.name}:\n{terminal.printed[-2500:]}")
                raise

    def terminal(self, name: str) -> Terminal:
        return self._terminals[name]

    def _close_own_terminal(self) -> None:
        terminal = self._terminals.pop("", None)
        if terminal is not None:
            terminal.close()

    def close(self) -> list[Terminal]:
        """Kill everything that the page has started; return the terminals."""
        terminals = list(self._terminals.values())
        self._terminals.clear()
        for terminal in terminals:
            terminal.close()
        return terminals

    def _compare(self, block: Block, printed: str) -> None:
        is_sample = block.language == "output"
        if block.terminal:
            self._terminals[block.terminal].wait_for(block.text, is_sample=is_sample)
        else:
            missing = missing_lines(block.text, printed, is_sample=is_sample)
            assert not missing, f"{missing} are missing in:\n{printed}"

    def _run(self, block: Block) -> str:
        name = _PYTHON if block.language == _PYTHON else block.terminal
        terminal = self._terminals.get(name)
        if terminal is None:
            terminal = self._terminals[name] = Terminal(
                self.network, self._directory, name, self.shell
            )
        if block.ctrl_c:
            terminal.press_ctrl_c()
        if block.text:
            terminal.type(block.text)
        if block.terminal:
            return ""
        printed = terminal.wait()
        assert "Traceback" not in printed, printed
        return printed
