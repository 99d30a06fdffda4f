"""The release checks continue where they stopped, and never credit a result to other code."""

import os
import re
import subprocess
from itertools import product
from pathlib import Path

import pytest

from scripts.check_release import STEPS, Step, main
from scripts.harness.releases import ROOT
from tests.changes.pages import find_readers
from tests.support.git import commit, git

pytestmark = pytest.mark.slow

CHEAP = (
    Step("a", "printf a >>build/ran"),
    Step("b", "printf b >>build/ran; . build/b.sh"),
    Step("c", "printf c >>build/ran", unread=("*.md",)),
)

TESTS = ["ci", "test-extended", "test-archive"]
COMPARISONS = ["client-faults", "client-faults-tls"]
DEPLOYMENTS = ["test-stand-ins", "test-machines"]
RIGS = [*DEPLOYMENTS, "test-kubernetes", "test-containers"]
MARKERS = ["systemd", "kubernetes", "containers"]
RECHECKED = [
    CHEAP[1]._replace(unread=("*.md",), recheck='printf "$CHANGED_PAGES" >>build/ran; . build/b.sh')
]


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    commit({".gitignore": "build", "code.py": "1", "README.md": "1", "build/ran": ""})
    os.utime("code.py", (0, 0))


def run(*arguments: str, b: str = "true", steps=CHEAP) -> tuple[int, str]:
    """Return the exit code and the steps that ran, of which the second runs the command `b`."""
    Path("build/ran").write_text("")
    Path("build/b.sh").write_text(b)
    return main(arguments, steps), Path("build/ran").read_text()


def test_only_the_failed_step_is_repeated(capsys):
    assert run(b="echo reason >&2; false") == (1, "abc")
    summary = re.search(r"a +passed.*\n +b +failed.* (\S+)\n +c +passed", capsys.readouterr().out)
    assert run(b="kill -9 $$") == (1, "b")
    assert run() == (0, "b")
    assert run() == (0, "")
    assert Path(summary[1]).read_text() == "reason\n"


def test_interrupted_step_continues_with_its_partial_results(capsys, monkeypatch):
    def call(command, **options):
        if subprocess.run(command, **options).returncode:
            raise KeyboardInterrupt
        return 0

    monkeypatch.setattr(subprocess, "call", call)
    assert run(b="touch $RESULTS/part; false") == (1, "ab")
    assert re.search(r"b +interrupted\n +c +not run", capsys.readouterr().out)
    assert run(b="test -e $RESULTS/part") == (0, "bc")


def test_selected_steps_do_not_make_a_release():
    assert run("--steps", "b") == (1, "b")
    assert run() == (0, "ac")


@pytest.mark.parametrize(("changed", "repeated"), [("code.py", "abc"), ("README.md", "ab")])
def test_results_do_not_count_after_a_change(changed, repeated):
    assert run(b="touch $RESULTS/part") == (0, "abc")
    commit({changed: "2"})
    assert run(b="test ! -e $RESULTS/part") == (0, repeated)


def test_only_the_pages_that_have_changed_since_the_last_success_are_checked_again():
    assert run(steps=RECHECKED) == (0, "b")
    commit({"README.md": "2"})
    assert run(steps=RECHECKED, b="false") == (1, "README.md")
    commit({"new.md": "1"})
    assert run(steps=RECHECKED) == (0, "README.md new.md")
    assert run(steps=RECHECKED) == (0, "")
    Path("new.md").unlink()
    commit({})
    assert run(steps=RECHECKED) == (0, "new.md")
    commit({"README.md": "3", "code.py": "2"})
    assert run(steps=RECHECKED) == (0, "b")


def test_page_alone_is_not_checked_before_the_whole_step_has_passed():
    assert run(steps=RECHECKED, b="false") == (1, "b")
    commit({"README.md": "2"})
    assert run(steps=RECHECKED) == (0, "b")


@pytest.mark.parametrize(
    ("arguments", "b", "summary"),
    [
        (["--steps"], "true", "not run for README.md"),
        ([], "false", "failed after"),
        ([], "touch README.md code.py", "not run for README.md"),
    ],
)
def test_step_has_not_passed_while_a_page_is_unchecked(capsys, arguments, b, summary):
    run(steps=RECHECKED)
    commit({"README.md": "2"})
    capsys.readouterr()
    assert run(*arguments, steps=RECHECKED, b=b)[0] == 1
    assert re.search(f"b +{summary}", capsys.readouterr().out)
    assert run(steps=RECHECKED) == (0, "README.md")


@pytest.mark.parametrize("changed", ["code.py", "new.py"])
def test_uncommitted_code_is_rejected(changed):
    Path(changed).write_text("2")
    with pytest.raises(SystemExit, match=changed):
        run()


@pytest.mark.parametrize("edit", ["touch new.py", "printf 2 >code.py; printf 1 >code.py"])
def test_step_does_not_count_if_the_code_changes_meanwhile(edit):
    assert run(b=f"touch $RESULTS/part; {edit}") == (1, "ab")
    git("clean", "--force")
    assert run(b="test ! -e $RESULTS/part") == (0, "bc")


def test_variables_of_the_caller_cannot_narrow_a_step(monkeypatch):
    monkeypatch.setenv("ONLY", "raft")
    monkeypatch.setenv("MAKEFLAGS", "--ignore-errors")
    monkeypatch.setenv("CHANGED_PAGES", "README.md")
    assert run(b='test -z "$ONLY$MAKEFLAGS$CHANGED_PAGES"') == (0, "abc")


@pytest.mark.parametrize(
    ("changed", "repeated"),
    [
        ("pyetcd/new.py", [step.name for step in STEPS]),
        ("docs/new.md", []),
        ("docs/pictures/new.png", []),
        ("README.md", ["ci", "test-extended"]),
        ("docs/other-setups/kubernetes.md", ["test-kubernetes"]),
        ("deploy/chart/new.yaml", ["ci", "test-extended", "test-kubernetes", "mutation-test"]),
        ("scripts/bench/client_faults/new.py", [*TESTS, "mutation-test", *COMPARISONS]),
        ("scripts/bench/client_faults/results.md", []),
        ("tests/docs/new.md", []),
        ("tests/raft/test_new.py", [*TESTS, "mutation-test"]),
        ("tests/docs/test_new.py", [*TESTS, *DEPLOYMENTS, "mutation-test"]),
        ("tests/deploy/containers/test_new.py", [*TESTS, "test-containers", "mutation-test"]),
        ("tests/deploy/kubernetes/test_new.py", [*TESTS, "test-kubernetes", "mutation-test"]),
        ("tests/deploy/containers/new.py", [*TESTS, *RIGS, "mutation-test"]),
        ("tests/simulations/new.py", ["ci", "sim", *TESTS[1:], *RIGS, "mutation-test"]),
    ],
)
def test_real_steps_are_repeated_if_they_read_the_changed_file(capsys, changed, repeated):
    steps = [step._replace(command="true", recheck=step.recheck and "true") for step in STEPS]
    main([], steps)
    capsys.readouterr()
    commit({changed: "2"})
    main([], steps)
    assert re.findall(r"Running (\S+);", capsys.readouterr().out) == repeated


def test_page_is_checked_again_by_the_real_steps_that_may_read_it(capsys):
    steps = [step._replace(command="true", recheck=step.recheck and "true") for step in STEPS]
    main([], steps)
    commit({"docs/new.md": "1"})
    main([], steps)
    repeated = re.findall(r"Running (\S+) for docs/new.md;", capsys.readouterr().out)
    assert repeated == [*TESTS, *DEPLOYMENTS]


@pytest.mark.parametrize(("name", "marker"), [*zip(RIGS[1:], MARKERS, strict=True)])
def test_real_steps_read_the_tests_with_their_marker(name, marker):
    (step,) = (step for step in STEPS if step.name == name)
    for path in (ROOT / "tests").rglob("*.py"):
        if f"mark.{marker}" in path.read_text():
            assert path.relative_to(ROOT).as_posix().startswith(step.read)


@pytest.mark.extended
def test_real_steps_without_a_recheck_name_the_pages_of_their_tests():
    steps = [step for step in STEPS if step.name in RIGS and not step.recheck]
    for page in (path.relative_to(ROOT).as_posix() for path in (ROOT / "docs").rglob("*.md")):
        for step, reader in product(steps, find_readers(ROOT, page)):
            if reader.startswith(step.read) or step.read[0].startswith(reader):
                assert page in step.read, reader


def test_real_steps_name_targets_that_exist():
    rules = (ROOT / "Makefile").read_text()
    for step in STEPS:
        for target in re.search(r"make ([a-z -]+)", step.command)[1].split():
            assert f"\n{target}:" in rules


def test_real_steps_include_every_suite_of_the_nightly_workflow():
    workflow = (ROOT / ".github/workflows/nightly.yml").read_text()
    suites = {*re.findall(r"(?:- |make )(test-[a-z-]+)", workflow)}
    assert len(suites) > 1
    assert suites <= {step.name for step in STEPS}
