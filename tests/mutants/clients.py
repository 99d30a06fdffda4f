"""Bugs that only clients notice which stall, resume or retry."""

from collections import Counter
from typing import Any

import pytest

from pyetcd.http import outbox
from pyetcd.http.outbox import Outbox
from pyetcd.protocol.v3_errors import PROPOSAL_TIMED_OUT, TIMED_OUT, V3Error
from pyetcd.v3.services.service import Service
from raft.lab.mutants.mutant import mutant
from tests.mutants.simulations import BAD_CLIENTS


def discard_after_30_seconds(patch: pytest.MonkeyPatch, patience_seconds: int) -> None:
    """Let the streams with this patience drop what a stalled client has not read, and go on."""
    tick = Outbox.tick
    seconds: Counter[Outbox] = Counter()

    def broken(stream: Outbox) -> None:
        tick(stream)
        seconds[stream] = seconds[stream] + 1 if stream.queued_bytes else 0
        if stream.patience_seconds == patience_seconds and seconds[stream] > 30:
            while stream.queued_bytes:
                stream.take(stream.queued_bytes)
            stream.after_take()

    patch.setattr(Outbox, "tick", broken)


@mutant(BAD_CLIENTS)
def discard_events_for_a_stalled_watcher(patch: pytest.MonkeyPatch) -> None:
    """A watch receives every event, however long its client stalls."""
    discard_after_30_seconds(patch, outbox.FOREVER)


@mutant(BAD_CLIENTS)
def leave_a_gap_in_a_stalled_snapshot(patch: pytest.MonkeyPatch) -> None:
    """A snapshot that ends with OK is complete."""
    discard_after_30_seconds(patch, outbox.UNREAD_SECONDS)


@mutant(BAD_CLIENTS)
def let_clients_retry_a_proposed_write(patch: pytest.MonkeyPatch) -> None:
    """An error that clients retry is only sent for a write that can never be applied."""
    refusal = Service.refusal

    def broken(service: Service, result: Any) -> V3Error | None:
        error = refusal(service, result)
        if error is not None and error.message.startswith(TIMED_OUT[1]):
            return error if service.server.leader else V3Error(*PROPOSAL_TIMED_OUT)
        return error

    patch.setattr(Service, "refusal", broken)
