"""The pages that several test modules read."""

from pathlib import Path

ROOT = Path(__file__).parents[2]
README = (ROOT / "README.md").read_text()
CLUSTER, _, PROXIES = (ROOT / "docs" / "operations.md").read_text().partition("\n## Proxies")
