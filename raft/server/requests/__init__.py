"""The proposals of a `Server` that wait for their results."""
