"""Takes the place of certifi in the archive, so that botocore trusts the machine's CAs."""

import os
import ssl

from pyetcd.base.certificates.system_cas import distribution_bundle


def where() -> str:
    paths = ssl.get_default_verify_paths()
    return paths.cafile or distribution_bundle() or paths.capath or os.devnull
