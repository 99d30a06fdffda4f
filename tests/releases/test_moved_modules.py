"""Programs find the modules and the loggers of earlier releases under their old names."""

import json
import pickle
import re
import subprocess
import sys
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path

import pytest

import raft
from pyetcd import errors
from scripts.harness.releases import RELEASES, extract, interpreter

# The commits of the releases whose import paths are kept. The logger names are those of the last.
COMMITS = (RELEASES["1.4.0"], RELEASES["1.5.0"])
LEFT_OUT = re.compile(r"pyetcd\.sim\b|.*\.__main__|.*hook-")
# Prints the errors of the imports, the modules that lack all their former definitions, the files
# that were loaded twice, and the loggers.
PROGRAM = """
import importlib, json, logging, sys
from collections import Counter

problems = []
for name, definitions in json.load(sys.stdin).items():
    try:
        module = importlib.import_module(name)
    except ImportError as error:
        problems.append(f"{name}: {error}")
    else:
        if definitions and not any(hasattr(module, definition) for definition in definitions):
            problems.append(f"{name} has none of {definitions}")
files = Counter(getattr(module, "__file__", None) for module in set(sys.modules.values()))
problems += [f"{path} was loaded twice" for path, count in files.items() if path and count > 1]
print(json.dumps([problems, sorted(logging.root.manager.loggerDict)]))
"""
# Internal modules that were deleted, or whose definitions all went elsewhere
DELETED = {"pyetcd.bootstrap.forced_marker", "pyetcd.server.branch_start"}
EMPTIED = {
    "raft.transport.speed_test",
    "pyetcd.maintenance.archive.choice",
    "pyetcd.maintenance.archive.others",
}


def sources_of(commit: str) -> dict[str, str]:
    root = extract(commit)
    if root is None:
        pytest.skip("needs the history of git")
    sources = {}
    for path in sorted(root.rglob("*.py")):
        name = ".".join(path.relative_to(root).with_suffix("").parts).removesuffix(".__init__")
        if not LEFT_OUT.match(name) and name not in DELETED:
            sources[name] = path.read_text()
    return sources


@pytest.mark.slow
@pytest.mark.parametrize("commit", COMMITS)
def test_modules_and_loggers_of_a_release_keep_their_names(commit: str) -> None:
    sources = sources_of(commit)
    definitions = {
        name: [] if name in EMPTIED else re.findall(r"(?m)^(?:class|def|async def) ([^_]\w*)", text)
        for name, text in sources.items()
    }
    output = subprocess.check_output(
        [sys.executable, "-c", PROGRAM], input=json.dumps(definitions), text=True
    )
    problems, loggers = json.loads(output)
    assert problems == [], "\n".join(problems)
    if commit == COMMITS[-1]:
        earlier = {
            literal or name
            for name, text in sources.items()
            for literal in re.findall(r'(?m)^log = logging.getLogger\((?:__name__|"(.*)")\)', text)
        }
        assert len(earlier) > 50
        assert earlier - set(loggers) == set()


@pytest.mark.parametrize(
    "package", ["pyetcd/backup", "pyetcd/member", "pyetcd/base", "raft/server"]
)
def test_new_module_in_a_moved_package_logs_beside_the_others(package: str) -> None:
    paths = list((Path(__file__).parents[2] / package).rglob("*.py"))
    assert paths
    assert [path for path in paths if "= logging.getLogger(__name__)" in path.read_text()] == []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("earlier", "current"),
    [
        ("pyetcd.system.logs", "pyetcd.base.system.logs"),
        ("pyetcd.maintenance.archive.survey", "pyetcd.backup.archive.choice.survey"),
        ("raft.runtime.state_check", "raft.server.divergence.state_check"),
    ],
)
def test_each_kind_of_import_finds_the_same_module(earlier: str, current: str) -> None:
    package, _, name = earlier.rpartition(".")
    program = (
        f"import {earlier}; from {package} import {name}; import {current} as current;"
        f"assert {earlier} is {name} is current"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


def test_objects_of_moved_modules_can_be_unpickled() -> None:
    from pyetcd.base.certificates.files import TlsFiles

    assert pickle.loads(b"cpyetcd.tls\nTlsFiles\n.") is TlsFiles
    assert pickle.loads(b"cpyetcd.protocol.v2_errors\nNotSent\n.") is errors.NotSent
    assert pickle.loads(b"craft.server.application\nContext\n.") is raft.Context


@pytest.mark.slow
@pytest.mark.every_build
def test_errors_and_values_can_be_exchanged_with_the_release_before_the_move() -> None:
    if (sources := extract(COMMITS[-1])) is None:
        pytest.skip("needs the history of git")
    values = [
        *(errors.EtcdError, errors.NotSent, *errors.BY_CODE.values()),
        *(raft.Context, raft.Frozen, raft.PeerStatus, raft.ServerStatus, raft.SnapshotPolicy),
        raft.TLS("a", "b", "c"),
    ]
    echo = "import pickle, sys; pickle.dump(pickle.load(sys.stdin.buffer), sys.stdout.buffer)"
    command = [*interpreter(sources), "-c", echo]
    assert pickle.loads(subprocess.check_output(command, input=pickle.dumps(values))) == values


@pytest.mark.parametrize(
    "name", ["pyetcd.nonsense", "pyetcd.maintenance.nonsense", "raft.runtime.nonsense"]
)
def test_missing_module_has_the_usual_error(name: str) -> None:
    with pytest.raises(ModuleNotFoundError, match=f"No module named '{name}'"):
        import_module(name)


def test_benchmark_runs_under_its_earlier_name() -> None:
    assert find_spec("scripts.failover").origin == find_spec("scripts.bench.failover").origin
