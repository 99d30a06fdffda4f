"""Tells PyInstaller about the files that it cannot detect automatically; see hook-pyetcd.py."""

import os


def hook_directories() -> list[str]:
    """Return the directory of the hook. PyInstaller finds this function by its entry point."""
    return [os.path.dirname(__file__)]
