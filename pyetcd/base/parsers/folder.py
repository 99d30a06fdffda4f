"""Turns a folder name, as users type it, into a key prefix."""


def as_folder(prefix: bytes) -> bytes:
    """Append a slash to `prefix`, unless it is empty or already ends in a separator."""
    return prefix if not prefix or prefix[-1] in b"/:.-_|#=,; " else prefix + b"/"
