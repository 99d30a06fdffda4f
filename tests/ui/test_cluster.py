"""The view of the cluster, with the buttons of a local one."""

import re
from concurrent.futures import ThreadPoolExecutor, wait

import pytest

from pyetcd.testing.gateway import call
from pyetcd.version import VERSION
from scripts.harness.processes import wait_for

pytestmark = pytest.mark.slow


HIDE = """isHidden => {
    Object.defineProperty(document, "hidden", {value: isHidden, configurable: true});
    document.dispatchEvent(new Event("visibilitychange"));
}"""


WRITE_AGAIN_AND_AGAIN = """() => {
    const request = {method: "POST", body: '{"key": "YQ=="}'};
    const put = () => fetch("/v3/kv/put", request).then(put, () => {});
    put();
}"""


# Events seem to arrive late at first, as on a busy machine, until `delay` is 0.
DELAY = """
    window.delay = 1000;
    const now = performance.now.bind(performance);
    performance.now = () => now() + window.delay;
"""


def test_click_kills_leader_and_shows_election(local_cluster, page):
    page.goto(f"http://127.0.0.1:{local_cluster.ports[0] - 1}/")
    leader = page.locator("article.leader")
    killed = leader.locator("h3").inner_text()
    page.get_by_role("button", name=f"Kill {killed}").click()
    told = page.get_by_text(re.compile("has 2 of 3 votes, so it leads")).inner_text()
    replay = page.get_by_text("Slow-motion replay")
    replay.wait_for()
    winner = told.split()[0]
    assert winner != killed
    leader.get_by_role("heading", name=winner).wait_for()
    page.get_by_role("heading", name="2 of 3 members are up; one more failure").wait_for()
    page.get_by_text(f"{killed} is down or unreachable").wait_for()
    page.get_by_text("It was killed. Click Start on its card").wait_for()
    replay.wait_for(state="hidden")
    page.get_by_role("button", name=f"Start {killed}").click()
    page.locator("article.follower").get_by_role("heading", name=killed).wait_for()

    for name in (killed, winner):
        page.get_by_role("button", name=f"Kill {name}").click()
    page.locator(".links .down").nth(2).wait_for(state="attached")
    figures = page.locator("article.silent dd")
    wait_for(lambda: figures.all_text_contents() == ["–"] * 10, 30, "no stale figures")


@pytest.mark.extended
def test_partitioned_member_does_not_hide_a_new_member(local_cluster, page, peer_url):
    page.goto(f"http://127.0.0.1:{local_cluster.ports[0] - 1}/")
    page.get_by_text("healthy").nth(2).wait_for()
    # Never infra0, to which the page sends its requests
    page.locator("article.follower").last.get_by_role("button", name="Isolate").click()
    page.locator("article", has_text="isolated").wait_for()
    infra0 = f"http://127.0.0.1:{local_cluster.ports[0]}"
    call(infra0, "cluster/member/add", peerURLs=[peer_url], isLearner=True)
    new = page.get_by_role("heading", name="new member")
    new.wait_for()
    # The old list arrives ten times per second.
    stays = "node => new Promise(done => setTimeout(() => done(node.isConnected), 1000))"
    assert new.evaluate(stays)


@pytest.mark.extended
def test_diagram_marks_the_links_that_are_down_or_relayed(etcd_cluster, page):
    first, second, third = (f"{member.member_id:x}" for member in etcd_cluster.members)
    links = [
        {"from": first, "to": second, "relay": third},
        {"from": second, "to": third, "relay": ""},
        {"from": third, "to": second, "relay": ""},
    ]
    verdict = {"status": "warning", "summary": "", "issues": [], "facts": {}, "links": links}
    headers = {"Access-Control-Allow-Origin": "*"}
    page.route("**/health/cluster", lambda route: route.fulfill(json=verdict, headers=headers))
    page.goto(f"{etcd_cluster.leader.url}/ui/")
    assert page.locator(".links .relayed text").text_content() == "relayed →"
    assert (
        page.locator(".links .relayed title").text_content() == "etcd0 to etcd1: relayed by etcd2"
    )
    assert page.locator(".links .down text").text_content() == "down"
    # Earlier releases report no links.
    del verdict["links"]
    page.locator(".links .down").wait_for(state="detached")


def test_warning_that_only_the_followers_have_about_the_leader_is_shown(etcd_cluster, page):
    leader = etcd_cluster.leader
    issue = {"severity": "warning", "check": "no_report", "text": "It is blocked.", "remedy": ""}

    def respond(route):
        is_leader = route.request.url.startswith(f"{leader.url}/")
        verdict = {
            "status": "healthy" if is_leader else "warning",
            "summary": "",
            "failure_tolerance": 1,
            "member": "first" if is_leader else "second",
            "issues": [] if is_leader else [issue | {"member": "first"}],
            "facts": {"From": "the leader" if is_leader else "a follower"},
        }
        route.fulfill(json=verdict, headers={"Access-Control-Allow-Origin": "*"})

    page.route("**/health/cluster", respond)
    page.goto(f"{leader.url}/ui/")
    card = page.locator(".verdict.warning", has_text="the leader")
    card.get_by_text("It is blocked.").wait_for()


@pytest.mark.extended
def test_health_speed_and_election_steps_fit_a_laptop_screen(etcd_cluster, page):
    page.set_viewport_size({"width": 1366, "height": 720})
    page.goto(f"{etcd_cluster.leader.url}/ui/")

    def assert_visible(element):
        # None if the element has just been redrawn
        place = wait_for(element.bounding_box, 20, "a visible element")
        assert place["y"] + place["height"] < 720

    page.get_by_text("healthy").nth(2).wait_for()
    assert page.get_by_text(VERSION, exact=True).count() == 3
    for text in ("healthy", "Write latency", "None since the members started"):
        assert_visible(page.get_by_text(text).last)
    assert not page.get_by_text("Election").is_visible()
    etcd_cluster.leader.kill()
    page.get_by_text(re.compile("has 2 of 3 votes, so it leads")).wait_for()
    # With two candidates, there are more steps.
    assert_visible(page.locator(".story li").nth(4))


@pytest.mark.extended
def test_page_follows_all_members_again_after_it_was_hidden(etcd_cluster, page):
    page.goto(f"{etcd_cluster.members[0].url}/ui/")
    third_healthy = page.get_by_text("healthy").nth(2)
    third_healthy.wait_for()
    page.evaluate(HIDE, True)
    page.get_by_text("silent for").nth(2).wait_for()
    page.evaluate(HIDE, False)
    third_healthy.wait_for()


def test_page_survives_the_loss_of_its_member(etcd_cluster, page):
    page.goto(f"{etcd_cluster.leader.url}/ui/")
    page.get_by_text("healthy").nth(2).wait_for()
    etcd_cluster.leader.kill()
    page.get_by_text(re.compile("has 2 of 3 votes, so it leads")).wait_for()
    etcd_cluster.leader.client.put("found", "")
    page.get_by_role("link", name="Keys").click()
    page.get_by_text("found").wait_for()


def test_write_rejected_by_a_partitioned_member_fails_over(etcd_cluster, page):
    cut_off, other, _ = etcd_cluster.members
    refusal = {"message": "etcdserver: member 1 has no connection to a majority"}
    page.route(f"{cut_off.url}/v3/**", lambda route: route.fulfill(status=503, json=refusal))
    page.goto(f"{cut_off.url}/ui/#/users")
    page.get_by_role("button", name="Add role").click()
    page.get_by_label("Name").fill("dev")
    page.get_by_label("Key", exact=True).fill("/app/")
    page.get_by_role("dialog").get_by_role("button", name="Add").click()
    page.get_by_text("read keys that begin with").wait_for()
    assert call(other.url, "auth/role/list")["roles"] == ["dev"]


@pytest.mark.extended
def test_votes_are_counted_after_late_events(etcd_cluster, page):
    page.add_init_script(DELAY)
    page.goto(f"{etcd_cluster.leader.url}/ui/")
    page.get_by_text("healthy").nth(2).wait_for()
    page.evaluate("window.delay = 0")
    etcd_cluster.leader.kill()
    page.get_by_text(re.compile("has 2 of 3 votes, so it leads")).wait_for()


def test_page_explains_why_nothing_works_without_quorum(etcd_cluster, page):
    # The leader would have the change in its log, so that it could still happen.
    last = next(other for other in etcd_cluster.members if other is not etcd_cluster.wait_leader())
    killed = [member for member in etcd_cluster.members if member is not last]
    last.client.put("color", "red")
    page.goto(f"{last.url}/ui/#/keys/color")
    page.get_by_role("button", name="Edit").click()
    # A busy machine can cause an election, and so can killing the leader first.
    if etcd_cluster.wait_leader() is last:
        last.transfer_leadership(killed[0])
    leader = etcd_cluster.wait_leader()
    for member in sorted(killed, key=lambda victim: victim is leader):
        member.kill()
    page.get_by_role("button", name="Save").click()
    page.locator("[aria-busy=true]").wait_for()
    page.get_by_text("it has refused the request").wait_for()
    page.get_by_role("link", name="Users").click()
    page.get_by_text("The cluster has no quorum").wait_for()
    page.get_by_role("link", name="Cluster").click()
    page.get_by_role("heading", name="1 of 3 members is up; writes have stopped").wait_for()
    page.get_by_text("Start the missing members").wait_for()


@pytest.mark.extended
def test_pending_write_count_stays_inside_the_diagram(etcd_cluster, page):
    *killed, lowest = etcd_cluster.members
    page.goto(f"{lowest.url}/ui/")
    page.get_by_text("healthy").nth(2).wait_for()
    for member in killed:
        member.kill()
    # Without pauses, because a member without quorum soon rejects writes within a quarter second.
    page.evaluate(WRITE_AGAIN_AND_AGAIN)
    note = page.get_by_text(re.compile(r"\d waiting")).bounding_box()
    drawing = page.get_by_role("img", name="Members and their messages").bounding_box()
    assert note["y"] + note["height"] <= drawing["y"] + drawing["height"]


@pytest.mark.extended
def test_page_says_what_a_slow_request_waited_for(etcd_cluster, page):
    leader = etcd_cluster.wait_leader()
    page.goto(f"{leader.url}/ui/")
    page.get_by_text("none since the members started").wait_for()
    with ThreadPoolExecutor() as threads:
        followers = etcd_cluster.followers
        for follower in followers:
            follower.pause()
        writing = threads.submit(leader.client.put, "/app/color", "red")
        assert not wait([writing], timeout=0.8).done
        for follower in followers:
            follower.resume()
        writing.result()
    request = page.get_by_role("listitem").filter(has_text="Put /app/color")
    request.get_by_text("waited for").wait_for()


@pytest.mark.extended
def test_leader_history_comes_from_the_member_that_saw_each_leader_first(etcd_cluster, page):
    restarted, other, _ = etcd_cluster.members

    def answer(url):
        change = {"leader": "11", "name": "removed", "term": "5"}
        if restarted.url in url:
            at, reason = "2026-01-01T02:38:46Z", "this member has started"
            return {"leaders": [change | {"at": at, "reason": reason}]}
        if other.url not in url:
            return {}
        at, reason = "2026-01-01T02:35:18Z", "the last leader was not reachable"
        return {"leaders": [change | {"at": at, "reason": reason, "seconds_without": 0.5}]}

    slow = "**/v3/maintenance/slow"
    page.route(slow, lambda route: route.fulfill(json=answer(route.request.url)))
    page.goto(f"{restarted.url}/ui/")
    leader = page.get_by_role("listitem").filter(has_text="removed")
    leader.get_by_text("no leader for 500 ms").wait_for()
    assert leader.count() == 1
