"""Files as people save them are imported correctly, or refused with the line and the cause."""

import json
from contextlib import nullcontext, suppress

import pytest
import yaml
from hypothesis import example, given, settings
from hypothesis import strategies as st

from pyetcd.protocol.messages.kv import KeyValue
from pyetcd.v3.key_files import documents
from pyetcd.v3.key_files.documents import InvalidFile, Node, parse
from pyetcd.v3.key_files.reading import KeyFileReader
from pyetcd.v3.key_files.writing import to_text

seeded = settings(derandomize=True, deadline=None, max_examples=100, database=None)


def read(content: str | bytes, **options: bytes) -> dict[str, str]:
    data = content.encode() if isinstance(content, str) else content
    return {kv.key.decode(): kv.value.decode() for kv in KeyFileReader(data, **options).read()}


@pytest.mark.parametrize(
    ("content", "expected"),
    [
        (
            "a: 0123\nb: 1.10\nc: no\nd:\ne: ~",
            {"a": "0123", "b": "1.10", "c": "no", "d": "", "e": "~"},
        ),
        ('{"a": 1.10, "b": true, "c": "\\ud83d\\ude00"}', {"a": "1.10", "b": "true", "c": "😀"}),
        ("--- # c\na: |\n    x\n  # comment\nb: >\n  y\n  z\n---\n", {"a": "x\n", "b": "y z\n"}),
        ("a: |\n  \u3000本日\n  明日\n", {"a": "\u3000本日\n明日\n"}),
        ("a: !!binary aGk=\nb: !!str 1", {"a": "hi", "b": "1"}),
        ("/a/:\n  b: [x, {c: y}]\n  d: []", {"/a/b/0": "x", "/a/b/1/c": "y", "/a/d": "[]"}),
        (
            "a: &a {x: 1, y: 2}\nb: {y: 3, <<: *a}",
            {"a/x": "1", "a/y": "2", "b/x": "1", "b/y": "3"},
        ),
        ("a: {<<: [{x: 1}, {x: 2, y: 3}]}", {"a/x": "1", "a/y": "3"}),
        ("a: {text: Sale, color: red}", {"a/text": "Sale", "a/color": "red"}),
        ("a: {text: Sale}\nb: {base64: aGk=}", {"a": "Sale", "b": "hi"}),
        ("a: {b: {text: Sale}}", {"a/b/text": "Sale"}),
        ('{"header": {}, "kvs": [{"key": "YQ==", "value": "aGk="}], "count": 1}', {"a": "hi"}),
    ],
)
def test_valid_file_is_parsed(content: str, expected: dict[str, str]) -> None:
    assert read(content) == expected


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("content", ["a: |\r\n  ü\r\n", '{\r\n\t"a": "ü\\n"\r\n}\r\n'])
def test_encoding_and_line_endings_do_not_matter(content: str, encoding: str) -> None:
    assert read(content.encode(encoding)) == {"a": "ü\n"}


ALIAS_BOMB = "a0: &a0 x\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(60))


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ("# only a comment", "the file contains no keys"),
        ('{"header": {"cluster_id": 1}}', "the file contains no keys"),
        ("- a", "line 1: expected names with values"),
        ("a: 1\nb: München".encode("cp1252"), "line 2: the text is not valid UTF-8"),
        ("a: 1".encode("utf-16"), "line 1: the text is not valid UTF-8; save the file as UTF-8"),
        ("a: 1\nb: \x1b", "line 2: YAML allows the character"),
        ("a: |\n    one\n  two", "line 3: invalid YAML"),
        ("a: 1\n[a]: b", "line 2: a name must be a string"),
        ("a:\n\xa0\xa0b: 1", "line 2: the line is indented with no-break spaces"),
        ("a: !secret", 'line 1: unknown tag "!secret"'),
        ("a: &a [*a]", 'line 1: "\\*a" has no anchor'),
        ("a: 1\n---\nb: 2", "line 3: a second YAML document"),
        ('{"a": 1,\n"a": 2}', 'line 2: "a" is in the file twice, first on line 1'),
        ("a/b: 1\na:\n  b: 2", 'line 3: "a/b" is in the file twice'),
        ('{"a": 1,\n}', "line 2: invalid JSON: remove the comma"),
        ('{"a": 1,\n"b" 2}', "line 2: invalid JSON in column 5: Expecting ':'$"),
        ('// note\n{\n"a": 1}', "line 1 is a comment"),
        ("```yaml\na: 1\n```", "line 1 is a Markdown fence"),
        ("a:\n\tb: 1", "line 2 is indented with a tab"),
        ("a:\n  b:\xa01\n  c: 2", "line 2 has a no-break space"),
        ('{"a": "\\ud800"}', "line 1: .* surrogate"),
        ("a: {base64: x!}", "line 1: invalid base64"),
        ("a: {text: hello, key: abcd}", 'line 1: the field "key" of "a"'),
        ('"": 1', "line 1: a key has no name"),
        pytest.param("a: " + "[" * 70, "line 1: .* 64 levels", id="deep YAML"),
        pytest.param("[" * 500_000, "line 1: .* 64 levels", id="deep JSON"),
        pytest.param("%TAG !a! b\n" * 21, "%TAG directives", id="directives"),
        pytest.param(ALIAS_BOMB, "too much data", id="aliases", marks=pytest.mark.slow),
    ],
)
def test_invalid_file_is_rejected(content: str | bytes, reason: str) -> None:
    with pytest.raises(InvalidFile, match=reason):
        read(content)


def test_prefix_and_strip_remap_the_key_names() -> None:
    assert read("a: 1\n/b: 2", prefix=b"/qa") == {"/qa/a": "1", "/qa/b": "2"}
    assert read("/prod/a: 1", strip=b"/prod", prefix=b"qa:") == {"qa:a": "1"}
    with pytest.raises(InvalidFile, match='line 1: "/products/a" does not start with "/prod/"'):
        read("/products/a: 1", strip=b"/prod")


PIECES = [*" \t\r\n\"'\\#:-|>{}[],&*!?%\0\x7f\x85\xa0\u2028\u3000\ufeff😀a1", "<<", "---", ": "]
awkward = st.lists(st.sampled_from(PIECES), max_size=12).map("".join)
lines = st.lists(st.sampled_from([*"\n\n \t#a\u3000"]), max_size=12).map("".join)
data = st.binary(max_size=6) | (awkward | lines | st.text(max_size=6)).map(str.encode)
leases = st.sampled_from([0, 0, 0, 7, -(2**63)])


@pytest.mark.slow
@pytest.mark.parametrize("as_yaml", [False, True])
@seeded
@given(keys=st.dictionaries(data.filter(bool), st.tuples(data, leases), min_size=1, max_size=5))
@example(keys={b"\xff": (b"1", 0), b"\\xff": (b"2", 0), b"\\xff (binary)": (b"3", 0)})
@example(keys={b"k" * 2000: (b"a\nb", 0), "😀".encode() * 248: (b"", 0)})
@example(keys={b"header": (b"\xff", 0), b"kvs": (b"[]", 0)})
def test_any_keys_survive_export_and_import(keys, as_yaml: bool) -> None:
    kvs = [KeyValue(key, value=value, lease=lease) for key, (value, lease) in keys.items()]
    assert KeyFileReader(to_text(kvs, as_yaml=as_yaml).encode()).read() == kvs


@pytest.mark.slow
@seeded
@given(start=st.sampled_from([b"", b"a: ", b"{", b"kvs:\n- ", b"a:\n  base64: "]), rest=data)
def test_any_input_is_parsed_or_rejected(start: bytes, rest: bytes) -> None:
    with suppress(InvalidFile):
        assert all(kv.key for kv in KeyFileReader(start + rest).read())


def plain(node: Node) -> object:
    if isinstance(node.content, dict):
        return {name: plain(child) for name, child in node.content.items()}
    return (
        [plain(child) for child in node.content] if isinstance(node.content, list) else node.content
    )


@pytest.mark.slow
def test_json_is_parsed_as_by_the_standard_library_after_any_typo() -> None:
    sample = '{"a": [1, -2.5e3, {"b": "x\\n"}, []],\n "cd": {}}'
    for at in range(1, len(sample)):
        for typo in ("", *'{}[],:" 1\\\n'):
            for text in (sample[:at] + typo + sample[at + skip :] for skip in (0, 1)):
                expected = found = None
                with suppress(ValueError):
                    expected = json.loads(text, parse_int=str, parse_float=str)
                steps = parse(text.encode())
                try:
                    while True:
                        next(steps)
                except StopIteration as end:
                    found = plain(end.value)
                except InvalidFile:
                    pass
                assert found == expected, text


@pytest.mark.parametrize(
    ("content", "error"),
    [
        ("color: #ff0000", 'line 1: "#ff0000" starts a comment, so the value is empty'),
        ("ü😀: 本\r\nrooms:\r\n  - #general\r\n", 'line 3: "#general" starts a comment'),
        ("\ufeffborder: 1px #ccc", 'line 1: "#ccc" starts a comment, so the value is only "1px"'),
        ("title: Issue #42", '"#42" starts a comment'),
        ("a: # none\nb: 80 #port\nc: '#f00' #123\nd: x#1\ne: #section\n  f: 1\n#g: 2", ""),
    ],
)
@pytest.mark.parametrize("loader", [documents._LOADER, yaml.BaseLoader])
def test_comment_that_looks_like_a_value_is_refused(monkeypatch, loader, content, error) -> None:
    monkeypatch.setattr(documents, "_LOADER", loader)
    with pytest.raises(InvalidFile, match=error) if error else nullcontext():
        KeyFileReader(content.encode()).read()


@pytest.mark.parametrize(
    ("content", "options", "lists"),
    [
        ("a: [[1], {b: [2]}]\nc: {d: []}\ne: {0: x}", {"prefix": b"p"}, [b"p/a", b"p/c/d"]),
        ("/old/a/: [1]", {"prefix": b"/new/", "strip": b"/old"}, [b"/new/a"]),
        ("a: [1]", {"prefix": b"b", "strip": b"a"}, [b"b"]),
        ("a: [{b: [1]}]", {"strip": b"a/0"}, [b"b"]),
        ("a: [1]", {"strip": b"a"}, []),
    ],
)
def test_outermost_lists_are_named_by_their_final_keys(content, options, lists) -> None:
    reader = KeyFileReader(content.encode(), **options)
    reader.read()
    assert reader.lists == lists


def test_warnings_are_limited() -> None:
    reader = KeyFileReader("".join(f"0x{number}: a\n" for number in range(50)).encode())
    reader.read()
    assert reader.warnings[20:] == ["further warnings are not shown"]


def test_list_of_keys_without_any_value_is_refused() -> None:
    with pytest.raises(InvalidFile, match="--keys-only"):
        read('{"kvs": [{"key": "YQ=="}, {"key": "Yg=="}]}')
    # An empty value is omitted, too.
    assert read('{"kvs": [{"key": "YQ=="}, {"key": "Yg==", "value": "eA=="}]}') == {
        "a": "",
        "b": "x",
    }
