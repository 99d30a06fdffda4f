"""A fake connection, and a stream that records what its client receives."""

from pyetcd.http.budget import Account, ConnectionBudget
from pyetcd.http.outbox import Outbox


class Client:
    """The connection of an account."""

    def __init__(self, budget: ConnectionBudget, address: str = "10.0.0.1:1") -> None:
        self.remote_address = address
        self.is_aborted = False
        self.account = Account(budget, self, is_secure=False)

    def abort(self) -> None:
        self.is_aborted = True


class Recorded(Outbox):
    """A stream whose client receives data when it calls `read`, or while it `is_writable`."""

    def __init__(self, account: Account | None = None) -> None:
        super().__init__(account or Client(ConnectionBudget()).account)
        self.received = b""
        self.status = ""
        self.endings: list[str] = []
        # Whether the connection accepts data without queueing it
        self.is_writable = False
        self.is_window_open = True

    def has_own_window(self) -> bool:
        return self.is_window_open

    def write_large(self, *pieces: bytes) -> None:
        self.begin_large()
        self.begin_message(sum(map(len, pieces)))
        self.write_pieces(list(pieces))
        self.end_large()

    def end(self, status: str) -> None:
        if not self.is_closed:
            self.status = status
        self.end_output()

    def read(self, size: int) -> None:
        if self.queued_bytes:
            self.received += self.take(size)
            self.after_take()

    def pass_seconds(self, seconds: int) -> None:
        for _ in range(seconds):
            self.account.budget.tick()

    def write_now(self, data: bytes) -> bool:
        if self.is_writable:
            self.received += data
        return self.is_writable

    def on_queued(self) -> None: ...

    def on_delivered(self) -> None:
        self.endings.append(self.status)

    def on_too_slow(self) -> None:
        self.end("too slow")

    def reset(self) -> None:
        if self.abort():
            self.endings.append("reset")
