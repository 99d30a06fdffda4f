"""The audit classes. This module imports nothing else, because pyetcdctl loads it."""

from enum import Enum


class Audit(Enum):
    """What the audit log records about a method. Denials are recorded for every method.

    Each class has its own queue and files, so that a flood can only displace records of its class.
    """

    # Actions that only root may take, such as changing users or downloading a snapshot
    ADMIN = "admin"
    # Compactions, reverts and alarms, which other users or the members themselves can also cause
    MAINTENANCE = "maintenance"
    # Successful logins. Failed ones are denials.
    LOGINS = "logins"
    # Nothing but denials
    DENIALS = "denials"
    # Reads and writes of the keys that have an audited prefix
    KEYS = "keys"
