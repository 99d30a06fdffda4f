"""Which failures of an S3 request are retried, and for how long."""

from itertools import product
from types import SimpleNamespace
from unittest.mock import patch

import pytest

exceptions = pytest.importorskip("botocore.exceptions")
retries = pytest.importorskip("pyetcd.backup.archive.s3_retries")


def count_attempts(error: Exception, received: tuple[int, ...], limit: int) -> int:
    """Fail every attempt, after it has received the next of these sizes. Each wait takes 1 s."""
    waits: list[float] = []

    def send() -> None:
        raise error

    def size() -> int:
        return received[len(waits)] if len(waits) < len(received) else 0

    clock = SimpleNamespace(monotonic=lambda: 100 + sum(waits), wait=waits.append)
    with (
        patch.multiple(retries, time=clock, _delay=lambda _: 1, _reached=set()),
        pytest.raises(type(error)),
    ):
        retries.with_retries(send, size, limit, clock, "endpoint", "path")
    return len(waits) + 1


def test_only_temporary_errors_are_retried() -> None:
    for status, code in product(
        (301, 400, 403, 404, 408, 409, 412, 429, 500, 501, 503, 505),
        (
            "Other",
            "AccessDenied",
            "SlowDown",
            "RequestTimeout",
            "Throttling",
            "ThrottlingException",
        ),
    ):
        response = {"Error": {"Code": code}, "ResponseMetadata": {"HTTPStatusCode": status}}
        is_temporary = status in (408, 429, 500, 503) or code not in ("Other", "AccessDenied")
        assert count_attempts(exceptions.ClientError(response, "Get"), (), 4) == (
            4 if is_temporary else 1
        )
    for error in (OSError("the local disk is full"), exceptions.ClientError({}, "Get")):
        assert count_attempts(error, (), 4) == 1


def test_count_of_attempts_restarts_only_if_a_transfer_gets_further_than_ever() -> None:
    for received in product((1, 2, 3), repeat=4):
        expected = received.index(max(received)) + 4
        assert count_attempts(exceptions.ConnectionError(error=""), received, 4) == expected


def test_endpoint_that_has_never_responded_is_retried_for_two_seconds() -> None:
    assert count_attempts(exceptions.ConnectionError(error=""), (), 10) == 3
