"""Developer tools. The tests may import them, but they never import the tests."""

from pathlib import Path

# The manuals of earlier releases run benchmarks as `python -m scripts.failover`, without `bench`.
__path__.append(str(Path(__file__).with_name("bench")))
