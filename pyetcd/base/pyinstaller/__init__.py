"""Tells PyInstaller about the files that it cannot detect automatically; see hook-pyetcd.py."""

import os


def hook_directories() -> list[str]:
    """Return the hook directory. PyInstaller calls this function through an entry point."""
    return [os.path.dirname(__file__)]
