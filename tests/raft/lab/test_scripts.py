"""The scripts of the lab: commands to a small cluster, and what follows from them."""

from pathlib import Path

import pytest

import raft.lab
from raft.lab.cluster import LabCluster
from raft.lab.library import names, parse, summary

SCRIPTS = Path(raft.lab.__file__).parent / "scripts"


def run_script(text: str) -> str:
    """Run the commands on a new cluster, and return the script with their output."""
    cluster = LabCluster()
    blocks = []
    for commands in parse(text):
        output = [line for command in commands for line in cluster.execute(command)]
        blocks.append("\n".join([*commands, "---", *output]).rstrip("\n"))
    return "\n\n".join(blocks) + "\n"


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
