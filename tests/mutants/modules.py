"""Run mutmut on the modules that decide safety, and print the mutants that their tests miss.

Each module is mutated in a copy of the checkout under build/mutation, and only its nearest quick
tests run. A survivor is a question for the reader: many change nothing that can be observed.
"""

import argparse
import ast
import difflib
import json
import shutil
import subprocess
import sys
from contextlib import chdir
from pathlib import Path
from random import Random
from typing import Any, Final

from mutmut.configuration import reset_config
from mutmut.mutation.file_mutation import mutate_file_contents

# The sources and their tests, by name
MODULES: Final = {
    "outbox": (
        "pyetcd/http/outbox.py",
        ["tests/pyetcd/http/test_outbox.py", "tests/pyetcd/http/test_budget.py"],
    ),
    "scheduler": ("pyetcd/scheduler.py", ["tests/pyetcd/test_scheduler.py"]),
    "proposals": ("pyetcd/server/proposals.py", ["tests/pyetcd/server/test_proposals.py"]),
    "replacement": ("pyetcd/server/replacement.py", ["tests/pyetcd/server/test_replacement.py"]),
    "auto": ("pyetcd/bootstrap/auto.py", ["tests/pyetcd/bootstrap/test_auto.py"]),
    "past": (
        "pyetcd/v3/machine/past.py",
        ["tests/pyetcd/v3/machine/test_past.py", "tests/pyetcd/v3/services/test_history.py"],
    ),
    "versions": ("raft/runtime/versions.py", ["tests/raft/runtime/test_versions.py"]),
    "objects": ("raft/objects/*.py", ["tests/raft/test_objects.py"]),
    "backups": (
        "pyetcd/maintenance/archive/schedule.py",
        ["tests/pyetcd/maintenance/archive/test_schedule.py"],
    ),
}

# Strings are mostly messages, and mypy reports missing arguments and assignments of None. Pytest
# starts once per mutant, so it loads only the plugins that these tests need.
SETTINGS: Final = """\
[mutmut]
source_paths = raft
    pyetcd
only_mutate = {sources}
pytest_add_cli_args_test_selection = {tests}
pytest_add_cli_args = -m=not slow or every_build
    --assert=plain
    --tb=line
    --disable-plugin-autoload
    -ppytest_asyncio.plugin
    -ppytest_timeout
    -ptests.mutants.no_shrinking
    -pno:cacheprovider
disable_mutation_types = string
    argument
    assignment
do_not_mutate_patterns = ^\\s*log\\.\\w+\\(
timeout_constant = 1.5
timeout_multiplier = 2
track_dependencies = false
use_git_change_detection = false
"""
# mutmut's exit codes for a mutant whose tests pass, and for one that no test runs
SURVIVED: Final = (0, 5, 33)
# The same for one whose tests fail
FAILED: Final = (1, 3)


def main() -> None:
    """Print the survivors of each module, and their number."""
    parser = argparse.ArgumentParser(prog="python -m tests.mutants.modules", description=__doc__)
    parser.add_argument("names", nargs="*", help=f"any of {', '.join(MODULES)} (default: all)")
    parser.add_argument("--survivors", action="store_true", help="retry the last run's survivors")
    parser.add_argument("--sample", type=int, help="test only this many mutants of each module")
    options = parser.parse_args()
    if unknown := set(options.names) - set(MODULES):
        parser.error(f"unknown module {min(unknown)}: choose from {', '.join(MODULES)}")
    for name in options.names or MODULES:
        mutate(name, only_survivors=options.survivors, sample=options.sample)


def mutate(name: str, *, only_survivors: bool, sample: int | None) -> None:
    """Test the mutants of one module, and print those that survive."""
    directory = Path("build/mutation", name)
    record = directory / "survivors.txt"
    chosen = record.read_text().split() if only_survivors and record.exists() else []
    if not chosen:
        shutil.rmtree(directory, ignore_errors=True)
    _copy_checkout(directory, *MODULES[name])
    if not chosen:
        chosen = _list_mutants(directory, MODULES[name][0])
        if sample is not None and sample < len(chosen):
            chosen = sorted(Random(1).sample(chosen, sample))
    results = _run_mutmut(directory, chosen)
    survivors = [mutant_name for mutant_name in chosen if results[mutant_name] in SURVIVED]
    # On a busy machine, a timeout may hide a survivor, so those are retried as well.
    undecided = [mutant_name for mutant_name in chosen if results[mutant_name] not in FAILED]
    record.write_text("\n".join(undecided))
    for mutant in survivors:
        print(_describe(directory, mutant))
    print(
        f"{name}: {len(results)} mutants, {len(chosen)} tested, {len(survivors)} survived,"
        f" {len(undecided) - len(survivors)} timed out",
        flush=True,
    )


def _copy_checkout(directory: Path, sources: str, tests: list[str]) -> None:
    for package in ("raft", "pyetcd", "tests"):
        shutil.copytree(package, directory / package, dirs_exist_ok=True)
    shutil.copy2("pyproject.toml", directory)
    settings = SETTINGS.format(sources=sources, tests="\n    ".join(tests))
    (directory / "setup.cfg").write_text(settings)
    for path in directory.glob(sources):
        path.write_text(_expose_properties(_expose_statements(path.read_text())))


def _expose_statements(source: str) -> str:
    """Put calls, and assignments to anything but a single name, under `if True:`.

    mutmut never deletes a statement, but it does replace True by False.
    """
    lines = source.splitlines()
    for function in ast.walk(ast.parse(source)):
        if isinstance(function, ast.FunctionDef | ast.AsyncFunctionDef):
            for node in ast.walk(function) if function.name != "__init__" else ():
                is_call = isinstance(node, ast.Expr) and isinstance(
                    node.value, ast.Call | ast.Await
                )
                is_store = isinstance(node, ast.Assign) and not isinstance(
                    node.targets[0], ast.Name
                )
                if is_call or is_store or isinstance(node, ast.Delete):
                    line = lines[node.lineno - 1]
                    if not line.lstrip().startswith(("if True:", "log.")):
                        lines[node.lineno - 1] = (
                            f"{line[: node.col_offset]}if True: {line.lstrip()}"
                        )
    return "\n".join(lines)


def _expose_properties(source: str) -> str:
    """Replace each `@property` by an assignment, because mutmut skips decorated functions."""
    lines = source.splitlines()
    for owner in ast.parse(source).body:
        for method in owner.body if isinstance(owner, ast.ClassDef) else ():
            decorators = getattr(method, "decorator_list", [])
            if [ast.unparse(decorator) for decorator in decorators] == ["property"]:
                lines[decorators[0].lineno - 1] = ""
                lines.append(f"{owner.name}.{method.name} = property({owner.name}.{method.name})")
    return "\n".join([*lines, ""])


def _list_mutants(directory: Path, sources: str) -> list[str]:
    with chdir(directory):
        reset_config()
        return [
            f"{'.'.join(path.with_suffix('').parts)}.{name}"
            for path in sorted(Path().glob(sources))
            for name in mutate_file_contents(str(path), path.read_text()).mutant_names
        ]


def _run_mutmut(directory: Path, mutants: list[str]) -> dict[str, Any]:
    """Test some mutants. Return pytest's exit code for each of them, and None for the others."""
    command = [Path(sys.executable).with_name("mutmut"), "run", "--max-children=1", *mutants]
    log = directory / "mutmut.log"
    with log.open("w") as output:
        if subprocess.run(command, cwd=directory, stdout=output, stderr=output).returncode:
            sys.exit(f"mutmut failed: see {log}")
    results = {}
    for path in directory.glob("mutants/**/*.py.meta"):
        results |= json.loads(path.read_text())["exit_code_by_key"]
    return results


def _describe(directory: Path, mutant: str) -> str:
    """Return the name of a mutant and the lines that it changes."""
    module, _, function = mutant.rpartition(".")
    path = directory / "mutants" / f"{module.replace('.', '/')}.py"
    lines = path.read_text().splitlines()
    spans = json.loads(path.with_suffix(".py.spans").read_text())["spans"]
    before, after = (
        [line.replace(name, "").strip() for line in lines[spans[name][0] - 1 : spans[name][1]]]
        for name in (f"{function.rpartition('_')[0]}_orig", function)
    )
    changes = [f"  {line}" for line in difflib.ndiff(before, after) if line[0] in "+-" and line[2:]]
    return "\n".join([function, *changes])


if __name__ == "__main__":
    main()
