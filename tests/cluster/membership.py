"""Adds and lists members through the v2 API."""

from scripts.harness.processes import Member


def add(through: Member, joining: Member):
    return through.request("POST", "/v2/members", body={"peerURLs": [joining.peer_url]})


def member_id(through: Member, name: str) -> str:
    members = through.request("GET", "/v2/members").json()["members"]
    return next(member["id"] for member in members if member["name"] == name)


def all_names(through: Member, count: int) -> list[str]:
    """Return the names of all members, or an empty list if there are not `count` names yet."""
    members = through.request("GET", "/v2/members").json()["members"]
    names = sorted(member["name"] for member in members)
    return names if len(names) == count and all(names) else []
