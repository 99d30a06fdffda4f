"""The pages on users, TLS, auditing, monitoring and the web UI are true."""

import json
import re
import shutil
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import urlopen

import pytest

from scripts.harness.init_cluster import InitCluster
from scripts.harness.page import Reader, blocks, manual_page
from scripts.harness.processes import free_port, wait_for
from tests.docs.administrator import HEALTHY
from tests.docs.manual import ROOT, sections
from tests.support.other_servers import listening

pytestmark = pytest.mark.timeout(240)

# The members run on this machine and at other ports, and read their folders without `apply`.
STAND_INS = """```sh
export XDG_CONFIG_HOME=$PWD/../../config
pyetcd() {
    [ $1 != apply ] || return 0
    [ "${4:-}" != --prefix ] || {
        pyetcdctl user add $3 --no-password; pyetcdctl role add $3; pyetcdctl user grant-role $3 $3
        pyetcdctl role grant-permission $3 readwrite $5 --prefix
    }
    command pyetcd "$@"
    for folder in ../clients/*; do cp pyetcdctl.endpoints $folder; done
}
ssh() { eval "$(sed "s,^sudo ,,; s,/var,../../node${1##*.}/var," <<<"$2")"; }
```
"""


def scrape(configuration: str, cluster: InitCluster, directory: Path) -> None:
    """Run Prometheus until it has scraped every member."""
    for number, url in enumerate(cluster.endpoints, 1):
        configuration = configuration.replace(f"10.0.0.{number}:2379", url.partition("//")[2])
    folder = cluster.deployment.folder / "clients" / "prometheus"
    configuration = configuration.replace("/etc/prometheus/pyetcd", str(folder))
    path, port = cluster.admin.folder / "prometheus.yml", free_port()
    path.write_text(f"{configuration}global: {{scrape_interval: 2s}}\n")

    def are_all_up() -> bool:
        try:
            with urlopen(f"http://127.0.0.1:{port}/api/v1/query?query=up") as response:
                found = [sample["value"][1] for sample in json.load(response)["data"]["result"]]
        except HTTPError as error:  # It is still starting.
            error.close()
            return False
        return found == ["1"] * len(cluster.members)

    flags = f"--config.file={path}", f"--web.listen-address=127.0.0.1:{port}"
    with listening(port, "prometheus", *flags, "--storage.tsdb.path=data", directory=directory):
        wait_for(are_all_up, 60, "a successful scrape of every member")


@pytest.mark.slow
@pytest.mark.skipif(not all(map(shutil.which, ("jq", "prometheus"))), reason="needs jq, prometheus")
def test_pages_work_on_the_recommended_cluster(
    init_reader: Reader, init_cluster: InitCluster, tmp_path: Path
) -> None:
    users, ui, monitoring = map(manual_page, ("users.md", "ui.md", "monitoring.md"))
    reader, (first, _, last) = init_reader, init_cluster.members
    reader.read(STAND_INS + users)
    reader.read('```sh\npyetcdctl --user "root:$(cat root-password)" user list\n```\n')
    reader.read(sections("security.md")["Audit log"])
    ui = ui.replace("```sh\npyetcdctl ui\n", "```sh\n# terminal ui\npyetcdctl ui --no-browser\n")
    reader.read(ui.replace("```output\n", "```output\n# terminal ui\n"))

    metrics = f"http://127.0.0.1:{free_port()}"
    monitoring = re.sub(r"http://[\d.]+:2381", metrics, monitoring)
    monitoring = monitoring.replace("https://10.0.0.1:2379", first.client_url)
    healthy, degraded, probes, metrics_port, load = re.split(
        "If something is wrong,|### Check the health from|The client port rejects|## Diagnose slow",
        monitoring,
    )
    reader.read(healthy.replace("\npyetcdctl health\n", f"\n{HEALTHY}\n") + probes)
    [configuration] = (block.text for block in blocks(probes) if block.language == "yaml")
    scrape(configuration, init_cluster, tmp_path)
    # These must outnumber the user's two earlier requests, which may be less than a minute old, and
    # on a single member, because `top` shows the prefix of the member that a client uses most.
    url = first.client_url.replace("localhost", "node1.pyetcd.test")
    read = f"PYETCDCTL_DIR=../clients/app pyetcdctl --endpoints={url} get app/color\n"
    reader.read(f"```sh\n{read * 3}```\n{load}")
    # What `apply` would do
    first.kill()
    first.environment["ETCD_LISTEN_METRICS_URLS"] = metrics
    first.start()
    first.wait_serving()
    reader.read(metrics_port)
    last.kill()
    down = "until pyetcdctl health >report; grep -q '^WARNING: 2 of 3' report; do sleep 1; done"
    reader.read(f"```sh\n{down}; cat report\n```\n{degraded}")


def test_runbook_covers_every_alert() -> None:
    alerts = re.findall(r"- alert: (\w+)", (ROOT / "pyetcd/monitoring/alerts.yaml").read_text())
    rows = re.findall(r"^\| (`.*?) \|", manual_page("monitoring.md"), re.MULTILINE)
    assert len(alerts) > 20
    assert {alert for alert in alerts if f"`{alert}`" not in "".join(rows)} == set()


@pytest.mark.slow
def test_certificates_are_listed_renewed_and_revoked(
    reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This has no machines; `test_maintenance.py` runs `apply`."""
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    page = manual_page("tls.md")
    reader.read("""```sh
pyetcd init node1=10.0.0.1 node2=10.0.0.2 node3=10.0.0.3
cd cluster/admin
pyetcd init client app
```
""")
    reader.read(page.replace("\npyetcd apply", "\n: pyetcd apply"))
