"""A peer: another member, the two streams that carry messages to it and from it, and snapshots.

Dials the outgoing stream again whenever it is lost. `raft.transport.channel` sends and receives the
messages.
"""

import asyncio
import logging
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from functools import partial

from raft.codec import OLDEST_VERSION
from raft.errors import PeerRejected, RaftError, show_id
from raft.messages import Envelope, InstallSnapshot
from raft.transport.channel import Channel
from raft.transport.connection import Connection, connect, greet
from raft.transport.dialing import race, step_timeout
from raft.transport.handshake import Hello, read_version
from raft.transport.settings import Local
from raft.transport.snapshot_sender import send_snapshot
from raft.transport.stream import PeerStream

log = logging.getLogger(__name__)


class Peer:
    """One other member.

    Invariants:
      1. There is at most one outgoing and one incoming stream.
      2. At most one snapshot is sent at a time. Each ends in one `on_snapshot_sent`, unless another
         one replaces it or the peer is stopped.
    """

    def __init__(
        self, peer_id: int, urls: list[str], *, local: Local, is_member: bool, host: str = ""
    ) -> None:
        """A server that is no member here has dialed from `host`, and is dropped when it leaves."""
        assert peer_id != local.member_id, f"{show_id(peer_id)} is this member itself"
        self.peer_id = peer_id
        self.is_member = is_member
        self.host = host
        self.channel = Channel(peer_id, local)
        # Those that the peer has named on its incoming stream.
        self.own_urls: tuple[str, ...] = ()
        # What it said about itself when it last connected.
        self.introduction = ""
        # The latest version of the peer protocol that it speaks.
        self._newest_version = OLDEST_VERSION
        self._local = local
        self._urls = self._dialable(urls)
        self._working_url = ""
        self._wake = asyncio.Event()
        self._task: asyncio.Task[None] | None = None
        # The message of the snapshot that is being sent.
        self._snapshot: Envelope | None = None
        self._snapshot_task: asyncio.Task[None] | None = None
        self._failures = 0
        self._last_failure = ""

    @property
    def url(self) -> str | None:
        """The URL that works, or else the first one; None if there is none."""
        if self._working_url in self._urls:
            return self._working_url
        return self._urls[0] if self._urls else None

    def start(self) -> None:
        """Begin to dial."""
        assert self._task is None, f"{show_id(self.peer_id)} is dialed already"
        self._task = self._local.spawn(self._run())

    def stop(self, reason: str) -> None:
        """Stop dialing, close both streams once they are flushed, and report nothing more."""
        for task in (self._task, self._snapshot_task):
            if task is not None:
                task.cancel()
        channel = self.channel
        for stream in (channel.outgoing, channel.incoming):
            if stream is not None:
                stream.close(reason)
        if channel.outgoing is not None:
            self._deactivate(reason)
        channel.stop()

    def accept(self, stream: PeerStream, hello: Hello) -> None:
        """Receive on a stream that the peer has dialed; it replaces an older one."""
        self.own_urls = hello.peer_urls
        self.introduction = hello.text
        self._newest_version = hello.newest
        older = self.channel.incoming
        self.channel.begin_receiving(stream)
        if older is not None:
            older.close("replaced by a newer one")
        self.hurry()

    def require_version(self, version: int) -> None:
        """End the connections if the peer does not know this version of the peer protocol."""
        channel = self.channel
        for stream, known in (
            (channel.outgoing, channel.version),
            (channel.incoming, self._newest_version),
        ):
            if stream is not None and known < version:
                stream.close("its release is too old")

    def join(self, urls: list[str]) -> None:
        """Treat the peer as a member, which has these URLs."""
        if not self.is_member:
            self.is_member = True
            self._last_failure = ""
        self.update(urls)

    def update(self, urls: list[str]) -> None:
        """Dial these URLs from the next attempt on; keep a stream that works.

        The peer may still listen at its old URL, and learn only by that stream that it moves.
        """
        urls = self._dialable(urls)
        if urls != self._urls:
            self._urls = urls
            self.hurry()

    def _dialable(self, urls: Iterable[str]) -> list[str]:
        """Return the URLs without those of this server.

        A server can have the URL of a removed one, and its log still names the removed one there.
        """
        return [url for url in urls if url not in self._local.peer_urls]

    def hurry(self) -> None:
        """End the wait before the next attempt, because the peer may be reachable now."""
        if self.channel.outgoing is None:
            self._wake.set()

    def send_snapshot(self, envelope: Envelope) -> None:
        """Send the snapshot of an `InstallSnapshot`, unless that is in progress already."""
        if envelope == self._snapshot:
            return
        if self._snapshot_task is not None:
            self._snapshot_task.cancel()
        self._snapshot = envelope
        self._snapshot_task = self._local.spawn(self._send_snapshot(envelope))

    async def _send_snapshot(self, envelope: Envelope) -> None:
        assert isinstance(envelope.message, InstallSnapshot), f"{envelope} is no snapshot"
        meta = envelope.message.meta
        log.info("sending the snapshot at index %d to %s", meta.index, show_id(self.peer_id))
        delivered = False
        try:
            if self.url is None:
                raise OSError("it has no known URL")
            await send_snapshot(self._local, self.url, envelope, meta)
            delivered = True
            log.info("%s has the snapshot at index %d", show_id(self.peer_id), meta.index)
        except Exception as error:
            if not isinstance(error, RaftError | OSError):
                context = {"message": "while a snapshot was sent", "exception": error}
                asyncio.get_running_loop().call_exception_handler(context)
            self.channel.complain(f"the snapshot at index {meta.index} was not delivered: {error}")
        self._snapshot = None
        self._local.events.on_snapshot_sent(self.peer_id, delivered=delivered)

    async def _run(self) -> None:
        """Dial the outgoing stream again whenever it is lost, until cancelled.

        The wait between two attempts doubles each time. Up to half of it is random, because members
        that lost each other at the same time would otherwise dial in step.
        """
        tuning = self._local.tuning
        while True:
            self._wake.clear()
            stream = await self._try_urls()
            if stream is not None:
                # `wait`, because awaiting the future itself would cancel it with this task.
                await asyncio.wait([stream.lost])
            if stream is not None and stream.age_ticks > 0:
                self._failures = 0
            wait_seconds = min(
                tuning.first_backoff_seconds * 2 ** min(self._failures, 16),
                tuning.last_backoff_seconds,
            ) * self._local.random.uniform(0.5, 1.0)
            self._failures += 1
            try:
                async with asyncio.timeout(wait_seconds if self._urls else None):
                    await self._wake.wait()
            except TimeoutError:
                pass

    async def _try_urls(self) -> PeerStream | None:
        """Dial the URLs, beginning with the last one that worked; None if all fail.

        They are connected concurrently, so that a dead one does not hold up the others. Only one
        handshake runs at a time, because the peer closes a stream when it accepts another.
        """
        urls = sorted(self._urls, key=lambda it: it != self.url)
        failures: dict[str, str] = {}
        while untried := [it for it in urls if it not in failures and it in self._urls]:
            attempts = [partial(self._connect, it, failures) for it in untried]
            try:
                url, connection = await race(attempts, lambda it: it[1].close())
            except Exception:
                break  # `failures` has all errors
            with suppress(Exception), self._noting_failure(url, failures):
                async with step_timeout(self._local.tuning.dial_seconds, url):
                    await greet(connection, url, self._local.hello(self.peer_id))
                self._working_url = url
                return self._activate(connection)
        text = "; ".join(failures[it] for it in urls if it in failures)
        if text and text != self._last_failure:
            self._last_failure = text
            log.warning("no connection with %s: %s", show_id(self.peer_id), text)
        return None

    async def _connect(self, url: str, failures: dict[str, str]) -> tuple[str, Connection]:
        local = self._local
        with self._noting_failure(url, failures):
            async with step_timeout(local.tuning.dial_seconds, url):
                return url, await connect(url, tls=local.client_tls, network=local.network)

    @contextmanager
    def _noting_failure(self, url: str, failures: dict[str, str]) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            # A bug that one response has triggered must not end the attempts.
            is_bug = not isinstance(error, PeerRejected | OSError)
            failures[url] = f"dial {url}: {error!r}, which is a bug" if is_bug else str(error)
            if isinstance(error, PeerRejected):
                self._report_rejection(url, error)
            raise

    def _activate(self, connection: Connection) -> PeerStream:
        local = self._local
        stream = PeerStream(
            on_frames=self._reject_frames,
            on_lost=self._lost_outgoing,
            max_frame_bytes=local.tuning.max_frame_bytes,
            max_silent_ticks=local.tuning.silent_ticks,
            streams=local.streams,
        )
        self.channel.begin_sending(stream, read_version(connection.answer_text))
        self._last_failure = ""
        log.info("the connection with %s became active", show_id(self.peer_id))
        connection.give_to(stream)
        self.channel.introduce()
        local.events.on_reachable(self.peer_id)
        return stream

    def _reject_frames(self, stream: PeerStream, frames: list[bytes]) -> None:
        # A peer sends its messages on the stream that it dials, and on this one only empty frames.
        stream.abort(f"{len(frames)} frames arrived on an outgoing stream")

    def _lost_outgoing(self, stream: PeerStream, reason: str) -> None:
        if stream is self.channel.outgoing:
            self._deactivate(reason)
            self.channel.report_unreachable()

    def _deactivate(self, reason: str) -> None:
        self.channel.outgoing = None
        log.info("the connection with %s became inactive: %s", show_id(self.peer_id), reason)

    def _report_rejection(self, url: str, error: PeerRejected) -> None:
        """Report a refusal once per text, if it came from a member.

        An unknown server chooses its URL itself, so an answer from there proves nothing.
        """
        if not self.is_member or url not in self._urls:
            return
        # The text is part of `_last_failure` once all URLs were tried.
        if str(error) not in self._last_failure:
            self._local.events.on_rejected(self.peer_id, error)
