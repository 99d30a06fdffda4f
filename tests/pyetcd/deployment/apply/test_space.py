"""No step of `pyetcd apply` writes more than a disk can spare."""

import json
from collections.abc import Callable
from contextlib import nullcontext
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from pyetcd.deployment.apply import restore, space
from pyetcd.deployment.apply.remote import Usage
from tests.pyetcd.deployment.apply.lab import Lab, source

MB = 10**6
RESTORES = ("--restore", "--restore --bump-revision 0")


@pytest.fixture(autouse=True)
def cluster(lab: Lab) -> None:
    lab.deploy()
    lab.state_bytes = 100 * MB


@pytest.mark.sampled
@pytest.mark.parametrize("flags", RESTORES)
@pytest.mark.parametrize(("host", "free"), [("10.0.0.1", 299 * MB), ("10.0.0.3", 120 * MB)])
def test_restore_that_does_not_fit_stops_no_member(
    lab: Lab, flags: str, host: str, free: int
) -> None:
    lab.free_bytes[host] = free
    result = lab.fail(flags)
    assert f"{host} lacks at least" in result.output
    assert "stop node1" not in result.events
    lab.free_bytes[host] = 700 * MB
    lab.apply(flags)


@pytest.mark.slow
@pytest.mark.parametrize("flags", RESTORES)
def test_restore_needs_temporary_space(
    lab: Lab, flags: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(space.shutil, "disk_usage", lambda _: SimpleNamespace(free=299 * MB))
    result = lab.fail(flags)
    assert "set TMPDIR" in result.output
    assert "stop node1" not in result.events


@pytest.mark.slow
def test_no_data_is_replaced_if_a_disk_has_filled_since_the_trial(lab: Lab) -> None:
    lab.when("after stop node3", lambda: lab.free_bytes.update({"10.0.0.3": 100 * MB}))
    result = lab.fail("--restore")
    assert "lacks at least 34 MB in /var/lib/pyetcd/node3.etcd" in result.output
    assert result.events[-4:] == ["discard node1", "start node1", "start node2", "start node3"]


@pytest.mark.slow
def test_space_is_reserved_only_while_the_member_is_running(lab: Lab) -> None:
    lab.apply("--restore")
    jobs = (json.loads(lab.arguments[f"{step} node1"][2]) for step in ("try_restore", "restore"))
    assert [job["reserved"] for job in jobs] == [300 * MB + space.LOG_BYTES, 0]


@pytest.mark.slow
def test_program_needs_spare_space_but_a_setting_does_not(lab: Lab) -> None:
    lab.free_bytes["10.0.0.2"] = 0
    lab.set("ETCD_MAX_BACKUPS=5")
    lab.apply()
    lab.free_bytes["10.0.0.2"] = 300 * MB
    result = lab.fail(source("2.6"))
    assert "10.0.0.2 lacks at least 34 MB in /var/lib" in result.output
    assert "prepare node2" not in result.events
    lab.free_bytes["10.0.0.2"] += 34 * MB
    lab.apply()
    lab.check_converged()


@pytest.mark.slow
def test_member_is_added_only_if_the_data_fits(lab: Lab) -> None:
    lab.free_bytes["10.0.0.4"] = 100 * MB
    lab.init("add node4=10.0.0.4")
    assert "10.0.0.4 lacks at least 34 MB" in lab.fail().output
    assert len(lab.world.members) == 3
    lab.free_bytes["10.0.0.4"] += 34 * MB
    lab.apply()
    lab.check_converged()


def use_disks(monkeypatch: pytest.MonkeyPatch, usage: Callable[[str, str], Usage]) -> None:
    """Let a function of the member's name and a path describe that directory."""
    monkeypatch.setattr(
        "tests.pyetcd.deployment.apply.lab._Remote.measure",
        lambda remote, *paths: [usage(remote.machine.name, path) for path in paths],
    )


@pytest.mark.slow
def test_move_needs_space_for_all_copies_and_for_the_largest_state(lab: Lab, monkeypatch) -> None:
    sizes = {"node1": 10 * MB, "node2": 30 * MB, "node3": 20 * MB}
    use_disks(monkeypatch, lambda name, _: Usage("disk", 10**12, sizes[name], sizes[name]))
    needed = 120 * MB + 60 * MB + 3 * (60 * MB + space.LOG_BYTES)
    monkeypatch.setattr(
        space.shutil, "disk_usage", lambda _: SimpleNamespace(free=needed - 15 * MB)
    )
    assert "your own machine lacks 15 MB" in lab.fail(RESTORES[1]).output


@pytest.mark.slow
@pytest.mark.parametrize("place", ["own", "staging", "buffer"])
def test_no_data_is_replaced_if_temporary_space_runs_out_late(lab: Lab, monkeypatch, place) -> None:
    own, free, file = SimpleNamespace(free=10**12), {}, Mock()
    monkeypatch.setattr(space.shutil, "disk_usage", lambda _: own)
    use_disks(monkeypatch, lambda *directory: Usage("disk", free.get(directory, 10**12)))
    if place == "own":
        lab.when("after stop node3", lambda: setattr(own, "free", 299 * MB))
    elif place == "staging":
        lab.when("after discard node1", lambda: free.update({("node1", space.WORK): 99 * MB}))
    else:
        file.flush.side_effect = OSError("full")
        monkeypatch.setattr(restore, "TemporaryFile", lambda: nullcontext(file))
    assert "this run has not changed any data" in lab.fail("--restore").output


@pytest.mark.slow
def test_all_wheels_must_fit_and_the_build_is_told_what_to_spare(lab: Lab, monkeypatch) -> None:
    wheel = Path(source("2.6").split()[1]).read_bytes()
    Path("other-1-py3-none-any.whl").write_bytes(wheel)
    Path(source("2.5").split()[1]).unlink()
    free = 2 * len(wheel) - 1
    use_disks(monkeypatch, lambda _, path: Usage(Path(path).name, free, 1, 1))
    assert "for the program's files" in lab.fail("--source .").output
    free += 1
    lab.check_step = Mock(wraps=lab.check_step)
    lab.apply(source("2.6"))
    upload = next(call.args[-1] for call in lab.check_step.mock_calls if "prepare" in call.args)
    assert upload["member/reserved"] == b"wal %d\nsnap 4\npyetcd 2\n" % space.LOG_BYTES


@pytest.mark.slow
def test_moving_or_rejoining_member_needs_space_unless_its_data_is_in_memory(lab: Lab) -> None:
    lab.free_bytes = dict.fromkeys(("10.0.0.3", "10.0.0.4"), 100 * MB)
    lab.init("move node3=10.0.0.4")
    assert "for the member's data" in lab.fail().output
    lab.init("remove node3")
    lab.apply()
    lab.init("add node3=10.0.0.3")
    assert "for the member's data" in lab.fail().output
    lab.set("ETCD_DATA_DIR=memory:", "members/node3.env")
    lab.apply()
