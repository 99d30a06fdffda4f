"""etcd's v3 API: keys with revisions, transactions, watches and leases.

    methods.py       the table of all methods; `row.py` explains its columns
    api.py           connects the parts below
    audit_targets.py what each request and command acts on, for the audit log
    metrics.py       the metrics of etcd 3
    compaction.py    automatic compaction of old revisions
    leader_clock.py  replicates the leader's wall clock, which gives revisions their timestamps
    load.py          the traffic of the last minute, for `pyetcdctl top`
    orphaned_alarms.py
                     clears the CORRUPT alarm of a member that was removed or replaced
    key_files/       the files of export and import
    services/        the methods: request -> command or read -> response
    transport/       gRPC over HTTP/2, and the JSON gateway over HTTP/1.1
    machine/         the replicated state machine, which applies commands on every member
    store/           the keys and leases

Everything in `machine` and `store` must be deterministic, and the linters enforce that
for each file in these folders. Begin with `methods.py` and `services/kv.py`.
"""
