"""Options that several benchmarks have."""

import argparse
import os
import re
import shutil
import signal
import subprocess
from collections.abc import Sequence


def parse(parser: argparse.ArgumentParser) -> argparse.Namespace:
    """Return the options. From now on, SIGTERM stops the members, too, as Ctrl-C does."""
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    return options


def etcd_program(path: str) -> str:
    """Return the absolute path of an etcd, because members start in other directories."""
    program = shutil.which(path)
    if program is None:
        raise argparse.ArgumentTypeError(f"{path} is not a program")
    program = os.path.abspath(program)
    if version_of(program) is None:
        raise argparse.ArgumentTypeError(f"{path} is not etcd")
    return program


def version_of(program: str, *flags: str) -> str | None:
    """Return the version of an etcd, or None if it refuses these flags."""
    try:
        process = subprocess.run([program, *flags, "--version"], capture_output=True, text=True)
    except OSError:
        return None
    found = re.match(r"etcd Version: (\S+)", process.stdout)
    return found[1] if found else None


def positive(text: str) -> int:
    """Return a whole number that is greater than 0."""
    number = int(text)
    if number < 1:
        raise argparse.ArgumentTypeError(f"{number} is less than 1")
    return number


def is_chosen(row: str, text: str) -> bool:
    """Tell whether a row contains a text. Only a text without capital letters matches any case."""
    return text in (row.lower() if text == text.lower() else row)


def require_rows(option: str, text: str, rows: Sequence[str]) -> None:
    """Exit with a list of all rows if none contains a text."""
    if not any(is_chosen(row, text) for row in rows):
        raise SystemExit("\n  ".join([f"{option}: no row contains {text!r}. The rows are:", *rows]))
