"""How commands print tables and quote keys."""

import os
import subprocess
import sys
import termios

import pytest

from pyetcd.ctl.main import run
from pyetcd.ctl.v3.output import quoted, show_table


def test_bytes_that_are_not_valid_utf_8_are_quoted_as_in_go() -> None:
    assert quoted(b"\x80\xff") == r'"\x80\xff"'


def test_table_is_aligned_for_wide_and_combining_characters(
    capsys: pytest.CaptureFixture[str],
) -> None:
    show_table(["NAME"], [["データ"], ["ü"], ["u\u0308"]])
    assert capsys.readouterr().out.splitlines()[3:6] == [
        "| データ |",
        "|      ü |",
        "|      u\u0308 |",
    ]


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize(
    ("columns", "expected"),
    [
        (13, "ID     1  2\nNAMES  a  bbb\n"),
        (12, "ID     1\nNAMES  a\n\nID     2\nNAMES  bbb\n"),
        (14, "+----+-------+\n"),
        (0, "+----+-------+\n"),
    ],
)
def test_table_that_is_too_wide_for_the_terminal_is_transposed(columns: int, expected: str) -> None:
    code = "show_table(['ID', 'NAMES'], [['1', 'a'], ['2', 'bbb']])"
    screen, terminal = os.openpty()
    termios.tcsetwinsize(terminal, (24, columns))
    program = f"from pyetcd.ctl.v3.output import show_table; {code}"
    subprocess.run([sys.executable, "-c", program], stdout=terminal, check=True)
    printed = os.read(screen, 1000).decode().replace("\r\n", "\n")
    os.close(terminal)
    os.close(screen)
    assert printed.startswith(expected)


@pytest.mark.parametrize("form", ["simple", "fields"])
def test_short_response_is_one_write_so_that_a_script_can_read_one_line(etcd, monkeypatch, form):
    etcd.client.put("key", "value")
    writes: list[str] = []
    monkeypatch.setattr("click.echo", writes.append)
    assert run(["--endpoints", etcd.url, "-w", form, "get", "key"]) == 0
    assert ["key" in text and "value" in text for text in writes] == [True]


def test_version_under_the_name_etcdctl_has_one_line_like_that_of_etcdctl(capsys):
    assert run(["version"], "etcdctl") == 0
    assert capsys.readouterr().out.count("etcdctl version") == 1
