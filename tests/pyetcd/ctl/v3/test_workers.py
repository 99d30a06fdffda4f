"""`import --wait` and `workers` claim success only if every worker uses the stored settings.

The reports here are written by hand. tests/ui/test_web_recipe.py has real workers.
"""

import json
import shlex
import subprocess
import sys
from types import SimpleNamespace

import pytest

from pyetcd.client import Unavailable
from pyetcd.client.v3.settings.report import Field, Reason, Report, Version
from pyetcd.ctl.main import run
from pyetcd.ctl.v3 import worker_states
from pyetcd.ctl.v3.connection import ClusterClient
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.pyetcd.client.v3.servers import command_of

REASON = Reason("ValidationError", (Field("rate", "float_parsing"), Field("db/host", "missing")))


@pytest.fixture
def ctl(etcd, capfd):
    def ctl(*words: str) -> tuple[int, str, str]:
        return run(["--endpoints", etcd.url, *words]), *capfd.readouterr()

    return ctl


@pytest.fixture
def report(etcd):
    lease = etcd.client.lease_grant(600)

    def report(name: str, revision: int, keys: int = 1, rejected: int = 0) -> None:
        rejection = (Version(rejected, keys), REASON) if rejected else None
        value = Report(Version(revision, keys), rejection).encode()
        etcd.client.put(f"app.workers/{name}:token", value, lease=lease)

    return report


@pytest.fixture
def load(ctl, tmp_path, monkeypatch):
    """Import a rate with --wait. Each of the steps runs in one pause between two polls."""

    def load(rate: str, *steps, flags: tuple[str, ...] = ()) -> tuple[int, str, str]:
        pending = [*steps]
        now = 0.0

        async def sleep(*_) -> None:
            nonlocal now
            if pending:
                pending.pop(0)()
            else:
                now += 1

        monkeypatch.setattr(ClusterClient, "sleep", sleep)
        monkeypatch.setattr(worker_states, "time", SimpleNamespace(monotonic=lambda: now))
        (file := tmp_path / "app.toml").write_text(f'rate = "{rate}"')
        result = ctl("import", str(file), "--prefix=app", "--wait", *flags)
        assert not pending, "the command has not waited"
        load.waited_seconds = now
        return result

    return load


def written(etcd) -> int:
    return etcd.client.get("app/rate").mod_revision


def test_import_waits_for_the_last_worker(etcd, report, load):
    old = etcd.client.put("app/rate", "1")
    report("a:1", old)
    report("b:2", old)
    steps = [lambda: report("a:1", written(etcd)), list, lambda: report("b:2", written(etcd))]
    status, out, _ = load("2", *steps)
    assert (status, out) == (0, f"imported 1 key\n2 of 2 workers use revision {written(etcd)}\n")


def test_rejection_names_workers_and_fields_and_its_undo_works(etcd, ctl, report, load):
    old = etcd.client.put("app/rate", "1")
    for name in "a:1", "b:2", "c:3":
        report(name, old)
    steps = [lambda: report("a:1", old, 1, written(etcd)), lambda: report("b:2", written(etcd))]
    status, _, err = load("ten", *steps)
    state = (
        f"1 of 3 workers use revision {written(etcd)}\n"
        "1 worker rejected it: rate (float_parsing), db/host (missing)\n"
        f"  a:1 still uses revision {old}\n"
        "1 worker gave no confirmation\n"
        f"  c:3 still uses revision {old}\n"
    )
    assert (status, load.waited_seconds) == (1, 2)
    assert f"Error: {state}the import has taken effect" in err
    assert ctl("workers", "app") == (1, state, "")
    workers = json.loads(ctl("workers", "app/", "-w", "json")[1])["workers"]
    assert [worker["state"] for worker in workers] == ["rejected", "current", "behind"]
    assert workers[0]["fields"][1] == {"name": "db/host", "kind": "missing"}

    status, _, again = load("ten")
    assert (status, again.splitlines()[-1]) == (1, "this import has changed nothing")
    assert run(shlex.split(err.splitlines()[-1].partition("to undo it: ")[2])[1:]) == 0
    assert etcd.client.get("app/rate").value == b"1"


def test_import_says_if_the_rejection_is_older(etcd, report, load):
    report("a:1", 1, rejected=etcd.client.put("app/rate", "ten"))
    _, _, err = load("eleven", lambda: report("a:1", 1, rejected=written(etcd)))
    assert "an undo alone will not help" in err


@pytest.mark.slow
@pytest.mark.parametrize("earlier", [{}, {"app/rate": b"1", "app/binary": b"\xff"}])
def test_undo_works_on_etcd_after_several_transactions(earlier, tmp_path, monkeypatch, capfd):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
    (file := tmp_path / "app.toml").write_text("rate = 2\nnew = 3")
    with Server(command=command_of("etcd")) as server:
        for key, value in earlier.items():
            server.client.put(key, value)
        flags = ["--prefix=app/", "--wait", "--wait-timeout=1ms", f"--endpoints={server.url}"]
        assert run(["import", str(file), *flags]) == 1
        output = capfd.readouterr().err
        assert "no undo" not in output
        program = f'pyetcdctl() {{ {sys.executable} -m pyetcd.ctl "$@"; }}'
        subprocess.run(["sh", "-c", f"{program}; {output.split('to undo it: ')[1]}"], check=True)
        assert stored(server) == earlier


def stored(server) -> dict[str, bytes]:
    return {kv.key: kv.value for kv in server.client.get_prefix("").kvs}


def test_without_reports_nothing_is_claimed(etcd, ctl, load):
    etcd.client.put("app.workers/left-by-hand", '{"revision": 999, "keys": 1}')
    status, out, err = load("1")
    assert (status, out, load.waited_seconds) == (1, "imported 1 key\n", 2)
    assert 'no worker reports on "app/"' in err
    assert ctl("workers", "app/")[0] == 1


@pytest.mark.parametrize(("flags", "seconds"), [((), 30), (("--wait-timeout=5s",), 5)])
def test_silent_worker_fails_the_import_at_the_timeout(etcd, report, load, flags, seconds):
    report("a:1", etcd.client.put("app/rate", "1"))
    status, _, err = load("2", flags=flags)
    assert (status, load.waited_seconds) == (1, seconds)
    assert "1 worker gave no confirmation\n  a:1 " in err


def test_worker_that_disappears_is_named(etcd, report, load):
    report("a:1", etcd.client.put("app/rate", "1"))
    steps = [
        lambda: report("b:2", written(etcd)),
        lambda: etcd.client.delete_prefix("app.workers/a"),
    ]
    status, out, err = load("2", *steps)
    assert status == 0
    assert out.endswith(f"1 of 1 workers use revision {written(etcd)}; 1 more stopped reporting\n")
    assert "Warning: a:1 has stopped reporting" in err


def test_report_from_before_a_restore_is_not_current(etcd, report, load):
    report("a:1", etcd.client.put("app/rate", "1") + 1000)
    assert load("2")[0] == 1


def test_worker_that_has_missed_a_deletion_is_not_current(etcd, ctl, report):
    etcd.client.put("app/old", "")
    report("a:1", etcd.client.put("app/rate", "1"), keys=2)
    assert ctl("workers", "app/")[0] == 0
    etcd.client.delete("app/old")
    deleted = etcd.client.get_prefix("").revision
    assert ctl("workers", "app/")[0] == 1
    report("a:1", deleted)
    assert ctl("workers", "app/") == (0, f"1 of 1 workers use revision {deleted}\n", "")


@pytest.mark.parametrize(("key", "status"), [("app/other", 0), ("app/rate", 1)])
def test_later_change_matters_only_if_it_overwrites_the_file(etcd, report, load, key, status):
    report("a:1", etcd.client.put("app/rate", "1"))

    def interfere() -> None:
        report("a:1", written(etcd))
        etcd.client.put(key, "3")

    result = load("2", interfere)
    assert result[0] == status
    assert ('another client has changed "app/rate"' in result[2]) == bool(status)


@pytest.mark.parametrize("other", [None, "accepts", "rejects"])
def test_import_names_only_a_revision_that_the_workers_use(etcd, report, load, other):
    report("a:1", etcd.client.put("app/rate", "1"))

    def interfere() -> None:
        report("a:1", written(etcd))
        later = etcd.client.put("app/typo", "")
        if other == "accepts":
            report("b:2", later, keys=2)
        elif other == "rejects":
            report("b:2", written(etcd), keys=2, rejected=later)

    status, out, err = load("2", interfere)
    own, later = written(etcd), etcd.client.get("app/typo").mod_revision
    summary = {
        None: f"1 of 1 workers use revision {own}\n",
        "accepts": f"2 of 2 workers use revision {own} or a later one\n",
        "rejects": f"0 of 2 workers use revision {later}\n",
    }
    assert summary[other] in out + err
    assert status == int(other == "rejects")


def test_large_import_is_not_confirmed_by_a_worker_that_has_only_its_first_transaction(
    etcd, ctl, report, tmp_path, monkeypatch
):
    monkeypatch.setattr("pyetcd.ctl.v3.transactions.MAX_NESTED", 1)
    (file := tmp_path / "app.toml").write_text("rate = 2\nsize = 3")

    def confirm_the_first_and_wait(*arguments):
        assert written(etcd) < etcd.client.get("app/size").mod_revision
        report("a:1", written(etcd))
        return worker_states.wait_for_workers(*arguments)

    monkeypatch.setattr("pyetcd.ctl.key_import.wait_for_workers", confirm_the_first_and_wait)
    status, _, err = ctl("import", str(file), "--prefix=app/", "--wait", "--wait-timeout=1ms")
    assert status == 1
    assert "1 worker gave no confirmation" in err


@pytest.mark.slow
def test_reports_on_an_inner_folder_are_not_settings_of_the_outer_one(etcd, ctl):
    client = etcd.client
    client.put("services/orders/port", "80")
    client.put("services/pool.workers/web:80:http", "up", ttl_seconds=600)
    client.put("services/mirrored.workers/a:1:0badcafe", Report(Version(1, 1)).encode())
    with client.settings("services/orders/", dict, report=True):
        wait_for(lambda: ctl("workers", "services/orders/")[0] == 0, 20, "the inner report")
        with client.settings("services/", dict, report=True) as outer:
            assert outer.value == {"orders/port": "80", "pool.workers/web:80:http": "up"}
            wait_for(lambda: ctl("workers", "services/")[0] == 0, 20, "the outer report")
        with client.settings("services/orders.workers/", dict) as monitor:
            assert len(monitor.value) == 1


@pytest.mark.parametrize("failures", [3, 1000])
def test_outage_during_the_wait_is_retried(etcd, report, load, monkeypatch, failures):
    report("a:1", etcd.client.put("app/rate", "1"))
    read_states, outcomes = worker_states.read_states, iter(range(failures))

    async def flaky(*arguments):
        if next(outcomes, None) is not None:
            raise Unavailable(())
        return await read_states(*arguments)

    monkeypatch.setattr(worker_states, "read_states", flaky)
    status, _, err = load("2", lambda: report("a:1", written(etcd)))
    assert (status, "to undo it" in err) == ((0, False) if failures == 3 else (1, True))


@pytest.mark.parametrize("value", ["", "[]", '{"revision": 1e999, "keys": 1}', "[" * 5000])
def test_unreadable_report_is_no_success(etcd, ctl, value):
    etcd.client.put("app.workers/a\x1b\n:1:t", value, lease=etcd.client.lease_grant(600))
    status, out, _ = ctl("workers", "app/")
    assert (status, out.splitlines()[1:]) == (
        1,
        ["1 worker sent an unreadable report", r"  a\x1b\n:1"],
    )


def test_many_workers_stay_readable(etcd, ctl, report):
    for number in range(12):
        report(f"a:{number}", 1)
    etcd.client.put("app/rate", "1")
    assert ctl("workers", "app/")[1].endswith("still uses revision 1\n  and 2 more\n")


@pytest.mark.slow
def test_import_is_refused_if_the_reports_cannot_be_read(etcd, load):
    etcd.enable_auth("secret")
    etcd.client.user_add("ci", "secret")
    etcd.client.role_add("ci")
    etcd.client.user_grant_role("ci", "ci")
    etcd.client.role_grant_permission("ci", "readwrite", "app/", prefix=True)
    status, _, err = load("1", flags=("--user=ci:secret",))
    assert (status, etcd.client.get("app/rate")) == (1, None)
    assert 'you need read access to "app/" and "app.workers/"' in err


@pytest.mark.parametrize(
    "flags",
    [
        "--wait",
        "--wait --prefix=app/ --diff",
        "--wait --prefix=app:",
        "--wait-timeout=1s",
        "--exit-code",
    ],
)
def test_flags_that_cannot_work_are_refused(etcd, ctl, tmp_path, flags):
    (file := tmp_path / "app.toml").write_text("rate = 1")
    assert ctl("import", str(file), *flags.split())[0] == 128
    assert not etcd.client.get_prefix("").kvs
