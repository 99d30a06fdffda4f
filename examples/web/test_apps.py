"""Tests both applications against the server from local_etcd.py."""

import django.test
import django_app  # noqa: F401 (configures Django)
from cluster import config
from fastapi.testclient import TestClient
from fastapi_app import app
from local_etcd import server


def test_fastapi() -> None:
    config.wait_for(server.client.put("app/config/greeting", "Hola"))
    with TestClient(app) as web:
        assert web.get("/").json()["greeting"] == "Hola"


def test_django() -> None:
    config.wait_for(server.client.put("app/config/greeting", "Salut"))
    assert django.test.Client().get("/").json()["greeting"] == "Salut"
