"""`pyetcd.client.etcd3` under the name of python-etcd3, for programs that cannot be edited.

Only the clients differ; see `etcd3.client`. All other submodules are the very same objects, so that
an event or exception has one class under both names.
"""

import os
import sys
from importlib.util import find_spec
from types import ModuleType

if find_spec("pyetcd") is None:
    # Python has ignored the .pth file, as it does after `pip install --target`.
    sys.path.append(os.path.join(os.path.dirname(os.path.dirname(__file__)), "pyetcd_etcd3"))

from pyetcd.client import etcd3 as _original
from pyetcd.client.etcd3 import *  # noqa: F403

if not hasattr(_original, "MultiEndpointEtcd3Client"):
    raise ImportError(
        f"{_original.__file__} is too old for `import etcd3`; upgrade pyetcd-server or"
        " pyetcd-client to the same release"
    )

from etcd3.client import Etcd3Client, MultiEndpointEtcd3Client, client  # noqa: F401

__version__ = _original.__version__
__all__ = _original.__all__

sys.modules.update(
    (f"{__name__}.{name}", module)
    for name in __all__
    if isinstance(module := getattr(_original, name), ModuleType)
)
