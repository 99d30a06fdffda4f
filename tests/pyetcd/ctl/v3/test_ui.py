"""`pyetcdctl ui` as a command. tests/pyetcd/ctl/test_local_ui.py covers its server."""

import stat
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from pyetcd.ctl.local_ui.browser import has_browser
from pyetcd.ctl.main import run
from scripts.harness.processes import request, wait_for
from scripts.harness.ui_command import running_ui
from tests.pyetcd.proxy.proxies import refused_url


@pytest.mark.slow
def test_browser_gets_the_secret_through_a_private_file(etcd, tmp_path):
    browser, arguments = tmp_path / "browser", tmp_path / "arguments"
    browser.write_text(f'#!/bin/sh\necho "$@" > {arguments}\n')
    browser.chmod(0o700)
    with running_ui(f"--endpoints={etcd.url}", BROWSER=str(browser)) as url:
        given = wait_for(lambda: arguments.exists() and arguments.read_text(), 30, "the browser")
        assert urlsplit(url).path.split("/")[1] not in given
        page = Path(given.strip().removeprefix("file://"))
        assert url in page.read_text()
        assert stat.S_IMODE(page.parent.stat().st_mode) == 0o700
        assert urlsplit(url).hostname == "127.0.0.1"
        assert request(url).status == 200
    assert not page.exists()


@pytest.mark.slow
def test_command_explains_why_it_cannot_start(etcd_factory, tmp_path, capsys):
    etcd = etcd_factory("--bcrypt-cost=4")
    etcd.enable_auth("secret")
    for endpoint, flags, advice in (
        (etcd_factory("--ui=off").url, [], "runs without --ui=off"),
        (refused_url(), [], "connection refused"),
        (f"{etcd.url}/ui/", [], "the endpoint has the path /ui"),
        (f"unix://{tmp_path}/socket", [], "pass an http or https endpoint"),
        (etcd.url, ["--user=root:wrong"], "invalid user ID or password"),
        (etcd.url, [f"--port={etcd.port}"], "choose another --port"),
        (etcd.url, ["--port=65536"], "expected a number from 0 to 65535"),
    ):
        assert run(["ui", "--no-browser", f"--endpoints={endpoint}", *flags]) != 0
        output = capsys.readouterr()
        assert (output.out, advice in output.err) == ("", True), output.err


@pytest.mark.parametrize("sudo_user", ["", "ann"])
def test_browser_is_not_started_under_sudo(monkeypatch, sudo_user):
    monkeypatch.setenv("DISPLAY", ":0")
    monkeypatch.setenv("SUDO_USER", sudo_user)
    assert has_browser() == (not sudo_user)
