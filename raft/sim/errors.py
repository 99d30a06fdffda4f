"""The ways in which a simulation can fail.

Any other exception counts as a crash in the code under test.
"""


class Unsafe(AssertionError):
    """A safety property was violated: the cluster lost data, or two servers disagree."""


class Stuck(AssertionError):
    """The cluster did not recover after all faults were cleared."""
