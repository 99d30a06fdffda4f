"""`pyetcd.client.etcd3` under the name of python-etcd3, for programs that cannot be edited.

Only the clients differ; see `etcd3.client`. All other submodules are the very same objects, so that
an event or exception has one class under both names.
"""

import sys
from types import ModuleType

from pyetcd.client import etcd3 as _original
from pyetcd.client.etcd3 import *  # noqa: F403

# isort: split
from etcd3.client import Etcd3Client, MultiEndpointEtcd3Client, client  # noqa: F401

__version__ = _original.__version__
__all__ = _original.__all__

sys.modules.update(
    (f"{__name__}.{name}", module)
    for name in __all__
    if isinstance(module := getattr(_original, name), ModuleType)
)
