"""The errors of backups and restores."""


class BackupError(Exception):
    """A backup or restore failed. The text is one line: the reason, and what to do."""


class Archived(PermissionError):
    """A file is in an archive storage class, and has to be retrieved before it can be read."""


class NotServed(BackupError):
    """The server has no backups of pyetcd."""
