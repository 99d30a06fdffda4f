"""Fault tests on real processes; see tests/faults.md."""
