from pathlib import Path
from urllib.request import urlopen

import pytest

from pyetcd.monitoring.restart import Program
from pyetcd.testing import Server
from scripts.harness.processes import wait_for
from tests.support.platforms import needs_linux


@needs_linux("symbolic links")
def test_problem_lasts_while_the_interpreter_is_gone_or_has_another_version(tmp_path: Path) -> None:
    def install(name: str) -> None:
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
        (tmp_path / "python").unlink(missing_ok=True)
        (tmp_path / "python").symlink_to(name)

    install("python3.11")
    program = Program(str(tmp_path / "python"))
    assert program.restart_problem() == ""
    (tmp_path / "python3.11").unlink()
    assert "no longer exists" in program.restart_problem()
    install("python3.13")
    assert "leads to python3.13 instead of python3.11" in program.restart_problem()
    install("patched/python3.11")
    assert program.restart_problem() == ""


def test_modules_are_missed_only_if_they_were_files(tmp_path: Path) -> None:
    module = tmp_path / "module.py"
    bundled = Program(module=str(module))
    module.touch()
    installed = Program(module=str(module))
    module.unlink()
    assert bundled.restart_problem() == ""
    assert f"{module} no longer exists" in installed.restart_problem()


@pytest.mark.slow
def test_health_warns_until_the_program_is_installed_again(tmp_path: Path, monkeypatch) -> None:
    def warns() -> bool:
        with urlopen(f"{server.url}/health/cluster") as page:
            return b"could not start again" in page.read()

    interpreter = tmp_path / "python"
    interpreter.touch()
    monkeypatch.setattr("pyetcd.monitoring.restart._RUNNING", Program(str(interpreter)))
    monkeypatch.setattr("pyetcd.monitoring.restart.POLL_SECONDS", 0.01)
    with Server(f"--data-dir={tmp_path}/data") as server:
        interpreter.unlink()
        wait_for(warns, 30, "the warning")
        interpreter.touch()
        wait_for(lambda: not warns(), 30, "the warning to clear")
