"""A page belongs to one session."""

import pytest

from tests.ui.actions import log_in, stop_timers

pytestmark = pytest.mark.slow

SECRET = "hunter2"


@pytest.fixture
def secured(etcd):
    """A server with a secret that only root may read."""
    etcd.client.put("secret", SECRET)
    etcd.client.role_add("r")
    etcd.client.role_grant_permission("r", "readwrite", "app/", prefix=True)
    etcd.client.user_add("vic", "pw")
    etcd.client.user_grant_role("vic", "r")
    etcd.enable_auth("pw")
    return etcd


def everything(page) -> str:
    """Return all text of the page, including that of hidden elements and inputs."""
    typed = "[...document.querySelectorAll('textarea, input')].map((each) => each.value).join()"
    return page.content() + page.evaluate(typed)


def expire(etcd) -> None:
    etcd.advance(301)


def change_password(etcd) -> None:
    etcd.client.user_passwd("root", "new")


@pytest.mark.parametrize(
    ("path", "end"), [("keys/secret", expire), ("keys/secret", change_password), ("watch", expire)]
)
def test_next_user_sees_nothing_of_an_ended_session(secured, page, path, end):
    page.goto(f"{secured.url}/ui/#/{path}")
    log_in(page, "root", "pw")
    if path == "watch":
        page.get_by_text("Waiting for changes").wait_for()
        secured.client.put("secret", SECRET)
    page.get_by_text(SECRET).first.wait_for()
    end(secured)
    page.get_by_text("Your session has ended").wait_for()
    assert SECRET not in everything(page)
    log_in(page, "vic", "pw")
    page.get_by_role("banner").get_by_text("vic").wait_for()
    assert SECRET not in everything(page)


@pytest.mark.parametrize("user", ["root", "vic"])
def test_draft_returns_only_to_its_author(secured, page, user):
    page.goto(f"{secured.url}/ui/#/keys")
    log_in(page, "root", "pw")
    page.get_by_role("button", name="New key").click()
    page.get_by_label("Value", exact=True).fill(SECRET)
    page.get_by_label("Key", exact=True).fill("app/new")
    expire(secured)
    page.get_by_text("Your session has ended").wait_for()
    assert SECRET not in everything(page)
    log_in(page, user, "pw")
    page.get_by_role("button", name="New key").click()
    typed = [page.get_by_label(label, exact=True).input_value() for label in ("Key", "Value")]
    assert typed == (["app/new", SECRET] if user == "root" else ["", ""])


def test_value_disappears_with_the_permission_to_read_it(secured, page):
    secured.client.put("app/own", SECRET)
    page.goto(f"{secured.url}/ui/#/keys/app/own")
    log_in(page, "vic", "pw")
    page.get_by_text(SECRET).first.wait_for()
    secured.client.user_revoke_role("vic", "r")
    page.get_by_text(SECRET).first.wait_for(state="detached")


def test_change_that_meets_an_ended_session_is_not_applied_after_the_login(secured, page):
    # A poll would open the login dialog before the click.
    stop_timers(page)
    page.goto(f"{secured.url}/ui/#/users")
    log_in(page, "root", "pw")
    page.get_by_role("button", name="Add user").click()
    page.get_by_label("Name").fill("bob")
    expire(secured)
    page.get_by_role("dialog").get_by_role("button", name="Add").click()
    page.get_by_text("has not been saved").wait_for()
    assert page.get_by_role("dialog", include_hidden=True).count() == 1
    log_in(page, "root", "pw")
    page.get_by_role("button", name="Edit vic").wait_for()
    assert page.get_by_role("button", name="Edit bob").count() == 0
