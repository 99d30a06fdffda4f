"""The write that ARCHITECTURE.md adds step by step works in a copy of the sources."""

import re
import shutil
import sys
from pathlib import Path
from textwrap import dedent, indent

import pytest

from pyetcd.server.commands import COMMAND_VERSION, DECLARED
from scripts.harness.page import Reader
from tests.docs.manual import ROOT

SNIPPET = re.compile(r"^   ```python\n   # (\S+), (.*?)\n(.*?)^   ```$", re.MULTILINE | re.DOTALL)
IMPORT = re.compile(r"^(?:from|import) .*\n", re.MULTILINE)

SESSION = f"""
```sh
# In terminal member:
{sys.executable} -m pyetcd --quota-backend-bytes 10000
```
```text
# Output in terminal member:
…published local member…
```
```sh
PYTHONPATH=. pyetcdctl incr visits
PYTHONPATH=. pyetcdctl incr visits
```
```text
1
2
```
```sh
# In terminal member, after Ctrl-C:
{sys.executable} -m pyetcd --quota-backend-bytes 10000
```
```sh
export PYTHONPATH=.
until pyetcdctl put word hello; do sleep 0.1; done
pyetcdctl in visits
pyetcdctl i --help
! pyetcdctl incr word
! pyetcdctl incr ""
! pyetcdctl incr {"k" * 10000}
! pyetcdctl incr visits
pyetcdctl alarm list
{sys.executable} -m pytest -q tests/pyetcd/server/test_declarations.py
```
```text
3
…Import keys…
…not a number…
…invalid Increment request…
…database space exceeded…
…alarm:NOSPACE…
```
"""


def insert(path: Path, place: str, snippet: str) -> None:
    """Put a snippet where its first line says."""
    if place == "a new file":
        path.write_text(snippet)
        return
    text, code = path.read_text(), IMPORT.sub("", snippet)
    text = IMPORT.sub(lambda first: "".join(IMPORT.findall(snippet)) + first[0], text, count=1)
    if place == "at the end":
        path.write_text(text + code)
        return
    start = re.escape(place.removeprefix("above ").strip("`"))
    line = re.search(f"^( *){start}", text, re.MULTILINE)
    assert line is not None, f"{path} has no such line: {place}"
    path.write_text(text[: line.start()] + indent(code, line[1]) + text[line.start() :])


@pytest.mark.slow
@pytest.mark.timeout(240)
def test_example_write_works_at_the_first_start(reader: Reader, tmp_path: Path) -> None:
    # Other processes write bytecode to temporary files, which can disappear during the copy.
    temporary = shutil.ignore_patterns("*.pyc.*")
    for name in ("pyetcd", "raft", "scripts", "tests"):
        shutil.copytree(ROOT / name, tmp_path / name, ignore=temporary)
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    guide = (ROOT / "ARCHITECTURE.md").read_text()
    # The guide stays valid when a real command takes its number.
    free = min(set(range(64, 999)) - {row.number for row in DECLARED.values()})
    snippets = SNIPPET.findall(guide.replace("CommandRow(64,", f"CommandRow({free},"))
    assert len(snippets) == guide.count("```python")
    for path, place, snippet in snippets:
        insert(tmp_path / path, place, dedent(snippet))
    module, setting = tmp_path / "pyetcd/server/commands.py", "COMMAND_VERSION: Final = {}".format
    text = module.read_text()
    module.write_text(text.replace(setting(COMMAND_VERSION), setting(COMMAND_VERSION + 1)))
    reader.read(SESSION)
