"""`make check` runs the slow tests of what has changed, and prints the lines that no test ran."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.harness.releases import ROOT
from tests.changes.difference import added_lines, branch_point, changed_files
from tests.changes.selection import find_tests
from tests.support.git import commit, git

RULE = """\
def admit(size):
    if size < 0:
        raise ValueError(
            "negative"
        )
    if size == 0:
        return None
    return size <= 2
"""
HEADER = "import pytest\nfrom rule import admit\n"
PROJECT = {
    ".gitignore": "__pycache__",
    "pytest.ini": "[pytest]\nmarkers = slow\npythonpath = raft/rules",
    "raft/rules/rule.py": RULE,
    "tests/raft/rules/test_rule.py": f"{HEADER}@pytest.mark.slow\ndef test_tie(): assert admit(2)",
    "tests/raft/test_other.py": (
        f"{HEADER}def test_empty(): assert not admit(0)\n@pytest.mark.slow\ndef test_far(): 1 / 0"
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changed", "test", "is_chosen"),
    [
        ("raft/consensus/deleted.py", "raft/consensus/test_quorum.py", True),
        ("raft/server/state/new.py", "raft/server/test_parts.py", True),
        ("raft/new.py", "raft/server/test_parts.py", False),
        ("raft/README.md", "raft/test_codec.py", False),
        ("pyetcd/v3/machine/permissions.py", "pyetcd/v3/services/test_access.py", True),
        ("raft/objects/lock.py", "locks/test_contract.py", True),
        ("pyetcd/client/v3/mirror.py", "pyetcd/client/v3/settings/test_live.py", True),
        ("pyetcd/ui/static/new.js", "ui/test_demonstration.py", True),
        ("tests/raft/test_codec.py", "raft/test_codec.py", True),
        ("tests/raft/test_codec.py", "raft/test_objects.py", False),
        ("tests/raft/test_deleted.py", "raft/test_deleted.py", False),
        ("tests/raft/sample_messages.py", "raft/test_codec.py", True),
        ("tests/conftest.py", "test_samples.py", True),
        ("pyetcd/deployment/install.sh", "docs/test_installer.py", True),
        ("deploy/chart/templates/new.yaml", "deploy/test_chart.py", True),
        ("docs/operate/new.md", "docs/test_pages.py", True),
        ("docs/reference/metrics.md", "docs/test_references.py", True),
        ("docs/reference/limits.md", "docs/test_pages.py", True),
        ("docs/reference/metrics.md", "docs/test_installer.py", False),
        ("docs/use/locks.md", "docs/test_programming.py", True),
        ("docs/use/locks.md", "docs/test_installer.py", False),
        ("pyetcd/deployment/rebuild/keys.py", "pyetcd/deployment/rebuild/test_rebuild.py", True),
        ("pyetcd/ctl/data_dir.py", "pyetcd/ctl/test_snapshot.py", True),
        ("pyetcd/ctl/key_import.py", "pyetcd/ctl/v3/test_import_prune.py", True),
        ("pyetcd/ctl/key_import.py", "pyetcd/ctl/v3/test_transfer.py", True),
        ("raft/moved.py", "releases/test_moved_modules.py", True),
        ("scripts/soak/new.py", "scripts/soak/test_checks.py", True),
        ("Makefile", "scripts/test_makefile.py", True),
        (".github/workflows/push.yml", "deploy/test_workflows.py", True),
        (".github/actions/prepare/action.yml", "deploy/test_workflows.py", True),
        ("pyetcd/client/etcd3/new.py", "clients/etcd3/test_differential.py", True),
        ("scripts/archive/launcher.sh", "scripts/test_archive_build.py", True),
        ("pyetcd/deployment/apply/desired.py", "docs/test_installer.py", True),
        ("scripts/harness/processes.py", "docs/test_installer.py", False),
        (".ci/run", "test_samples.py", False),
    ],
)
def test_change_chooses_the_tests_of_its_package_and_its_rules(
    monkeypatch, changed, test, is_chosen
):
    monkeypatch.chdir(ROOT)
    assert (Path("tests", test) in find_tests(Path(changed))) == is_chosen


@pytest.mark.slow
@pytest.mark.parametrize(
    ("changed", "first"),
    [("raft/storage/wal.py", "test_wal"), ("pyetcd/deployment/apply/steps.sh", "test_installer")],
)
def test_closest_tests_come_first(monkeypatch, changed, first):
    monkeypatch.chdir(ROOT)
    assert find_tests(Path(changed))[0].stem == first


@pytest.fixture
def rule(tmp_path, monkeypatch) -> Path:
    """The only source file of a small project, which is the working directory."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("PYTHONPATH", str(ROOT))
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    commit(PROJECT)
    return Path("raft/rules/rule.py")


def check(*options: str) -> tuple[int, str]:
    command = [sys.executable, "-m", "tests.changes", "-pxdist.plugin", *options]
    done = subprocess.run(command, stdout=subprocess.PIPE, text=True)
    return done.returncode, done.stdout


@pytest.mark.slow
def test_changes_include_the_branch_and_untracked_files_but_no_moved_lines(rule):
    git("switch", "--create", "branch")
    rule.unlink()
    commit({"moved.py": RULE.replace("<= 2", "< 3")})
    Path("new.py").write_text("a = 1\nb = 2\n")
    assert added_lines(branch_point()) == {Path("moved.py"): {8}, Path("new.py"): {1, 2}}
    assert {*changed_files(branch_point())} == {rule, Path("moved.py"), Path("new.py")}


@pytest.mark.slow
@pytest.mark.parametrize("mark", ["@pytest.mark.slow", ""])
def test_slow_and_quick_tests_of_the_package_catch_a_mistake(rule, mark):
    commit({"tests/raft/rules/test_rule.py": f"{HEADER}{mark}\n\ndef test_tie(): assert admit(2)"})
    rule.write_text(RULE.replace("<=", "<"))
    status, output = check()
    assert (status, "test_rule.py::test_tie" in output) == (1, True)


@pytest.mark.slow
def test_changed_files_without_tests_are_named(rule):
    Path("unknown.sh").touch()
    rule.with_name("known.sh").write_text("exit 1\n")
    status, output = check()
    assert (status, output.partition("no tests were found:\n")[2]) == (0, "unknown.sh\n")


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("workers", [0, 1])
def test_only_changed_lines_that_no_test_executes_are_printed(rule, workers):
    rule.write_text(RULE.replace("negative", "bad").replace("None", "0").replace("<= 2", "< 3"))
    status, output = check(f"--numprocesses={workers}")
    assert (status, output.partition("subprocess:\n")[2]) == (0, f'{rule}:4: "bad"\n')


@pytest.mark.slow
@pytest.mark.extended
@pytest.mark.parametrize("has_history", [True, False])
def test_only_quick_tests_run_without_known_changes(rule, has_history):
    if not has_history:
        shutil.rmtree(".git")
    status, output = check()
    assert (status, "1 passed, 2 deselected" in output) == (0, True)
