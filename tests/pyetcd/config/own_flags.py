"""The flags that pyetcd has and etcd lacks."""

OWN_FLAGS = """
take-over-data-dir auto-compaction-bytes
audit-log audit-log-output audit-log-max-bytes audit-key-prefixes audit-write-prefixes
force-new-cluster-bump-revision
allow-weak-certificates peer-require-address-match backup-s3-encryption backup-s3-kms-key
backup-changes-interval backup-dir backup-interval client-cert-allowed-cn leader-priority
max-backups max-daily-backups max-weekly-backups ui if-backups-exist
quota-connection-bytes initial-root-password-file
"""
