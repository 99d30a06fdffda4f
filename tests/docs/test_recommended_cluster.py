"""The manual's ways to connect work on the cluster that `pyetcd init` generates."""

import re
from contextlib import closing

import pytest

from scripts.harness.init_cluster import InitCluster
from scripts.harness.page import Reader, blocks, manual_page


def first_block(page: str, heading: str) -> str:
    return blocks(manual_page(page).partition(f"# {heading}\n")[2])[0].text


@pytest.mark.slow
@pytest.mark.timeout(120)
def test_certificate_identifies_the_user_unless_the_client_has_a_password(
    init_cluster: InitCluster,
) -> None:
    monitor = init_cluster.deployment.add_client("monitor")
    users = first_block("users.md", "Create users and grant permissions")
    connect = first_block("python-client.md", "Pass certificates and a password in code")
    connect = connect.replace(
        "client = ", 'members = open("pyetcdctl.endpoints").read().strip().split(",")\nclient = '
    ).replace(
        "tls_context()",
        'tls_context(ca_file="ca.pem", cert_file="client.pem", key_file="client-key.pem")',
    )
    # On a busy machine, checking the password can take longer than the page's timeout.
    connect = re.sub(r"timeout_seconds=\d+", "timeout_seconds=30", connect)
    with closing(Reader(init_cluster.hosts, monitor.folder)) as reader:
        reader.read(
            f"""```sh
export PYETCDCTL_DIR={init_cluster.admin.folder}
{users}pyetcdctl user add ann:secret
pyetcdctl user grant-role ann root
```
```python
{connect}client.put("app/color", "red")
```
```sh
export PYETCDCTL_DIR=.
pyetcdctl get app/color
pyetcdctl put app/color blue || true
```
```text
red
Error: etcdserver: permission denied
```
```python
import os, pyetcd.client
os.environ["PYETCDCTL_DIR"] = "{init_cluster.admin.folder}"
{first_block("python-client.md", "Connect to a secure cluster")}
print(pyetcd.client.Client.from_environment().get_value("app/color"))
```
```text
b'hello'
b'red'
```
""",
            alone=True,
        )
