"""A command that is interrupted while it saves is completed by the next one."""

from collections.abc import Callable, Sequence
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from itertools import count
from pathlib import Path

import pytest

from pyetcd.deployment.command import main
from pyetcd.deployment.draft import locked
from pyetcd.deployment.folders import ClusterFolder
from tests.pyetcd.deployment.clusters import (
    CLUSTER,
    COMMANDS,
    NODE1,
    change,
    contents,
    create,
    init,
    reach,
    refusal,
    restore,
)

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("empty_directory")]


class Crash(BaseException):
    pass


def crashes(action: Callable[[], object], steps: int) -> bool:
    """Interrupt an action before its next rename or deletion, after this many of them."""
    remaining = count(steps, -1)

    def limited(operation: Callable[..., object]) -> Callable[..., object]:
        def run_or_crash(path: Path, *arguments: object, **options: object) -> object:
            if path.exists() and next(remaining) <= 0:
                raise Crash
            return operation(path, *arguments, **options)

        return run_or_crash

    with pytest.MonkeyPatch.context() as patch:
        for name in ("replace", "unlink"):
            patch.setattr(Path, name, limited(getattr(Path, name)))
        try:
            action()
        except Crash:
            return True
    return False


def outline() -> dict[Path, object]:
    """Return all files, without what is random."""
    return {
        path: text.count(b"BEGIN") if path.suffix == ".pem" else text.count(b"\n")
        for path, text in contents().items()
    }


@pytest.mark.parametrize(
    "points",
    [pytest.param([4], id="once"), pytest.param(range(99), id="all", marks=pytest.mark.extended)],
)
@pytest.mark.parametrize("command", ["node1=10.0.0.1", *COMMANDS])
def test_repeating_an_interrupted_command_completes_it(command: str, points: Sequence[int]) -> None:
    words = command.split()
    if command in COMMANDS:
        create()
    original = contents()
    expected = init(*words), outline()
    for steps in points:
        restore(original)
        if not crashes(lambda: main(words), steps):
            assert steps != points[0]
            break
        assert (init(*words), outline()) == expected
        saved = contents()
        assert change(ClusterFolder.generate) == ""
        assert contents() == saved


@pytest.mark.parametrize(
    ("first", "second", "output"),
    [
        ("revoke node2", "revoke app", "Revoked 1 certificate of app"),
        ("client web --prefix=/", "client web --prefix=/web/", "already exists"),
    ],
)
def test_similar_command_is_not_mistaken_for_a_repetition(first, second, output) -> None:
    create()
    assert crashes(lambda: main(first.split()), 4)
    with redirect_stdout(StringIO()) as printed, redirect_stderr(printed):
        main(second.split())
    assert output in printed.getvalue()


def test_interrupted_end_of_a_rotation_is_completed_by_any_command() -> None:
    create()
    init("rotate")
    change(ClusterFolder.advance_rotation)
    assert crashes(lambda: change(ClusterFolder.advance_rotation), 3)
    init("client", "web")
    assert ClusterFolder(CLUSTER).state.rotation == ""
    assert (NODE1 / "peer-ca.pem").read_text().count("BEGIN") == 1
    assert all(reach(CLUSTER, CLUSTER).values())


def test_second_command_is_refused_while_one_is_running() -> None:
    init("a=10.0.0.1")
    with locked(CLUSTER):
        assert "another pyetcd init or pyetcd apply" in refusal("renew")
    init("renew")
