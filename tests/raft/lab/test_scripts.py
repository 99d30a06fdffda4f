"""The scripts of the lab: commands to a small cluster, and what follows from them."""

from pathlib import Path

import pytest

import raft.lab
from raft.lab.library import names, run_script, summary

SCRIPTS = Path(raft.lab.__file__).parent / "scripts"


@pytest.mark.parametrize("name", names())
def test_script_has_the_recorded_output(name: str, *, rewrite: bool) -> None:
    path = SCRIPTS / f"{name}.txt"
    expected = path.read_text()
    actual = run_script(expected)
    if rewrite:
        path.write_text(actual)
    else:
        assert actual == expected, f"{path}: run `make golden` and read the difference"
    assert summary(actual), "the first comment says what the script shows"
