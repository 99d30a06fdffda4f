"""`make mutation-test` reports survivors, keeps its budget, and confines the mutants."""

import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from scripts.harness.releases import ROOT
from tests.mutation.sample import shuffled_mutants
from tests.support.git import commit

pytestmark = pytest.mark.slow

RULE = "def fits(size): return size <= 2\n"


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    (tmp_path / "the project").mkdir()
    monkeypatch.chdir(tmp_path / "the project")
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    commit({"pytest.ini": "[pytest]\npythonpath = deploy", "deploy/old.py": RULE})


def mutate(test: str, *options: str, rule: str = RULE) -> subprocess.CompletedProcess[str]:
    if os.geteuid():
        pytest.skip("needs root")
    header = "import os, socket, subprocess, time\nfrom rule import fits\ndef test():\n    "
    commit({"deploy/rule.py": rule, "tests/deploy/test_rule.py": header + test})
    command = [sys.executable, "-m", "tests.mutation", "--since=HEAD~", *options]
    return subprocess.run(command, capture_output=True, text=True)


def test_seed_orders_the_mutants_of_the_changed_lines_in_the_sources():
    commit({"deploy/old.py": RULE * 20, "other.py": RULE})
    first, again, other = (
        [mutant.lines.start for mutant in shuffled_mutants(["deploy"], "HEAD~", seed)]
        for seed in (1, 1, 2)
    )
    assert first == again != other
    assert sorted(first) == list(range(2, 21))


def test_start_of_the_order_covers_several_files():
    commit({"deploy/first.py": RULE * 30, "deploy/second.py": RULE * 30})
    assert len({mutant.path for mutant in shuffled_mutants(["deploy"], "HEAD~", 1)[:30]}) == 2


def test_survivors_in_modules_and_scripts_are_reported_without_failing():
    Path("deploy/save.sh").write_text("touch saved\nsync saved\n")
    done = mutate(
        "assert fits(2); os.system('sh deploy/save.sh'); assert os.path.exists('saved')",
        rule="def fits(size): return 0 < size <= 2\ndef unused(size): return size > 1",
    )
    assert done.returncode == 0, done.stderr
    assert "survived: deploy/rule.py:1: 0 < size <= 2  ->  0 <= size <= 2\n" in done.stdout
    assert "survived: deploy/save.sh:2: sync saved  ->  :\n" in done.stdout
    assert done.stdout.endswith("2 caught, 1 not reached, 2 survived, 0 left untried\n")


@pytest.mark.extended
def test_only_the_closest_test_file_runs_beyond_the_time_for_tests():
    commit({"tests/deploy/test_other.py": "def test(): pass"})
    done = mutate("pass\ndef test_tie(): assert fits(2)", "--test-seconds=0")
    assert done.stdout.endswith("using 2 of its 3 tests\n1 caught, 0 left untried\n")


@pytest.mark.extended
def test_failure_without_a_mutant_fails_the_command():
    done = mutate("assert fits(3)")
    assert (done.returncode, "fail without a mutant" in done.stderr) == (1, True)


def test_budget_stops_a_running_test_and_trying_no_mutant_is_a_failure():
    done = mutate("time.sleep(1000)", "--seconds=2")
    assert (done.returncode, "no mutant could be tried" in done.stderr) == (1, True)


@pytest.mark.extended
def test_mutant_that_hangs_does_not_end_the_run():
    done = mutate("fits(2) or time.sleep(1000)", rule="def fits(size): return 0 < size <= 2")
    assert done.stdout.endswith("1 survived, 1 timed out, 0 left untried\n")


def test_mutant_reaches_no_files_servers_or_processes_outside_its_sandbox(tmp_path):
    (outside := tmp_path / "outside").touch()
    with (
        tempfile.NamedTemporaryFile(dir="/var/tmp") as elsewhere,
        socket.create_server(("127.0.0.1", 0)) as server,
        subprocess.Popen(["cat"], stdin=subprocess.PIPE) as bystander,
    ):
        done = mutate(
            f"""if not fits(2):
        os.system("rm deploy/old.py {outside} {elsewhere.name}; kill {bystander.pid}")
        assert not os.path.exists("deploy/old.py")
        assert socket.socket().connect_ex({server.getsockname()})"""
        )
        assert bystander.poll() is None
        assert Path(elsewhere.name).exists()
    assert done.stdout.endswith("1 survived, 0 left untried\n")
    assert outside.exists()
    assert subprocess.check_output(["git", "status", "--porcelain", "--ignored"]) == b""
