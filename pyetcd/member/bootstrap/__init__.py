"""Decides how a member starts (restart, new cluster or join) and under which identity.

The entry point is `open_log`. `facts.py` reads the member's directories, `decision.py` maps those
facts and the flags to the next step, and `open_log.py` takes it. The other modules carry out the
steps, or watch over a member that has started:

- `first_identity.py` finds the identity of a member without a log. `new_cluster.py` and
  `joining.py` check the flags of such a start against the running members.
- `first_start.py` keeps a new member from voting until a peer confirms that it has never run.
- `auto.py` starts a member that may have lost its data. `founding.py` decides whether it may
  bootstrap a new cluster, and `set_aside.py` moves unusable files out of the way.
- `missing_disk.py` keeps a deployed member from starting empty while its disk is not mounted.
- `long_log.py` warns if the log may not fit in the member's memory.
- `startup_ports.py` serves the ports in the meantime, and `remote.py` queries the other members.
- `succession.py` detects that another member or cluster has superseded a running member.
- `discovery.py`, `discovery_v3.py` and `srv.py` discover members that are not listed in the flags.
- `force_new_cluster.py` removes all other members from a log and starts a new branch.
- `force_claim.py` is what such a member tells others that start with the same flag, and
  `yielding.py` remembers that it has given way to one of them.
- `branch_start.py` raises the revisions of a restored cluster at its first start, and
  `restored_peers.py` explains why members that were restored differently cannot form one.

This package relies on the flags (`pyetcd.config`) and the member list (`pyetcd.server.cluster`).
"""

from pyetcd.backup.evidence import Comparison, NewestBackup, Survivor
from pyetcd.member.bootstrap.first_identity import find_peer_urls
from pyetcd.member.bootstrap.founding import Backups, Hooks
from pyetcd.member.bootstrap.missing_disk import DataAppeared, DiskGuard
from pyetcd.member.bootstrap.open_log import Outcome, Start, first_entries, open_log
from pyetcd.member.bootstrap.remote import Network, real_network
from pyetcd.member.bootstrap.startup_ports import WaitingPorts
from pyetcd.member.bootstrap.succession_watch import SuccessionWatch
from pyetcd.server.startup.data_dir import FIRST_TIME, Use, needs_conversion, used_as
from pyetcd.server.startup.identity import BadIdentity, BootstrapError, ClusterFull, Identity

__all__ = [
    "open_log",
    "first_entries",
    "FIRST_TIME",
    "Outcome",
    "Start",
    "Identity",
    "find_peer_urls",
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
    "Comparison",
    "Survivor",
    "Hooks",
    "DiskGuard",
    "DataAppeared",
    "SuccessionWatch",
]
