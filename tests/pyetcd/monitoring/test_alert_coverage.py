"""Every check of the health report has an alert, or a stated reason why it has none."""

import ast
import re
from pathlib import Path

import yaml

ROOT = Path(__file__).parents[3]
# In the checkout, because a wheel has no documents
PACKAGE = ROOT / "pyetcd" / "monitoring"
DOCS = ROOT / "docs"


def alerts() -> dict[str, str]:
    groups = yaml.safe_load((PACKAGE / "alerts.yaml").read_text())["groups"]
    return {rule["alert"]: rule["expr"] for group in groups for rule in group["rules"]}


def quoted(text: str) -> set[str]:
    return set(re.findall(r"`(\w+)`", text))


def test_every_check_has_an_alert_or_a_reason() -> None:
    checks = {
        ast.literal_eval(node.args[1])
        for path in PACKAGE.rglob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Call) and getattr(node.func, "id", "") == "Issue"
    }
    # Only `pyetcdctl` reports this one.
    checks.add("different_clusters")
    table = (PACKAGE / "health.md").read_text().partition("| Alerts |")[2]
    rows = re.findall(r"(?m)^\| (.+) \| .+ \| (.+) \|$", table)
    assert {check for listed, _ in rows for check in quoted(listed)} == checks
    known = alerts().keys()
    for listed, cell in rows:
        assert cell.startswith("None, because ") or set() < quoted(cell) <= known, listed


def test_every_alert_uses_metrics_that_exist() -> None:
    metrics = quoted((DOCS / "reference/metrics.md").read_text())
    for expression in alerts().values():
        assert set(re.findall(r"pyetcd_\w+", expression)) <= metrics
