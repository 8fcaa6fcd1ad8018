"""The PowerDNS provider, which uses the server's HTTP API (v1)."""

import logging
from collections.abc import Callable, Collection, Mapping, Sequence
from math import inf

import trio

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import ADDRESS_RTYPES, CNAME
from dnslb.model.dns.readiness import Blocker
from dnslb.model.dns.records import Capabilities, RecordAttributes, RRsetKey, next_serial
from dnslb.net.clock import Clock
from dnslb.net.system.file_io_timeouts import SecretFile
from dnslb.net.tls import TlsFiles
from dnslb.providers import features
from dnslb.providers.common import http_api
from dnslb.providers.common.generic_provider import ServiceProvider
from dnslb.providers.common.http_dump import DumpCallback
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord, ZoneContents
from dnslb.providers.common.steering import SupportsSteering
from dnslb.providers.powerdns.api import (
    CONNECT_ADVICE,
    CONNECTION_CLOSED_ADVICE,
    STATUS_ADVICE,
    URL_ADVICE,
    ApiRecordContent,
    ApiRRset,
    ApiZone,
    PowerDnsApi,
    normalize_name,
)
from dnslb.providers.powerdns.reader import PowerDnsZoneReader
from dnslb.providers.powerdns.readiness import check_zone, find_variant_blockers
from dnslb.providers.powerdns.replica_cache import ReplicaCache
from dnslb.providers.powerdns.steering import PowerDnsSteering

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.providers.powerdns")

SETTINGS_AGE_S_MAX = 5.0
"""How long the server's configuration is cached, so that reads of many zones share one request."""
NOTIFY_WAIT_S_MAX = 1.0
"""How long to wait for a NOTIFY request.

PowerDNS resolves the zone's name servers before it responds, and continues even if we stop waiting.
"""
_WAS_DISABLED = '{"disabled":true}'
"""The stored attributes of a disabled record, which a withdrawal disables again."""


class PowerDnsService:
    """Implements `dnslb.providers.common.generic_provider.DnsService` for PowerDNS.

    Requests share no state, so this class is also its own `ServiceSession`. ``url`` is the address
    of PowerDNS's web server. ``key`` returns the API key, and ``key_file`` is its source, if that
    is a file. ``dump`` receives each request and response as redacted text. Raises `ConfigError`
    for an invalid URL.
    """

    name = "PowerDNS"
    compares = False
    keeps_ttls = True

    def __init__(
        self,
        url: str,
        key: Callable[[], str],
        key_file: SecretFile | None = None,
        dump: DumpCallback | None = None,
        tls: TlsFiles | None = None,
    ) -> None:
        # The host names of each zone's name servers, as of its last read.
        self.name_servers: dict[str, tuple[str, ...]] = {}
        # Whether each zone was a primary zone at its last read.
        self.is_primary_by_zone: dict[str, bool] = {}
        self.key = key
        self.key_file = key_file
        json_api = http_api.JsonApi(
            self.name,
            http_api.validate_api_url("powerdns-url", url, "http://127.0.0.1:8081"),
            lambda: {"X-API-Key": self.key()},
            renew=lambda: self.key_file is not None and self.key_file.renew(),
            advice_by_status=STATUS_ADVICE,
            url_advice=URL_ADVICE,
            connect_advice=CONNECT_ADVICE,
            hang_up_advice=CONNECTION_CLOSED_ADVICE,
            dump=dump,
            tls=tls,
        )
        self._api = PowerDnsApi(json_api)
        self.zones = self._api.zones
        self._replica_cache = ReplicaCache(self._api)

    def session(self, purpose: str = "") -> PowerDnsService:
        return self

    def steering_zone(self, zone: str) -> PowerDnsSteering:
        return PowerDnsSteering(self, self._api, zone)

    async def _look_up_zone_id(self, zone: str, *ages_s_max: float) -> str:
        """Return the zone's id in the PowerDNS API, from the cached list of zones.

        Each of ``ages_s_max`` is one attempt, and gives the oldest list that the attempt accepts; 0
        forces a new request.
        """
        for age_s_max in ages_s_max:
            if (zone_id := (await self.zones.get(age_s_max)).get(zone)) is not None:
                return zone_id
        raise ProviderRefusal(f"PowerDNS has no zone {zone}")

    async def read(self, zone: str, names: Collection[str]) -> ZoneContents:
        reader = PowerDnsZoneReader(self._api, await self._look_up_zone_id(zone, inf, 0.0), zone)
        try:
            reading = await reader.read(names)
        except ProviderRefusal:
            # Look up the zone's id again, bypassing the cache: if the zone was deleted, that raises
            # a clearer error.
            await self._look_up_zone_id(zone, 0.0)
            raise
        zone_blocker = await check_zone(self._api, reading.zone, SETTINGS_AGE_S_MAX)
        records = [
            ServiceRecord(name, rrset.type, rrset.ttl, content)
            for rrset in reading.zone.rrsets
            if (name := normalize_name(rrset.name)) in names or name == zone
            for content in rrset.values
        ]
        self.is_primary_by_zone[zone] = reading.zone.is_primary
        self.name_servers[zone] = tuple(
            normalize_name(r.value) for r in records if r.rtype == "NS" and r.name == zone
        )
        return ZoneContents(
            records,
            len(reading.zone.rrsets),
            refused=reading.name_blockers,
            service_data=reading.zone,
            blocker=zone_blocker,
            wildcards=reading.wildcards,
            no_cname=reading.cname_blockers,
            replica_cache_s=await self._replica_cache.duration_s(reading.zone),
            unserved_attributes=_disabled_attributes(reading.zone, names),
        )

    async def try_edits(
        self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]
    ) -> Mapping[RRsetKey, Blocker]:
        """Return the RRsets that cannot fail over for some clients, because a PowerDNS view serves
        them from a variant of the zone that dnslb does not write.
        """
        return await find_variant_blockers(self._api, zone, [edit.key for edit in edits])

    async def prepare_edits(
        self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]
    ) -> None:
        """Do nothing: PowerDNS has no rate limit to wait for."""
        await trio.lowlevel.checkpoint()

    async def change(self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]) -> None:
        """Make the edits in one transaction, and have the secondary servers notified."""
        api_zone = contents.service_data
        assert isinstance(api_zone, ApiZone)
        by_key = {(normalize_name(rrset.name), rrset.type): rrset for rrset in api_zone.rrsets}
        cname_names = {edit.key.name for edit in edits if edit.key.rtype == CNAME}
        swapped_names = cname_names & {e.key.name for e in edits if e.key.rtype in ADDRESS_RTYPES}
        patch_entries = [
            _build_patch_entry(edit, by_key.get(edit.key), is_swap=edit.key.name in swapped_names)
            for edit in edits
        ]
        soa = by_key.get((zone, "SOA"))
        if api_zone.is_primary and not api_zone.raises_serial and soa and soa.values:
            patch_entries.append(_build_serial_entry(soa, api_zone.edited_serial))
        await self._api.patch(api_zone, patch_entries)
        if not api_zone.is_primary:
            return
        await self._notify(api_zone)
        if api_zone.serial_rule in ("EPOCH", "SOA-EDIT EPOCH"):
            # Wait a second, because the zone's serial is the Unix time. A second change within the
            # same second would not raise the serial, so secondaries could miss that change.
            await trio.sleep(1)

    async def _notify(self, zone: ApiZone) -> None:
        """Request a NOTIFY. The write has succeeded, so a failure is only logged."""
        try:
            with trio.move_on_after(NOTIFY_WAIT_S_MAX):
                await self._api.notify(zone)
        except ProviderError as error:
            log.warning(
                "PowerDNS accepted the change, but the request to send NOTIFY failed, so "
                "secondary servers may lag by up to xfr-cycle-interval (60 s by default): %s",
                error,
            )

    async def aclose(self) -> None:
        """Do nothing: PowerDNS closes each connection after its response."""
        await trio.lowlevel.checkpoint()


def _build_serial_entry(soa: ApiRRset, served_serial: int | None) -> dict[str, object]:
    """Return the PATCH entry that raises the serial, so that secondaries transfer the zone.

    With ``SOA-EDIT``, the served serial may be ahead of the stored one, and must be exceeded too.
    """
    primary, contact, serial, *timers = soa.values[0].split()
    content = " ".join((primary, contact, str(next_serial(int(serial), served_serial)), *timers))
    edit = RRsetEdit(RRsetKey(normalize_name(soa.name), "SOA"), (), soa.ttl, (content,))
    return _build_patch_entry(edit, None)


def _disabled_attributes(zone: ApiZone, names: Collection[str]) -> dict[RRsetKey, RecordAttributes]:
    """Return the attributes of the disabled address records at ``names``."""
    return {
        RRsetKey(name, rrset.type): tuple(
            (address, _WAS_DISABLED)
            for rr in rrset.records
            if rr.disabled and (address := address_of(rr.content, rrset.type))
        )
        for rrset in zone.rrsets
        if rrset.type in ADDRESS_RTYPES and (name := normalize_name(rrset.name)) in names
    }


def _build_patch_entry(
    edit: RRsetEdit, old_rrset: ApiRRset | None, *, is_swap: bool = False
) -> dict[str, object]:
    """Return the PATCH entry for ``edit``, which keeps disabled records and comments.

    ``is_swap`` means that the name changes between addresses and a CNAME. Its old RRset is then
    deleted if possible, because PowerDNS may refuse to replace one beside the other type.
    """
    name, rtype = edit.key
    values = [f'"{value}"' if rtype == "TXT" else value for value in edit.values]
    records = [ApiRecordContent(value) for value in values]
    ttl = edit.ttl
    if old_rrset is not None:
        # Keep the disabled records, except those whose address is now published: PowerDNS rejects
        # duplicates.
        records += [
            rr
            for rr in old_rrset.records
            if rr.disabled and (address_of(rr.content, rtype) or rr.content) not in values
        ]
        withdrawn = {record.value for record in edit.old_rrs}.difference(values)
        records += [
            ApiRecordContent(value, disabled=True)
            for value, attributes in edit.attributes
            if attributes == _WAS_DISABLED and value in withdrawn and not is_swap
        ]
        ttl = edit.ttl if edit.values else old_rrset.ttl
    patch_entry: dict[str, object] = {"name": f"{name}.", "type": rtype, "changetype": "DELETE"}
    if records:
        patch_entry |= {"changetype": "REPLACE", "ttl": ttl, "records": records}
    elif old_rrset is not None and old_rrset.comments and not is_swap:
        # PowerDNS deletes the comments with the last record, unless the request repeats them.
        comments = old_rrset.comments
        patch_entry |= {"changetype": "REPLACE", "ttl": ttl, "records": [], "comments": comments}
    return patch_entry


class PowerDnsProvider(
    ServiceProvider,
    features.NameServers,
    features.UsesZoneTransfers,
    SupportsSteering,
):
    """The DNS provider for a PowerDNS Authoritative Server, using its HTTP API."""

    def __init__(self, service: PowerDnsService, owner_id: str, clock: Clock | None = None) -> None:
        capabilities = Capabilities(
            zones_at_once=http_api.CONNECTIONS_MAX,
            write_s_max=http_api.WRITE_TIMEOUT_S,
        )
        super().__init__(service, owner_id, capabilities, clock=clock)
        self.service = service

    def steering_zone(self, zone: str) -> PowerDnsSteering:
        return self.service.steering_zone(zone)

    def is_transferred(self, zone: str) -> bool:
        """Return whether the zone was a primary zone at its last read."""
        return self.service.is_primary_by_zone.get(zone, False)

    async def name_servers(self, zone: str) -> tuple[str, ...]:
        """Return the host names of the zone's name servers, reading the zone only if not cached."""
        await trio.lowlevel.checkpoint()
        if zone not in self.service.name_servers:
            await self.read_snapshot(zone, ())
        return self.service.name_servers[zone]
