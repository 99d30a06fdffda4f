"""python-etcd3's version satisfies the libraries that require it, and ours makes upgrades work."""

import re
from pathlib import Path

_source = (Path(__file__).resolve().parents[2] / "pyetcd" / "version.py").read_text("utf-8")
__version__ = "0.12.0+pyetcd." + re.findall('VERSION: Final = "(.+)"', _source)[0]
