"""The reverse proxy of docs/other-setups/proxies.md, in front of a member from `pyetcd init`."""

import json
from urllib.error import HTTPError
from urllib.request import Request, urlopen

import pytest

from pyetcd.client import tls_context
from pyetcd.testing.certificates import Authority
from scripts.harness import hosts
from scripts.harness.init_cluster import InitCluster
from scripts.harness.processes import free_port
from tests.support.other_servers import needs_nginx, nginx_server, running_nginx


@pytest.mark.slow
@needs_nginx
def test_visitors_behind_the_reverse_proxy_log_in_with_passwords(tmp_path):
    if reason := hosts.why_not():
        pytest.skip(reason)
    port, authority = free_port(), Authority(tmp_path)
    cert, key = authority.issue("nginx")
    origin, tls = f"https://127.0.0.1:{port}", tls_context(ca_file=authority.path)

    def post(path, fields, **headers):
        request = Request(origin + path, json.dumps(fields).encode(), {"Origin": origin, **headers})
        try:
            response = urlopen(request, timeout=20, context=tls)
        except HTTPError as error:
            response = error
        with response:
            return json.load(response)

    with InitCluster(tmp_path, size=1) as cluster:
        replacements = {
            "443": f"127.0.0.1:{port}",
            "https://node1.example.com:2379": cluster.endpoints[0],
            "/etc/nginx/pyetcd": cluster.deployment.add_proxy("web").folder,
            "/etc/nginx/ui.pem": cert,
            "/etc/nginx/ui-key.pem": key,
        }
        with running_nginx(
            nginx_server("Serve the web UI behind nginx", replacements), port, tmp_path
        ):
            assert post("/ui/caller", {})["message"] == "etcdserver: user name is empty"
            login = {"name": "root", "password": cluster.deployment.root_password}
            token = post("/v3/auth/authenticate", login)["token"]
            assert post("/ui/caller", {}, Authorization=token)["user"] == "root"
            with urlopen(f"{origin}/ui/live", timeout=20, context=tls) as events:
                assert events.readline().startswith(b"retry")
