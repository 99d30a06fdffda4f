"""Tests the FastAPI application and its settings file."""

from functools import partial

from cluster import Config, client, config
from fastapi.testclient import TestClient
from fastapi_app import app

from pyetcd.testing import Server


def test_greeting_can_be_changed(etcd: Server) -> None:
    config.wait_for(etcd.client.put("app/config/greeting", "Hola"))
    with TestClient(app) as web:
        assert web.get("/").json()["greeting"] == "Hola"


def test_settings_file_is_valid() -> None:
    strict = partial(Config.model_validate, extra="forbid")
    client.settings("app/config/", strict, nested=True).close()
