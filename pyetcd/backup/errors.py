"""Exceptions raised by backups and restores."""


class BackupError(Exception):
    """A backup or restore failed. The one-line message gives the reason and the remedy."""


class NotEnoughSpace(BackupError):
    """A directory cannot spare the space for a file."""


class Archived(PermissionError):
    """A file is in an archive storage class and must be retrieved before it can be read."""


class NotServed(BackupError):
    """The server does not serve backups in pyetcd's format."""
