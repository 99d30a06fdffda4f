"""Names the parts of pyetcd that PyInstaller does not find by itself: see hook-pyetcd.py."""

import os


def hook_directories() -> list[str]:
    """Return the directory of the hook. PyInstaller finds this function by its entry point."""
    return [os.path.dirname(__file__)]
