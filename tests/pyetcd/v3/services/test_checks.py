"""Streams that begin before the member has caught up."""

import pytest

from pyetcd.base.scheduler import Scheduler
from pyetcd.protocol.messages.rpc import LeaseKeepAliveRequest, WatchCreateRequest, WatchRequest
from pyetcd.protocol.v3_errors import V3Error
from pyetcd.server.serving import NOT_READY
from pyetcd.v3.methods import METHODS
from pyetcd.v3.services.checks import checked_stream
from tests.pyetcd.v3.fake_services import Timers


class StartingServer:
    is_ready = False
    is_learner = False

    def __init__(self):
        self.timers = Timers()
        self.scheduler = Scheduler(self.timers.call_later, float)

    def reasons(self, selection):
        return [] if self.is_ready else [NOT_READY]

    def wait_ready(self, done, client):
        self.start = done


class Call(list):
    """Collects the messages that its receiver gets."""

    held_bytes = 0
    budget_bytes = 1 << 20
    is_closed = False
    remote_address = ""

    def hold(self, size):
        if self.held_bytes + size > self.budget_bytes:
            return False
        self.held_bytes += size
        return True

    def release(self, size):
        self.held_bytes -= size


class Receiver:
    def __init__(self, call):
        self.on_message = call.append
        self.on_end = lambda: call.append("end")


def fill(receiver, message):
    """Send a message until the server refuses it; return how often it was accepted."""
    for count in range(10_000):
        try:
            receiver.on_message(message)
        except V3Error:
            return count
    raise AssertionError("no limit")


@pytest.mark.sources_only("replaces the server of a member")
@pytest.mark.parametrize(
    ("message", "most"),
    [
        (LeaseKeepAliveRequest(1), 1_100),
        (WatchRequest(WatchCreateRequest(bytes(500_000))), 3),
    ],
)
def test_waiting_messages_count_towards_the_budget_and_are_delivered_in_order(message, most):
    server, received = StartingServer(), Call()
    receiver = checked_stream(server, METHODS["Watch.Watch"], Receiver)(received)
    count = fill(receiver, message)
    assert most // 2 < count <= most
    assert not received
    assert received.held_bytes > 1_000_000
    server.is_ready = True
    server.start(None)
    assert not received, "they are handled in later time slices"
    later = LeaseKeepAliveRequest(2)
    received.budget_bytes *= 2
    receiver.on_message(later)
    receiver.on_end()
    server.timers.run()
    assert received.held_bytes == 0
    assert received == [*[message] * count, later, "end"]


@pytest.mark.sources_only("replaces the server of a member")
def test_stream_that_ends_without_a_message_is_closed_once_the_member_is_ready():
    server, received = StartingServer(), Call()
    checked_stream(server, METHODS["Watch.Watch"], Receiver)(received).on_end()
    server.is_ready = True
    server.start(None)
    server.timers.run()
    assert received == ["end"]
