"""The reference pages list what the code has."""

import re
import time
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from pyetcd.errors import BY_CODE
from pyetcd.http.budget import ConnectionBudget
from pyetcd.server.memory.budget import StateBudget
from pyetcd.v3 import errors
from pyetcd.v3.services.cluster import _REFUSALS
from scripts.harness.page import Reader
from tests.docs.manual import CLUSTER, PROXIES, ROOT

API = (ROOT / "docs" / "v2-api.md").read_text()
ERRORS = (ROOT / "docs" / "errors.md").read_text()
LIMITS = (ROOT / "docs" / "limits.md").read_text()
MONITORING = (ROOT / "docs" / "monitoring.md").read_text()
RECOVERY = (ROOT / "docs" / "recovery.md").read_text()

pytestmark = pytest.mark.timeout(240)


@pytest.mark.slow
def test_proxy_and_members_expose_the_documented_metrics(reader: Reader, tmp_path: Path) -> None:
    reader.read(CLUSTER, alone=True)
    reader.read(PROXIES, alone=True)
    urls = "http://127.0.0.1:2379/metrics http://127.0.0.6:2379/metrics"
    reader.read(f"```sh\ncurl -s {urls} > metrics\n```\n")
    shown = {
        name
        for family in text_string_to_metric_families((tmp_path / "metrics").read_text())
        for name in [family.name, *(sample.name for sample in family.samples)]
    }
    named = set(re.findall(r"\b(?:pyetcd|etcd|process)_[a-z_]+[a-z]\b", MONITORING))
    assert len(named) >= 3
    # These require --backup-dir or a CRL.
    assert named - shown <= {
        "pyetcd_backup_paused",
        "pyetcd_backup_restore_ambiguous",
        "pyetcd_backup_shortened_to_timestamp_seconds",
        "pyetcd_crl_file_unusable",
        "pyetcd_crl_revoked_certificates",
    }


@pytest.mark.slow
def test_api_page_lists_all_errors_that_the_server_raises() -> None:
    rows = re.findall(r"^\| (\d+) \| (\d+) \| `(\w+)` \| ([^|]+) \|", API, re.MULTILINE)
    listed = {int(code): (int(status), name, message) for code, status, name, message in rows}
    source = "\n".join(path.read_text() for path in (ROOT / "pyetcd").rglob("*.py"))
    assert listed == {
        code: (error.status, error.__name__, error.message)
        for code, error in BY_CODE.items()
        if re.search(rf"\b{error.__name__}\(", source.replace(f"class {error.__name__}(", ""))
    }


@pytest.mark.slow
def test_messages_quoted_in_tables_exist() -> None:
    files = [*(ROOT / "pyetcd").rglob("*.py"), *(ROOT / "raft").rglob("*.py")]
    source = "\n".join(path.read_text() for path in files)
    # Join the texts that are split over several lines.
    source = re.sub(r'"\n\s*f?"', "", source).replace("\\'", "'")
    # tests/cluster/test_outage_logs.py compares that section with real logs.
    before, _, after = ERRORS.partition("\n## The log during an outage")
    tables = before + after.partition("\n## ")[2] + RECOVERY + LIMITS
    first_cells = re.findall(r"^\| (`[^|]+`) \|", tables, re.MULTILINE)
    messages = [message for cell in first_cells for message in re.findall(r"`([^`]+)`", cell)]
    assert len(messages) > 80
    # This one comes from the operating system.
    messages.remove("listen tcp …: bind: address already in use")
    for message in messages:
        parts = re.split(r"…|\b[NM]\b", message)
        # A pattern that starts with `.*` would take seconds.
        assert re.search(".*".join(map(re.escape, filter(None, parts))), source), message


def test_limits_page_has_a_remedy_for_each_cause_of_a_refusal() -> None:
    causes = {*StateBudget(0, [], time.monotonic).refused_writes, *ConnectionBudget().refusals}
    assert set(re.findall(r"^\| `[^|]+` \| `(\w+)` \|", LIMITS, re.MULTILINE)) == causes


def test_errors_page_lists_all_v3_api_errors() -> None:
    texts = [value[1] for value in vars(errors).values() if isinstance(value, tuple)]
    texts += [text for _, text in _REFUSALS.values()]
    assert len(texts) > 50
    for text in texts:
        # A message can end with advice, which the page does not repeat.
        start = re.split(r"[;:] (?!.*etcdserver)", text.removeprefix("etcdserver: "))[0]
        assert start in ERRORS, text
