"""A long run that looks for leaks; see tests/faults.md."""
