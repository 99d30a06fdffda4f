"""Runs every check of a release that has not yet passed on this code, and prints a summary.

A step's log and result are kept under a digest of the committed files and of its command, so they
never count for other code. If only pages have changed since a step passed, it repeats just the part
that reads them. Run it as root in a disposable machine, because it installs packages.
"""

import argparse
import hashlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

RESULTS: Final = Path("build/check-release")
# Inherited variables that would make a step check less
_NARROWING: Final = (
    *("MAKEFLAGS", "PYTEST_ADDOPTS", "ARGS", "CHANGED_PAGES", "COMPILED", "ONLY"),
    *("PLAIN", "SECONDS", "SEED", "SMALL_STEPS", "TESTS"),
)


class Step(NamedTuple):
    name: str
    # A shell command. It can keep partial results in the directory $RESULTS.
    command: str
    # Patterns of the files that it does not read, so that its result survives their changes
    unread: tuple[str, ...] = ()
    # The exceptions to those patterns
    read: tuple[str, ...] = ()
    # The command that suffices if only pages have changed. They are in $CHANGED_PAGES, which makes
    # pytest run only the tests that read them; see tests/changes/pages.py.
    recheck: str = ""


def _without_pages(folder: str) -> tuple[str, ...]:
    # Beside a single folder, the shorter pattern `:!*.md` makes git exclude every file.
    return folder, f":!{folder}/*.md"


_MANUAL: Final = ("docs/pictures", "*.md")
# Every installation reads this page, so it counts as code.
_PACKAGED: Final = ("README.md",)
_PYTEST: Final = ".venv/bin/python -m pytest --timeout=900"
_COMPARISON: Final = ("scripts/bench/client_faults",)
# What only the steps that name it depend on. No test module is ever imported.
_OPTIONAL: Final = (*_MANUAL, *_COMPARISON, "*/test_*.py", ".ci", "deploy/chart", "scripts/laptops")
_WITHOUT_TESTS: Final = (*_OPTIONAL, "tests")
_CLIENTS: Final = (
    'make etcd client-faults FROM_ARCHIVE=1 ETCD="$PWD/build/etcd/bin/etcd" ETCD_V2=/usr/bin/etcd'
    ' ARGS="--results $RESULTS/trials --rounds 1 {}"'
)
STEPS: Final = (
    Step("ci", "make ci", _MANUAL, _PACKAGED, f"make lint && CI=true {_PYTEST} -m 'not extended'"),
    # The digest is the first seed, so new code gets new seeds, but a retry cannot evade a failure.
    Step(
        "sim",
        "make sim SECONDS=300 FIRST=${RESULTS##*-}",
        (*_OPTIONAL, "tests/deploy", "tests/docs", "tests/mutants"),
    ),
    Step(
        "test-extended",
        "CI=true make test-extended",
        _MANUAL,
        _PACKAGED,
        "CI=true make test-extended-suite",
    ),
    Step("faults", "make faults", _WITHOUT_TESTS),
    Step(
        "test-archive",
        "make test-archive",
        (*_MANUAL, ".ci", "deploy/chart"),
        (),
        "make test-archive",
    ),
    *(
        Step(name, f"make {name}", _OPTIONAL, _without_pages("tests/docs"), f"make {name}")
        for name in ("test-stand-ins", "test-machines")
    ),
    Step(
        "test-kubernetes",
        "make test-kubernetes",
        _OPTIONAL,
        ("tests/deploy/kubernetes", "deploy/chart", "docs/other-setups/kubernetes.md"),
    ),
    Step("test-containers", "make test-containers", _OPTIONAL, ("tests/deploy/containers",)),
    Step("mutation-test", "make mutation-test", (*_MANUAL, ".ci")),
    Step(
        "client-faults", _CLIENTS.format("--jobs 3"), _WITHOUT_TESTS, _without_pages(*_COMPARISON)
    ),
    # With TLS, three trials at a time would starve the clients on two cores.
    Step(
        "client-faults-tls",
        _CLIENTS.format("--jobs 2 --secure"),
        _WITHOUT_TESTS,
        _without_pages(*_COMPARISON),
    ),
)


def main(arguments: Sequence[str], steps: Sequence[Step] = STEPS) -> int:
    """Return 0 only if all steps have passed, including those that were not selected."""
    names = [step.name for step in steps]
    parser = argparse.ArgumentParser(prog="python -m scripts.check_release", description=__doc__)
    parser.add_argument("--steps", nargs="*", choices=names, default=names, help="run only these")
    selected = parser.parse_args(arguments).steps
    if changes := _uncommitted():
        sys.exit(f"a release must be checked as it is committed; commit or remove:\n{changes}")
    commit, checkout = _git("rev-parse", "--short", "HEAD").strip(), _checkout_state()
    folders = {step: RESULTS / f"{step.name}-{_digest(step)}" for step in steps}
    with suppress(KeyboardInterrupt):
        for step, folder in folders.items():
            if step.name not in selected or _has_passed(step, folder):
                continue
            if not _run(step, folder, checkout):
                print(f"The checkout has changed during {step.name}, so that step does not count.")
                break
    print(f"\nRelease checks of commit {commit}:")
    for step, folder in folders.items():
        print(f"  {step.name:<18} {_describe(step, folder)}")
    remaining = [step.name for step in steps if not _has_passed(step, folders[step])]
    print(f"Still to pass: {', '.join(remaining)}" if remaining else "All steps have passed.")
    return 1 if remaining else 0


def _run(step: Step, folder: Path, checkout: object) -> bool:
    """Run a step and record its result. Return False if the checkout has changed meanwhile."""
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "failed").unlink(missing_ok=True)
    environment = {name: value for name, value in os.environ.items() if name not in _NARROWING}
    environment["RESULTS"] = str(folder)
    if pages := _changed_pages(step, folder):
        environment["CHANGED_PAGES"] = pages
    part = f" for {pages}" if pages else ""
    print(f"Running {step.name}{part}; its output goes to {folder}.log", flush=True)
    started = time.monotonic()
    try:
        with open(f"{folder}.log", "a") as log:
            command = ["sh", "-c", step.recheck if pages else step.command]
            status = subprocess.call(
                command, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
    finally:
        if not (is_unchanged := _checkout_state() == checkout) and not pages:
            shutil.rmtree(folder)
    if is_unchanged:
        result = f"{(time.monotonic() - started) / 60:3.0f} min{part}"
        if status:
            (folder / "failed").write_text(result)
        else:
            (folder / "pages").write_text(_pages())
            with open(folder / "passed", "a") as passed:
                passed.write(f", and {result.lstrip()}" if pages else result)
    return is_unchanged


def _has_passed(step: Step, folder: Path) -> bool:
    return (folder / "passed").exists() and not _changed_pages(step, folder)


def _changed_pages(step: Step, folder: Path) -> str:
    """Return the names of the pages that were edited, added or deleted since the step passed."""
    if not (step.recheck and (folder / "passed").exists()):
        return ""
    lines = {*(folder / "pages").read_text().splitlines()} ^ {*_pages().splitlines()}
    return " ".join(sorted({line.partition("\t")[2] for line in lines}))


def _pages() -> str:
    return _git("ls-files", "--stage", "--", *_MANUAL)


def _describe(step: Step, folder: Path) -> str:
    outcome = "passed" if _has_passed(step, folder) else "failed"
    if (folder / outcome).exists():
        return f"{outcome} after {(folder / outcome).read_text()}  {folder}.log"
    if pages := _changed_pages(step, folder):
        return f"not run for {pages}"
    return "interrupted" if folder.exists() else "not run"


def _digest(step: Step) -> str:
    excluded = [f":!{pattern}" for pattern in step.unread]
    files = _git("ls-files", "--stage", "--", ".", *excluded)
    if step.read:
        files += _git("ls-files", "--stage", "--", *step.read)
    return hashlib.sha256(f"{step.command}\n{files}".encode()).hexdigest()[:12]


def _checkout_state() -> object:
    """Return a value that any edit changes, even one that has been reverted."""
    paths = filter(os.path.lexists, _git("ls-files", "-z").split("\0"))
    return _uncommitted(), {path: os.lstat(path).st_mtime_ns for path in paths}


def _uncommitted() -> str:
    return _git("status", "--porcelain", "--untracked-files=normal")


def _git(*arguments: str) -> str:
    done = subprocess.run(["git", *arguments], capture_output=True, text=True, check=False)
    if done.returncode:
        sys.exit(f"a release must be checked in a git clone: {done.stderr.strip()}")
    return done.stdout


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
