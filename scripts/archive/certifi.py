"""Takes the place of certifi in the archive, so that botocore trusts the machine's CAs."""

import ctypes
import os
import ssl
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Final

from pyetcd.base.certificates.system_cas import distribution_bundle

_CLOSE_ON_EXEC: Final = 1


@cache
def where() -> str:
    """Return the path of a file, because botocore cannot use a directory of CAs."""
    paths = ssl.get_default_verify_paths()
    directories = os.environ.get(paths.openssl_capath_env, paths.capath or "").split(os.pathsep)
    # OpenSSL reads only the names that `openssl rehash` has created.
    files = [file for name in directories if name for file in Path(name).glob("????????.[0-9]")]
    if not files:
        return paths.cafile or distribution_bundle() or os.devnull
    # conda-forge builds Python for a C library that is too old for `os.memfd_create`.
    descriptor = ctypes.CDLL(None, use_errno=True).memfd_create(b"CAs", _CLOSE_ON_EXEC)
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "cannot create a file in memory for the CA certificates")
    for file in [*files, *map(Path, filter(None, [paths.cafile]))]:
        with suppress(OSError):
            os.write(descriptor, file.read_bytes() + b"\n")
    return f"/proc/self/fd/{descriptor}"
