"""After a change to a page, all tests that read it run again, and few others."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from scripts.harness.releases import ROOT
from tests.changes.pages import find_readers

FAILS = "def test_it(): assert 0"


def write(root: Path, files: dict[str, str]) -> None:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)


@pytest.mark.parametrize(
    ("source", "readers"),
    [
        ("def test_a(): read('tls.md')\ndef test_b(): ...", {"tests/test_x.py::test_a"}),
        ("@cases('docs/tls.md')\nasync def test_a(): ...", {"tests/test_x.py::test_a"}),
        ("def test_a(): run('cat docs/tls.md | sh')", {"tests/test_x.py::test_a"}),
        ("PAGE = read('tls.md')", {"tests/test_x.py"}),
        ("def fixture(): glob('docs/**/*.md')", {"tests/test_x.py"}),
        ("def fixture(): read(f'{name}.md')", {"tests/test_x.py"}),
        ("def fixture(): read(f'docs/{name}s.md')", {"tests/test_x.py"}),
        ("'''See tls.md.'''\nPAGE = read('mtls.md')", set()),
    ],
)
def test_string_that_may_name_the_page_makes_a_reader(tmp_path, source, readers):
    write(tmp_path, {"tests/test_x.py": source})
    assert find_readers(tmp_path, "docs/tls.md") == readers


@pytest.mark.parametrize(
    "use",
    [
        "from scripts.tool.reading import PAGE",
        "from scripts.tool import reading",
        "import scripts.tool.reading",
        "run('-m', 'scripts.tool')",
        "run(FOLDER / 'reading.py')",
    ],
)
def test_users_of_a_module_that_reads_the_page_are_readers(tmp_path, use):
    files = {
        "scripts/tool/reading.py": "PAGE = read('tls.md')",
        "scripts/tool/__main__.py": "import scripts.tool.reading",
        "tests/helper.py": use,
        "tests/test_user.py": "from tests.helper import PAGE",
        "tests/test_other.py": "from scripts.tool.other import PAGE",
        "tests/folder/conftest.py": "import tests.helper",
    }
    write(tmp_path, files)
    assert find_readers(tmp_path, "docs/tls.md") == {"tests/test_user.py", "tests/folder"}


def complete_pytest(root: Path, files: dict[str, str], pages: str) -> subprocess.CompletedProcess:
    write(root, {"pytest.ini": "", "docs/tls.md": "", **files})
    variables = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-ptests.changes.pages", "--rootdir", root],
        env=os.environ | variables | {"CHANGED_PAGES": pages},
        cwd=root,
        capture_output=True,
        text=True,
    )


def run_pytest(root: Path, files: dict[str, str], pages: str = "") -> tuple[int, set[str]]:
    """Return the exit code, and the tests that have failed."""
    done = complete_pytest(root, files, pages)
    return done.returncode, {*re.findall(r"(?m)^(?:FAILED|ERROR) tests/(\S+)", done.stdout)}


@pytest.mark.slow
def test_only_the_readers_of_the_changed_pages_run(tmp_path):
    files = {
        "tests/test_a.py": f"def test_i(): assert not 'tls.md'\n{FAILS}",
        "tests/test_b.py": FAILS,
        "tests/folder/conftest.py": "PAGE = 'users.md'",
        "tests/folder/test_c.py": FAILS,
        "tests/docs/test_site.py": FAILS,
    }
    failed = {"test_a.py::test_i", "folder/test_c.py::test_it", "docs/test_site.py::test_it"}
    assert run_pytest(tmp_path, files, "docs/tls.md docs/users.md") == (1, failed)


@pytest.mark.slow
def test_tests_that_are_left_out_count_as_deselected(tmp_path):
    files = {"tests/test_a.py": f"def test_i(): assert 'tls.md'\n{FAILS}"}
    assert "1 deselected / 1 selected" in complete_pytest(tmp_path, files, "docs/tls.md").stdout


@pytest.mark.slow
def test_page_without_readers_passes(tmp_path):
    assert run_pytest(tmp_path, {"tests/test_b.py": FAILS}, "docs/tls.md") == (0, set())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("place", "failed"), [("def test_it(): ", "test_a.py::test_it"), ("", "test_a.py")]
)
def test_reading_a_page_without_naming_it_fails(tmp_path, place, failed):
    read = "[path.read_text() for path in Path('docs').iterdir()]"
    files = {
        "tests/test_a.py": f"from pathlib import Path\n{place}{read}",
        "tests/test_b.py": "def test_it(): open('docs/tls.md').close()",
    }
    assert run_pytest(tmp_path, files)[1] == {failed}


@pytest.mark.slow
@pytest.mark.parametrize("page", ["CHANGELOG.md", "docs/use/ui.md"])
def test_ordinary_page_has_few_readers(page):
    """A pattern in a widely used helper would make each correction repeat most tests."""
    files = {reader for reader in find_readers(ROOT, page) if "::" not in reader}
    assert all(file.endswith(".py") for file in files)
    assert len(files) < 12, files
