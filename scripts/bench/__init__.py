"""Benchmarks; see docs/reference/performance.md."""
