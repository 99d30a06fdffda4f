"""Finds the Linux archive that `make archive` has built."""

import os
import platform
from pathlib import Path

from scripts.harness.releases import ROOT


def newest_archive() -> Path | None:
    archives = ROOT.glob(f"dist/pyetcd-*-linux-{platform.machine()}.tar.gz")
    return max(archives, key=os.path.getmtime, default=None)
