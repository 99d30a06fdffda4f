"""Chooses the stream that carries the messages to one peer: the direct one, or one through a relay.

A relay takes over if the direct link is down, or if it is slow and the detour wins a speed test.
The direct stream is redialed throughout, and stays on standby until it has proved stable and fast
enough.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence

from raft.errors import PeerRejected, show_id
from raft.transport.channel import Channel
from raft.transport.connection import Connection
from raft.transport.dialing import step_timeout
from raft.transport.handshake import RELAY_VERSION, SPEED_TEST, Hello, read_version
from raft.transport.link import PULSES_PER_TICK, Link
from raft.transport.resend import Backlog
from raft.transport.settings import Local
from raft.transport.speed_test import FIRST_ROUND_BYTES, Schedule, SpeedTest, bytes_to_return
from raft.transport.tunnel import Via

# One logger reports everything about a peer's connections.
log = logging.getLogger("raft.transport.peer")


class Route:
    """The outgoing streams to one peer.

    Invariants:
      1. `channel.outgoing` is the stream of `_current`, which is `direct`, `_relayed` or None.
      2. A relay is dialed only while there is no relayed stream, and only one at a time.
      3. A stream that was dialed for a speed test never carries messages.
    """

    def __init__(
        self,
        peer_id: int,
        channel: Channel,
        local: Local,
        dial_through: Callable[[Via, Hello], Awaitable[Connection]],
    ) -> None:
        self.direct: Link | None = None
        self._relayed: Link | None = None
        self._current: Link | None = None
        # The backlog of `_current`, or of its predecessor during the pulses without a stream.
        self._backlog: Backlog | None = None
        self._inactive_pulses = 0
        self._peer_id = peer_id
        self._name = show_id(peer_id)
        self._channel = channel
        self._local = local
        self._dial_through = dial_through
        # The relay of `_relayed` or `_dialing`, or the one that was tried last.
        self._via = Via(0, "")
        self._dialing: asyncio.Task[None] | None = None
        self._last_failure = ""
        # The pulses since the last receipt on any direct stream.
        self._missed_pulses = 0
        # Whether the last direct stream went quiet without ever being confirmed. The next one is
        # then not used until it is, because a successful handshake has proved meaningless.
        self._is_suspect = False
        # The running speed test of whichever stream is not `_current`.
        self._test: SpeedTest | None = None
        # By default, the intervals grow from 5 seconds to 160 for detours and 40 for direct links.
        self._stable_pulses = local.tuning.silent_ticks * PULSES_PER_TICK
        self._detour_tests = Schedule(self._stable_pulses, max_doublings=5)
        self._direct_tests = Schedule(self._stable_pulses, max_doublings=3)
        # Whether the direct link has lost a speed test, and has neither recovered nor failed since.
        self._has_lost_test = False
        # The detour's `peak_bytes` in the test that it won.
        self._detour_peak_bytes = 0
        # How much was unconfirmed when the relay took over.
        self._stuck_bytes = 0

    @property
    def via(self) -> Via | None:
        """The member that is relaying the messages, if any."""
        return self._via if self._current is not None and self._current is self._relayed else None

    @property
    def unconfirmed_bytes(self) -> int:
        return self._backlog.unconfirmed_bytes if self._backlog else 0

    @property
    def is_too_slow(self) -> bool:
        """Whether the messages are relayed although the direct link is not down."""
        return self._has_lost_test and self.via is not None

    @property
    def links(self) -> list[Link]:
        return [link for link in (self.direct, self._relayed) if link is not None]

    def add_direct(self, connection: Connection, url: str) -> Link:
        """Take over a direct connection after its handshake."""
        link = self.direct = self._new_link(connection, url)
        if link.version < RELAY_VERSION:
            self._is_suspect = False  # No receipt would ever clear the suspicion.
        connection.give_to(link.stream)
        link.send_keepalive()
        if self._current is None:
            self._use_direct()
        return link

    def stop(self, reason: str) -> None:
        """Close the streams once they are flushed, without reporting events."""
        links, was_active = self.links, self._current is not None
        self.direct = self._relayed = self._current = self._test = None
        self._stop_dialing()
        for link in links:
            link.stream.close(reason)
        if was_active:
            self._log_inactive(reason)

    def pulse(self, relays: Sequence[Via]) -> None:
        """Check the links, and switch if necessary. `relays` offer to relay to the peer."""
        for link in self.links:
            link.pulse()
        quiet_pulses = self._local.tuning.silent_ticks
        self._inactive_pulses = self._inactive_pulses + 1 if self._current is None else 0
        if self._inactive_pulses > 2 * quiet_pulses:
            # A relay would have taken over by now. Much later, nobody expects these to arrive.
            self._backlog = None
        direct, relayed = self.direct, self._relayed
        if direct is not None and direct.is_confirmed:
            self._missed_pulses, self._is_suspect = direct.missed_pulses, False
            if self._current is None:
                self._use_direct()
        else:
            self._missed_pulses += 1
        self._detour_tests.pulse()
        self._direct_tests.pulse()
        is_down = self._missed_pulses >= quiet_pulses
        if relayed is not None and relayed is self._current:
            self._check_relay(relayed, relays, is_down)
        else:
            self._check_direct(relays, is_down)

    def _check_direct(self, relays: Sequence[Via], is_down: bool) -> None:
        """Decide whether a relay should take over."""
        is_slow = self.direct is not None and self.direct.is_slow
        if not is_slow:
            self._has_lost_test, self._detour_peak_bytes = False, 0
        if self._test is not None:
            self._test_detour(self._test)
        elif self._relayed is not None:
            # If the peer was only paused, the direct link has recovered along with the handshake.
            if is_down or self._has_lost_test:
                self._use(self._relayed)
            else:
                self._close_relayed(self._relayed, "the direct link works")
        elif is_down:
            self._find_relay(relays)
        elif self._has_lost_test and self._via in relays:
            self._find_relay([self._via])
        else:
            self._has_lost_test = False
            is_speed_test = is_slow and self._detour_tests.is_due
            self._find_relay(relays if is_speed_test else (), is_speed_test)

    def _check_relay(self, relayed: Link, relays: Sequence[Via], is_down: bool) -> None:
        """Decide whether to leave the relay."""
        direct = self.direct
        if self._missed_pulses >= self._stable_pulses:
            self._has_lost_test = False
        if relayed.is_quiet and (not is_down or any(via != self._via for via in relays)):
            self._close_relayed(relayed, "the relay has stopped responding")
        elif self._test is not None:
            self._test_direct(self._test)
        elif direct is not None and direct.is_slow:
            # Its frames have been resent, and could clog the link for minutes.
            direct.stream.abort("too slow")
        elif direct is not None and direct.is_stable and not direct.backlog.unconfirmed_bytes:
            detour_peak_bytes = max(self._detour_peak_bytes, relayed.peak_bytes)
            enough_bytes = bytes_to_return(self._stuck_bytes, detour_peak_bytes)
            if enough_bytes < FIRST_ROUND_BYTES and not self._has_lost_test:
                self._leave_relay(direct, relayed)
            elif self._direct_tests.is_due:
                self._test = SpeedTest(direct, relayed, max(enough_bytes, FIRST_ROUND_BYTES))

    # ---------------------------------------------------------------------------- speed tests

    def _test_detour(self, test: SpeedTest) -> None:
        test.pulse()
        if test.is_finished or not test.rival.is_slow:
            self._close_relayed(test.link, "the speed test is over")
            if test.rival.is_slow and test.is_much_faster:
                self._has_lost_test, self._detour_peak_bytes = True, test.link.peak_bytes

    def _test_direct(self, test: SpeedTest) -> None:
        test.pulse()
        if test.is_finished:
            self._test = None
            self._direct_tests.postpone()
            if test.link.is_quiet:
                return  # The link is down, or the peer is paused.
            if test.is_fast_enough:
                self._leave_relay(test.link, test.rival)
            elif not self._has_lost_test:
                self._has_lost_test = True
                self._log_relaying()

    # ------------------------------------------------------------------------------ switching

    def _new_link(self, connection: Connection, url: str) -> Link:
        return Link(self._local, url, read_version(connection.answer_text), self._lost)

    def _use_direct(self) -> None:
        if self.direct is not None and not self._is_suspect:
            self._use(self.direct)

    def _use(self, link: Link) -> None:
        before, self._current = self._current, link
        if before is None:
            log.info("the connection with %s became active", self._name)
        if link is self._relayed:
            self._stuck_bytes = self.unconfirmed_bytes
            self._detour_tests.reset()
            self._log_relaying()
        elif before is not None:
            log.info("the link to %s works again; no longer relaying messages", self._name)
        self._channel.begin_sending(link.stream, link.version)
        self._channel.introduce()
        backlog, self._backlog = self._backlog, link.stream.backlog
        if backlog is not None and link.version >= RELAY_VERSION:
            for frame in backlog.take():
                link.stream.write(frame)
        self._local.events.on_reachable(self._peer_id)

    def _leave_relay(self, direct: Link, relayed: Link) -> None:
        self._use(direct)
        self._close_relayed(relayed, "the direct link is stable")

    def _close_relayed(self, link: Link, reason: str) -> None:
        link.stream.close(reason)
        self._lost(link, reason)

    def _lost(self, link: Link, reason: str) -> None:
        test = self._test
        if test is not None and link in (test.link, test.rival):
            self._test = None
            if test.link is self._relayed:
                self._detour_tests.postpone()
                self._close_relayed(test.link, reason)
        if link is self._relayed:
            self._relayed = None
        elif link is self.direct:
            self.direct = None
            was_suspect = self._is_suspect
            self._is_suspect = link.is_quiet and not link.is_confirmed
            if was_suspect and self._is_suspect:  # Once could be a link that has just been cut.
                self._channel.complain(
                    "it accepts connections, but large packets do not seem to reach it; check the"
                    " MTU of the network"
                )
        if link is self._current:
            self._current = self._channel.outgoing = None
            self._log_inactive(reason)
            self._channel.report_unreachable()
            self._use_direct()

    def _log_relaying(self) -> None:
        state, relay = "too slow" if self._has_lost_test else "down", show_id(self._via.member_id)
        log.warning("the link to %s is %s; relaying messages through %s", self._name, state, relay)

    def _log_inactive(self, reason: str) -> None:
        log.info("the connection with %s became inactive: %s", self._name, reason)

    # ------------------------------------------------------------------------ finding a relay

    def _find_relay(self, relays: Sequence[Via], is_speed_test: bool = False) -> None:
        """Dial one of `relays`, taking them in turn so that a faulty one cannot block the rest."""
        if self._via not in relays:
            self._stop_dialing()
        if relays and self._dialing is None:
            self._via = min(relays, key=lambda via: (via <= self._via, via))
            self._dialing = self._local.spawn(self._dial(self._via, is_speed_test))

    def _stop_dialing(self) -> None:
        if self._dialing is not None:
            self._dialing.cancel()
            self._dialing = None

    async def _dial(self, via: Via, is_speed_test: bool) -> None:
        tuning, hello = self._local.tuning, self._local.hello(self._peer_id)
        if is_speed_test:
            hello = hello._replace(text=hello.text + SPEED_TEST)
        try:
            async with step_timeout(tuning.dial_seconds, via.url):
                connection = await self._dial_through(via, hello)
        except (PeerRejected, OSError) as error:
            if str(error) != self._last_failure:
                self._last_failure = str(error)
                relay = show_id(via.member_id)
                log.info("cannot reach %s through %s: %s", self._name, relay, error)
            self._has_lost_test = False
            await asyncio.sleep(tuning.last_backoff_seconds)
        else:
            self._last_failure = ""
            link = self._relayed = self._new_link(connection, via.url)
            if is_speed_test and self.direct is not None:
                self._test = SpeedTest(link, self.direct)
            connection.give_to(link.stream)
            link.send_keepalive()
            if is_speed_test and self._test is None:
                self._close_relayed(link, "there is no direct link to compare with")
        finally:
            if self._dialing is asyncio.current_task():
                self._dialing = None
