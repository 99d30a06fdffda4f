"""PUT `/config/local/log`. `tests/pyetcd/test_root.py` checks who may send it."""

import json
import logging

import pytest

from pyetcd.base.system import logs
from pyetcd.v2.api.log_level import set_log_level
from tests.support.http import Response, Wire, request


@pytest.fixture
def levels():
    """Return a function that reads the levels of all packages."""
    return lambda: {logging.getLogger(name).level for name in logs.PACKAGES}


def set_level(body: bytes) -> Response:
    return Wire(set_log_level).send(request("PUT", "/config/local/log", body)).response()


@pytest.mark.parametrize(
    ("body", "level"),
    [
        (b'{"Level":"DEBUG"}', logging.DEBUG),
        (b'{"level":"notice"}', logs.NOTICE),
        (b'{"LEVEL":"E"} and more', logging.ERROR),
    ],
)
def test_log_level_is_set_for_all_packages(levels, body, level):
    assert set_level(body).status == 204
    assert levels() == {level}


@pytest.mark.parametrize(
    ("body", "text"),
    [
        (b"INFO", "Invalid json body"),
        (b'{"Level":4}', "Invalid json body"),
        (b"{}", "Invalid log level "),
        (b'{"Level":"LOUD"}', "Invalid log level LOUD"),
        (b'{"Level":"INFO,store=DEBUG"}', "Invalid log level INFO,store=DEBUG"),
        (b'{"Level":"x=INFO"}', "Invalid log level x=INFO"),
    ],
)
def test_bad_log_level_is_refused_and_changes_nothing(levels, body, text):
    before = levels()
    response = set_level(body)
    assert (response.status, json.loads(response.body)) == (400, {"message": text})
    assert levels() == before
