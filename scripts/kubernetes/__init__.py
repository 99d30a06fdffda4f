"""Tests with a Kubernetes control plane; see tests/faults.md."""
