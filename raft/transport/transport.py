"""The transport: messages between the members of one cluster, over streams that are kept connected.

Owns the peers, the peer port and the tasks. All methods are called in the thread of the event loop.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Collection, Coroutine, Iterable
from functools import partial
from random import Random
from ssl import SSLContext
from typing import Final

from raft.errors import name_server, noun_for, show_id
from raft.messages import Envelope, InstallSnapshot
from raft.transport.channel import PeerStats
from raft.transport.connection import dial
from raft.transport.dialing import step_timeout
from raft.transport.handshake import UNAVAILABLE, Hello, Refusal, check_hello, decode_hello
from raft.transport.listener import PeerListener, ProtocolFactory
from raft.transport.network import Network, Tcp
from raft.transport.peer import Peer
from raft.transport.settings import Events, Local, SnapshotFiles, Tuning
from raft.transport.stream import PeerStream

log = logging.getLogger(__name__)

# Peers that are no members here. Each of them costs two streams.
MAX_UNKNOWN_PEERS: Final = 16


class Transport:
    """One member's side of the network; implements `raft.interfaces.Transport`.

    Invariants:
      1. Every message for `on_envelopes` came from its named sender, and is for this member.
      2. An `InstallSnapshot` is delivered only after its file was committed.
      3. A removed member has neither peer nor stream, and gets none.
    """

    def __init__(
        self,
        member_id: int,
        cluster_id: int,
        *,
        events: Events,
        files: SnapshotFiles,
        random: Random,
        peer_urls: Iterable[str] = (),
        server_version: str = "",
        command_version: int = 0,
        on_command_version: Callable[[int], None] = lambda _: None,
        tuning: Tuning | None = None,
        server_tls: SSLContext | None = None,
        client_tls: Callable[[], SSLContext] | None = None,
        find_objection: Callable[[Hello], str] = lambda _: "",
        answer_question: Callable[[Hello], str] = lambda _: "",
        on_other_cluster: Callable[[Hello], None] = lambda _: None,
        network: Network | None = None,
    ) -> None:
        """`server_version` is a text about this server, which the others receive when it connects.
        `command_version` is the latest version of the commands that its state machine understands.
        `on_command_version` is called with the ID of each peer that has said its own.
        `client_tls` returns the context for a connection to an https URL.

        `find_objection` returns why a connection must be refused, or "". `answer_question` returns
        the answer if another server has called `ask`, or "". `on_other_cluster` receives the
        handshakes that are refused for their cluster ID.
        """
        assert member_id > 0, f"ids begin at 1, not {member_id}"
        assert cluster_id > 0, f"ids begin at 1, not {cluster_id}"
        self._local = Local(
            member_id=member_id,
            cluster_id=cluster_id,
            peer_urls=tuple(peer_urls),
            introduction=server_version,
            command_version=command_version,
            on_command_version=on_command_version,
            events=events,
            files=files,
            random=random,
            tuning=tuning or Tuning(),
            client_tls=client_tls,
            network=network or Tcp(),
            spawn=self._spawn,
            streams=set(),
        )
        self._find_objection = find_objection
        self._on_other_cluster = on_other_cluster
        self._listener = PeerListener(
            self._local,
            check_hello=self._check_hello,
            answer=answer_question,
            accept=self._accept,
            is_member=self._is_member,
            tls=server_tls,
        )
        self._peers: dict[int, Peer] = {}
        self._removed: set[int] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._ticker: asyncio.TimerHandle | None = None
        self._is_running = False

    # ------------------------------------------------------------------------- start and stop

    async def start(
        self,
        addresses: list[tuple[str, int]],
        *,
        plain: Collection[tuple[str, int]] = (),
        other_protocol: ProtocolFactory | None = None,
    ) -> list[tuple[str, int]]:
        """Listen on `addresses`, dial the peers; return the addresses with the chosen ports.

        Addresses in `plain` are served without TLS, also if there are certificates. Connections
        that do not come from members get a protocol of `other_protocol`, or are closed.

        Raises OSError, whose text names the address that cannot be listened on.
        """
        assert not self._is_running, "started twice"
        bound = await self._listener.start(addresses, plain, other_protocol)
        self._is_running = True
        for peer in self._peers.values():
            peer.start()
        self._tick()
        return bound

    async def stop(self) -> None:
        """Send what was written, then close all connections. No event follows."""
        self._is_running = False
        if self._ticker is not None:
            self._ticker.cancel()
        await self._listener.stop()
        for peer_id in list(self._peers):
            self._drop_peer(peer_id, f"this {noun_for(self._local.member_id)} stops")
        while self._tasks:
            for task in self._tasks:
                task.cancel()
            await asyncio.wait(self._tasks)
        streams = [stream.lost for stream in self._local.streams]
        if streams:
            await asyncio.wait(streams, timeout=self._local.tuning.stop_seconds)
        for stream in list(self._local.streams):
            stream.abort("not flushed in time")

    # ---------------------------------------------------------------------------------- peers

    def send(self, envelopes: list[Envelope]) -> None:
        """Send each message to its recipient, and drop those to unknown ones. Never waits."""
        by_recipient: dict[int, list[Envelope]] = {}
        for envelope in envelopes:
            if not isinstance(envelope.message, InstallSnapshot):
                by_recipient.setdefault(envelope.recipient, []).append(envelope)
            elif envelope.recipient in self._peers and self._is_running:
                self._peers[envelope.recipient].send_snapshot(envelope)
        for peer_id, messages in by_recipient.items():
            if peer_id in self._peers:
                self._peers[peer_id].channel.send(messages)

    def add_peer(self, peer_id: int, urls: list[str]) -> None:
        """Exchange messages with this member from now on, or change the URLs of a known one."""
        if peer_id in self._removed:
            log.error("%s was removed and cannot rejoin", name_server(peer_id))
            return
        peer = self._peers.get(peer_id)
        if peer is None:
            self._add(Peer(peer_id, urls, local=self._local, is_member=True))
        else:
            peer.join(urls)

    def update_peer(self, peer_id: int, urls: list[str]) -> None:
        """Dial the member at these URLs; ignore unknown members."""
        if peer_id in self._peers:
            self._peers[peer_id].update(urls)

    def remove_peer(self, peer_id: int) -> None:
        """Send what was written to this member, then end its connections."""
        self._drop_peer(peer_id, "it is no longer a member")

    def mark_removed(self, member_ids: Iterable[int]) -> None:
        """Remove the peers of these members, and refuse their connections permanently."""
        for member_id in member_ids:
            self._removed.add(member_id)
            self._drop_peer(member_id, "it was removed from the cluster")

    @property
    def peer_ids(self) -> list[int]:
        """The peers that are members, sorted."""
        return sorted(peer_id for peer_id, peer in self._peers.items() if peer.is_member)

    def active_since(self, peer_id: int) -> float | None:
        """Since when there is a stream to the peer, in the event loop's clock; None without one."""
        peer = self._peers.get(peer_id)
        stream = peer.channel.outgoing if peer is not None else None
        return stream.connected_at if stream is not None else None

    def hears(self, peer_id: int) -> bool:
        """Whether there is a stream from the peer."""
        peer = self._peers.get(peer_id)
        return peer is not None and peer.channel.incoming is not None

    def is_connected(self, peer_id: int) -> bool:
        """Whether there are streams to the peer and from it, so that it can answer a message."""
        return self.active_since(peer_id) is not None and self.hears(peer_id)

    def stats(self, peer_id: int) -> PeerStats | None:
        """The live counters of a peer."""
        peer = self._peers.get(peer_id)
        return peer.channel.stats if peer is not None else None

    def introduction(self, peer_id: int) -> str:
        """Return the `server_version` of a peer as of its last connection; "" if it had none."""
        peer = self._peers.get(peer_id)
        return peer.introduction if peer is not None else ""

    def command_version(self, peer_id: int) -> int:
        """Return the latest version of the commands that the peer understands.

        It is what the peer said when it last connected. 0 means that it did not connect yet, or
        that its release does not say it.
        """
        peer = self._peers.get(peer_id)
        return peer.channel.command_version if peer is not None else 0

    def require_version(self, version: int) -> None:
        """Refuse servers that do not know this version of the peer protocol from now on.

        They are told to install the release of the others. Use this when the log contains what
        earlier releases would misunderstand.
        """
        self._local.oldest_version = version
        for peer in self._peers.values():
            peer.require_version(version)

    async def ask(
        self, member_id: int, url: str, question: str, *, step_seconds: float = math.inf
    ) -> str:
        """Connect once to a server, and return its answer to `question`.

        The other server finds the question in `Hello.text`. Raises PeerRejected if it
        has an objection, and OSError if it does not answer. `step_seconds` lowers the limit on each
        step of connecting.
        """
        local = self._local
        hello = local.hello(member_id)._replace(text=question)
        async with step_timeout(min(step_seconds, local.tuning.dial_seconds), url):
            connection = await dial(url, hello, tls=local.client_tls, network=local.network)
        connection.close()
        return connection.answer_text

    def _add(self, peer: Peer) -> None:
        self._peers[peer.peer_id] = peer
        if self._is_running:
            peer.start()

    def _drop_peer(self, peer_id: int, reason: str) -> None:
        peer = self._peers.pop(peer_id, None)
        if peer is not None:
            peer.stop(reason)

    # --------------------------------------------------------------- connections from members

    def _check_hello(self, data: bytes) -> Hello:
        """Raises Refusal."""
        if not self._is_running:
            raise Refusal(f"this {noun_for(self._local.member_id)} stops", UNAVAILABLE)
        dialer = decode_hello(data, self._local.member_id, self._local.oldest_version)
        if dialer.cluster_id != self._local.cluster_id:
            self._on_other_cluster(dialer)
        hello = check_hello(
            data,
            member_id=self._local.member_id,
            cluster_id=self._local.cluster_id,
            removed=self._removed,
            oldest=self._local.oldest_version,
        )
        objection = self._find_twin(hello) or self._find_objection(hello)
        if objection:
            raise Refusal(objection)
        return hello

    def _find_twin(self, hello: Hello) -> str:
        """Return an objection if two processes run with one id, or "".

        Each process names the same URLs on all its streams.
        """
        peer = self._peers.get(hello.sender)
        if peer is None or peer.channel.incoming is None or peer.own_urls == hello.peer_urls:
            return ""
        noun = noun_for(hello.sender)
        return (
            f"{name_server(hello.sender)} is already running at {' '.join(peer.own_urls)}, so this"
            f" one has a copy of its directory. Stop it immediately, because two such {noun}s can"
            f" lose writes; to get another {noun}, add it and start it with an empty directory"
        )

    def _accept(self, hello: Hello, host: str) -> PeerStream:
        peer = self._peers.get(hello.sender)
        if peer is None:
            self._drop_unknown_peer(host)
            # Perhaps a member whose entry has not arrived here yet. It can send that entry only if
            # it gets answers, so this member dials the URLs that it gave.
            log.info("%s is not known here yet", show_id(hello.sender))
            urls = list(hello.peer_urls)
            peer = Peer(hello.sender, urls, local=self._local, is_member=False, host=host)
            self._add(peer)
        tuning = self._local.tuning
        on_receiving = getattr(self._local.events, "on_receiving", None)
        stream = PeerStream(
            on_frames=peer.channel.receive,
            on_partial_frame=partial(on_receiving, peer.peer_id) if on_receiving else None,
            on_lost=partial(self._lost, peer),
            max_frame_bytes=(
                tuning.max_frame_bytes if peer.is_member else tuning.max_unknown_frame_bytes
            ),
            max_silent_ticks=tuning.silent_ticks,
            streams=self._local.streams,
        )
        peer.accept(stream, hello)
        return stream

    def _is_member(self, server_id: int) -> bool:
        return server_id in self._peers and self._peers[server_id].is_member

    def _drop_unknown_peer(self, host: str) -> None:
        """If there are too many unknown peers, drop the oldest one of the host that has most.

        So an attacker on one host cannot keep a new member out.
        """
        unknown = [peer for peer in self._peers.values() if not peer.is_member]
        if len(unknown) < MAX_UNKNOWN_PEERS:
            return
        hosts = [*(peer.host for peer in unknown), host]
        crowded = max(hosts, key=hosts.count)
        oldest = next(peer for peer in unknown if peer.host == crowded)
        self._drop_peer(oldest.peer_id, f"too many unknown servers dial from {crowded}")

    def _lost(self, peer: Peer, stream: PeerStream, reason: str) -> None:
        if stream is not peer.channel.incoming:
            return
        peer.channel.incoming = None
        log.debug("the stream from %s was closed: %s", show_id(peer.peer_id), reason)
        if peer.is_member:
            self._local.events.on_stream_lost(peer.peer_id)
        else:
            self._drop_peer(peer.peer_id, "it has left")

    # ---------------------------------------------------------------------------------- tasks

    def _tick(self) -> None:
        self._ticker = asyncio.get_running_loop().call_later(
            self._local.tuning.tick_seconds, self._tick
        )
        for stream in list(self._local.streams):
            stream.tick()

    def _spawn(self, coroutine: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(coroutine)
        self._tasks.add(task)
        task.add_done_callback(self._done)
        return task

    def _done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            # Failures of the network are handled in the tasks, so this is a bug.
            asyncio.get_running_loop().call_exception_handler(
                {"message": "in the peer transport", "exception": error, "task": task}
            )
