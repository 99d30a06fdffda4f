"""`health` and `downgrade status` believe only the members of the cluster that they ask about."""

from itertools import product

from pyetcd.client.errors import Unavailable
from pyetcd.ctl.settings import Settings
from pyetcd.ctl.v3 import public_pages

STATES = "down", "old", "unsure", "sure"


def test_advertised_members_are_asked_only_if_needed_and_must_have_their_id(monkeypatch):
    def get(settings, url, path):
        assert bool(settings.auth_jwt_token) == (url in "ab")
        if states[url] == "down":
            raise Unavailable(())
        if path == "/members":
            return [{"id": int(name, 16), "clientURLs": [name]} for name in states]
        member_id = "a" if states[url] == "foreign" else url
        return {} if states[url] == "old" else {"member_id": member_id, "state": states[url]}

    monkeypatch.setattr(public_pages, "get_page", get)
    settings = Settings(endpoints="a,b", auth_jwt_token="token")
    for given in product(STATES, repeat=2):
        states = dict(zip("abcde", (*given, "foreign", "down", "sure"), strict=True))
        pages, errors = public_pages.ask_members(
            settings, "/page", "state", lambda page: page["state"] == "sure"
        )
        asked = "ab" if "sure" in given or {*given} == {"down"} else "abe"
        assert [page["member_id"] for page in pages.values()] == [
            url for url in asked if "sure" in states[url]
        ]
        assert [*errors] == [url for url in "ab" if "sure" not in states[url]]
