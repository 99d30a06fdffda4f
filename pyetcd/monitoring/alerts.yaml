# Alerts for Prometheus about members and proxies of pyetcd, and mostly also those of etcd. The job in
# scrape_configs must have a name with "etcd". docs/operate/monitoring.md says what to do about each alert.
groups:
  - name: etcd
    rules:
      - alert: etcdMembersDown
        expr: up{job=~".*etcd.*"} == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is not responding to Prometheus"
      - alert: etcdInsufficientMembers
        expr: sum by (job) (up{job=~".*etcd.*"}) < (count by (job) (up{job=~".*etcd.*"}) + 1) / 2
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "only {{ $value }} members of {{ $labels.job }} are running, so clients cannot write"
      - alert: etcdNoLeader
        expr: etcd_server_has_leader == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader, so its clients cannot write"
      - alert: etcdHighNumberOfLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[15m]) >= 4
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen {{ $value | humanize }} leaders in 15 minutes"
      - alert: etcdMemberCommunicationSlow
        expr: >-
          histogram_quantile(0.99, rate(etcd_network_peer_round_trip_time_seconds_bucket[5m])) > 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "member {{ $labels.To }} takes {{ $value | humanizeDuration }} to store what the leader sends"
      - alert: etcdHighFsyncDurations
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the disk of {{ $labels.instance }} takes {{ $value | humanizeDuration }} for a write"
      - alert: etcdHighNumberOfFailedProposals
        expr: increase(etcd_server_proposals_failed_total[15m]) > 5
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanize }} writes through {{ $labels.instance }} have failed in 15 minutes"
      - alert: etcdHighNumberOfFailedGRPCRequests
        # Locks and elections report ordinary results, such as an election without a leader, as Unknown.
        expr: >-
          sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{grpc_service!~"v3lockpb.Lock|v3electionpb.Election", grpc_code=~"Unknown|DeadlineExceeded|ResourceExhausted|Internal|Unavailable|DataLoss"}[5m]))
          / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*etcd.*"}[5m]))
          > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.grpc_method }} requests fail on {{ $labels.instance }}"
      - alert: etcdGRPCRequestsSlow
        # Password checks are slow on purpose. Searches and reverts (the pyetcd
        # services), hashes and leadership transfers are slow on a healthy cluster, too.
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, grpc_service, grpc_method, le)
          (rate(grpc_server_handling_seconds_bucket{job=~".*etcd.*", grpc_type="unary", grpc_service!~"pyetcd.*", grpc_method!~"Authenticate|UserAdd|UserChangePassword|Hash|HashKV|MoveLeader"}[5m])))
          > 0.15
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.grpc_method }} takes {{ $value | humanizeDuration }} on {{ $labels.instance }}"
      - alert: etcdDatabaseQuotaLowSpace
        expr: etcd_mvcc_db_total_size_in_bytes / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the keys of {{ $labels.instance }} use {{ $value | humanizePercentage }} of their quota"
      - alert: etcdExcessiveDatabaseGrowth
        expr: predict_linear(etcd_mvcc_db_total_size_in_bytes[4h], 4 * 3600) > (etcd_server_quota_backend_bytes > 0)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the keys of {{ $labels.instance }} will reach their quota within four hours"
      - alert: etcdAlarmActive
        expr: max by (job, alarm_type) (etcd_debugging_server_alarms) > 0
        labels: { severity: critical }
        annotations:
          summary: "the alarm {{ $labels.alarm_type }} is active, so writes are refused"
  - name: pyetcd
    rules:
      - alert: NoFailureTolerance
        # Only the leader knows all disks. Clusters of one or two members never tolerate a failure.
        expr: >-
          (max by (job) (pyetcd_server_failure_tolerance and on (job, instance) etcd_server_is_leader == 1)
          or max by (job) (pyetcd_server_failure_tolerance)) == 0
          and on (job) max by (job) (pyetcd_server_voters) > 2
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "one more failure stops writes in {{ $labels.job }}; pyetcdctl health names the cause"
      - alert: WritesStopped
        # etcdNoLeader covers members without a leader.
        expr: pyetcd_server_failure_tolerance < 0 and on (job, instance) etcd_server_has_leader == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has a leader, but writes are not committed; pyetcdctl health names the cause"
      - alert: LinkRelayed
        expr: pyetcd_network_relayed_peers == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches member {{ $labels.Remote }} only through another member; pyetcdctl health names it"
      - alert: MemberDisconnected
        expr: etcd_network_active_peers == 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no connection to member {{ $labels.Remote }}; pyetcdctl health names the cause"
      - alert: MemberCopied
        expr: pyetcd_network_copied_peers == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "a copy of member {{ $labels.Remote }} tries to connect to {{ $labels.instance }}; pyetcdctl health names its address"
      - alert: DiskStalled
        expr: pyetcd_server_disk_stalled == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the disk of {{ $labels.instance }} hangs, so it does not count towards the quorum"
      - alert: DiskFull
        expr: etcd_wal_no_space == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no space for its log, so it does not count towards the quorum; writes stop if too few members have space"
      - alert: BackupMissing
        expr: time() - pyetcd_backup_last_success_timestamp_seconds > 2 * pyetcd_backup_interval_seconds
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has saved no backup for two intervals; its log has the reason"
      - alert: BackupBehind
        expr: time() - pyetcd_backup_changes_last_success_timestamp_seconds > 60 + 2 * pyetcd_backup_changes_interval_seconds
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot ship changes to its backup location; its log gives the reason"
      - alert: BackupSpaceLow
        expr: pyetcd_backup_shortened_to_timestamp_seconds > 0 or pyetcd_backup_space_low > 0 or pyetcd_backup_paused > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running out of disk space for its backups; pyetcdctl health shows whether it deletes them early"
      - alert: BackupDeletionFailing
        expr: pyetcd_backup_deletion_failing > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot delete its expired backups; its log gives the reason"
      - alert: RestoreAmbiguous
        expr: pyetcd_backup_restore_ambiguous > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "the backup location of {{ $labels.instance }} also holds backups of another cluster, so a restore would not choose this one"
      - alert: LogFailing
        expr: pyetcd_log_output_failing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its log"
      - alert: AuditLogFailing
        expr: pyetcd_audit_output_failing > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot write its audit log; its log gives the reason"
      - alert: AuditRecordsDropped
        expr: increase(pyetcd_audit_dropped_records_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has dropped audit records of the class {{ $labels.class }}"
      - alert: MemberReplaced
        # Not increase(), which would count a restart that lowers the counter.
        expr: max by (job) (pyetcd_server_replaced_members_total - min_over_time(pyetcd_server_replaced_members_total[1h])) > 0
        labels: { severity: warning }
        annotations:
          summary: "a member of {{ $labels.job }} lost its data and was replaced within the last hour; check its disk and mounts"
      - alert: InitialClusterIncomplete
        expr: pyetcd_server_unlisted_members > 0
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "--initial-cluster of {{ $labels.instance }} lacks {{ $value }} of the members"
      - alert: CertificateExpiresSoon
        expr: pyetcd_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}; replace the file"
      - alert: CertificateReloadFailing
        expr: pyetcd_certificate_reload_failing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reload its certificates or CRLs; its log gives the reason"
      - alert: CrlUnusable
        expr: pyetcd_crl_file_unusable > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the {{ $labels.port }} CRL of {{ $labels.instance }} is unreadable, incomplete or outdated; its log gives the reason"
      - alert: CrlMismatch
        expr: count by (job, port) (count by (job, port, checksum) (pyetcd_crl_revoked_certificates)) > 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the members of {{ $labels.job }} revoke different {{ $labels.port }} certificates"
      - alert: ClockSkew
        # The members are compared with each other, so the clock of Prometheus does not matter.
        expr: >-
          max by (job) (pyetcd_server_time_seconds - timestamp(pyetcd_server_time_seconds))
          - min by (job) (pyetcd_server_time_seconds - timestamp(pyetcd_server_time_seconds)) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the clocks in {{ $labels.job }} differ by {{ $value | humanizeDuration }}; pyetcdctl health names the member"
      - alert: MemoryLow
        expr: pyetcd_server_memory_bytes / (pyetcd_server_memory_limit_bytes > 0) > 0.7 or pyetcd_server_memory_fragmented > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is short of memory; pyetcdctl health says whether a restart helps"
      - alert: MemberRestarting
        # An upgrade restarts each member once, a rollback twice, and a second attempt three times.
        expr: changes(process_start_time_seconds{job=~".*etcd.*"}[30m]) > 3
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes; read its log, and look for OOM kills"
      - alert: FewDescriptorsLeft
        # A member reserves up to 150 descriptors, so with a low limit, it refuses clients below 80%.
        expr: os_fd_used / os_fd_limit > 0.8 or (os_fd_used / os_fd_limit > 0.5 and os_fd_limit - os_fd_used < 150)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
      - alert: ProxyDropsRequests
        expr: rate(etcd_proxy_dropped_total[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the proxy {{ $labels.instance }} cannot reach any member"
