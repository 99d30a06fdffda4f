"""The reference pages list what the code has."""

import re
import time
from pathlib import Path

import pytest

from pyetcd.http.budget import ConnectionBudget
from pyetcd.protocol import v3_errors as errors
from pyetcd.protocol.v2_errors import BY_CODE
from pyetcd.server.memory.budget import StateBudget
from pyetcd.v3.services.cluster import _REFUSALS
from scripts.harness.page import Reader, manual_page
from tests.docs.manual import ROOT

API = manual_page("v2-api.md")
ERRORS = manual_page("errors.md")
LIMITS = manual_page("limits.md")
METRICS = manual_page("metrics.md")
MONITORING = manual_page("monitoring.md")
RECOVERY = manual_page("recovery.md")
METRIC = re.compile(r"\b((?:(?:py)?etcd|grpc_server|os|process|promhttp)_\w*[a-z])\b")
# Saves the metrics of the member that configuration.md starts, and those of a proxy.
SCRAPE = """
```sh
# In terminal proxy:
pyetcd grpc-proxy start --endpoints=127.0.0.1:7379
```
```sh
curl --fail --retry 30 --retry-delay 1 --retry-all-errors -o proxy 127.0.0.1:23790/metrics
curl --fail --retry 30 --retry-delay 1 -o member 127.0.0.1:7379/metrics
```
"""

pytestmark = pytest.mark.timeout(240)


@pytest.mark.slow
def test_examples_of_the_configuration_page_work_and_expose_the_documented_metrics(
    reader: Reader, tmp_path: Path
) -> None:
    reader.read(manual_page("configuration.md"))
    reader.read(SCRAPE)
    member, proxy = (
        set(re.findall(r"^# TYPE (\w+)", (tmp_path / name).read_text(), re.MULTILINE))
        for name in ("member", "proxy")
    )
    rows = re.findall(r"^\| `.*", METRICS, re.MULTILINE)
    unconditional = {name for row in rows if "Requires" not in row for name in METRIC.findall(row)}
    assert member | proxy == unconditional
    of_proxies = {name for name in unconditional if name.startswith("etcd_proxy_")}
    assert proxy - member == of_proxies


@pytest.mark.slow
def test_metrics_page_has_every_metric_that_the_sources_or_the_manual_name() -> None:
    """This also finds a metric that needs a flag which the page's generator does not set."""
    sources = [path.read_text() for path in (ROOT / "pyetcd").rglob("*.py")]
    exporting = "".join(text for text in sources if "monitoring.metric import" in text)
    named = set(re.findall(rf'"{METRIC.pattern}"', exporting))
    assert len(named) > 100
    named |= set(re.findall(rf"`{METRIC.pattern}`", MONITORING))
    assert named - set(METRIC.findall(METRICS)) == set()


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
    files.append(ROOT / "deploy" / "pyetcd.service")
    source = "\n".join(path.read_text() for path in files)
    # Join the texts that are split over several lines.
    source = re.sub(r'"\n\s*f?"', "", source).replace("\\'", "'")
    # tests/cluster/test_outage_logs.py compares that section with real logs.
    # Most TLS errors come from OpenSSL.
    elsewhere = ("The log during an outage", "TLS errors")
    tables = "".join(part for part in ERRORS.split("\n## ") if not part.startswith(elsewhere))
    tables += RECOVERY + LIMITS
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
