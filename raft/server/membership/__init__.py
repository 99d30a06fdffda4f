"""The servers of a cluster, and the versions that they run. Start reading at `members.py`."""
