"""A reader can follow both tutorials from top to bottom."""

import re
import shutil
from pathlib import Path

import pytest

from scripts.harness.page import Reader, blocks, manual_page
from tests.docs.manual import ROOT

SERVICE = ROOT / "examples" / "service"
SERVICE_TUTORIAL = manual_page("service-tutorial.md")
# What differs between two runs of the first tutorial
VARYING = re.compile(
    r'\b[0-9a-f]{12,}\b|[\d-]{10} [\d:]{8}|^vm:\d+|(?<=remaining\()\d+|(?<="RaftTerm" : )\d+'
    r"|(?<=keepalived with TTL\()\d+",
    re.MULTILINE,
)
# The killed instance's registration expires, whereas SIGTERM removes both keys at once.
STOP_SUCCESSOR = """```sh
while pyetcdctl get greeter/instances/a | grep http; do sleep 1; done
kill $b; wait $b
keys=$(pyetcdctl get --prefix greeter/ --keys-only | xargs)
test "$keys" = "greeter/config/greeting greeter/report"
```
"""

pytestmark = pytest.mark.timeout(400)


def replace_once(page: str, old: str, new: str) -> str:
    assert page.count(old) == 1, old
    return page.replace(old, new)


@pytest.mark.slow
def test_first_steps_print_the_documented_output(laptop_reader: Reader) -> None:
    page = manual_page("first-steps.md")
    # In a sample, any key with an ID would match any other, and any revision too.
    page = VARYING.sub("…", page).replace("```output", "```text")
    # Without make, because it could install into the checkout's environment.
    laptop_reader.read(replace_once(page, "\nmake run\n", "\npyetcd playground\n"))


@pytest.mark.parametrize(
    ("heading", "language", "name"),
    [
        ("Write the service", "python", "greeter.py"),
        ("Test it", "python", "test_greeter.py"),
        ("Test it", "ini", "pytest.ini"),
    ],
)
def test_quotes_of_the_service_tutorial_add_up_to_its_files(
    heading: str, language: str, name: str
) -> None:
    section = SERVICE_TUTORIAL.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    quotes = [block.text for block in blocks(section) if block.language == language]
    assert "\n\n".join(quotes) == (SERVICE / name).read_text()


@pytest.mark.slow
def test_service_passes_its_tests_and_survives_the_documented_failures(
    laptop_reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    shutil.copytree(SERVICE, tmp_path, dirs_exist_ok=True)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    # Only the plugins that the reader has installed
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pyetcd.pytest_plugin,pytest_asyncio.plugin")
    page = SERVICE_TUTORIAL.partition("\n## Try it\n")[2]
    page = re.sub(r"^```python\n.*?^```\n", "", page, flags=re.MULTILINE | re.DOTALL)
    # On a busy machine, the report can warn about a slow disk.
    page = page.replace("HEALTHY: All", "…: All")
    # Unlike a person, the test can type the next command before these have taken effect.
    for command, effect in {
        "kill -9 $node1": "pyetcdctl health | grep '^WARNING: 2 of 3'",
        "greeting Bonjour": "grep 'has changed' b.log",
    }.items():
        wait = f"until {effect} >/dev/null; do sleep 0.2; done"
        page = replace_once(page, f"{command}\n", f"{command}\n{wait}\n")
    # The watch can show a report before node1 has responded to its writer, which would then resign.
    caught_up = "pyetcdctl --endpoints=https://127.0.0.1:2379 get greeter/report"
    page = replace_once(page, "\nkill -9 $node1\n", f"\n{caught_up}\nkill -9 $node1\n")
    failures, clean_up = page.split("\n### Clean up\n")
    laptop_reader.read(failures)
    laptop_reader.read(STOP_SUCCESSOR)
    laptop_reader.read(clean_up)
    # The role allows all that the service does, and `a` was not deposed along with the member.
    assert (tmp_path / "a.log").read_text().count("is elected") == 1
    for name in ("a.log", "b.log"):
        assert not re.search("denied|Traceback", (tmp_path / name).read_text())
