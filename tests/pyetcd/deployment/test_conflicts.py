"""A resolved conflict has the additions and the deletions of both sides."""

import json
from collections.abc import Callable
from itertools import product
from pathlib import Path

import pytest

from pyetcd.deployment import InitError, conflicts

Resolve = Callable[..., str]
LISTS = [[], ["a"], ["b"], ["a", "b"]]


@pytest.fixture
def resolve(monkeypatch: pytest.MonkeyPatch) -> Resolve:
    """Resolves a conflict. Without a base, it has been committed, so git knows no versions."""

    def resolve(name: str, base: str | None, ours: str, theirs: str) -> str:
        texts = () if base is None else (base, ours, theirs)
        stages = {f":{number}": text.encode() for number, text in enumerate(texts, 1)}
        monkeypatch.setattr(conflicts.git, "versions", lambda _path, _stages: stages)
        content = f"<<<<<<< HEAD\n{ours}\n=======\n{theirs}\n>>>>>>> origin\n"
        assert name in conflicts.RESOLVABLE
        return conflicts.resolve(Path(name), content.encode()).decode()

    return resolve


def merged(base: list[str] | None, ours: list[str], theirs: list[str]) -> list[str]:
    deleted = {*(base or ())} - ({*ours} & {*theirs})
    return sorted({*ours, *theirs} - deleted)


@pytest.mark.parametrize(
    ("name", "write", "read"),
    [
        *((name, "\n".join, str.split) for name in ("clients.txt", "proxies.txt", "ledger.jsonl")),
        (
            "pending-grants.json",
            lambda users: json.dumps({user: ["prefix"] for user in users}),
            json.loads,
        ),
        ("state.json", lambda fields: json.dumps({name: {"a": 1} for name in fields}), json.loads),
        (
            "state.json",
            lambda runs: json.dumps({"runs": runs}),
            lambda text: json.loads(text)["runs"],
        ),
    ],
)
def test_entry_stays_unless_one_side_has_deleted_it(resolve: Resolve, name, write, read) -> None:
    for versions in product([None, *LISTS], LISTS, LISTS):
        texts = (None if version is None else write(version) for version in versions)
        assert sorted(read(resolve(name, *texts))) == merged(*versions)


def test_flag_is_cleared_only_if_one_side_is_known_to_have_cleared_it(resolve: Resolve) -> None:
    for base, *sides in product([None, False, True], [False, True], [False, True]):
        texts = [json.dumps({"state": {"is_restoring": flag}}) for flag in (base, *sides)]
        found = json.loads(resolve("state.json", None if base is None else texts[0], *texts[1:]))
        assert found["state"] == {"is_restoring": all(sides) if base else any(sides)}


@pytest.mark.parametrize("name", ["crl.pem", "peer-crl.pem"])
@pytest.mark.parametrize("base", [None, "ours\n"])
def test_both_revocation_lists_are_kept(resolve: Resolve, name: str, base: str | None) -> None:
    assert resolve(name, base, "ours\n", "theirs\n").split() == ["ours", "theirs"]


def test_damaged_side_is_left_to_the_user(resolve: Resolve) -> None:
    with pytest.raises(InitError, match="has a merge conflict"):
        resolve("state.json", None, "{}", "{")
