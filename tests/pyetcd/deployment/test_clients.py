"""Who the lists of clients and proxies log in as, and who gets a prefix."""

import json
from itertools import product
from pathlib import Path

import pytest

from pyetcd.deployment import InitError
from pyetcd.deployment.clients import ClientList
from pyetcd.deployment.draft import Draft

# Each matches the first as a prefix, a suffix or a regular expression.
NAMES = ("a.b", "a.b.c", "c.a.b", "a-b")


def draft_with(root: Path, clients: str, proxies: str = "", grants: object = None) -> Draft:
    draft = Draft(root)
    draft.write(root / "clients.txt", clients.encode())
    draft.write(root / "proxies.txt", proxies.encode())
    draft.write(root / "pending-grants.json", grants and json.dumps(grants).encode())
    return draft


@pytest.mark.parametrize("separator", ["\n", " ", "#root\n"])
def test_removal_takes_exactly_one_name_off_both_lists(tmp_path: Path, separator: str) -> None:
    text = separator.join(NAMES * 2)
    for removed, (clients, proxies) in product(NAMES, [(text, ""), ("", text), (text, text)]):
        draft = draft_with(tmp_path, clients, proxies)
        (listed := ClientList(draft, tmp_path)).remove(removed)
        listed.remove("unlisted")
        assert "\n\n" not in draft.text(tmp_path / "clients.txt")
        users = {name: "" if proxies else name for name in NAMES if name != removed}
        assert listed.users == ClientList(draft, tmp_path).users == users


@pytest.mark.parametrize("is_proxy", [False, True])
def test_name_keeps_its_kind(tmp_path: Path, is_proxy: bool) -> None:
    draft = draft_with(tmp_path, "app", "gate")
    (listed := ClientList(draft, tmp_path)).add("new", is_proxy=is_proxy)
    with pytest.raises(InitError, match="there is already"):
        listed.add("new", is_proxy=not is_proxy)
    users = {"app": "app", "gate": "", "new": "" if is_proxy else "new"}
    assert listed.users == ClientList(draft, tmp_path).users == users


def test_only_listed_users_get_prefixes_and_only_their_latest(tmp_path: Path) -> None:
    grants = {name: ["a/", " b/"] for name in ("app", "web", "gate", "gone")}
    listed = ClientList(draft_with(tmp_path, "app web", "gate", grants), tmp_path)
    listed.set_grant("app", ["c/"])
    assert listed.pending_grants == {"app": ["c/"], "web": ["a/", " b/"]}
    for name in ("app", "web"):
        listed.set_grant(name, [])
    assert listed.pending_grants == {}


@pytest.mark.parametrize(
    "prefixes",
    [["b/", ""], ["b/", " "], ["b/", "*"], ["b/", None], "b/", [{"read": ""}], [{"write": "b/"}]],
)
def test_edited_grant_that_may_cover_too_much_is_refused(tmp_path: Path, prefixes: object) -> None:
    draft = draft_with(tmp_path, "app web", grants={"app": ["a/"], "web": prefixes})
    with pytest.raises(InitError, match=r"invalid prefix|is damaged"):
        ClientList(draft, tmp_path).set_grant("app", [])


def test_missing_list_or_a_name_that_leads_to_another_folder_is_refused(tmp_path: Path) -> None:
    for draft in (Draft(tmp_path), draft_with(tmp_path, "app", "gate ../admin")):
        with pytest.raises(InitError, match=r"txt( is missing|: invalid name)"):
            ClientList(draft, tmp_path)
