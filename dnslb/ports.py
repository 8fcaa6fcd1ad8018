"""The interfaces between the daemon and its parts."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterator, Mapping
from typing import Protocol, TypeVar

from dnslb.errors import ProviderError
from dnslb.model.availability import Timelines
from dnslb.model.cluster import ClusterCommand, ClusterReply, ClusterView
from dnslb.model.health import Report
from dnslb.model.instant import Now
from dnslb.model.lease import FencingToken, Lease, Takeover
from dnslb.model.loadbalancer import MonitorList
from dnslb.model.operator_commands import Command, CommandReply
from dnslb.model.records import (
    Capabilities,
    Expected,
    Plan,
    Receipt,
    RRsetKey,
    Sighting,
    ZoneReading,
)
from dnslb.model.status import NO_FACTS, AlertFacts, ChangeView, LogEntry, Severity, Status
from dnslb.model.stored_state import StateChange, StoredState

T_co = TypeVar("T_co", covariant=True)


class Watched(Protocol[T_co]):
    """A value that changes and can be waited for. Values in between may be missed."""

    @property
    def value(self) -> T_co:
        """The newest value."""

    @property
    def revision(self) -> int:
        """Grows by at least one with each change."""

    async def wait_changed(self, revision: int) -> T_co:
        """Returns the newest value once the revision differs from ``revision``."""


class Cluster(Protocol):
    """The members of a cluster, and commands to them."""

    async def execute(self, command: ClusterCommand) -> ClusterReply:
        """Carries a command out; raises `CommandRefused` with a sentence that says why not."""

    def view(self) -> ClusterView: ...


PublishLease = Callable[[Lease | None], None]


class Elector(Protocol):
    """Decides whether this instance may write."""

    async def run(self, publish_lease: PublishLease) -> None:
        """Runs until cancelled; publishes each lease gained or prolonged, and None when lost."""

    async def resign(self, reason: str) -> None:
        """Gives the lease up, if held, and says why."""


class Fence(Protocol):
    """The marker record in a zone that other instances can write, too. It says who wrote last, and
    is compared with every write (`safety.md` 2)."""

    async def read(self, zone: str) -> FencingToken | None:
        """The token in the marker of ``zone``; None when there is positively no marker. Raises
        `ProviderError`, also when what stands there is no token."""

    async def take(
        self, zone: str, token: FencingToken, how: Takeover = Takeover()
    ) -> tuple[str, ...]:
        """Writes ``token`` into the marker, by compare-and-set where the provider can, only from
        a lower (epoch, term) of our own owner id, or, for the same (epoch, term), as `safety.md`
        2.2 allows. Returns the names that the marker listed before. Raises `FenceLost` when
        another writer of ours is newer, `ProviderRefusal` when the owner is foreign, and any other
        `ProviderError`."""

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        """Removes the marker: for a person whose tokens were lost. ``only``: that very one; raises
        `ProviderConflict` where another stands."""


class PreparedListing(Protocol):
    """A list that only has to be sent."""

    async def send(self) -> None:
        """Replaces the list that was read when this was prepared; does nothing if it has changed
        since. Raises `SourceError`. If cancelled, the stored list is complete, old or new."""


class MonitorListStore(Protocol):
    """A monitor list outside of dnslb, for agents that do not ask us. Only the lease holder writes
    it."""

    async def wait_differs(self, monitors: MonitorList) -> None:
        """Returns when the store is known to have another list, or none."""

    async def prepare(self, monitors: MonitorList) -> PreparedListing | None:
        """Reads the stored list; None if it is right already. Raises `SourceError`."""


class Alerts(Protocol):
    """Alerts of parts other than the controller, by kind and subject. They stay until cleared."""

    def put(
        self,
        severity: Severity,
        kind: str,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts | None = NO_FACTS,
    ) -> None:
        """Raises an alert, or changes its sentence; its age stays the same."""

    def clear(self, kind: str, subject: str | None = None) -> None:
        """Ends the alerts of this kind; only that of ``subject``, if it is given."""


class Archive(Protocol):
    """What is known of the past. Every method reads files, and so blocks. A time is a wall instant;
    `NotKept` is raised for one that is not known."""

    def status_at(self, wall: float) -> tuple[Status, Now]:
        """What the status was, and that instant on all clocks."""

    def kept_since(self) -> float:
        """From when on anything is known; infinite if nothing is."""

    def events(self, since_wall: float) -> Iterator[LogEntry]:
        """The event log since then, oldest first."""

    def changes(self, since_wall: float) -> list[ChangeView]:
        """Changes that were decided or ended since then, as they are now, newest first."""

    def timelines(self, since_wall: float) -> Timelines:
        """In which states endpoints and names were, in their order."""

    def runs(self, since_wall: float) -> list[tuple[float, float | None]]:
        """From when until when dnslb ran, oldest first; None: until now."""

    def term_at(self, wall: float) -> int | None:
        """The term of the newest leader that this instance knew then; None: it knew none."""


class Operations(Protocol):
    """What the control API, the metrics and the console may see and ask of a running daemon."""

    @property
    def status(self) -> Watched[Status]:
        """The newest status."""

    @property
    def log(self) -> Watched[tuple[LogEntry, ...]]:
        """The newest entries of the event log, oldest first; the revision counts all ever
        written, so a follower knows how many it has missed."""

    async def perform(self, command: Command, timeout_s: float) -> CommandReply:
        """Carries a command out. Waits up to ``timeout_s`` seconds until DNS shows it, or it is
        clear why not. Raises `CommandRefused` with the reason."""


class PreparedWrite(Protocol):
    """A write that only has to be sent."""

    async def send(self) -> Receipt:
        """Called directly after the lease check, so nothing may wait before the first byte. Raises
        `ProviderError`. If cancelled, the zone is complete, old or new."""

    async def aclose(self) -> None:
        """Frees what `prepare` took; safe after `send` and when nothing was sent."""


class ZoneNews(Protocol):
    """A provider that notices changes tells them here, so that the zone is read again at once."""

    def zones(self) -> Collection[str]:
        """The zones to look at; none while another instance may write."""

    def touched(self, zones: Collection[str]) -> None:
        """These zones may have changed since they were last read or written."""

    def silent(self, error: ProviderError | None) -> None:
        """The server has not answered for some time; None: it answers, or nobody asks it."""


class Provider(Protocol):
    """One DNS provider. Every method raises `ProviderError` when it is not sure."""

    @property
    def capabilities(self) -> Capabilities: ...

    async def find_zone(self, name: str) -> str | None:
        """The zone that serves ``name`` here; None when this provider has none for it."""

    async def read(
        self,
        zone: str,
        names: frozenset[str],
        *,
        scan: bool = False,
        configured: frozenset[RRsetKey] = frozenset(),
    ) -> ZoneReading:
        """Reads the records at ``names``; one that is missing in the result is known to be absent.
        ``scan``: nothing waits for it, so it should cost the server as little as possible.
        ``configured``: the RRsets that a failover may create, for `Capabilities.probes_rrsets`."""

    async def prepare(self, plan: Plan, token: FencingToken) -> PreparedWrite:
        """Does all that can be done before sending: connects, signs, waits for the call budget, and
        compares. Raises `ProviderConflict` if the zone is not as the plan expects."""


Deliver = Callable[[Report], Awaitable[None]]
"""Hands a report over; waits for nothing but a checkpoint, since the mailbox coalesces."""


class Source(Protocol):
    """One way by which health reports arrive."""

    async def run(self, deliver: Deliver, monitors: Watched[MonitorList]) -> None:
        """Runs until cancelled: checks or announces ``monitors`` as they change, and hands over
        each report. Expected failures are reported by the source's own log, never raised."""


PublishState = Callable[[StoredState, float], None]
"""Called with the state and the age in seconds of its guard memory."""


class StateStore(Protocol):
    """Keeps decisions and operators' orders when the process ends."""

    async def run(self, publish_state: PublishState) -> None:
        """Loads (raises `StoreError` when what is there cannot be trusted), publishes the state,
        then runs until cancelled, publishing whatever others change."""

    async def propose(self, changes: tuple[StateChange, ...]) -> StoredState:
        """Makes the changes durable, all or none, and returns the state with them applied.
        Raises `StoreError` if that failed, so that nothing is in force; after a `StoreUncertain`
        that is unknown."""


class Standing(Protocol):
    """What this instance knows to be in DNS."""

    def names(self) -> Collection[str]:
        """Of the load balancers whose records may be asked for; none while another instance may
        write."""

    def records(self, name: str) -> tuple[str, Mapping[RRsetKey, tuple[str, ...]]] | None:
        """The zone, and the addresses that it has for ``name``; None while that is about to
        change, or is not known."""

    def dead(self) -> Mapping[str, Collection[str]]:
        """Of these names, the addresses that left DNS since they are dead."""

    def doubt(self, zone: str) -> None:
        """A name server answers something else, so the zone may have changed."""


class Verifier(Protocol):
    """Asks the authoritative name servers what they answer. Runs in the background; nothing may
    wait for it."""

    def expect_nowait(self, zone: str, expected: Mapping[RRsetKey, Expected]) -> None:
        """Replaces what the servers of ``zone`` are expected to answer. Empty: they are not asked
        any more."""

    async def run(
        self, tell: Callable[[Sighting], None], standing: Standing, alerts: Alerts
    ) -> None:
        """Asks until cancelled, and reports each new result once. Also asks for what is
        ``standing``, and reports what is not answered any more."""
