"""The checks behind `pyetcdctl health`, which `verdict.py` combines. None of them does I/O.

    issue.py         what a check returns
    writes.py        why writes have stopped
    connections.py   members that do not respond, and broken links
    resources.py     disks, memory, CPU, connections, the quota and alarms
    upkeep.py        backups, logs, certificates, clocks and versions

Each check needs a row in `health.md`, which names its alert.
"""
