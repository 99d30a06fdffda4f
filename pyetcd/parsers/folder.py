"""Turns a folder name, as users type it, into a key prefix."""


def as_folder(prefix: bytes) -> bytes:
    """Return a prefix with a final slash, unless it is empty or ends in another separator."""
    return prefix if not prefix or prefix[-1] in b"/:.-_|#=,; " else prefix + b"/"
