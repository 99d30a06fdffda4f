"""A reader can follow both tutorials from top to bottom."""

import re
import shutil
from pathlib import Path

import pytest

from scripts.harness.page import Reader, blocks, manual_page
from tests.docs.manual import ROOT, replace_once, sections, shell

SERVICE = ROOT / "examples" / "web"
FILES = ("settings.toml", "cluster.py", "fastapi_app.py", "pytest.ini", "test_apps.py")
QUOTED = ("toml", "python", "ini")
SERVICE_TUTORIAL = manual_page("service-tutorial.md")
# What differs between two runs of the first tutorial
VARYING = re.compile(
    r'\b[0-9a-f]{12,}\b|[\d-]{10} [\d:]{8}|^vm:\d+|(?<=remaining\()\d+|(?<="RaftTerm" : )\d+'
    r"|(?<=keepalived with TTL\()\d+",
    re.MULTILINE,
)
EDITS = {
    'to `"Hola"`': "s/Hello/Hola/",
    'to `"ten percent"`': """s/0.1/"ten percent"/""",
    'to `"Bonjour"`': "s/Hola/Bonjour/",
}

pytestmark = pytest.mark.timeout(400)


@pytest.mark.slow
def test_first_steps_print_the_documented_output(laptop_reader: Reader) -> None:
    page = manual_page("first-steps.md")
    # In a sample, any key with an ID would match any other, and any revision too.
    page = VARYING.sub("…", page).replace("```output", "```text")
    # Without make, because it could install into the checkout's environment.
    laptop_reader.read(replace_once(page, "\nmake run\n", "\npyetcd playground\n"))


def test_service_tutorial_quotes_the_whole_application() -> None:
    quotes = "".join(block.text for block in blocks(SERVICE_TUTORIAL) if block.language in QUOTED)
    assert quotes == "".join((SERVICE / name).read_text() for name in FILES)


@pytest.mark.slow
def test_service_passes_its_tests_and_survives_the_documented_failures(
    laptop_reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in FILES:
        shutil.copy(SERVICE / name, tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / ".gitconfig").write_text("[user]\nname = Ann\nemail = ann@example.com\n")
    # Only the plugins that the reader has installed
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("PYTEST_PLUGINS", "pyetcd.pytest_plugin")
    page = re.sub(rf"(?ms)^```({'|'.join(QUOTED)})\n.*?^```\n", "", SERVICE_TUTORIAL)
    for request, script in EDITS.items():
        page = replace_once(page, request, f"\n{shell(f'sed -i {script!r} settings.toml')}")
    # On a busy machine, uvicorn would kill workers that start slowly.
    page = page.replace("\nuvicorn ", "\nuvicorn --timeout-worker-healthcheck=120 ")
    # Unlike a person, the test can type the next command before the last one has taken effect.
    for text, condition in {
        "Back in the first terminal": "pyetcdctl workers app/config/ | grep '^3 of 3'",
        "Each worker warns": "curl --silent http://127.0.0.1:8000/",
    }.items():
        page = replace_once(page, text, shell(f"until {condition}; do sleep 0.5; done"))
    wait = "until pyetcdctl health | grep '^WARNING: 2 of 3'; do sleep 0.2; done"
    laptop_reader.read(replace_once(page, "kill infra0\n", f"kill infra0\n{wait}\n"))


@pytest.mark.slow
def test_cluster_from_init_runs_on_one_machine(
    laptop_reader: Reader, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    section = sections("deploy.md")["Try it on one machine"]
    stop = re.search("Stop them with `(.*?)`", section)[1]
    laptop_reader.read(
        f"{section}\n```text\n…All 3 members are up…\n```\n" + shell(f"{stop}; wait")
    )
