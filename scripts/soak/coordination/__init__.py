"""The coordination workload: locks, elections, leases and watches, as programs use them.

`workload` runs the clients of a round. They write to the `Records` in `checks`, which compares them
with the history of the store.
"""
