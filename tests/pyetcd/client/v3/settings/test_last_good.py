"""Which value a process uses, and how old it considers that value."""

import asyncio
import time
from dataclasses import dataclass, make_dataclass
from typing import Annotated, NamedTuple, TypedDict
from unittest.mock import Mock

import pytest

from pyetcd.client import Unavailable
from pyetcd.client.v3.settings.cache import CacheFile
from pyetcd.client.v3.settings.last_good import LastGood
from pyetcd.client.v3.settings.snapshot import Snapshot


@pytest.fixture
def file(tmp_path):
    return CacheFile(tmp_path / "cache.json", "app/", ["http://a"])


def snapshot(rate, revision):
    return Snapshot({"rate": rate}, revision, 0, time.time() - 3600)


@pytest.mark.parametrize(("revision", "source", "hours"), [(4, "parent", 2), (6, "file", 1)])
def test_child_uses_the_newer_of_its_parents_value_and_the_file(file, revision, source, hours):
    good = LastGood("app/", dict, file)
    good.offer(Snapshot({"from": "parent"}, 5, 0, time.time() - 7200))
    good.mark_unconfirmed()
    good.fall_back(Snapshot({"from": "file"}, revision, 0, time.time() - 3600), Unavailable(()))
    assert good.value == {"from": source}
    assert round((time.monotonic() - good.stale_since) / 3600) == hours


def test_child_returns_from_the_file_to_its_parents_value_if_the_cluster_does(file):
    good = LastGood("app/", dict, file)
    good.offer(snapshot("1", 1))
    good.fall_back(snapshot("2", 2), Unavailable(()))
    good.offer(snapshot("1", 3))
    assert good.value == {"rate": "1"}


def test_rejected_change_does_not_make_a_stale_value_younger(file):
    good = LastGood("app/", lambda keys: int(keys["rate"]), file)
    good.fall_back(snapshot("1", 1), Unavailable(()))
    good.offer(snapshot("invalid", 2))
    assert round((time.monotonic() - good.stale_since) / 3600) == 1


def test_function_that_consumes_its_keys_does_not_empty_the_file(file):
    LastGood("app/", lambda keys: keys.pop("rate"), file).offer(snapshot("1", 1))
    assert file.load().values == {"rate": "1"}


def test_every_exception_but_an_interrupt_only_rejects_the_change():
    good = LastGood("app/", Mock(side_effect=[asyncio.CancelledError, KeyboardInterrupt]), None)
    good.offer(snapshot("1", 1))
    assert "CancelledError" in str(good.rejection)
    with pytest.raises(KeyboardInterrupt):
        good.offer(snapshot("2", 2))


def test_cached_value_is_current_once_the_cluster_confirms_it(file):
    good = LastGood("app/", dict, file)
    good.fall_back(snapshot("1", 1), Unavailable(()))
    good.offer(snapshot("1", 2))
    assert (good.stale_since, file.load().revision) == (None, 2)


def test_rejection_is_cleared_if_the_cluster_returns_to_the_cached_keys(file):
    good = LastGood("app/", lambda keys: int(keys["rate"]), file)
    good.offer(snapshot("invalid", 2))
    good.fall_back(snapshot("1", 1), good.rejection)
    good.offer(snapshot("1", 3))
    assert (good.value, good.rejection, good.stale_since) == (1, None, None)


def test_keys_that_are_rejected_again_reach_neither_the_value_nor_the_file(file):
    good = LastGood("app/", lambda keys: int(keys["rate"]), file)
    for revision, rate in enumerate(["1", "invalid", "invalid"], 1):
        good.offer(snapshot(rate, revision))
    assert (good.value, file.load().values) == (1, {"rate": "1"})
    assert good.rejection is not None


def test_dict_is_refused_only_for_nested_settings(caplog):
    with pytest.raises(TypeError, match="lambda keys: keys"):
        LastGood("app/", dict, None, nested=True)
    for good in (
        LastGood("app/", dict, None),
        LastGood("app/", lambda keys: keys, None, nested=True),
    ):
        good.offer(snapshot("false", 1))
        assert (good.value, caplog.messages) == ({"rate": "false"}, [])


@dataclass
class Database:
    echo: bool


class Pair(NamedTuple):
    echo: "bool"  # noqa: UP037


type Switch = bool


@pytest.mark.parametrize(
    ("annotation", "content", "field"),
    [
        (bool, "true", "rate"),
        (bool | None, "", "rate"),
        (Annotated[Switch, "note"], "no", "rate"),
        (list[bool], [True, "false"], "rate"),
        (tuple[str, bool], ("a", "false"), "rate"),
        (dict[str, bool], {"secret": "false"}, "rate"),
        (Database, {"echo": "false"}, "rate/echo"),
        (list[Database] | None, [Database("false")], "rate/echo"),
        (object, Pair("false"), "rate/echo"),
        (bool, False, ""),
        (bool | str, "auto", ""),
        (tuple[str, bool], ("a", True), ""),
        (dict[str, str], {"echo": "false"}, ""),
        ("Undefined", "false", ""),
    ],
)
def test_string_in_a_bool_field_is_rejected(annotation, content, field):
    model = make_dataclass("Config", [("rate", annotation)])
    good = LastGood("app/", lambda _: model(content), None)
    good.offer(snapshot("1", 1))
    if field:
        assert f"fields: {field} (string instead of bool); pass a" in str(good.rejection)
    else:
        assert (good.rejection, good.value.rate) == (None, content)


def test_string_in_a_bool_field_of_a_typed_dict_is_rejected():
    class Config(TypedDict):
        rate: bool

    def keep(keys) -> Config:
        return keys

    def convert(keys) -> Config:
        return {"rate": keys["rate"] == "true"}

    for parse in Config, keep, convert:
        good = LastGood("app/", parse, None)
        good.offer(snapshot("false", 1))
        assert ("string instead of bool" in str(good.rejection)) == (parse is not convert)


def test_nested_settings_survive_the_deletion_of_all_keys_and_a_restart(file):
    def start(values):
        good = LastGood("app/", lambda keys: keys, file, nested=True)
        saved = good.load()
        good.offer(Snapshot(values, 1, time.time(), time.time()))
        if good.rejection:
            good.fall_back(saved, good.rejection)
        return good

    assert start({}).value == {}
    running = start({"rate": "1"})
    running.offer(Snapshot({}, 2, time.time(), time.time()))
    for good in running, start({}):
        assert "AllKeysDeleted" in str(good.rejection)
        assert good.value == file.load().values == {"rate": "1"}
    running.offer(snapshot("2", 3))
    assert (running.value, running.rejection) == ({"rate": "2"}, None)


def test_flat_settings_can_become_empty():
    good = LastGood("app/", dict, None)
    good.offer(snapshot("1", 1))
    good.offer(Snapshot({}, 2, 0, 0))
    assert (good.value, good.rejection) == ({}, None)
