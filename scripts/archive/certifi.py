"""Takes the place of certifi in the archive, so that botocore trusts the machine's CAs."""

import os
import ssl
from contextlib import suppress
from functools import cache
from pathlib import Path

from pyetcd.base.certificates.system_cas import distribution_bundle


@cache
def where() -> str:
    """Return the path of a file, because botocore cannot use a directory of CAs."""
    paths = ssl.get_default_verify_paths()
    directories = os.environ.get(paths.openssl_capath_env, paths.capath or "").split(os.pathsep)
    # OpenSSL reads only the names that `openssl rehash` has created.
    files = [file for name in directories if name for file in Path(name).glob("????????.[0-9]")]
    if not files:
        return paths.cafile or distribution_bundle() or os.devnull
    descriptor = os.memfd_create("CAs")
    for file in [*files, *map(Path, filter(None, [paths.cafile]))]:
        with suppress(OSError):
            os.write(descriptor, file.read_bytes() + b"\n")
    return f"/proc/self/fd/{descriptor}"
