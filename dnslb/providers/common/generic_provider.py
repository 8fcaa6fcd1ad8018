"""A generic provider for any DNS service whose API can list zones and read and change records.

A new provider implements `DnsService` and `ServiceSession`; this module does the rest. Such APIs
cannot check the ownership marker atomically with a write, so the zone is read immediately before
and after each write. A concurrent write is therefore detected but not prevented, and the ``fenced``
capability is False (`leadership.md` 2.4).

If two instances both find no marker and write one, both see that when they read back.
"""

import logging
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple, Protocol, Self, runtime_checkable

import trio

from dnslb.errors import (
    CallDeferred,
    InvalidValue,
    MarkerChanged,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.readiness import Blocker, blocker_of
from dnslb.model.dns.records import (
    Capabilities,
    PartlyWritten,
    Plan,
    RecordAttributes,
    RRsetKey,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.model.names import most_specific_zone
from dnslb.net.clock import Clock, mono_s
from dnslb.ports import PreparedWrite
from dnslb.providers import features
from dnslb.providers.common import marker
from dnslb.providers.common.call_order import CURRENT_TURN, NO_TURN
from dnslb.providers.common.cname import cname_names, with_cname_blockers
from dnslb.providers.common.service_zone import RRsetEdit, ZoneContents, ZoneSnapshot, names_to_read
from dnslb.providers.common.suspend_guard import check_not_suspended

log = logging.getLogger("dnslb.providers.service")  # JSON logs show this name

ZONE_HIT_AGE_S_MAX = 300.0
"""If the cached list of zones has a zone for a name, the list is fetched again once it is this old,
because a subzone may have been added.
"""
ZONE_MISS_AGE_S_MAX = 20.0
"""If the cached list of zones has no zone for a name, the list is fetched again once it is this
old.
"""
MARKER_TTL_S = 300


# ------------------------------------------------------------------- what a new provider writes


class ServiceSession(Protocol):
    """A short-lived session with a DNS service: read a zone, change it at most once, read it back.

    Every method raises `ProviderError` if its result is uncertain. Error messages must not contain
    secrets; `http_api.JsonApi` takes care of that.
    """

    async def read(self, zone: str, names: Collection[str]) -> ZoneContents:
        """Fetch all current records at ``names`` from the service."""

    async def prepare_edits(
        self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]
    ) -> None:
        """Do any slow preparation for ``edits``, so that `change` can send them without waiting.

        ``contents`` is the result of the last `read`.
        """

    async def change(self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]) -> None:
        """Apply all ``edits`` without delay, leaving other records untouched.

        A service that needs several calls raises `PartlyWritten` if it leaves out some edits, as it
        does once `CURRENT_TURN` is displaced.
        """

    async def aclose(self) -> None:
        """Release the session's resources. Safe to call more than once."""


@runtime_checkable
class DryRunSession(Protocol):
    """A `ServiceSession` that can dry-run edits, to find refusals that a read does not reveal."""

    async def try_edits(
        self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]
    ) -> Mapping[RRsetKey, Blocker]:
        """Plan ``edits`` as `prepare_edits` does, without writing, and return those that are
        refused.

        This is called once after a read, with a simulated address withdrawal for each RRset. It
        must not make one API call per edit. A `ProviderRefusal` applies to all edits; after any
        other `ProviderError` the previous result is kept.
        """


@runtime_checkable
class CallCountingSession(Protocol):
    """A `ServiceSession` that counts its API calls, because reading a zone can take
    more than one.
    """

    calls: int
    """The number of API calls made so far for reading zones and for dry-running edits."""


@runtime_checkable
class ApplyCheckingSession(Protocol):
    """A `ServiceSession` that may know why an edit that it accepted was not applied."""

    def check_applied(self, after: ZoneSnapshot) -> None:
        """Raise `ProviderError` if the session can explain why ``after`` lacks one of its edits.

        This is called only if the zone, as read back after `change`, does not confirm the write.
        """


class ZoneNames(Protocol):
    """An `AsyncCache` of a service's zones, which may also hold details for each name."""

    async def get(self, age_s_max: float) -> Collection[str]: ...


class DnsService(Protocol):
    """The interface to a DNS service's API: lists its zones and opens sessions."""

    name: str
    """The service's name, for messages."""
    compares: bool
    """Whether the service rejects a request that removes a missing record or adds an existing one.

    Such a service detects a stale write itself. For other services, dnslb reads the zone once more
    after the lease check.
    """
    keeps_ttls: bool
    """Whether the service stores TTLs as given; False if it may adjust them."""

    @property
    def zones(self) -> ZoneNames:
        """The cached list of all zones. Loading must fail if the list may be incomplete."""

    def session(self, purpose: str = "") -> ServiceSession:
        """Open a session; ``purpose`` is a change id for the service's log, empty for reads."""


class AsyncCache[T]:
    """A cache for the result of the async function ``load``.

    Only one load runs at a time; concurrent callers share its result or its failure.
    """

    def __init__(self, load: Callable[[], Awaitable[T]]) -> None:
        self._load = load
        self._entry: tuple[T, float] | None = None
        self._last_error: str | None = None
        self._load_count = 0
        self._lock = trio.Lock()

    async def get(self, age_s_max: float, load: Callable[[], Awaitable[T]] | None = None) -> T:
        """Return the cached value, reloading it first if it is older than ``age_s_max``.

        ``load`` replaces the default loader for this call.
        """
        await trio.lowlevel.checkpoint()
        requested_mono = mono_s()
        load_count = self._load_count
        if self._entry is not None and requested_mono - self._entry[1] <= age_s_max:
            return self._entry[0]
        async with self._lock:
            if self._entry is not None and requested_mono - self._entry[1] <= age_s_max:
                return self._entry[0]
            if self._load_count != load_count and self._last_error is not None:
                # Another task's load failed while this task waited. Raise the same error instead of
                # retrying at once.
                raise ProviderTemporary(self._last_error)
            start_mono = mono_s()
            self._last_error = None
            turn = CURRENT_TURN.get()
            # A failover may be waiting for the lock, so the load must not give way to it.
            reset_token = CURRENT_TURN.set(turn if turn.is_failover else NO_TURN)
            try:
                value = await (load or self._load)()
            except CallDeferred:
                raise  # This is not shared, because a waiting failover has a larger budget.
            except ProviderError as error:
                self._last_error = str(error)
                raise
            finally:
                CURRENT_TURN.reset(reset_token)
                self._load_count += 1
            self._entry = value, start_mono
            return value


# ------------------------------------------------------------------------ what is to be written


class ZoneWrite(Protocol):
    """A pending write to one zone, with its preconditions and its success check."""

    zone: str
    action: str
    """A description for messages."""
    names: frozenset[str]
    """The names that must be read before writing."""
    purpose: str
    """See `DnsService.session`."""
    promised: WriteReceipt
    """The receipt to return if the write is not read back immediately."""

    @property
    def token(self) -> FencingToken | None:
        """The token that the ownership marker must hold afterwards; None if it is not checked."""

    def edits(self, snapshot: ZoneSnapshot) -> Sequence[RRsetEdit]:
        """Return the edits to make to the zone in ``snapshot``; empty if there is nothing to do.

        Raises `ProviderError` if a precondition fails.
        """

    def confirm(self, snapshot: ZoneSnapshot) -> WriteReceipt:
        """Return the receipt if ``snapshot`` shows the write; else raise `ProviderError`."""


class PlanWrite:
    """A `ZoneWrite` that applies the changes of ``plan`` if the ownership marker holds ``token``.

    ``token`` is None if ownership markers are disabled.
    """

    def __init__(self, plan: Plan, token: FencingToken | None, *, keeps_ttls: bool = True) -> None:
        new_rrsets = (change.after for change in plan.changes)
        self.zone = plan.zone
        self.action = f"the update of {plan.zone}"
        self.names = frozenset(change.key.name for change in plan.changes)
        self.purpose = plan.id
        self.token = token
        self.promised = WriteReceipt(tuple(rrset for rrset in new_rrsets if rrset is not None))
        self._plan = plan
        self._keeps_ttls = keeps_ttls
        plan.validate(self.names)

    def subset(self, keys: Collection[RRsetKey]) -> PlanWrite:
        """Return the write of only the changes of ``keys``."""
        return PlanWrite(self._plan.subset(keys), self.token, keeps_ttls=self._keeps_ttls)

    def edits(self, snapshot: ZoneSnapshot) -> Sequence[RRsetEdit]:
        self._check_marker(snapshot)
        return snapshot.edits(self._plan.changes)

    def confirm(self, snapshot: ZoneSnapshot) -> WriteReceipt:
        receipt = snapshot.confirm_changes(self._plan.changes, keeps_ttls=self._keeps_ttls)
        self._check_marker(snapshot)
        return receipt

    def _check_marker(self, snapshot: ZoneSnapshot) -> None:
        if self.token is not None:
            marker.check_can_write(self.zone, snapshot.token, self.token)


class MarkerWrite:
    """A `ZoneWrite` that acquires the ownership marker by storing ``token`` in it, if allowed."""

    names: frozenset[str] = frozenset()
    promised = WriteReceipt()

    def __init__(self, zone: str, token: FencingToken, takeover: Takeover) -> None:
        self.zone = zone
        self.action = f"the ownership marker of {zone}"
        self.purpose = f"fence-{token.epoch}-{token.term}"
        self.token = token
        # The names that the previous marker listed; set by `edits`.
        self.listed_names: tuple[str, ...] = ()
        self.takeover = takeover
        try:
            self._text = marker.format_marker(token, zone, takeover.names)
        except InvalidValue as error:
            message = f"cannot write the ownership marker of {zone}: {error}"
            raise ProviderRefusal(message) from error

    def edits(self, snapshot: ZoneSnapshot) -> Sequence[RRsetEdit]:
        self.listed_names = marker.parse_marker_names(self.zone, snapshot.marker_texts)
        old_token = snapshot.token
        marker.check_can_acquire(self.zone, old_token, self.token, self.takeover, self.listed_names)
        if old_token == self.token and len(snapshot.marker_texts) == 1:
            return ()
        return (snapshot.make_edit(snapshot.marker, MARKER_TTL_S, (self._text,)),)

    def confirm(self, snapshot: ZoneSnapshot) -> WriteReceipt:
        marker.check_can_write(self.zone, snapshot.token, self.token)
        return self.promised


class MarkerRemoval:
    """A `ZoneWrite` that deletes the ownership marker.

    If ``expected_token`` is given, the marker is deleted only if it holds that token.
    """

    names: frozenset[str] = frozenset()
    purpose = "fence-reset"
    token: FencingToken | None = None
    promised = WriteReceipt()

    def __init__(self, zone: str, expected_token: FencingToken | None) -> None:
        self.zone = zone
        self.action = f"the removal of the ownership marker of {zone}"
        self._expected_token = expected_token

    def edits(self, snapshot: ZoneSnapshot) -> Sequence[RRsetEdit]:
        if not snapshot.marker_texts:
            return ()
        if self._expected_token is not None:
            marker.check_can_reset(self.zone, snapshot.token, self._expected_token)
        return (snapshot.make_edit(snapshot.marker, MARKER_TTL_S, ()),)

    def confirm(self, snapshot: ZoneSnapshot) -> WriteReceipt:
        if snapshot.marker_texts:
            raise ProviderConflict(
                f"the ownership marker of {self.zone} reappeared while it was being removed: "
                "an instance may still be writing to this zone"
            )
        return self.promised


# ---------------------------------------------------------------------------------- the provider


class PendingEdits(NamedTuple):
    """A snapshot of a zone, together with the edits that a `ZoneWrite` needs to make to it."""

    snapshot: ZoneSnapshot
    edits: Sequence[RRsetEdit]


def _may_empty_zone(pending_edits: PendingEdits) -> bool:
    """Return whether the edits may leave the zone without any record."""
    removed_count = sum(len(edit.old_rrs) for edit in pending_edits.edits if not edit.values)
    return removed_count >= pending_edits.snapshot.contents.record_count > 0


def _edited_attributes(
    pending_edits: PendingEdits, new_snapshot: ZoneSnapshot
) -> dict[RRsetKey, RecordAttributes]:
    """Return the latest attributes of each record that the edited RRsets have or had."""
    keys = [edit.key for edit in pending_edits.edits]
    attributes = pending_edits.snapshot.attributes(keys)
    for key, new_attributes in new_snapshot.attributes(keys).items():
        attributes[key] = tuple(dict((*attributes.get(key, ()), *new_attributes)).items())
    return attributes


class ZoneSession:
    """Wraps a `ServiceSession` with the steps common to all services: read, compare, write, read
    back.

    ``nonempty_zones`` is the set of zones that were seen with records; all sessions share it.
    """

    def __init__(
        self, service: DnsService, session: ServiceSession, nonempty_zones: set[str]
    ) -> None:
        self._service = service
        self._session = session
        self._nonempty_zones = nonempty_zones

    async def __aenter__(self) -> Self:
        await trio.lowlevel.checkpoint()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        await self._session.aclose()

    @property
    def calls(self) -> int:
        """The number of API calls that this session's reads have used; at least one."""
        return max(self._session.calls, 1) if isinstance(self._session, CallCountingSession) else 1

    async def read(self, zone: str, names: frozenset[str]) -> ZoneSnapshot:
        contents = await self._session.read(zone, names_to_read(zone, names))
        self._reject_unexpected_empty_zone(zone, contents.record_count)
        return ZoneSnapshot(self._service.name, zone, names, contents)

    async def dry_run_withdrawals(self, snapshot: ZoneSnapshot) -> Mapping[RRsetKey, Blocker]:
        """Return the RRsets whose withdrawal the session would refuse, with reasons."""
        if not isinstance(self._session, DryRunSession):
            return {}
        edits = snapshot.edits(snapshot.trial_withdrawals(snapshot.names - snapshot.refused.keys()))
        if not edits:
            return {}
        try:
            return await self._session.try_edits(snapshot.zone, snapshot.contents, edits)
        except ProviderRefusal as refusal:
            return dict.fromkeys((edit.key for edit in edits), blocker_of(refusal))

    async def compute_edits(self, write: ZoneWrite) -> PendingEdits:
        """Read the zone and compute the edits for ``write``; raise `ProviderError` if it is
        blocked.
        """
        snapshot = await self.read(write.zone, write.names)
        return PendingEdits(snapshot, write.edits(snapshot))

    async def prepare_edits(self, pending_edits: PendingEdits) -> None:
        snapshot = pending_edits.snapshot
        await self._session.prepare_edits(snapshot.zone, snapshot.contents, pending_edits.edits)

    async def apply_and_confirm(self, write: ZoneWrite, pending: PendingEdits) -> WriteReceipt:
        """Apply the edits immediately, then read the zone back to confirm them."""
        if CURRENT_TURN.get().is_displaced:
            raise PartlyWritten(dict.fromkeys(edit.key for edit in pending.edits))
        try:
            await self._session.change(write.zone, pending.snapshot.contents, pending.edits)
        except PartlyWritten as error:
            written_edits = [edit for edit in pending.edits if edit.key not in error.errors_by_key]
            if written_edits and isinstance(write, PlanWrite):
                subset = write.subset({edit.key for edit in written_edits})
                error.receipt = await self._confirm(subset, pending._replace(edits=written_edits))
            raise
        return await self._confirm(write, pending)

    async def _confirm(self, write: ZoneWrite, pending_edits: PendingEdits) -> WriteReceipt:
        zone = write.zone
        if _may_empty_zone(pending_edits):
            self._nonempty_zones.discard(zone)
        try:
            new_snapshot = await self.read(zone, write.names)
        except ProviderError as error:
            raise OutcomeUnknown(
                f"{self._service.name} accepted {write.action}, but reading it back failed: {error}"
            ) from error
        try:
            receipt = write.confirm(new_snapshot)
        except ProviderError:
            if isinstance(self._session, ApplyCheckingSession):
                self._session.check_applied(new_snapshot)
            raise
        return replace(receipt, attributes=_edited_attributes(pending_edits, new_snapshot))

    def _reject_unexpected_empty_zone(self, zone: str, record_count: int) -> None:
        """Raise `ProviderTemporary` if a zone that used to have records now reads as empty.

        A zone with our ownership marker cannot become empty by itself, so such a response is
        distrusted until the process restarts.
        """
        if record_count:
            self._nonempty_zones.add(zone)
        elif zone in self._nonempty_zones:
            raise ProviderTemporary(
                f"{self._service.name} returned no records for {zone}, which had records before, "
                "so dnslb does not trust this response and will retry; if the zone was really "
                "emptied, restart dnslb"
            )


class ServiceProvider(features.SupportsOwnershipMarkers):
    """Implements `dnslb.ports.Provider` on top of any `DnsService`.

    With ``uses_marker``, an ownership marker for ``owner_id`` is maintained in each zone. Raises
    `InvalidValue` if the owner id is too long for a marker.
    """

    def __init__(
        self,
        service: DnsService,
        owner_id: str,
        capabilities: Capabilities,
        *,
        uses_marker: bool = True,
        clock: Clock | None = None,
    ) -> None:
        if uses_marker:
            marker.format_marker(FencingToken(owner_id, 10**17, 10**17, "0" * 32))
        self._service = service
        self._clock = clock or Clock()
        self._nonempty_zones: set[str] = set()
        self._dry_run_blockers_by_zone: dict[str, Mapping[RRsetKey, Blocker]] = {}
        """By zone: the RRsets that could not fail over according to the last dry run, with the
        reasons.
        """
        self.capabilities = replace(capabilities, marked=uses_marker, shared=True)
        self.fence = ServiceFence(self.read_snapshot, self.write, owner_id) if uses_marker else None

    def open_session(self, purpose: str = "") -> ZoneSession:
        return self.wrap_session(self._service.session(purpose))

    def wrap_session(self, session: ServiceSession) -> ZoneSession:
        return ZoneSession(self._service, session, self._nonempty_zones)

    async def find_zone(self, name: str) -> str | None:
        zone_cache = self._service.zones
        zone = most_specific_zone(name, await zone_cache.get(ZONE_HIT_AGE_S_MAX))
        return zone or most_specific_zone(name, await zone_cache.get(ZONE_MISS_AGE_S_MAX))

    async def read_snapshot(self, zone: str, names: Collection[str]) -> ZoneSnapshot:
        """Read the records at ``names`` and the ownership marker in a new session."""
        async with self.open_session() as session:
            return await session.read(zone, frozenset(names))

    async def read(
        self,
        zone: str,
        names: frozenset[str],
        *,
        scan: bool = False,
        configured: frozenset[RRsetKey] = frozenset(),
    ) -> ZoneReading:
        async with self.open_session() as session:
            snapshot = await session.read(zone, names)
            try:
                self._dry_run_blockers_by_zone[zone] = await session.dry_run_withdrawals(snapshot)
            except ProviderError as error:
                # Do not fail the read: a failover may be waiting for these records.
                log.warning(
                    "could not check whether dnslb can update %s; updates will still be "
                    "attempted: %s",
                    zone,
                    error,
                )
        return replace(self.to_zone_reading(snapshot, names, configured), calls=session.calls)

    def to_zone_reading(
        self, snapshot: ZoneSnapshot, names: frozenset[str], configured_keys: frozenset[RRsetKey]
    ) -> ZoneReading:
        """Convert ``snapshot`` into the `ZoneReading` for the controller, limited to ``names``."""
        dry_run_blockers = self._dry_run_blockers_by_zone.get(snapshot.zone, {})
        blockers = {key: blocker for key, blocker in dry_run_blockers.items() if key.name in names}
        blockers |= snapshot.blockers(names)
        alias_names = cname_names(configured_keys)
        return ZoneReading(
            zone=snapshot.zone,
            names=names,
            rrsets={key: rrset for key, rrset in snapshot.rrsets.items() if key.name in names},
            cnames={name: target for name, target in snapshot.cnames.items() if name in names},
            wildcards={name: w for name, w in snapshot.contents.wildcards.items() if name in names},
            proxied=snapshot.contents.proxied & names,
            attributes=snapshot.attributes(key for key in snapshot.rrsets if key.name in names),
            ttl_min=snapshot.contents.ttl_min,
            replica_cache_s=snapshot.contents.replica_cache_s,
            includes_marker=self.fence is not None,
            marker=marker.newest_token_or_none(snapshot.zone, snapshot.marker_texts),
            blockers=with_cname_blockers(blockers, alias_names, snapshot.cname_conflict),
        )

    async def prepare(self, plan: Plan, token: FencingToken) -> PreparedWrite:
        """Read the zone, check its records and marker against ``plan``, and prepare the write."""
        marker_token = None if self.fence is None else token
        write = PlanWrite(plan, marker_token, keeps_ttls=self._service.keeps_ttls)
        return await self.prepare_write(write)

    async def prepare_write(self, write: ZoneWrite) -> PreparedWrite:
        session = self.open_session(write.purpose)
        try:
            pending_edits = await session.compute_edits(write)
            if not self._service.compares:
                return PreparedRecheckedWrite(session, write, self._clock)
            await session.prepare_edits(pending_edits)
            return PreparedDirectWrite(session, write, pending_edits)
        except BaseException:
            await session.aclose()
            raise

    async def write(self, write: ZoneWrite) -> None:
        """Read the zone, check the preconditions and apply ``write``, all in one step."""
        async with self.open_session(write.purpose) as session:
            pending_edits = await session.compute_edits(write)
            if pending_edits.edits:
                await session.prepare_edits(pending_edits)
                await session.apply_and_confirm(write, pending_edits)


class PreparedDirectWrite(NamedTuple):
    """A prepared write for a service that rejects stale changes itself, so no second read is
    needed.
    """

    session: ZoneSession
    write: ZoneWrite
    pending_edits: PendingEdits

    async def send(self) -> WriteReceipt:
        return await self.session.apply_and_confirm(self.write, self.pending_edits)

    async def aclose(self) -> None:
        await self.session.aclose()


class PreparedRecheckedWrite(NamedTuple):
    """A prepared write that reads and compares the zone again immediately before sending.

    It is used for services that do not reject stale changes themselves. `send` runs inside the
    write gate's cancel scope, so nothing is written after the lease expires, however long the read
    takes.
    """

    session: ZoneSession
    write: ZoneWrite
    clock: Clock

    async def send(self) -> WriteReceipt:
        start_time = self.clock.now()
        pending_edits = await self.session.compute_edits(self.write)
        await self.session.prepare_edits(pending_edits)
        check_not_suspended(start_time, self.clock.now())
        return await self.session.apply_and_confirm(self.write, pending_edits)

    async def aclose(self) -> None:
        await self.session.aclose()


class ServiceFence:
    """Implements `dnslb.ports.Fence` without compare-and-set: read the marker, write it, read it
    back.

    If two writers both find no marker and both add one, each sees both markers when it reads back.
    Unless one marker is clearly newer, both writers stop.
    """

    def __init__(
        self,
        read_zone: Callable[[str, Collection[str]], Awaitable[ZoneSnapshot]],
        write: Callable[[ZoneWrite], Awaitable[None]],
        owner_id: str,
    ) -> None:
        self._read_zone = read_zone
        self._write = write
        self._owner_id = owner_id

    async def read(self, zone: str) -> FencingToken | None:
        return (await self._read_zone(zone, ())).token

    async def take(
        self, zone: str, token: FencingToken, takeover: Takeover = Takeover()
    ) -> tuple[str, ...]:
        if token.owner_id != self._owner_id:
            raise ProviderRefusal(
                f"cannot acquire the ownership marker of {zone} for owner id "
                f"{token.owner_id!r}: this installation uses {self._owner_id!r}"
            )
        write = MarkerWrite(zone, token, takeover)
        try:
            await self._write(write)
        except ProviderConflict as error:
            raise MarkerChanged(
                f"another writer changed the ownership marker of {zone} while dnslb was "
                f"acquiring it, so the marker will be read again ({error})"
            ) from error
        return write.listed_names

    async def reset(self, zone: str, *, only: FencingToken | None = None) -> None:
        await self._write(MarkerRemoval(zone, only))
