"""Pages for operators and monitoring systems, whatever API their cluster's clients use.

`pages.py` has `/version`, `/members`, `/debug/vars`, the log level, and the pages of the peer port.
`health_checks.py` has `/health`, `/livez` and `/readyz`. `metrics.py` has a member's own metrics;
each API adds its own. `metric.py` says what a metric is. `prometheus.py` and `exposition.py` write
them in the text format of Prometheus, also for the proxy. `alerts.yaml` and `dashboard.py` are for
the users of these metrics. `activity.py` has the counters of an API that the web UI shows.

`cluster_health.py` serves `/health/cluster`: it collects each member's `report.py`, and
`quorum.py` and `verdict.py` judge them. `tolerance.py` has one member's view of who can fail.
`rollback.py` tells whether the cluster can return to the previous release.

Relies on `pyetcd.server` and `pyetcd.http`. `pyetcd/pages.py` has the table of paths.
"""
