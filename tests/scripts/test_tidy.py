import subprocess
from pathlib import Path

import pytest

from scripts.tidy import main


def test_tidy_finds_unused_modules_and_dead_names(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    files = {
        "Makefile": "check: tools\n",
        "raft/__init__.py": "from raft import used\n",
        "raft/used.py": "def put(): gone()\n",
        "raft/unused.py": "import raft.unused\n",
        "tests/test_a.py": "import raft.unused\ndef test_a(): pass\n",
        "README.md": "# A title\n[a](#a-title) `make check` `raft/used.py` `test_a`\n",
        "docs/a.md": "[b](../README.md#no)\n`python raft/no.py`\n`test_no`\n    make no\n"
        "`tests/test_a.py`: `test_a`, `raft/used.py`: `lost`\n[c](../raft/unused.py#L9)\n"
        "[`Client.gone()`](../raft/used.py) [`Client.put`](../raft/used.py)\n",
        "raft/b.md": "[d](../docs/a.md) [e](gone.md)\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    assert main(tmp_path) == 1
    assert capsys.readouterr().out.splitlines() == [
        "raft/unused.py:1: nothing imports raft.unused",
        "docs/a.md:1: ../README.md#no does not exist",
        "docs/a.md:2: raft/no.py does not exist",
        "docs/a.md:3: test_no does not exist",
        "docs/a.md:4: make no does not exist",
        "docs/a.md:5: lost in raft/used.py does not exist",
        "docs/a.md:6: ../raft/unused.py#L9 does not exist",
        "docs/a.md:7: gone in ../raft/used.py does not exist",
        "raft/b.md:1: gone.md does not exist",
    ]


@pytest.mark.parametrize(
    ("statement", "is_rejected"),
    [
        ("from tests.a.test_b import helper", True),
        ("from tests.a import test_b as other", True),
        ("def load():\n    import tests.a.test_b", True),
        ("from tests.a.helpers import helper", False),
    ],
)
def test_tidy_rejects_imports_of_test_modules(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], statement: str, is_rejected: bool
) -> None:
    (tmp_path / "Makefile").touch()
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_c.py").write_text(statement)
    assert main(tmp_path) == is_rejected
    assert capsys.readouterr().out.count("test_c.py:1: imports tests.a.test_b;") == is_rejected


@pytest.mark.parametrize(
    ("name", "template"),
    [
        ("scripts/a.py", "[1 for NAME in 'for it in']"),
        ("examples/a.py", "lambda NAME: 'it'"),
        ("tests/a.py", "import sys as NAME; NAME.exit()"),
        ("setup.py", "def ignore(*NAME): pass  # Ignore it."),
        ("pyetcd/a.js", "items.map((NAME, index) => 'Keep it.');"),
        ("pyetcd/a.js", "items.map(([, NAME]) => 1);"),
        ("pyetcd/a.js", "items.map(NAME => 1);"),
        ("pyetcd/a.js", "for (const NAME of items) count++; // Count it (once)."),
    ],
)
def test_tidy_rejects_variables_named_it(
    name: str, template: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "Makefile").touch()
    path = tmp_path / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(template.replace("NAME", "item"))
    assert main(tmp_path) == 0
    path.write_text(template.replace("NAME", "it"))
    assert main(tmp_path) == 1
    assert capsys.readouterr().out == f"{name}:1: name the variable `it` for what it holds\n"


@pytest.mark.slow
def test_tidy_finds_stray_files_only_if_git_tracks_them(tmp_path: Path, capsys) -> None:
    for name in ("Makefile", "README.md", "backup.db", "notes.txt"):
        (tmp_path / name).touch()
    subprocess.run(["git", "init", "--quiet"], cwd=tmp_path, check=True)
    subprocess.run(["git", "add", "Makefile", "README.md", "backup.db"], cwd=tmp_path, check=True)
    assert main(tmp_path) == 1
    assert capsys.readouterr().out == "backup.db:1: unexpected file at the top level\n"


@pytest.mark.parametrize(
    ("expression", "is_rejected"),
    [
        ("(path / 'a').exists()", True),
        ("path.is_symlink()", True),
        ("filter(Path.is_file, paths)", True),
        ("path.glob('*')", True),
        ("(path / 'a').rglob('*')", True),
        ("entry.is_dir()", False),
        ("node.is_dir", False),
        ("probe.exists(path) or os.path.exists(path)", False),
    ],
)
def test_tidy_rejects_tests_of_paths_that_hide_errors(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], expression: str, is_rejected: bool
) -> None:
    (tmp_path / "Makefile").touch()
    (tmp_path / "raft").mkdir()
    (tmp_path / "raft/__init__.py").write_text(expression)
    assert main(tmp_path) == is_rejected
    assert capsys.readouterr().out.count("hides errors") == is_rejected
