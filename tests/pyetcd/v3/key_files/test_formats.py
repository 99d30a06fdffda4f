"""TOML and .env files are read in the spellings in which people save them."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyetcd.v3.key_files.documents import InvalidFile
from pyetcd.v3.key_files.reading import KeyFileReader

ENV = """# Shop: production

export HOST = db  # primary
URL=postgres://u:p#1@h/db?a=b
EMPTY=
TITLE="Café: open"
LITERAL='${HOME} #1'
PEM="a
b\\nc"
"""
ENV_KEYS = {
    "HOST": "db",
    "URL": "postgres://u:p#1@h/db?a=b",
    "EMPTY": "",
    "TITLE": "Café: open",
    "LITERAL": "${HOME} #1",
    "PEM": "a\nb\nc",
}
TOML = """title = "Café: open"
version = 1.10
debug = false
kvs = []
db.pool = 1_000
since = 2026-05-27T07:32:00Z
[banner]
text = '''
a
b'''
[[hosts]]
ports = [80]
"""
TOML_KEYS = {
    "title": "Café: open",
    "version": "1.10",
    "debug": "false",
    "kvs": "[]",
    "db/pool": "1000",
    "since": "2026-05-27T07:32:00Z",
    "banner/text": "a\nb",
    "hosts/0/ports/0": "80",
}


def read(name: str, text: str, encoding: str = "utf-8") -> tuple[dict[str, str], list[str]]:
    reader = KeyFileReader(text.encode(encoding), file_name=name)
    return {kv.key.decode(): kv.value.decode() for kv in reader.read()}, reader.warnings


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("newline", ["\n", "\r\n", "\r"])
def test_encoding_and_line_ends_do_not_matter(encoding, newline):
    assert read(".env", ENV.replace("\n", newline), encoding) == (ENV_KEYS, [])
    assert read("app.toml", TOML.replace("\n", newline), encoding) == (TOML_KEYS, [])


@pytest.mark.parametrize(
    "name", ["a.toml/.env", "PROD.ENV", ".env.local", ".env-prod", "env (1).txt", ".flaskenv"]
)
def test_usual_names_of_env_files_are_recognized(name):
    assert read(name, "A=b: c") == ({"A": "b: c"}, [])


@pytest.mark.parametrize("name", ["prod.env", "app.toml", ".env.yaml", "env.json"])
@pytest.mark.parametrize("text", ['{"a": "x=1"}', '"a": "x=1"', "# b=2\na: x=1", "---\na: x=1"])
def test_yaml_and_json_are_read_under_any_name(name, text):
    assert read(name, text) == ({"a": "x=1"}, [])


@pytest.mark.parametrize("key", ["/app/a=b", "/app/hosts[0]", "/app/o'brien"])
def test_yaml_with_any_path_as_its_first_name_is_not_taken_for_variables(key):
    assert read("prod.env", f"{key}: x") == ({key: "x"}, [])


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("A=${PATH}", "not expanded"),
        (r'A="C:\temp"', "Windows path"),
        (r'A=".\bin"', "remove the quotes"),
        (r"A='\\server\share'", "remove the quotes"),
        (r'A="\\server\share"', "remove the quotes"),
        ("A='C:\\data\\'\n# '", "remove the quotes"),
        ("A = #Xk29pq", "is empty, because # starts a comment"),
        ("export A=\t#ff0000 # red", "is empty, because # starts a comment"),
        ("A=Issue #42", "starts a comment"),
        ("A=“b”", "typographic quotes"),
    ],
)
def test_variable_that_would_be_stored_wrongly_is_refused(text, reason):
    with pytest.raises(InvalidFile, match=f"line 1: .*{reason}") as caught:
        read(".env", text)
    assert "Xk29pq" not in str(caught.value)


def test_repeated_variable_causes_a_warning():
    warning = 'line 4: "A" replaces its value from line 1'
    assert read(".env", "A=1\n\n\nA=2") == ({"A": "2"}, [warning])


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("A=   # optional", ""),
        ("A= ## optional\n#comment", ""),
        ("A=#Xk29pq", "#Xk29pq"),
        ("A = '#Xk29pq'", "#Xk29pq"),
        ('A="" #optional', ""),
        (r"A=\\server\new share", r"\\server\new share"),
        ("A=C:\\temp\\", "C:\\temp\\"),
        (r"A='C:\temp'", r"C:\temp"),
        (r'A="\\\\server\\share"', r"\\server\share"),
        (r'A="C:\\temp\\"', "C:\\temp\\"),
        (r"A='\\d+\\.'", r"\d+\."),
    ],
)
def test_variable_that_means_what_it_says_causes_no_warning(text, value):
    assert read(".env", text) == ({"A": value}, [])


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        (".env", 'A=1\n\nB="secret', "line 3: expected NAME=value, with matching quotes"),
        (".env", "A='C:\\secret\\'\nB='b'", "line 1: .*Windows path; remove the quotes"),
        (".env", "A=1\nsecret", "line 2: expected NAME=value"),
        (".env", ";A=secret", "a comment that starts with #"),
        ("a.toml", "a = 1\nb = secret", "invalid TOML: .* line 2"),
        ("a.toml", '"a/b" = 1\na.b = 2', '^"a/b" is in the file twice$'),
        pytest.param("a.toml", "a." * 500 + "a = 1", "line 1: a name has more", id="dots"),
        pytest.param("a.toml", "a = {" + "'a' . " * 500, "a name has more", id="inline dots"),
        pytest.param("a.toml", "a = " + "[" * 5000, "nested", id="brackets"),
        ("a.toml", "a = {b = 1,,}", r"; expected TOML 1\.1$"),
        ("a.json", '"a": 1,\n"b": 2\n}', "^line 1: invalid JSON"),
        ("a.json", '// note\n{"a": 1}', "^line 1: invalid JSON.*line 1 is a comment"),
        ("a.yaml", '{"a": 1,\n"b": [2\n}', "invalid YAML"),
        ("a.toml", "a =\xa01", "line 1 contains a no-break space"),
        ("-", "A=secret", "--format"),
        ("-", "[db]\nport = 1", "--format"),
    ],
)
def test_invalid_file_is_rejected_without_showing_values(name, text, reason):
    with pytest.raises(InvalidFile, match=reason) as raised:
        read(name, text)
    assert "secret" not in str(raised.value)


@pytest.mark.slow
@given(st.integers(0, len(TOML)), st.text("a=.:#'\"\\[]{},\n\r \0é", max_size=6))
def test_damaged_file_is_read_or_rejected(position, damage):
    for name, text in (".env", ENV), ("a.toml", TOML):
        with suppress(InvalidFile):
            assert read(name, text[:position] + damage + text[position:])[0]
