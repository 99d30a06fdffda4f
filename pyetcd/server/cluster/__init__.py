"""The members of a cluster, and how they change. Start reading at `membership.py`."""
