"""What foreign pages can do in the browser of somebody who can reach a member."""

import pytest

pytestmark = pytest.mark.slow

# Needs no permission of the server, as a form does not.
WRITE = """url => fetch(url, {method: "POST", mode: "no-cors", body: '{"key": "Zm9v"}'})
    .then(response => response.status)"""
# Tries to look like another program.
READ = """url => fetch(url, {headers: {"Accept-Language": "", "User-Agent": "curl"}})
    .then(response => response.status)"""


def test_page_of_another_origin_cannot_write(etcd, etcd_factory, page):
    page.goto(f"{etcd_factory().url}/version")
    page.evaluate(WRITE, f"{etcd.url}/v3/kv/put")
    assert etcd.client.get("foo") is None


def test_page_cannot_read_or_write_after_dns_rebinding(etcd, page):
    own = etcd.url.replace("127.0.0.1", "evil.example")
    page.goto(f"{own}/version")
    assert page.evaluate(WRITE, f"{own}/v3/kv/put") == 403
    assert page.evaluate(READ, f"{own}/v2/admin/snapshot") == 403
    page.goto(f"{etcd.url}/version")
    assert page.evaluate(WRITE, f"{etcd.url}/v3/kv/put") == 200
    assert etcd.client.get("foo") is not None
