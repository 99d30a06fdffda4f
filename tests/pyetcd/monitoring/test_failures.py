"""The step in which a request times out decides what `health` advises."""

import pytest

from pyetcd.monitoring.failures import Symptom, classify
from raft.transport.dialing import StepTimeout


@pytest.mark.parametrize(
    ("step", "symptom"),
    [
        ("DNS lookup", Symptom.UNRESOLVED),
        ("TCP connection", Symptom.NO_RESPONSE),
        ("TLS handshake", Symptom.SILENT),
        ("HTTP request", Symptom.SILENT),
    ],
)
def test_timeout_is_classified_by_its_step(step: str, symptom: Symptom) -> None:
    assert classify("https://host:2380", StepTimeout("host", step, 1)).symptom is symptom
