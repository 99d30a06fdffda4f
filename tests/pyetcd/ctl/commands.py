"""Runs pyetcdctl inside the test's process."""

import asyncio
from dataclasses import dataclass

import pytest

from pyetcd.ctl.main import run
from pyetcd.ctl.v3.connection import ClusterClient


@dataclass(frozen=True, slots=True)
class Outcome:
    """Exit code and output of a command."""

    code: int
    out: str
    err: str


class Ctl:
    """Runs pyetcdctl in a thread, because it starts an event loop of its own."""

    def __init__(self, capture: pytest.CaptureFixture[str], endpoint: str = "") -> None:
        self._capture = capture
        self.endpoint = endpoint

    async def __call__(self, *args: str) -> Outcome:
        self._capture.readouterr()
        where = ["--no-sync", "--endpoints", self.endpoint] if self.endpoint else []
        code = await asyncio.to_thread(run, [*where, *args])
        out, err = self._capture.readouterr()
        return Outcome(code, out, err)


def report_last_second_of_leases(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make commands see a remaining TTL of 0, which a lease has just before it expires."""
    call = ClusterClient.call

    async def report_last_second(cluster, request, kind, **options):
        response = await call(cluster, request, kind, **options)
        return kind(TTL=0) if hasattr(response, "grantedTTL") else response

    monkeypatch.setattr(ClusterClient, "call", report_last_second)
