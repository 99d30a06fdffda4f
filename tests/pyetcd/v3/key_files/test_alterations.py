"""A model gets the same values through `import` and `settings` as from the parsed file.

Otherwise, `import` fails or warns, and names the key.
"""

import json
import tomllib
from datetime import date, datetime
from typing import Any

import pytest
import yaml
from hypothesis import assume, given, settings
from hypothesis import strategies as st
from pydantic import TypeAdapter
from typing_extensions import TypedDict

from pyetcd.base.parsers.nesting import nest
from pyetcd.v3.key_files.documents import InvalidFile, excerpt
from pyetcd.v3.key_files.reading import KeyFileReader

PREFIX = b"app/"
PARSERS = {"json": json.loads, "yaml": yaml.safe_load, "toml": tomllib.loads}


def imported(text: str, file_format: str, prefix: bytes = PREFIX, **options) -> tuple[dict, str]:
    reader = KeyFileReader(text.encode(), prefix=prefix, file_format=file_format, **options)
    values = {
        kv.key.removeprefix(prefix).decode(): kv.value.decode(errors="surrogateescape")
        for kv in reader.read()
    }
    return values, "\n".join(reader.warnings)


def toml_value(value: Any) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(toml_pairs(value)) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(toml_value, value))}]"
    return value.isoformat() if isinstance(value, date) else json.dumps(value, ensure_ascii=False)


def toml_pairs(table: dict) -> list[str]:
    return [f"{toml_value(name)} = {toml_value(value)}" for name, value in table.items()]


WRITERS = {
    "json": json.dumps,
    "yaml": yaml.safe_dump,
    "toml": lambda table: "\n".join(toml_pairs(table)),
}


def model_of(value: Any) -> Any:
    """Return the type that a user would declare for a value."""
    if isinstance(value, dict):
        return TypedDict("Table", {name: model_of(child) for name, child in value.items()})
    if isinstance(value, list):
        return tuple[*map(model_of, value)] if value else list
    return type(value)


def ambiguities(value: Any, key: str = "") -> list[str]:
    """Return the keys that are stored like something else, independently of the product's rules."""
    if isinstance(value, str):
        return [key] if value in ("null", "[]", "{}") else []
    if not isinstance(value, dict | list):
        return []
    children = value.items() if isinstance(value, dict) else enumerate(value)
    numbers = {str(number) for number in range(len(value))}
    found = [key] if bool(key and value) and isinstance(value, dict) and {*value} == numbers else []
    for name, child in children:
        path = f"{key}/{name}" if key else str(name)
        found += [path] if "/" in str(name) else ambiguities(child, path)
    return found


def documents(file_format: str) -> st.SearchStrategy:
    words = st.sampled_from(["0", "1", "2", "00", "404", "a", "b", "a/b", "/a", "a/", "é", "a.b"])
    texts = st.sampled_from(["", "null", "[]", "{}", "~", "007", "0x1F", "true", "1.10", " a\n"])
    scalars = texts | words | st.booleans() | st.integers(-(2**63), 2**63 - 1)
    scalars |= st.floats(allow_nan=False, allow_infinity=False)
    if file_format != "toml":
        scalars |= st.none()
    if file_format != "json":
        scalars |= st.dates() | st.datetimes(datetime(1900, 1, 1))  # noqa: DTZ001
    long_lists = st.integers(9, 25).map(lambda length: [*range(length)])
    values = st.recursive(
        scalars | long_lists,
        lambda inner: st.lists(inner, max_size=3) | st.dictionaries(words, inner, max_size=3),
        max_leaves=6,
    )
    return st.dictionaries(words, values, min_size=1, max_size=3)


@pytest.mark.slow
@pytest.mark.parametrize("file_format", PARSERS)
@settings(derandomize=True, deadline=None, max_examples=200, database=None)
@given(data=st.data())
def test_model_gets_what_the_file_says_or_import_names_the_key(file_format, data):
    text = WRITERS[file_format](data.draw(documents(file_format)))
    parsed = PARSERS[file_format](text)
    doubtful = ambiguities(parsed)
    try:
        values, warnings = imported(text, file_format)
    except InvalidFile as error:
        assume(not (doubtful and "is in the file twice" in str(error)))
        # The rejected value may be below a doubtful name.
        if any(excerpt(key).removesuffix('"') in str(error) for key in doubtful):
            return
        raise
    for key in doubtful:
        assert excerpt(key) in warnings
    assert bool(warnings) == bool(doubtful)
    if not doubtful:
        model = TypeAdapter(model_of(parsed))
        assert model.validate_python(nest(values), extra="forbid") == model.validate_python(parsed)


@pytest.mark.parametrize(
    ("file_format", "text", "key", "advice"),
    [
        ("toml", '[routes]\n"/api/v1" = "a"', "routes//api/v1", "slash"),
        ("toml", '"text/html" = 1', "text/html", "slash"),
        ("toml", 'a = {"" = 1}', "a/", "empty name"),
        ("toml", "[[a]]\n[a.ports]\n1 = 80\n0 = 81", "a/0/ports", "a list"),
        ("toml", 'log = "null"', "log", "as None"),
        ("env", "HOSTS=[]", "HOSTS", "as None"),
        ("json", '{"exported/a": "{}"}', "exported/a", "as None"),
        ("json", '{"logo": {"base64": "aGk="}}', "logo", "one string"),
        ("yaml", "a: {b: !!binary gAA=}", "a/b", "one string"),
        ("yaml", "a: {010: x}", "010", "stored as written"),
    ],
)
def test_difference_is_named_with_its_remedy(file_format, text, key, advice):
    _, warnings = imported(text, file_format)
    assert excerpt(key) in warnings
    assert advice in warnings


@pytest.mark.parametrize(
    ("file_format", "text", "key", "advice"),
    [
        ("json", '{"a": ["{}"]}', "a/0", "remove the quotes"),
        ("toml", 'a = "[]"', "a", "remove the quotes"),
        ("yaml", "a: !!str null", "a", "as None"),
        ("yaml", "a: &x 'null'\nb: {c: *x}", "b/c", "as None"),
        *[("yaml", f"a: {null}", "a", "use null") for null in ("", "~", "Null", "!!null ''")],
        *[
            ("yaml", f"a: {number}", "a", "use decimal")
            for number in ("0644", "-010", "0x1F", "0b11", "1:30", ".inf", "-.Inf", ".NAN")
        ],
    ],
)
def test_wrong_value_is_refused_with_its_remedy(file_format, text, key, advice):
    with pytest.raises(InvalidFile, match=f"{excerpt(key)}.*{advice}"):
        imported(text, file_format)


@pytest.mark.parametrize(
    "text",
    [
        "a: null\nb: []\nc: {}\nd: ''\ne: '~'\nf: '0644'",
        "a: 0\nb: 007\nc: 0.10\nd: 1_000\ne: 09:30\nf: 10.0.0.1:80",
        "0: a\n1: b",
        "pages: {404: a, 500: b}\nranks: {1: a, 2: b}",
    ],
)
def test_ordinary_file_gets_no_warning(text):
    assert imported(text, "yaml")[1] == ""


@pytest.mark.parametrize("options", [{"prefix": b""}, {"strip": b"/old/"}])
def test_export_gets_no_warning(options):
    text = '{"/old/a/b": "null", "/old/c": {"base64": "gAA="}}'
    assert imported(text, "json", **options)[1] == ""


def test_file_without_a_prefix_is_checked_below_its_top_level():
    with pytest.raises(InvalidFile, match=r'^"app/config/proxy": '):
        imported("app/config: {proxy: ~}", "yaml", prefix=b"")


def test_many_keys_of_one_kind_share_a_short_message():
    with pytest.raises(InvalidFile, match=r'^.*"a/19", \.\.\.: .*$'):
        imported(json.dumps({"a": ["null"] * 1000}), "json")
