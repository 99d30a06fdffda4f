"""Refuses to run if an unrelated package was installed over this one.

The third-party PyPI libraries `pyetcd` and `raft` install into the same directories as our code.
"""

import os
from importlib.util import find_spec


def _check() -> None:
    """Raise ImportError with repair instructions if a conflicting package is installed."""
    # Avoid importing pathlib, which would slow down pyetcdctl's startup.
    directory = os.path.dirname(os.path.dirname(__file__))
    # `raft` may be missing, because the client can be installed without it.
    raft = os.path.exists(os.path.join(directory, "..", "raft")) and find_spec("raft")
    if os.path.exists(os.path.join(directory, "client.py")):
        name = "pyetcd"
    elif raft and raft.origin and _is_another_library(raft.origin):
        name, directory = "raft", os.path.dirname(raft.origin)
    else:
        return
    raise ImportError(
        f"{directory} has files of another library, {name} of PyPI, which cannot be in the same"
        f" environment as pyetcd-server. Run: pip uninstall {name} pyetcd-server. Then install the"
        " one that you need, or each in an environment of its own."
    )


def _is_another_library(path: str) -> bool:
    """Return whether `path` is the readable source of another library's `raft/__init__.py`."""
    try:
        with open(path, "rb") as file:
            return path.endswith(".py") and b"Raft consensus" not in file.read(100)
    except OSError:
        return False


_check()
