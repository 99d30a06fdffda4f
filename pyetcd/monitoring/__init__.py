"""HTTP endpoints for operators and monitoring systems, independent of the client API version.

`pages.py` serves `/version`, `/members`, `/debug/vars` and `/raft/probing`.
`health_checks.py` serves `/health`, `/livez` and `/readyz`. `metric.py` defines the metric types,
`metrics.py` and `certificates.py` collect a member's core metrics, and each API adds its own.
Members and proxies render metrics with `prometheus.py` and `exposition.py`. `alerts.yaml` and
`dashboard.py` provide alerts and a Grafana dashboard. `activity.py` has the web UI's API counters.

`cluster_health.py` serves `/health/cluster` by collecting each member's report (`report.py`), which
`links.py`, `quorum.py` and `verdict.py` evaluate, with the checks in `issues`. `failures.py`
records why a member has sent no report. `tolerance.py` computes the failure tolerance,
and `full_disks.py` tells whether full disks have stopped writes. `shared_rounds.py` limits their
requests to other members. `disk_probes.py` tests idle disks, and `cpu_meter.py` detects a shortage
of CPU. `rollback.py` reports whether the cluster can roll back, and `restart.py` whether the member
could start again.

This package depends on `pyetcd.server` and `pyetcd.http`. The routes are in
`pyetcd/member/pages.py`.
"""
