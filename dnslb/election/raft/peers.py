"""Messages between members beside Raft, and the health reports that they relay to each other.

Nothing in here decides who leads or what is in the log, and any of it may be lost. Ages travel,
never instants (`safety.md` 5.6).
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import islice
from typing import Annotated

import msgspec
import trio
from msgspec import Meta, Struct

from dnslb.compat.reasons import decode_reason, encode_reason
from dnslb.election.raft.log import MEMBERS_MAX, decode
from dnslb.errors import InvalidValue
from dnslb.model.bounded_text import bounded_message
from dnslb.model.cluster import ClusterCommand, ClusterReply
from dnslb.model.health import UNKNOWN, VOTE_WORDS, Report
from dnslb.model.loadbalancer import MonitorList
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.status import Severity
from dnslb.net.clock import Clock
from dnslb.ports import Deliver, Watched

MONITORS_MAX = 100_000
REPORT_MESSAGES_MAX = 1000
ALERTS_MAX = 50
REACHABLE_PEERS_SINCE = 3
"""The command version from which on members understand `ReachablePeers`. 0.1.0, which announces 2,
ends a stream at an unknown message."""
Name = Annotated[str, Meta(max_length=300)]
Sentence = Annotated[str, Meta(max_length=4000)]
MonitorId = Annotated[str, Meta(max_length=64)]
Age = Annotated[float, Meta(ge=0)]


class _PeerMessage(Struct, frozen=True, tag=True, array_like=True, forbid_unknown_fields=True):
    """The tags are part of the protocol: they stay when a class is renamed."""


class SoftwareInfo(_PeerMessage, frozen=True, tag="facts"):
    """``version``: of the program; ``digest``: of the settings that influence decisions."""

    version: Name
    digest: Name


class MonitorIds(_PeerMessage, frozen=True, tag="monitors"):
    """The ids of what was checked, in the order of the votes in the reports that follow."""

    ids: Annotated[tuple[MonitorId, ...], Meta(max_length=MONITORS_MAX)]


class RelayedReport(_PeerMessage, frozen=True, tag="report"):
    """An agent's report, with one vote for each of the newest `MonitorIds`. ``age_s``: its age on
    arrival plus the time since. ``told_age_s``: by the agent's own clock, uncorrected; None if it
    sent no time."""

    agent: Name
    votes: Annotated[bytes, Meta(max_length=MONITORS_MAX)]
    age_s: Age
    told_age_s: float | None
    complete: bool
    messages: Annotated[dict[int, Sentence], Meta(max_length=REPORT_MESSAGES_MAX)]


class RaftCommandRequest(_PeerMessage, frozen=True, tag="ask-raft"):
    """A raftadmin command for the leader, as another member received it."""

    ticket: int
    command: ClusterCommand


class OperatorCommandRequest(_PeerMessage, frozen=True, tag="ask-command"):
    """An operator's command for the leader."""

    ticket: int
    command: Command
    timeout_s: Annotated[float, Meta(ge=0, le=3600)]


class ReadRequest(_PeerMessage, frozen=True, tag="ask-read"):
    """A read of the control API that only the leader can answer well."""

    ticket: int
    path: Name
    parameters: Annotated[dict[Name, Name], Meta(max_length=16)]


class Alert(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """One of the leader's alerts; ``age_s``: for how long it has been true."""

    severity: Severity
    kind: Name
    subject: Name
    age_s: Age
    sentence: Sentence
    next: Sentence


class LeaderAlerts(_PeerMessage, frozen=True, tag="needs"):
    """All of the leader's alerts."""

    rows: Annotated[tuple[Alert, ...], Meta(max_length=ALERTS_MAX)]


class MemberProgress(Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """``age_s``: since the member last answered the leader, None if it never did. ``match``: the
    last entry of the leader's log that it has."""

    id: Name
    age_s: Age | None
    match: Annotated[int, Meta(ge=0)]
    reached: bool | None


class ClusterProgress(_PeerMessage, frozen=True, tag="standings"):
    """The leader's view of the other members; ``last``: the end of its log."""

    last: Annotated[int, Meta(ge=0)]
    rows: Annotated[tuple[MemberProgress, ...], Meta(max_length=MEMBERS_MAX)]


class ReachablePeers(_PeerMessage, frozen=True, tag="reached"):
    """The members that the sender hears. Sent only to peers from `REACHABLE_PEERS_SINCE` on."""

    ids: Annotated[tuple[Name, ...], Meta(max_length=MEMBERS_MAX)]


class MemberRemoved(_PeerMessage, frozen=True, tag="departed"):
    """The member ``id`` was removed: by whom, by which log entry, and how long ago."""

    id: Name
    by: Name
    index: int
    age_s: Age


class LeaderReply(_PeerMessage, frozen=True, tag="answered"):
    """The answer to the request with this ticket: one of ``raft``, ``command``, ``read`` and
    ``refusal``. ``leaderless``: the receiver of the request does not lead, or no longer."""

    ticket: int
    raft: ClusterReply | None = None
    command: CommandReply | None = None
    read: bytes | None = None
    refusal: Sentence | None = None
    leaderless: bool = False


LeaderRequest = RaftCommandRequest | OperatorCommandRequest | ReadRequest
PeerMessage = (
    SoftwareInfo
    | MonitorIds
    | RelayedReport
    | LeaderAlerts
    | ClusterProgress
    | ReachablePeers
    | MemberRemoved
    | LeaderRequest
    | LeaderReply
)

to_bytes = msgspec.msgpack.Encoder().encode
_messages = msgspec.msgpack.Decoder(PeerMessage)


def from_bytes(data: bytes) -> PeerMessage:
    """Raises `InvalidValue`."""
    message: PeerMessage = decode(_messages, data, "this is nothing that members tell each other")
    ages: tuple[float, ...] = ()
    if isinstance(message, RelayedReport):
        ages = (message.age_s, message.told_age_s or 0.0)
    elif isinstance(message, LeaderAlerts):
        ages = tuple(row.age_s for row in message.rows)
    elif isinstance(message, MemberRemoved):
        ages = (message.age_s,)
    elif isinstance(message, ClusterProgress):
        ages = tuple(row.age_s or 0.0 for row in message.rows)
    if not all(map(math.isfinite, ages)):
        raise InvalidValue("an age is not a number of seconds")
    return message


AGENTS_MAX = 256
VIA = "member "
GONE_S = 10.0
"""After its stream has ended for this long, the checks of a member do not count any more. It may
have died with what it checked. A restart is shorter."""


@dataclass(eq=False)
class _PeerMonitors:
    """``said``: the list that we sent to the peer last. ``ids``: the list that it sent us;
    ``places``: the position in it of each monitor of ``placed``, our own list."""

    said: MonitorList | None = None
    ids: tuple[str, ...] = ()
    places: tuple[int | None, ...] | None = None
    placed: MonitorList | None = None


@dataclass(eq=False)
class ReportRelay:
    """Relays reports between members, so that a new leader knows at once which endpoints live.
    Implements `dnslb.ports.Source` for the reports of the others.

    Each member relays only reports that reached it directly. A monitor that the sender does not
    have is unknown, not down. Lost reports are not repeated: the next one is on its way
    (`safety.md` 4.2). ``send`` must not block; it may drop the message."""

    clock: Clock
    send: Callable[[str, PeerMessage], None]
    _peers: dict[str, _PeerMonitors] = field(default_factory=dict)
    _newest: dict[str, Report] = field(default_factory=dict)
    _arrived: dict[str, Report] = field(default_factory=dict)
    _heard: dict[str, Report] = field(default_factory=dict)
    _filled: trio.Event = field(default_factory=trio.Event)
    _monitors: Watched[MonitorList] | None = None
    _gone_at: dict[str, float] = field(default_factory=dict)

    # -------------------------------------------------------------------------------- sending

    def connected(self, peer: str) -> None:
        """Sends a new peer the newest report of each agent."""
        self._peers[peer] = _PeerMonitors()
        self._gone_at.pop(peer, None)
        for report in self._newest.values():
            self._hand(peer, report)

    def disconnected(self, peer: str) -> None:
        self._peers.pop(peer, None)
        self._gone_at[peer] = self.clock.now().mono + GONE_S
        self._filled.set()

    def hand_on(self, report: Report) -> None:
        """Relays a report that reached this member to all others, unless it came from one of them,
        or they can read it where we did."""
        if report.via.startswith(VIA) or report.stored:
            return
        if report.agent not in self._newest and len(self._newest) >= AGENTS_MAX:
            return
        self._newest[report.agent] = report
        for peer in self._peers:
            self._hand(peer, report)

    def _hand(self, peer: str, report: Report) -> None:
        one = self._peers[peer]
        if one.said is not report.monitors:
            one.said = report.monitors
            self.send(peer, MonitorIds(tuple(monitor.id for monitor in report.monitors.monitors)))
        now = self.clock.now()
        told_age_s = None if report.sent_wall is None else now.wall - report.sent_wall
        reasons = islice(report.reasons.items(), REPORT_MESSAGES_MAX)
        messages = {index: encode_reason(reason) for index, reason in reasons}
        self.send(
            peer,
            RelayedReport(
                report.agent,
                report.votes,
                max(0.0, now.mono - report.seen_mono),
                told_age_s,
                report.complete,
                messages,
            ),
        )

    # -------------------------------------------------------------------------------- receiving

    def receive(self, peer: str, message: MonitorIds | RelayedReport) -> None:
        one = self._peers.get(peer)
        if one is None:
            return
        if isinstance(message, MonitorIds):
            one.ids, one.places = message.ids, None
            return
        if self._monitors is None or len(message.votes) != len(one.ids):
            return
        if message.agent not in self._arrived and len(self._arrived) >= AGENTS_MAX:
            return
        report = self._read(peer, one, message, self._monitors.value)
        self._arrived[message.agent] = report
        if message.agent in self._heard or len(self._heard) < AGENTS_MAX:
            self._heard[message.agent] = report
        self._filled.set()

    @property
    def heard(self) -> tuple[Report, ...]:
        """The newest relayed report of each agent, for when it begins to count: the next one may
        take a while."""
        return tuple(self._heard.values())

    def _read(
        self, peer: str, one: _PeerMonitors, message: RelayedReport, ours: MonitorList
    ) -> Report:
        if one.places is None or one.placed is not ours:
            theirs = {id_: index for index, id_ in enumerate(one.ids)}
            one.places = tuple(theirs.get(monitor.id) for monitor in ours.monitors)
            one.placed = ours
        places = one.places
        known = len(VOTE_WORDS)
        votes = bytes(
            UNKNOWN if place is None or message.votes[place] >= known else message.votes[place]
            for place in places
        )
        here = {place: index for index, place in enumerate(places) if place is not None}
        now = self.clock.now()
        return Report(
            agent=message.agent,
            monitors=ours,
            votes=votes,
            reasons={
                here[place]: decode_reason(line)
                for place, text in message.messages.items()
                if place in here and (line := bounded_message(text))
            },
            arrived_mono=now.mono,
            arrived_wall=now.wall,
            complete=message.complete and None not in places,
            age_s=message.age_s,
            sent_wall=None if message.told_age_s is None else now.wall - message.told_age_s,
            via=f"{VIA}{peer}",
        )

    async def run(self, deliver: Deliver, monitors: Watched[MonitorList]) -> None:
        self._monitors = monitors
        while True:
            with trio.CancelScope(deadline=min(self._gone_at.values(), default=math.inf)):
                await self._filled.wait()
            self._filled = trio.Event()
            self._cut_off()
            arrived, self._arrived = self._arrived, {}
            for report in arrived.values():
                await deliver(report)

    def _cut_off(self) -> None:
        """Repeats the last report of each member that is gone, as what it is worth now."""
        now = self.clock.now().mono
        for peer in [peer for peer, at in self._gone_at.items() if at <= now]:
            del self._gone_at[peer]
            last = self._heard.get(peer)
            if last is not None and last.via == f"{VIA}{peer}":
                self._heard[peer] = self._arrived[peer] = replace(last, cut_off=True)
