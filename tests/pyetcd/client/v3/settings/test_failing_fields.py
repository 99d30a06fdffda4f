"""A rejection names the failing fields and the kind of error, but never a value."""

from dataclasses import dataclass
from typing import Literal

import pytest
from pydantic import BaseModel, Field, TypeAdapter, field_validator, model_validator

from pyetcd.client.v3.settings.last_good import LastGood
from pyetcd.client.v3.settings.snapshot import Snapshot

SECRET = "hunter2"


class Database(BaseModel):
    host: str
    port: int | bool = 1


class Hidden(BaseModel):
    kind: Literal["hunter2"]
    size: int


class Open(BaseModel):
    kind: Literal["open"]


class Config(BaseModel, extra="forbid"):
    discount: float = 0
    hosts: list[int] = []
    db: Database | None = None
    store: Hidden | Open | None = Field(None, discriminator="kind")
    quotas: dict[str, int] = {}
    mode: str = ""

    @field_validator("quotas", mode="before")
    @classmethod
    def split(cls, text):
        return dict(pair.split("=") for pair in text.split(","))

    @model_validator(mode="after")
    def check(self):
        assert not self.mode, self.mode
        return self


@dataclass
class Plain:
    port: str


def wrapped(keys):
    try:
        return Config.model_validate(keys)
    except ValueError as error:
        raise ExceptionGroup("invalid", [error]) from None


def raising(error):
    def parse(_):
        raise RuntimeError from error

    return parse


class Broken(Exception):
    def errors(self):
        raise OSError(SECRET)


model = Config.model_validate


@pytest.mark.parametrize(
    ("parse", "values", "fields"),
    [
        (model, {"discount": SECRET, "hosts/0": "1"}, "discount (float_parsing)"),
        (model, {"db/port": SECRET}, "db/host (missing), db/port (int_parsing)"),
        (model, {"hosts/0": "1", "hosts/1": SECRET}, "hosts/1 (int_parsing)"),
        (model, {"hosts/0": "1", "hosts/2": "1"}, "hosts (list_type, no item 1)"),
        (model, {"hosts": "[]", "hosts/0": "1"}, "hosts (both a key and a folder)"),
        (model, {"discont": SECRET}, "discont (extra_forbidden)"),
        (model, {"store/kind": SECRET}, "store/size (missing)"),
        (model, {"quotas": f"{SECRET}=many"}, "quotas (int_parsing)"),
        (model, {"mode": SECRET}, ""),
        (model, {"a\nb": "1"}, r"a\nb (extra_forbidden)"),
        (wrapped, {"discount": SECRET}, "discount (float_parsing)"),
        (
            lambda keys: Config.model_validate_json(keys["json"]),
            {"json": f'{{"discount": "{SECRET}"}}'},
            "discount (float_parsing)",
        ),
        (lambda keys: int(keys["port"]), {"port": SECRET, "b": "1"}, "port (ValueError)"),
        (lambda keys: keys["host"], {"other": "hostile"}, "host (missing)"),
        (lambda keys: [keys[name] for name in ("a", "b")], {"a": "1"}, "b (missing)"),
        (lambda keys: {}[keys["a"].replace("-", "")], {"a": "hun-ter2"}, ""),
        (
            lambda keys: TypeAdapter(dict[str, int]).validate_json(keys["json"]),
            {"json": f'{{"{SECRET}": "x"}}'},
            "",
        ),
        (lambda keys: Config.model_validate_json(keys["json"]), {"json": f'{{"{SECRET}": 1}}'}, ""),
        (lambda keys: {}[keys["level"]], {"level": SECRET}, "level (KeyError)"),
        (lambda keys: {}[keys["level"].upper()[:6]], {"level": SECRET}, ""),
        (lambda keys: Plain(**keys), {}, "port (missing)"),
        (lambda keys: Plain(**keys), {"prot": SECRET}, "prot (TypeError)"),
        (raising(ValueError("at `$.db.hosts[0]`")), {"db/hosts/0": "a"}, "db/hosts/0 (ValueError)"),
        (raising(ValueError(f"missing file '{SECRET}'")), {"a": f"/etc/{SECRET}"}, ""),
        (raising(Broken()), {"a": "1"}, ""),
    ],
)
def test_message_names_fields_but_no_value(parse, values, fields):
    good = LastGood("app/", parse, None, nested=True)
    good.offer(Snapshot(values, 5, 0, 0))
    assert str(good.rejection).partition("; failing fields: ")[2] == fields
    assert "hunter" not in str(good.rejection).lower()


def test_only_ten_fields_are_named():
    good = LastGood("app/", model, None, nested=True)
    good.offer(Snapshot({f"hosts/{number}": "x" for number in range(25)}, 5, 0, 0))
    assert str(good.rejection).endswith("hosts/9 (int_parsing), and 15 more")
