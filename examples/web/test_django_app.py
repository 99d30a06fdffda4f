"""Tests the Django project."""

import django.test
import django_app  # noqa: F401 (configures Django)


def test_greeting_comes_from_the_settings_file() -> None:
    assert django.test.Client().get("/").json()["greeting"] == "Hello"
