"""Lets the machine that restores read the backups in one place, a part at a time.

`pyetcd apply` calls `respond` for its own machine. The others run this file with whichever Python
they have, so it uses only the standard library.
"""

import errno
import json
import os
import sys
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any


def respond(root: str, request: bytes, is_shared: Callable[[str], bool] = bool) -> bytes:
    """Return the response to a request, which is a JSON list of an operation and its arguments.

    A response is compressed. It has a line of JSON with an error and a result, and then any data.
    `is_shared` selects the entries of `root` that may be opened, which by default are all of them.
    """

    def inside(*names: str) -> Path:
        """Keep a member's machine from reading other files, such as the administrator's keys."""
        relative = Path(*names)
        if relative.anchor or ".." in relative.parts or not all(map(is_shared, relative.parts[:1])):
            raise PermissionError(errno.EACCES, "Outside the backups")
        return root / relative

    operation, name, *arguments = json.loads(request)
    problem, data = None, b""
    result: Any = None
    try:
        path = inside(name)
        if operation == "stat":
            status = path.stat()
            result = [os.path.isdir(path), status.st_size, status.st_mtime_ns]
        elif operation == "list":
            result = _list(path, *arguments)
        else:
            parts = [_read(inside(name, file), offset, size) for file, offset, size in arguments]
            result, data = [len(part) for part in parts], b"".join(parts)
    except OSError as error:
        # Error numbers differ between operating systems.
        problem = [errno.errorcode.get(error.errno or 0, "EIO"), error.strerror]
    return zlib.compress(json.dumps([problem, result]).encode() + b"\n" + data, 1)


def _list(folder: Path, after: str) -> object:
    sizes, folders = {}, []
    for entry in sorted(os.scandir(folder), key=lambda entry: entry.name):
        with suppress(FileNotFoundError):  # A running member may have just deleted the file.
            if entry.is_dir():
                folders.append(entry.name)
            elif entry.name > after and entry.is_file():
                sizes[entry.name] = entry.stat().st_size
    return sizes, folders


def _read(path: Path, offset: int, size: int) -> bytes:
    with path.open("rb") as file:
        file.seek(offset)
        return file.read(size)


if __name__ == "__main__":
    for line in sys.stdin.buffer:
        response = respond(sys.argv[1], line)
        sys.stdout.buffer.write(b"%d\n" % len(response) + response)
        sys.stdout.buffer.flush()
