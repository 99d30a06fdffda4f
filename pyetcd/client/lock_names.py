"""The rule for the names of locks and elections, which both APIs share."""


def check_name(name: object) -> None:
    """Reject the names of a lock or election that would silently name another one."""
    if name is None:
        raise TypeError("the name of a lock or election must be a str, not None")
    if isinstance(name, bytes | bytearray | memoryview):
        raise TypeError(f"the name of a lock or election must be a str, not {name!r}; decode it")
