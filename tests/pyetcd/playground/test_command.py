"""Mistakes in the playground's command line. `tests/cluster/test_local_cluster.py` runs it."""

import pytest

from pyetcd.playground.command import main
from pyetcd.playground.layout import Ports, data_path, save_ports, saved_ports
from tests.cluster.local_cluster import three_free_ports


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("kill", "name a member"),
        ("kil infra0", "argument command: invalid choice: 'kil' (choose from 'kill', "),
        ("kill infra3", "argument member: invalid choice: 'infra3' (choose from 'infra0', "),
        ("infra0 kill", "argument command: invalid choice: 'infra0'"),
        ("--base-port=63534", "and 63533"),
        ("--base-prot 3000", "unrecognized arguments: --base-prot"),
    ],
)
def test_invalid_arguments_are_explained(arguments, message, capsys):
    with pytest.raises(SystemExit):
        main(arguments.split())
    assert message in capsys.readouterr().err


def test_data_cannot_move_to_other_ports(capsys):
    """The members would wait for each other at the old ones forever."""
    ports = Ports(three_free_ports()[0])
    save_ports(ports)
    assert saved_ports() is None
    data_path("infra1").mkdir()
    assert main([f"--base-port={three_free_ports()[0]}"]) == 1
    assert f"need --base-port={ports.base}. To start over" in capsys.readouterr().err


def test_data_of_earlier_releases_may_have_any_ports():
    data_path("infra0").mkdir(parents=True)
    assert saved_ports() is None


def test_users_of_make_are_told_to_use_make(capsys):
    assert main(["--from-make", "kill", f"--base-port={three_free_ports()[0]}", "infra0"]) == 1
    assert capsys.readouterr().err == "error: no cluster is running; start one with: make run\n"
