"""A server for the etcd v2 and v3 APIs, built on the `raft` package.

Start with `cli.py`, which implements the `pyetcd` command, and `member`, which assembles a member.
Below them, `v2` and `v3` contain the APIs and their stores, `server` proposes and applies commands,
and `config` defines the flags. `client` is the Python client and `ctl` is the `pyetcdctl` command;
neither depends on the server. `testing` provides servers for tests.
"""

import sys

from pyetcd.moved import Hook as _Hook

sys.meta_path.append(_Hook())

if sys.flags.optimize:
    try:
        from raft import keep_assertions
    except ImportError:
        pass  # Only the client is installed.
    else:
        keep_assertions(__name__)
