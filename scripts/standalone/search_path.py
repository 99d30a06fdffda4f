"""Installed as `_pyetcd_client.py` or `_pyetcd_raft.py`, and imported by the .pth file.

It moves the distribution's folder ahead of its redirect on the search path, because tools that do
not run the code, such as PyInstaller and editors, would mistake the redirect for the package.
"""

import os
import sys

_site = os.path.dirname(__file__)
_folder = os.path.join(_site, __name__.removeprefix("_"))
_package = {"_pyetcd_client": "pyetcd", "_pyetcd_raft": "raft"}[__name__]
_has_other_copy = os.path.exists(os.path.join(_site, _package, "__init__.py"))

if not _has_other_copy and _site in sys.path and _folder in sys.path:
    sys.path.remove(_folder)
    sys.path.insert(sys.path.index(_site), _folder)
