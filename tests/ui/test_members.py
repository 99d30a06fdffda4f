"""Members, leases and alarms in a browser."""

from itertools import pairwise

import pytest

from pyetcd.testing import Cluster
from pyetcd.testing.gateway import call

pytestmark = pytest.mark.slow


def test_learner_is_added_with_advice_and_can_be_removed(etcd_factory, page, peer_url):
    page.goto(f"{etcd_factory().url}/ui/")
    page.get_by_role("button", name="Add member").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Peer URLs").fill(peer_url.removeprefix("http://"))
    dialog.get_by_role("button", name="Add").click()
    dialog.get_by_text("Invalid peer URLs").wait_for()
    dialog.get_by_label("Peer URLs").fill(peer_url)
    dialog.get_by_role("button", name="Add").click()
    page.get_by_text("How to start it").click()
    page.get_by_text(f"-listen-peer-urls={peer_url}").wait_for()
    page.get_by_role("heading", name="new member", exact=True).wait_for()
    drawn = page.locator("svg .member", has_text="new member")
    name, circle = (drawn.locator(part).bounding_box() for part in (".name", ".body"))
    assert name["width"] < circle["width"]

    page.get_by_role("button", name="Promote").click()
    dialog.get_by_role("button", name="Promote").click()
    dialog.get_by_text("The learner does not have all data yet").wait_for()
    dialog.get_by_role("button", name="Cancel").click()

    page.get_by_role("button", name="Remove: new member").click()
    dialog.get_by_role("button", name="Remove").click()
    page.get_by_role("heading", name="new member", exact=True).wait_for(state="detached")


@pytest.mark.extended
def test_start_command_has_certificates_for_https_and_fits_a_phone_screen(
    etcd_factory, page, peer_url
):
    url = etcd_factory().url
    call(url, "cluster/member/add", peerURLs=[peer_url.replace("http", "https")], isLearner=True)
    page.set_viewport_size({"width": 390, "height": 700})
    page.goto(f"{url}/ui/")
    page.get_by_text("How to start it").click()
    command = page.locator("details[open] pre").inner_text()
    assert "--peer-cert-file=" in command
    assert "--listen-client-urls=http://" in command
    assert "--cert-file" not in command
    assert page.evaluate("document.documentElement.scrollWidth") == 390
    levels = page.evaluate(
        "[...document.querySelectorAll('h1, h2, h3')].map(heading => +heading.tagName[1])"
    )
    assert all(after <= before + 1 for before, after in pairwise(levels))


def test_load_of_all_members_is_aggregated_and_sortable(page):
    with Cluster(3) as cluster:
        for member in cluster.members:
            member.client.put("/small/<b>/key", "")
        cluster.members[0].client.put("/large/key", "x" * 5000)
        call(cluster.members[0].url, "kv/range", key="AA==", range_end="AA==")
        page.goto(f"{cluster.members[0].url}/ui/#/load")
        table = page.get_by_role("table", name="Key prefixes")
        first = table.locator("tbody tr").first
        first.get_by_text("/small/<b>/").wait_for()
        assert first.locator("td").first.inner_text() == "3"
        table.get_by_role("button", name="Received").click()
        first.get_by_text("/large/").wait_for()
        table.get_by_text("(all keys)").wait_for()


def test_revoked_lease_disappears_with_its_keys(etcd, page):
    lease = call(etcd.url, "lease/grant", TTL=90)["ID"]
    call(etcd.url, "kv/put", key="am9i", lease=lease)
    page.goto(f"{etcd.url}/ui/#/leases")
    page.get_by_text("job").wait_for()
    page.get_by_text("1 min").wait_for()
    page.get_by_role("button", name="Revoke").click()
    page.get_by_role("dialog").get_by_role("button", name="Revoke").click()
    page.get_by_text("There are no leases").wait_for()
    assert etcd.client.get("job") is None


def test_alarm_is_shown_until_it_is_disarmed(etcd, page):
    call(etcd.url, "maintenance/alarm", action="ACTIVATE", alarm="CORRUPT")
    page.goto(f"{etcd.url}/ui/")
    page.get_by_text("The data may be damaged").wait_for()
    page.get_by_role("button", name="Clear alarm").click()
    page.get_by_role("dialog").get_by_role("button", name="Clear alarm").click()
    page.get_by_text("The data may be damaged").wait_for(state="detached")
    assert "alarms" not in call(etcd.url, "maintenance/alarm")


def test_unresponsive_member_is_marked_and_removing_another_needs_confirmation(etcd_cluster, page):
    *running, killed = etcd_cluster.members
    killed.kill()
    # An address of an earlier release
    page.goto(f"{running[0].url}/ui/#/members")
    card = page.get_by_role("article").filter(has_text=killed.name)
    card.get_by_text("no response").wait_for()
    page.get_by_role("button", name=f"Remove: {running[0].name}").click()
    dialog = page.get_by_role("dialog")
    dialog.get_by_text(f"The member that is not responding is {killed.name}").wait_for()
    dialog.get_by_label(f"Type {running[0].name}").fill(killed.name)
    dialog.get_by_role("button", name="Remove").click()
    dialog.get_by_text(f"Type {running[0].name}, or cancel").wait_for()
    dialog.get_by_role("button", name="Cancel").click()
    page.get_by_role("button", name=f"Remove: {killed.name}").click()
    dialog.get_by_role("button", name="Remove").click()
    card.wait_for(state="detached")


def test_any_member_can_be_made_the_leader(etcd_cluster, page):
    follower = etcd_cluster.followers[0]
    page.goto(f"{follower.url}/ui/")
    page.get_by_role("button", name=f"Make leader: {follower.name}").click()
    page.get_by_role("dialog").get_by_role("button", name="Make leader").click()
    card = page.get_by_role("article").filter(has_text=follower.name)
    card.get_by_text("leader", exact=True).wait_for()
    assert etcd_cluster.leader is follower
