"""`edit` opens a value in an editor, and never drops the change of somebody else."""

import json
import shlex
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TypeAlias

import pytest

from pyetcd.ctl.main import run
from pyetcd.ctl.v3.formats import format_of, on_one_line, problem, with_line_breaks
from pyetcd.ctl.v3.merge import merge
from pyetcd.testing import Server

# Runs `edit k` with the Python code of an editor and the answers of a user -> exit code, output
Edit: TypeAlias = Callable[..., tuple[int, str]]


@pytest.fixture
def edit(
    etcd: Server,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capfd: pytest.CaptureFixture[str],
) -> Edit:
    monkeypatch.setenv("TMPDIR", str(tmp_path / "editing"))
    monkeypatch.setattr("tempfile.tempdir", None)
    (tmp_path / "editing").mkdir()

    def command(code: str, typed: str = "y\n") -> tuple[int, str]:
        script = tmp_path / "editor.py"
        script.write_text(
            "import pathlib, sys, urllib.request\n"
            "file = pathlib.Path(sys.argv[1]); text = file.read_text()\n"
            f"ctl = [{sys.executable!r}, '-m', 'pyetcd.ctl', '--endpoints', {etcd.url!r}]\n" + code
        )
        monkeypatch.setenv("VISUAL", shlex.join([sys.executable, str(script)]))
        (tmp_path / "typed").write_text(typed)
        with (tmp_path / "typed").open() as stdin:
            monkeypatch.setattr("sys.stdin", stdin)
            code = run(["--endpoints", etcd.url, "edit", "k"])
        return code, "".join(capfd.readouterr())

    return command


def value(etcd: Server) -> bytes | None:
    found = etcd.client.get("k")
    return found.value if found else None


def test_lines_appended_after_a_removed_final_newline_conflict() -> None:
    base, longer, shorter = "a\nb\nc\n", "a\nb\nc\ny\n", "a\nb\nc"
    for mine, theirs in ((longer, shorter), (shorter, longer)):
        merged, is_clean = merge(base, mine, theirs)
        assert not is_clean
        assert "cy" not in merged
    assert merge(base, "x\nb\nc\n", shorter) == ("x\nb\nc", True)


@pytest.mark.slow
@pytest.mark.every_build
def test_edit_shows_the_diff_and_writes_the_value(etcd: Server, edit: Edit) -> None:
    etcd.client.put("k", "one\ntwo")
    code, out = edit("file.write_text(text.replace('two', 'three'))")
    assert (code, value(etcd)) == (0, b"one\nthree")
    assert "-two\n+three\n" in out


@pytest.mark.slow
@pytest.mark.every_build
@pytest.mark.parametrize(("code", "typed"), [("pass", ""), ("file.write_text('x')", "n\n")])
def test_edit_writes_nothing_without_a_change_or_confirmation(
    etcd: Server, edit: Edit, tmp_path: Path, code: str, typed: str
) -> None:
    etcd.client.put("k", "v")
    assert edit(code, typed)[0] == 0
    assert value(etcd) == b"v"
    assert not [*(tmp_path / "editing").iterdir()]


@pytest.mark.slow
@pytest.mark.every_build
def test_edit_creates_a_missing_key(etcd: Server, edit: Edit) -> None:
    code, out = edit("file.write_text('new\\n')")
    assert (code, value(etcd), "k is a new key" in out) == (0, b"new", True)


@pytest.mark.slow
@pytest.mark.every_build
def test_edit_preserves_the_lease_and_single_line_json(etcd: Server, edit: Edit) -> None:
    with etcd.client.lease(60) as lease:
        etcd.client.put("k", '{"a": 1.50, "b": [1, 2]}', lease=lease)
        assert edit("file.write_text(text.replace('    2', '    3'))")[0] == 0
        found = etcd.client.get("k")
        assert found
        assert (found.value, found.lease != 0) == (b'{"a": 1.50, "b": [1, 3]}', True)


@pytest.mark.slow
@pytest.mark.every_build
def test_edit_reports_invalid_json_and_reopens_the_editor(etcd: Server, edit: Edit) -> None:
    etcd.client.put("k", '{\n"a": 1\n}')
    code, out = edit("file.write_text('{1}' if 'a' in text else '{}')", "y\ny\n")
    assert (code, value(etcd)) == (0, b"{}")
    assert "this is not valid JSON: line 1, column 2: " in out


def other(value: str) -> str:
    """Return the code with which somebody else writes while the editor is open."""
    return f"import subprocess; subprocess.run([*ctl, 'put', 'k', {value!r}], check=True)\n"


@pytest.mark.slow
@pytest.mark.every_build
def test_edit_preserves_concurrent_changes(etcd: Server, edit: Edit) -> None:
    etcd.client.put("k", '{"port":1,"debug":false}')
    code = other('{"port":2,"debug":false}') + "file.write_text(text.replace('false', 'true'))"
    assert edit(code, "y\ny\n")[0] == 0
    assert value(etcd) == b'{"port":2,"debug":true}'


@pytest.mark.slow
@pytest.mark.every_build
def test_edit_shows_both_versions_of_a_conflicting_line(etcd: Server, edit: Edit) -> None:
    etcd.client.put("k", "port=1")
    code = (
        "if '<<<' in text: assert 'port=2' in text and 'port=3' in text; file.write_text('port=4')"
        f"\nelse:\n  {other('port=2')}  file.write_text('port=3')"
    )
    assert edit(code, "y\ny\n")[0] == 0
    assert value(etcd) == b"port=4"


@pytest.mark.slow
def test_edit_keeps_the_draft_file_after_an_error(etcd: Server, edit: Edit, tmp_path: Path) -> None:
    etcd.client.put("k", "v")
    # No answer to the question: the input has ended.
    code, out = edit("file.write_text('mine')", "")
    (file,) = (tmp_path / "editing").iterdir()
    assert (code, f"your text is in {file}\n" in out, file.read_text()) == (130, True, "mine")


@pytest.mark.slow
def test_editor_that_fails_leaves_no_file(etcd: Server, edit: Edit, tmp_path: Path) -> None:
    code, out = edit("sys.exit(1)")
    assert (code, "Editing failed\nset the EDITOR environment variable\n" in out) == (1, True)
    assert not [*(tmp_path / "editing").iterdir()]


def test_binary_value_is_not_opened(etcd: Server, edit: Edit) -> None:
    etcd.client.put("k", b"\x00\xff")
    code, out = edit("sys.exit(1)")
    assert (code, out) == (1, "Error: the value of k is binary\nwrite it with: put KEY < FILE\n")


@pytest.mark.parametrize(
    ("mine", "theirs", "merged"),
    [
        ("A b c d", "a b c D", "A b c D"),
        ("A b c d", "a B c d", "A B c d"),
        ("a c d", "a b c d e", "a c d e"),
        ("x a b c d", "a b c d y", "x a b c d y"),
        ("A b c d", "A b c d", "A b c d"),
        ("a b c d", "", ""),
        ("a X c d", "a Y c d", "a <<<<<<<yours X ======= Y >>>>>>>theirs c d"),
        ("a b c d x", "a b c d y", "a b c d <<<<<<<yours x ======= y >>>>>>>theirs"),
        ("a d", "a b C d", "a <<<<<<<yours ======= b C >>>>>>>theirs d"),
    ],
)
def test_merge_keeps_both_changes(mine: str, theirs: str, merged: str) -> None:
    base, mine, theirs = (text.replace(" ", "\n") + "\n" for text in ("a b c d", mine, theirs))
    text, is_clean = merge(base, mine, theirs)
    assert text.replace(" ", "").split() == merged.split()
    assert is_clean == ("<" not in merged)


@pytest.mark.parametrize(
    "text",
    ['{"a":1}', '{"a": [1, {}, []], "b": "x: {,"}', '[{"a":1.0e5},"\\""]\n', '{"a":{"b":null}}'],
)
def test_single_line_json_is_expanded_for_editing_and_compacted_again(text: str) -> None:
    shown = with_line_breaks(text)
    assert shown.count("\n") > 1
    assert json.loads(shown) == json.loads(text)
    assert on_one_line(shown, text) == text


@pytest.mark.parametrize(
    ("name", "text", "form"),
    [
        ("a", '{"a": 1}', "json"),
        ("a.json", "", "json"),
        ("a", "\ufeff{}", "json"),
        ("a", "a: 1\nb: [1]", "yaml"),
        ("a", "- a\n- b\n---\n- c", "yaml"),
        ("a.yml", "", "yaml"),
        ("a", "http://host:80/", ""),
        ("a", "a = 1", ""),
        ("a", "{{ template }}", ""),
    ],
)
def test_format_is_inferred_from_key_and_value(name: str, text: str, form: str) -> None:
    assert format_of(name, text) == form


def test_yaml_error_includes_the_line_number() -> None:
    assert problem("a: 1\nb: [1", "yaml").startswith("line 2: ")
    assert problem("a: !Ref b\n", "yaml") == ""
