"""Benchmarks; see docs/reference/performance.md. Run one as `python -m scripts.bench.NAME`.

failover       how long writes pause after faults, and what client libraries notice of them
fleet          the CPU time, disk writes and memory that idle services with leases cost
restarts       how long idle services need to receive events again after a rolling restart
logins         the leases that services with passwords lose when small members restart
go_requests    throughput and CPU time per request under etcd's Go client
clients        the Python client, beside aetcd and python-etcd3
raft_library   the Raft library and its built-in objects, beside PySyncObj
settings       how long an application takes to load and read its settings
sizes          the memory and disk space of keys, watches and leases
quota          how much of their reported quota members with little memory accept
aged           the memory, backup and restart of a member after a week of writes
"""
