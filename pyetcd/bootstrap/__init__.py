"""Decides how a member starts, and with which identity: restart, new cluster, or joining one.

`open_log` is the entry point. It lets `plan` decide, which writes nothing, so a start that the
flags do not permit has no effect.

- `new_cluster.py` and `joining.py` check the flags of a first start against the running members.
- `auto.py` starts a member that may have lost its data. `founding.py` decides on a new cluster for
  it, and `set_aside.py` moves unusable files away.
- `succession.py` finds out that another member or cluster holds the place of a running member.
- `discovery.py` and `srv.py` find members that no flag lists.
- `identity.py` has the IDs and names that a member stores in its log.
- `force_new_cluster.py` removes all other members from a log.

This package relies on the flags (`pyetcd.config`) and the member list (`pyetcd.server.membership`).
"""

from pyetcd.bootstrap.data_dir import Use, needs_conversion, used_as
from pyetcd.bootstrap.force_new_cluster import require_stopped, stand_alone
from pyetcd.bootstrap.founding import Backups, Hooks
from pyetcd.bootstrap.identity import BadIdentity, BootstrapError, ClusterFull, Identity
from pyetcd.bootstrap.open_log import FIRST_TIME, first_entries, open_log
from pyetcd.bootstrap.plan import Plan, Start, find_peer_urls, plan
from pyetcd.bootstrap.remote import Network, real_network
from pyetcd.bootstrap.startup_ports import WaitingPorts
from pyetcd.bootstrap.succession_watch import SuccessionWatch
from pyetcd.bootstrap.without_data import NewestBackup

__all__ = [
    "open_log",
    "first_entries",
    "FIRST_TIME",
    "plan",
    "Plan",
    "Start",
    "Identity",
    "find_peer_urls",
    "require_stopped",
    "stand_alone",
    "Use",
    "used_as",
    "needs_conversion",
    "BootstrapError",
    "ClusterFull",
    "BadIdentity",
    "Network",
    "real_network",
    "WaitingPorts",
    "Backups",
    "NewestBackup",
    "Hooks",
    "SuccessionWatch",
]
