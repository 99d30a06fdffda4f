"""`pyetcdctl ui` in a browser, on the cluster that the manual recommends."""

import re
from functools import partial

import pytest

from pyetcd.client import Client
from scripts.harness.ui_command import running_ui
from tests.ui.actions import log_in

pytestmark = pytest.mark.slow


def open_view(page, name):
    page.get_by_role("navigation").get_by_role("link", name=name).click()


def buttons(page):
    return {button.inner_text() for button in page.get_by_role("main").get_by_role("button").all()}


def test_certificate_user_is_offered_only_what_it_may_do_and_survives_a_member(init_cluster, page):
    folder = init_cluster.deployment.add_client("auditor").folder
    connect = partial(Client, tls=init_cluster.admin.tls, timeout_seconds=30)
    with (
        connect(init_cluster.endpoints) as root,
        running_ui(enter=init_cluster.hosts.enter, PYETCDCTL_DIR=str(folder)) as url,
    ):
        page.goto(f"{url}#/keys")
        header = page.get_by_role("banner")
        header.get_by_text("no user auditor").wait_for()
        root.role_add("r")
        root.role_grant_permission("r", "read", "app/", prefix=True)
        root.role_grant_permission("r", "readwrite", "app/own/", prefix=True)
        root.user_add("auditor", "unused")
        root.user_grant_role("auditor", "r")
        root.put("app/color", "crimson")
        lease = root.lease_grant(600)
        root.put(f"billing/{lease:x}", "", lease=lease)

        page.goto(f"{url}#/keys/app/color")
        header.get_by_text("auditor", exact=True).wait_for()
        statuses = set()
        page.on("response", lambda response: statuses.add(response.status))
        page.locator("pre").get_by_text("crimson").wait_for()
        assert re.search(r"node1\.pyetcd\.test.*\ncluster [0-9a-f]+\n", header.inner_text())
        assert not {"Edit", "Delete"} & buttons(page)
        assert not page.get_by_role("button", name="Copy link").count()
        assert not page.get_by_role("link", name="Load").count()
        page.get_by_role("treeitem", name="app").click()
        page.get_by_role("button", name="Export", exact=True).wait_for()
        assert "Delete" not in buttons(page)
        assert not page.get_by_text("Revert to an earlier time").is_visible()

        open_view(page, "Locks")
        page.get_by_text("Others may be active").wait_for()
        assert "no active locks" not in page.get_by_role("main").inner_text()
        open_view(page, "Users")
        page.get_by_text("You can only see your own user").wait_for()
        open_view(page, "Cluster")
        page.locator("article .good", has_text="healthy").nth(2).wait_for()
        page.get_by_text("Only users with the root role can see this").nth(1).wait_for()
        assert not {"Add member", "Remove"} & buttons(page)
        # Denials would fill the audit log.
        assert 403 not in statuses
        open_view(page, "Leases")
        page.get_by_text("You cannot list the leases").wait_for()

        with page.expect_request("**/v3/watch") as watching:
            open_view(page, "Watch")
        page.get_by_text("Waiting for changes").wait_for()
        assert page.get_by_label("Keys that begin with").input_value() == "app/"
        watched = bytes.fromhex(watching.value.url.split("/")[5]).decode()
        next(member for member in init_cluster.members if member.name in watched).kill()
        with connect(init_cluster.leader().client_url) as survivor:
            survivor.put("app/after", "the kill")
        page.get_by_text("the kill").wait_for()

        header.get_by_role("button", name="Switch user").click()
        log_in(page, "root", init_cluster.deployment.root_password)
        header.get_by_role("link", name="Load").wait_for()
        for width in (760, 1010, 1110):
            page.set_viewport_size({"width": width, "height": 700})
            assert page.get_by_role("navigation").evaluate(
                "nav => nav.scrollWidth <= nav.clientWidth"
            )
        open_view(page, "Cluster")
        page.get_by_text("read the log of").get_by_text("and start it").wait_for()
        page.get_by_role("button", name="Make leader").wait_for()
        assert not {"Add member", "Change URLs", "Remove"} & buttons(page)
        open_view(page, "Locks")
        page.get_by_role("button", name="Release billing").click()
        page.get_by_role("dialog").get_by_role("button", name="Release").click()
        page.get_by_text("There are no active locks").wait_for()

        # The certificate's user does not take over.
        header.get_by_role("button", name="Log out").click()
        log_in(page, "auditor", "unused")
        page.get_by_text("Others may be active").wait_for()
    page.get_by_text("pyetcdctl ui is not running any more").wait_for()
