"""The provider for BIND and other primary servers that accept dynamic updates (RFC 2136).

Every update has the old RRsets and the ownership marker with our exact token as prerequisites, so
it either changes the zone as it was read or changes nothing. Updates are sent only on connections
known to be alive. If the result cannot be determined, `OutcomeUnknown` is raised.

Once a new leader has claimed the marker, no older write can therefore succeed, and the leader's
next read sees all that did (`leadership.md` 2.1).
"""

import ipaddress
import logging
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial
from typing import NoReturn

import dns.rcode
import trio

from dnslb.api.text import plural
from dnslb.errors import FenceLost, OutcomeUnknown, ProviderConflict, ProviderError, ProviderRefusal
from dnslb.model.cname import CNAME
from dnslb.model.dns.readiness import Blocker, Caveat, WriteBlocked
from dnslb.model.dns.records import (
    Capabilities,
    Plan,
    RRset,
    RRsetChange,
    RRsetKey,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.election.lease import FencingToken
from dnslb.net.clock import Clock
from dnslb.net.dns.wire import DnsRequest, TsigSigner, encode_query
from dnslb.ports import ZoneChangeListener
from dnslb.providers import features
from dnslb.providers.bind.cnames import find_cname_conflicts
from dnslb.providers.bind.connections import (
    PARALLEL_UPDATES_MAX,
    UPDATE_TIMEOUT_S,
    ConnectionCheckout,
    Connector,
    DnsServerClient,
    repeat_with_new_secret,
)
from dnslb.providers.bind.dnssec_signing_check import ZoneSigningMonitor, signing_caveat
from dnslb.providers.bind.fence import Rfc2136Fence
from dnslb.providers.bind.permissions import check_permission, find_denied_rrsets
from dnslb.providers.bind.primary_server import (
    UNMET,
    PrimaryServer,
    TsigKey,
    invalid_hostname_error,
    update_error,
)
from dnslb.providers.bind.reader import (
    ADDRESS_TYPES,
    ObservedRecords,
    PrimaryZoneReader,
    RtypesByName,
    TransferTooLarge,
    interpret_response,
    read_by_axfr,
    unconfirmed_blocker,
    with_checkpoints,
)
from dnslb.providers.bind.recent_readings import NAMES_MIN
from dnslb.providers.bind.replica_cache import ReplicaCacheDetector
from dnslb.providers.bind.soa_polling import SoaPoller
from dnslb.providers.bind.update_messages import (
    DynamicUpdate,
    MessageTooLarge,
    Prerequisite,
    value_rdata,
)
from dnslb.providers.bind.wildcards import WildcardFinder
from dnslb.providers.common import marker
from dnslb.providers.common.call_order import CURRENT_TURN
from dnslb.providers.common.cname import cname_names, normalize_target, with_cname_blockers
from dnslb.providers.common.readiness_trial import block_names

BATCH_SIZE_MAX = 500
"""A failover of that many names with three IPv4 addresses each usually fits into one message."""
REFUSAL_RETRY_S_MAX = 10.0
"""The longest wait before a refused update is retried.

Only a retry shows that the zone was thawed or its `update-policy` fixed.
"""
TTL_READBACK_DELAYS_S = (0.0, 0.02, 0.1, 0.3)
"""The delay before each attempt to read back a changed TTL."""
TRANSFER_NAMES_MIN = 16
TRANSFER_BYTES_PER_NAME = 8_192
"""The amount of zone transfer data that takes as long to scan as one name takes to query (0.8 ms).
"""
TRANSFER_RETRY_S = 3_600.0
"""How long to avoid zone transfers after one was refused or was too large."""
log = logging.getLogger(__name__)


class Rfc2136Provider(
    features.UsesDynamicUpdates,
    features.SupportsOwnershipMarkers,
    features.SupportsPermissionCheck,
    features.ReportsCaveats,
    features.ClockSkew,
    features.Watcher,
    features.Closable,
):
    """The DNS provider that writes to a primary server with RFC 2136 dynamic updates.

    - ``server``: the host and port of the primary.
    - ``key``: the TSIG key, or None if the server authorizes updates by address.
    - ``uses_marker``: whether to maintain an ownership marker in each zone and check it with every
      write.
    - ``read_key``: see `DnsServerClient`.

    Raises `InvalidValue` if the owner id is too long for a marker.
    """

    def __init__(
        self,
        server: tuple[str, int],
        key: TsigKey | None,
        owner_id: str,
        uses_marker: bool = True,
        *,
        clock: Clock | None = None,
        connect: Connector | None = None,
        read_key: Callable[[], TsigKey] | None = None,
    ) -> None:
        if uses_marker:
            marker.format_marker(FencingToken(owner_id, 10**17, 10**17, "0" * 32))
        self._clock = clock or Clock()
        self._client = DnsServerClient(PrimaryServer(*server, key), self._clock, connect, read_key)
        self._client.on_server_switch = self._clear_caches
        self._reader = PrimaryZoneReader(self._client)
        self._soa_poller = SoaPoller(self._client, self._clock)
        self._replica_cache = ReplicaCacheDetector(self._client)
        self._signing_monitor = ZoneSigningMonitor(self._client, self._reader, self._clock)
        fence = Rfc2136Fence(
            self._client, self._reader, self._soa_poller, self._signing_monitor.expect_marker
        )
        self.fence: Rfc2136Fence | None = fence if uses_marker else None
        self.capabilities = Capabilities(
            fenced=uses_marker,
            marked=uses_marker,
            shared=True,
            batch_max=BATCH_SIZE_MAX,
            zones_at_once=PARALLEL_UPDATES_MAX,
            write_s_max=0.0 if uses_marker else UPDATE_TIMEOUT_S,
            pause_s=0.05,
            refused_s_max=REFUSAL_RETRY_S_MAX,
            probes_rrsets=True,
        )
        # By zone: the names that belonged to another zone at their last read, with the reason.
        self._names_in_other_zones: dict[str, dict[str, str]] = {}
        # By zone: the RRsets that could not be confirmed at their last read.
        self._unconfirmed_keys: dict[str, set[RRsetKey]] = {}
        self._axfr_retry_mono: dict[str, float] = {}
        self._denials: dict[str, dict[RRsetKey, Blocker]] = {}
        # The zones whose last search for denied RRsets was cut short for a failover.
        self._interrupted_zones: set[str] = set()

    def switch_server(
        self,
        server: tuple[str, int],
        key: TsigKey | None,
        read_key: Callable[[], TsigKey] | None = None,
    ) -> None:
        """Switch to another primary server or key, if either has changed."""
        self._client.read_key = read_key
        self._client.switch_server(PrimaryServer(*server, key))

    def _clear_caches(self) -> None:
        """Discard everything that was cached about the previous server."""
        self._names_in_other_zones.clear()
        self._unconfirmed_keys.clear()
        self._axfr_retry_mono.clear()
        self._denials.clear()
        self._signing_monitor.reset()
        self._soa_poller.reset()

    @repeat_with_new_secret
    async def find_zone(self, name: str) -> str | None:
        """Return the zone on this server that contains ``name``, or None if there is none.

        Raises `ProviderRefusal` if the name is delegated to another server, or if the server has
        the zone but refuses queries for it.
        """
        async with self._client.guard_server_switch():
            return await self._reader.find_zone(name)

    @repeat_with_new_secret
    async def read(
        self,
        zone: str,
        names: frozenset[str],
        *,
        scan: bool = False,
        configured: frozenset[RRsetKey] = frozenset(),
    ) -> ZoneReading:
        """Read the records at ``names``: by queries if they are few, else by a zone transfer.

        ``scan`` is ignored, because the fastest method is also the cheapest for the server.
        """
        poller = self._soa_poller
        async with self._client.guard_server_switch():
            if (cached_records := poller.pop_cached_records(zone, names)) is not None:
                return await self._interpret(zone, cached_records, configured)
            # Do not poll CNAME names: an SOA query for one returns the CNAME, without the serial.
            await poller.record_baseline(zone, names - cname_names(configured))
            if len(names) >= NAMES_MIN:
                await poller.poll_now(zone)
            recent = poller.recent_reading(zone)
            known_rrsets = recent.begin_read(names, configured, self._clock.now().mono)
            if self._signing_monitor.blocker_for_zone(zone) is not None:
                known_rrsets = {}  # It blocks every name.
            known_names = {key.name for key in known_rrsets}
            records = await self._read_records(zone, names - known_names)
            other_keys = frozenset(key for key in configured if key.name not in known_names)
            reading = await self._interpret(zone, records, other_keys)
        reading = replace(reading, names=names, rrsets={**known_rrsets, **reading.rrsets})
        recent.store(reading, configured)
        return reading

    async def _interpret(
        self, zone: str, results: ObservedRecords, configured: frozenset[RRsetKey]
    ) -> ZoneReading:
        """Turn query results into a reading, and find what keeps dnslb from writing its names."""
        names = frozenset(results.rtypes)
        alias_names = cname_names(configured)
        rrsets = {}
        cnames = {}
        errors_by_name = {}
        async for name in with_checkpoints(names):
            if reason := results.other_zone_message(name):
                errors_by_name[name] = reason
            elif alias := results.alias_result(name):
                cnames[name] = alias.target
                if not alias.is_from_dname:
                    key = RRsetKey(name, CNAME)
                    rrsets[key] = RRset(key, alias.alias.ttl, (normalize_target(alias.target),))
            for key in (RRsetKey(name, rtype) for rtype in ADDRESS_TYPES):
                wire_rrset = results.records(*key)
                if wire_rrset.rdatas:
                    values = (str(ipaddress.ip_address(rdata)) for rdata in wire_rrset.rdatas)
                    rrsets[key] = RRset(key, wire_rrset.ttl, tuple(sorted(values)))
        conflicts = await find_cname_conflicts(self._reader, zone, alias_names, results)
        blocked_names = (cnames.keys() - alias_names) | errors_by_name.keys() | conflicts.keys()
        own_keys = {key for key in rrsets.keys() | configured if key.name not in blocked_names}
        blockers_by_key = await self._find_denials(zone, own_keys)
        absent_names = names.difference(cnames, errors_by_name, (key.name for key in rrsets))
        wildcards = await WildcardFinder(self._client, self._reader, zone).find(absent_names)
        if (signing_blocker := self._signing_monitor.blocker_for_zone(zone)) is not None:
            blockers_by_key = block_names(names, signing_blocker) | blockers_by_key
        blockers_by_key = self._track_unconfirmed(zone, results) | blockers_by_key
        cached_reasons_by_name = self._names_in_other_zones.setdefault(zone, {})
        for name in names & cached_reasons_by_name.keys():
            del cached_reasons_by_name[name]
        cached_reasons_by_name.update(errors_by_name)
        for name, reason in errors_by_name.items():
            blockers_by_key |= block_names([name], Blocker(reason))
        return ZoneReading(
            zone,
            names,
            rrsets,
            cnames,
            hidden=frozenset(errors_by_name),
            blockers=with_cname_blockers(blockers_by_key, alias_names, conflicts.get),
            wildcards=wildcards,
            replica_cache_s=await self._replica_cache.duration_s(),
        )

    def _track_unconfirmed(self, zone: str, results: ObservedRecords) -> dict[RRsetKey, Blocker]:
        """Remember the RRsets that a read could not confirm, and return a blocker for each."""
        old_keys = self._unconfirmed_keys.pop(zone, ())
        if (
            keys := {key for key in old_keys if key.name not in results.rtypes}
            | results.unconfirmed
        ):
            self._unconfirmed_keys[zone] = keys
        blocker = unconfirmed_blocker(self._client.server, zone)
        # A CNAME decides whether the name can have any other record.
        alias_names = [key.name for key in results.unconfirmed if key.rtype == CNAME]
        return dict.fromkeys(results.unconfirmed, blocker) | block_names(alias_names, blocker)

    async def _find_denials(self, zone: str, keys: Collection[RRsetKey]) -> dict[RRsetKey, Blocker]:
        """Return those RRsets in ``keys`` that the server does not allow dnslb to change, each with
        the reason.

        Return the last known result if the server cannot be probed, or if a failover is waiting.
        The next search is then completed in any case, since that failover may be the denied change.
        """
        uses_fencing = self.fence is not None
        turn = CURRENT_TURN.get()

        def must_stop() -> bool:
            return turn.is_failover and zone not in self._interrupted_zones

        try:
            denials_by_key = await find_denied_rrsets(
                self._client, zone, sorted(keys), is_fenced=uses_fencing, must_stop=must_stop
            )
            if denials_by_key is None:
                self._interrupted_zones.add(zone)
            else:
                self._interrupted_zones.discard(zone)
                self._denials[zone] = denials_by_key
        except ProviderError as error:
            # Do not fail the read: a failover may be waiting for these records.
            log.warning(
                "could not check whether dnslb may update %s; updates will still be attempted: %s",
                zone,
                error,
            )
        return {key: blocker for key, blocker in self._denials.get(zone, {}).items() if key in keys}

    async def _read_records(self, zone: str, names: frozenset[str]) -> ObservedRecords:
        rtypes_by_name = dict.fromkeys(sorted(names), ADDRESS_TYPES)
        observed_records = await self._read_by_transfer(zone, rtypes_by_name)
        if observed_records is None:
            observed_records = await self._reader.query_records(zone, rtypes_by_name)
        known_unconfirmed = self._unconfirmed_keys.get(zone, ())
        await self._reader.confirm_records(zone, observed_records, known_unconfirmed)
        return observed_records

    async def _read_by_transfer(self, zone: str, rtypes: RtypesByName) -> ObservedRecords | None:
        """Read the names by zone transfer; return None if they should be queried individually."""
        now_mono = self._clock.now().mono
        name_count = len(rtypes)
        if name_count < TRANSFER_NAMES_MIN or now_mono < self._axfr_retry_mono.get(zone, now_mono):
            return None
        bytes_max = name_count * TRANSFER_BYTES_PER_NAME
        try:
            observed_records = await read_by_axfr(self._client, zone, rtypes, bytes_max)
        except TransferTooLarge:
            self._axfr_retry_mono[zone] = now_mono + TRANSFER_RETRY_S
            return None
        except ProviderRefusal as refusal:
            if zone not in self._axfr_retry_mono:
                log.warning("%s; until then, dnslb queries the zone's names individually", refusal)
            self._axfr_retry_mono[zone] = now_mono + TRANSFER_RETRY_S
            return None
        except ProviderError as error:
            log.info("%s; dnslb is querying the zone's names individually instead", error)
            return None
        self._axfr_retry_mono.pop(zone, None)
        return observed_records

    async def prepare(self, plan: Plan, token: FencingToken) -> PreparedUpdate:
        """Wait for a free update slot, connect, and sign the update for ``plan``.

        The caller must call `PreparedUpdate.aclose`.
        """
        plan.validate({change.key.name for change in plan.changes})
        if len(plan.changes) > BATCH_SIZE_MAX:
            raise ProviderRefusal(
                f"an update of {plan.zone} was not sent: it has {len(plan.changes)} changes, "
                f"and the limit is {BATCH_SIZE_MAX}"
            )
        other_zone_reasons_by_name = self._names_in_other_zones.get(plan.zone, {})
        for change in plan.changes:
            if reason := other_zone_reasons_by_name.get(change.key.name):
                # The name belongs to another zone. BIND would accept the update, but keep answering
                # queries from that other zone.
                raise ProviderRefusal(reason)
        await self._refuse_unconfirmed(plan)
        self._soa_poller.recent_reading(plan.zone).note_write(c.key.name for c in plan.changes)
        prepared_update = PreparedUpdate(self._client, self.fence, plan, token)
        await prepared_update.prepare()
        return prepared_update

    async def _refuse_unconfirmed(self, plan: Plan) -> None:
        """Raise `ProviderRefusal` if ``plan`` changes a record that still cannot be confirmed.

        Otherwise the update would fail as a conflict, and be blamed on another writer.
        """
        names = {key.name for key in self._unconfirmed_keys.get(plan.zone, ())}
        for change in plan.changes:
            if change.key.name not in names:
                continue
            async with self._client.guard_server_switch():
                failures = await self._reader.failed_prerequisites(
                    plan.zone, _prerequisites(change)
                )
            if failures:
                blocker = unconfirmed_blocker(self._client.server, plan.zone)
                raise WriteBlocked(blocker, f"cannot update {change.key}: {blocker}")

    @repeat_with_new_secret
    async def rehearse(self, zone: str, names: Collection[str]) -> str:
        """Check the permission to update ``names`` with no-op updates, and return a summary.

        Raises `ProviderError` if the server would refuse.
        """
        uses_marker = self.fence is not None
        async with self._client.guard_server_switch():
            await check_permission(self._client, zone, sorted(names), is_fenced=uses_marker)
        scope_text = f"the records of {plural(len(names), 'name')}"
        scope_text += " and the ownership marker" if uses_marker else ""
        return f"the server allows {self._client.server.key_description} to update {scope_text}"

    async def caveat(self, zone: str) -> Caveat | None:
        """If ``zone`` uses DNSSEC, return a warning that only a real write can show whether the
        server can sign changes; otherwise None.

        Raises `ProviderError`.
        """
        return await signing_caveat(self._client, zone, uses_marker=self.fence is not None)

    async def watch(self, listener: ZoneChangeListener) -> None:
        """Poll for external zone changes and report them to ``listener``, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._signing_monitor.run, listener)
            await self._soa_poller.run(listener)

    @property
    def signer(self) -> TsigSigner | None:
        """The TSIG signer. Other queries to this server need it too, because the key may determine
        which view the server answers from.
        """
        return self._client.signer

    @property
    def server(self) -> tuple[str, int]:
        """The host and port of the primary server."""
        return self._client.server.host, self._client.server.port

    @property
    def clock_skew_s(self) -> float | None:
        """The offset of the server's clock at its last signed response; positive if ahead."""
        return self._client.clock_skew_s

    async def aclose(self) -> None:
        """Close the pooled connections."""
        await self._client.aclose()


class PreparedUpdate:
    """A signed dynamic update, ready to be sent on a connection that is known to be alive.

    The update is split into several messages only if it does not fit into one.

    If the connection may be lost, or there are several messages, each is first dry-run: its
    prerequisites are sent without the changes. A single message on a recently used connection skips
    the dry run. The server still checks the same prerequisites, and a refusal is diagnosed
    afterwards.
    """

    def __init__(
        self, client: DnsServerClient, fence: Rfc2136Fence | None, plan: Plan, token: FencingToken
    ) -> None:
        self._client = client
        self._fence = fence
        self._plan = plan
        self._token = token
        self._checkout: ConnectionCheckout | None = None
        self._requests: list[DnsRequest] = []
        self._update_without_dry_run: DynamicUpdate | None = None
        self._has_update_slot = False

    async def prepare(self) -> None:
        """Wait until the limit on concurrent updates allows another, take a connection, and sign
        the update messages.

        Only the provider calls this method.
        """
        updates = self._build_updates(self._plan.changes)
        try:
            async with self._client.guard_server_switch():
                await self._client.update_limiter.acquire_on_behalf_of(self)
                self._has_update_slot = True
                self._checkout = self._client.checkout()
                await self._checkout.open()
                if len(updates) == 1 and self._checkout.is_assumed_alive:
                    self._update_without_dry_run = updates[0]
                else:
                    for update in updates:
                        await self._dry_run(self._checkout, update)
                self._requests = [self._client.sign(update.to_wire) for update in updates]
        except BaseException:
            await self.aclose()
            raise

    async def _dry_run(self, checkout: ConnectionCheckout, update: DynamicUpdate) -> None:
        response = await checkout.query(update.to_dry_run_wire)
        await self._raise_for_rcode(response.rcode, rehearsed=False)

    async def send(self) -> WriteReceipt:
        async with self._client.guard_server_switch(OutcomeUnknown):
            return await self._send()

    async def _send(self) -> WriteReceipt:
        requests, self._requests = self._requests, []
        if self._checkout is None or not requests:
            raise RuntimeError(
                "a prepared update can be sent only once, and not after it is closed"
            )
        for sent_count, request in enumerate(requests):
            try:
                response = await self._checkout.send_update(request)
                if self._update_without_dry_run is not None and response.rcode != dns.rcode.NOERROR:
                    # The server rejected the update and changed nothing. A dry run shows whether it
                    # refuses all updates to the zone or only these records.
                    await self._dry_run(self._checkout, self._update_without_dry_run)
                await self._raise_for_rcode(response.rcode, rehearsed=True)
            except FenceLost:
                raise
            except ProviderError as error:
                if not sent_count:
                    raise
                raise OutcomeUnknown(
                    f"the update of {self._plan.zone} failed after {sent_count} of {len(requests)} "
                    f"messages were applied: {error}"
                ) from error
        new_rrsets = (change.after for change in self._plan.changes)
        rrsets = tuple(replace(rrset, basis=None) for rrset in new_rrsets if rrset is not None)
        notices = await self._verify_addresses_stored(self._checkout)
        ttl_limit, ttl_notices = await self._ttl_limit(self._checkout)
        if ttl_limit is not None:
            rrsets = tuple(replace(rrset, ttl=min(rrset.ttl, ttl_limit)) for rrset in rrsets)
        return WriteReceipt(rrsets, notices=notices + ttl_notices)

    async def _verify_addresses_stored(self, checkout: ConnectionCheckout) -> tuple[str, ...]:
        """Verify that the server stored all addresses of the RRsets that grew; return any notices.

        BIND silently drops records beyond an update-policy limit such as A(1). The check uses
        prerequisites, because queries may be answered from a lagging signed copy of the zone. It is
        skipped unless an RRset grew, so it never delays a failover.
        """
        rrsets = [c.after for c in self._plan.changes if c.after and _has_grown(c)]
        if not rrsets:
            return ()
        rrsets.sort(key=lambda rrset: len(rrset.values), reverse=True)
        key_text = str(rrsets[0].key) if len(rrsets) == 1 else f"one of {len(rrsets)} RRsets"
        try:
            try:
                response = await checkout.query(self._existence_check(rrsets).to_dry_run_wire)
            except MessageTooLarge:
                response = await checkout.query(self._existence_check(rrsets[:1]).to_dry_run_wire)
        except ProviderError as error:
            return (
                (
                    f"the update was accepted, but dnslb could not verify that {key_text} has all "
                    f"its addresses: {error}"
                ),
            )
        if response.rcode in UNMET:
            raise ProviderRefusal(
                f"the server {self._client.server} accepted the update of {self._plan.zone}, but "
                f"{key_text} is missing addresses. If the zone's 'update-policy' limits the "
                "number of records, remove the limit (for example, change A(1) to A). "
                "Otherwise, another writer has just changed the records"
            )
        return ()

    def _existence_check(self, rrsets: Sequence[RRset]) -> DynamicUpdate:
        """Build a no-op update that succeeds only if the zone contains exactly these RRsets."""
        update = DynamicUpdate(self._plan.zone)
        update.require(*(Prerequisite(*rrset.key, _rdatas(rrset)) for rrset in rrsets))
        return update

    async def _ttl_limit(self, checkout: ConnectionCheckout) -> tuple[int | None, tuple[str, ...]]:
        """Detect whether the server silently lowered the TTLs in this update.

        Returns the server's TTL limit (None if it has none), and notices for the operator. The
        RRset with the highest new TTL is read back. If it still has its old TTL, the response may
        come from a signed copy of the zone that lags behind, so the query is repeated before that
        TTL is believed.
        """
        changes = [c for c in self._plan.changes if c.after and _old_ttl(c) != c.after.ttl]
        if not changes:
            return None, ()
        ttl_edit = max(changes, key=lambda change: change.after.ttl if change.after else 0)
        (name, rtype) = ttl_edit.key
        new_rrset = ttl_edit.after
        assert new_rrset is not None
        for pause_s in TTL_READBACK_DELAYS_S:
            await trio.sleep(pause_s)
            try:
                response = await checkout.query(partial(encode_query, name, rtype))
                server = self._client.server
                rrset = interpret_response(server, self._plan.zone, name, rtype, response).records
            except ProviderError as error:
                return None, (f"could not verify the new TTL of {ttl_edit.key}: {error}",)
            if not rrset.rdatas or rrset.ttl >= new_rrset.ttl:
                return None, ()
            if set(rrset.rdatas) != set(_rdatas(new_rrset)):
                continue
            if rrset.ttl != _old_ttl(ttl_edit) or ttl_edit.added or ttl_edit.withdrawals:
                break
        if set(rrset.rdatas) != set(_rdatas(new_rrset)):
            return None, ()
        notice = (
            f"the server lowered the TTL of {ttl_edit.key} from {new_rrset.ttl} s to {rrset.ttl} "
            f"s; set the load balancer's ttl to {rrset.ttl}, or raise 'max-zone-ttl' of "
            f"{self._plan.zone}"
        )
        return rrset.ttl, (notice,)

    async def aclose(self) -> None:
        """Release the update slot and the connection. Safe to call more than once."""
        if self._has_update_slot:
            self._has_update_slot = False
            self._client.update_limiter.release_on_behalf_of(self)
        checkout, self._checkout = self._checkout, None
        if checkout is not None:
            await checkout.aclose()

    def _build_updates(self, changes: tuple[RRsetChange, ...]) -> list[DynamicUpdate]:
        """Build one update for ``changes``, or several if one message would be too large."""
        update = DynamicUpdate(self._plan.zone)
        if self._fence is not None:
            update.require(self._fence.ownership_prerequisite(self._plan.zone, self._token))
        for change in changes:
            update.require(*_prerequisites(change))
            _add_change(update, change)
        try:
            update.to_wire(0)
            return [update]
        except MessageTooLarge as error:
            if len(changes) == 1:
                raise ProviderRefusal(
                    f"{changes[0].key} has too many addresses for one DNS message; configure "
                    "fewer addresses"
                ) from error
            midpoint = len(changes) // 2
            return self._build_updates(changes[:midpoint]) + self._build_updates(changes[midpoint:])

    async def _raise_for_rcode(self, rcode: dns.rcode.Rcode, *, rehearsed: bool) -> None:
        if rcode == dns.rcode.NOERROR:
            return
        server = self._client.server
        zone = self._plan.zone
        if rcode in UNMET:
            await self._raise_conflict(rcode)
        marked = self._fence is not None
        names = {change.key.name for change in self._plan.changes} if rehearsed else ()
        if rehearsed and rcode == dns.rcode.REFUSED:
            await self._raise_if_invalid_hostname()
        rtypes = {change.key.rtype for change in self._plan.changes}
        raise update_error(
            server, zone, rcode, uses_marker=marked, rehearsed=rehearsed, names=names, rtypes=rtypes
        )

    async def _raise_if_invalid_hostname(self) -> None:
        """Raise a specific error if REFUSED was caused by an underscore in a name.

        BIND refuses addresses at invalid host names even if the key has permission to change them.
        """
        added_names = (c.key.name for c in self._plan.changes if _adds_addresses(c))
        underscore_name = min((name for name in added_names if "_" in name), default="")
        if not underscore_name:
            return
        keys = sorted(change.key for change in self._plan.changes)
        try:
            if await find_denied_rrsets(self._client, self._plan.zone, keys, is_fenced=False):
                return  # The cause is a missing permission, not the underscore.
        except ProviderError:
            return  # The cause is unknown, so let the caller report the plain refusal.
        raise invalid_hostname_error(self._client.server, self._plan.zone, underscore_name)

    async def _raise_conflict(self, rcode: dns.rcode.Rcode) -> NoReturn:
        """Raise the error for a failed prerequisite: a lost marker, or else a changed RRset."""
        zone = self._plan.zone
        changes = self._plan.changes
        if self._fence is not None:
            await self._fence.check(zone, self._token)
        rrset_text = str(changes[0].key) if len(changes) == 1 else f"one of {len(changes)} RRsets"
        raise ProviderConflict(
            f"{rrset_text} in {zone} has changed since it was read ({dns.rcode.to_text(rcode)}): "
            "another writer modified it, so nothing was written"
        )


def _add_change(update: DynamicUpdate, change: RRsetChange) -> None:
    """Add the records that make ``change``, given that its prerequisites hold."""
    name, rtype = change.key
    if change.after is None:
        update.delete_rrset(name, rtype)
    elif _is_sent_as_difference(change):
        # Delete first: under a policy such as A(1), BIND would drop the new address, and then
        # delete the only one.
        for address in change.withdrawals:
            update.delete_record(name, rtype, value_rdata(rtype, address))
        for address in change.added:
            update.add_record(name, rtype, change.after.ttl, value_rdata(rtype, address))
    else:
        update.replace(name, rtype, change.after.ttl, _rdatas(change.after))


def _is_sent_as_difference(change: RRsetChange) -> bool:
    """Return whether the update names only the withdrawn and added addresses.

    That takes BIND less than half the time of replacing the RRset. IPv6 addresses are always
    replaced: PowerDNS reports success, but deletes nothing, if it stores one in upper case.
    """
    has_same_ttl = change.after is not None and _old_ttl(change) == change.after.ttl
    return has_same_ttl and change.key.rtype == "A" and not change.is_renewal


def _adds_addresses(change: RRsetChange) -> bool:
    """Return whether the update adds address records, even ones that it has just deleted."""
    if _is_sent_as_difference(change):
        return bool(change.added)
    return change.after is not None and change.key.rtype != CNAME


def _has_grown(change: RRsetChange) -> bool:
    """Return whether the change increases the number of addresses to two or more."""
    previous_count = len(change.before.values) if change.before else 0
    return change.after is not None and len(change.after.values) > max(1, previous_count)


def _old_ttl(change: RRsetChange) -> int | None:
    return change.before.ttl if change.before else None


def _prerequisites(change: RRsetChange) -> list[Prerequisite]:
    """Return the prerequisites that the RRset is still as the plan expects.

    New addresses also require that the name has no CNAME, and a new CNAME that it has no records at
    all: servers silently drop a record that would conflict.
    """
    name, rtype = change.key
    if change.before is None and rtype == CNAME:
        return [Prerequisite(name, "ANY")]
    if change.before is None:
        return [Prerequisite(name, rtype), Prerequisite(name, CNAME)]
    return [Prerequisite(name, rtype, _rdatas(change.before))]


def _rdatas(rrset: RRset) -> tuple[bytes, ...]:
    return tuple(value_rdata(rrset.key.rtype, value) for value in rrset.values)
