"""Tests `pyetcd apply` on virtual machines; see tests/faults.md."""
