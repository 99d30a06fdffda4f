"""What a majority is. `raft.membership` has the same rule, but the client must not import it."""


def majority_of(voters: int) -> int:
    """Return the size of the smallest majority."""
    return voters // 2 + 1


def is_majority(count: int, voters: int) -> bool:
    return count >= majority_of(voters)
