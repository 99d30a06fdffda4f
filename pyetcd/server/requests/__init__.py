"""Client requests that wait for Raft. Start reading at `proposals.py`."""
