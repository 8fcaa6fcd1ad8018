"""The provider for Amazon Route 53.

A batch deletes each record set exactly as it was read and creates the new one. It does the same
with the unchanged ownership marker. Route 53 applies all of a batch or nothing, so the batch fails
if another writer has changed the records or taken the zone.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from math import ceil, inf
from typing import TypeVar
from urllib.parse import quote, urlencode

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.model.names import marker_name
from dnslb.model.rate_limit import RateLimit
from dnslb.model.readiness import Blocker
from dnslb.net.clock import Clock
from dnslb.net.http.client import ClientResponse
from dnslb.providers import http_api
from dnslb.providers.call_budget import CallBudget
from dnslb.providers.generic_provider import AsyncCache
from dnslb.providers.hosted.api import Batch, Listing
from dnslb.providers.hosted.provider import HostedProvider
from dnslb.providers.http_dump import Dump
from dnslb.providers.route53 import codec
from dnslb.providers.route53.codec import HostedZone, RecordSet
from dnslb.providers.route53.credentials import AwsCredentials
from dnslb.providers.route53.routing import routing_blocker
from dnslb.providers.service_zone import RRsetEdit, ServiceRecord

log = logging.getLogger(__name__)
T = TypeVar("T")

LIMIT, AVERAGE_LIMIT = RateLimit(5, 1.0), RateLimit(50, 10.0)
"""Route 53's rate limit per account, and the same rate over a longer window, which is used to pace
routine work.
"""
PAGE, NAME_PAGE = 300, 50
"""The page sizes, in record sets, for reading a whole zone (Route 53's maximum) and for reading one
name.
"""
BATCH_VALUES_MAX, BATCH_CHARACTERS_MAX = 990, 30_000
"""The size limits for the edits of one batch.

Route 53 allows 1,000 values and 32,000 characters; the difference is reserved for the ownership
marker.
"""
TTL_MAX = 2**31 - 1
_NONEXISTENT_VALUES = {
    "A": "192.0.2.0",
    "AAAA": "2001:db8::",
    "CNAME": "invalid.",
    "TXT": '"invalid"',
}
"""Values that, together with `TTL_MAX`, match no real record set."""
_CREDENTIAL_ADVICE = {
    "InvalidClientTokenId": "check the AWS access key ID, and the session token if there is one",
    "SignatureDoesNotMatch": "check the AWS secret access key and this machine's clock",
    "RequestExpired": "synchronize this machine's clock with NTP",
    "ExpiredToken": "renew the temporary AWS credentials",
}


def _diagnose(answer: ClientResponse) -> http_api.Diagnosis:
    try:
        code, message = codec.parse_error(answer.body)
    except ValueError:
        return http_api.Diagnosis()  # A proxy may have responded; its body is shown as it is.
    found = http_api.Diagnosis(None, code, f"{code}: {message}" if code else "")
    if code in ("Throttling", "ThrottlingException", "PriorRequestNotComplete"):
        return found._replace(kind="throttled")
    if code in _CREDENTIAL_ADVICE:
        return found._replace(kind="denied", advice=_CREDENTIAL_ADVICE[code])
    return found


def _needs(action: str, resource: str) -> dict[int, str]:
    return {403: f"the IAM policy must allow route53:{action} {resource}"}


class Route53Api:
    """Implements `dnslb.providers.hosted.api.HostedApi` for Route 53.

    ``zone_ids`` has the id of each hosted zone to use, by name; if empty, all zones are used.
    Raises `ConfigError` for an invalid URL.
    """

    name = "Route 53"
    compares = True
    keeps_ttls = True
    reads_marker_with_name = False

    def __init__(
        self,
        url: str,
        credentials: AwsCredentials,
        zone_ids: Mapping[str, str] = {},
        *,
        dump: Dump | None = None,
        limit: RateLimit = LIMIT,
        clock: Clock | None = None,
    ) -> None:
        self.zones: AsyncCache[Mapping[str, Sequence[HostedZone]]] = AsyncCache(self._list_zones)
        """The hosted zones by name. A name with several is ambiguous and is never written."""
        self._zone_ids = zone_ids
        # By zone name: the hosted zone in use, with its size as of the last complete read.
        self._hosted_zones: dict[str, HostedZone] = {}
        self._name_servers: dict[str, tuple[str, ...]] = {}
        self._http = http_api.HttpApi(
            self.name,
            http_api.validate_api_url("route53-url", url, "https://route53.amazonaws.com"),
            credentials,
            media_type="application/xml",
            renew=credentials.renew,
            diagnose=_diagnose,
            budget=CallBudget(self.name, limit),
            dump=dump,
            clock=clock,
        )

    async def _get(
        self, path: str, what: str, advice: Mapping[int, str], parse: Callable[[bytes], T]
    ) -> T:
        body = await self._http.call("GET", f"/2013-04-01/hostedzone{path}", what, advice=advice)
        try:
            return parse(body)
        except ValueError as error:
            raise self._http.invalid_response(what, error) from error

    async def _pages(
        self,
        path: str,
        what: str,
        advice: Mapping[int, str],
        parse: Callable[[bytes], tuple[list[T], dict[str, str]]],
        only: str = "",
    ) -> tuple[list[T], str, int]:
        """Fetch all pages of a listing, or those that contain the record sets at the name ``only``.

        Returns the items, the name at which the listing continues, if any, and the calls made.
        """
        items: list[T] = []
        size = {"maxitems": str(NAME_PAGE)} if only else {}
        queries = [{"name": codec.escape_name(only)} if only else {}]
        while True:
            query = urlencode(sorted((queries[-1] | size).items()), quote_via=quote)
            page, following = await self._get(path + (query and f"?{query}"), what, advice, parse)
            items += page
            next_name = codec.unescape_name(following.get("name", ""))
            if not following or (only and next_name != only):
                return items, next_name, len(queries)
            if following in queries:
                raise self._http.invalid_response(what, "the listing repeats a page")
            queries.append(following)

    async def _look_up(self, zone: str, zone_id: str) -> HostedZone:
        advice = _needs("GetHostedZone", f"on hostedzone/{zone_id}")
        advice[404] = (
            "check the zone's id in route53-zones, and that the credentials belong to the right "
            "AWS account"
        )
        found = await self._get(f"/{zone_id}", f"looking up {zone}", advice, codec.parse_zone)
        if found.name != zone:
            raise ProviderRefusal(
                f"the hosted zone {zone_id} is {found.name}, not {zone}; correct route53-zones"
            )
        return found

    async def _list_zones(self) -> Mapping[str, Sequence[HostedZone]]:
        listed = [await self._look_up(name, zone_id) for name, zone_id in self._zone_ids.items()]
        if not self._zone_ids:
            advice = _needs(
                "ListHostedZones", "on all resources (not needed if route53-zones is set)"
            )
            listed, _, _ = await self._pages("", "listing the zones", advice, codec.parse_zones)
        zones: dict[str, list[HostedZone]] = {}
        for one in listed:
            zones.setdefault(one.name, []).append(one)
        for name, used in self._hosted_zones.items():
            same = [one for one in zones.get(name, ()) if one.id == used.id]
            if same and len(zones[name]) > 1:
                # Someone has created a second hosted zone with this name. Keep using the first, so
                # that failover continues to work.
                log.warning(
                    "%s. dnslb keeps updating %s for now, but will stop after a restart unless "
                    "the id is set",
                    _ambiguity(zones[name]),
                    used.id,
                )
                zones[name] = same
        return zones

    async def hosted_zone(self, zone: str) -> HostedZone:
        """Return the hosted zone named ``zone``. Raises `ProviderRefusal` for none or several."""
        found = (await self.zones.get(inf)).get(zone, ())
        if len(found) != 1:
            found = (await self.zones.get(0.0)).get(zone, ())
        if not found:
            raise ProviderRefusal(
                f"Route 53 has no hosted zone {zone}, so dnslb cannot update it; check that the "
                "zone exists in the AWS account of the credentials"
            )
        if len(found) > 1:
            raise ProviderRefusal(f"{_ambiguity(found)} (until then, none of them is updated)")
        if zone not in self._hosted_zones or self._hosted_zones[zone].id != found[0].id:
            self._hosted_zones[zone] = found[0]
        return self._hosted_zones[zone]

    async def calls_to_read_zone(self, zone: str) -> int:
        used = await self.hosted_zone(zone)
        listed = (await self.zones.get(inf)).get(zone, ())
        return max(1, ceil(max(one.size for one in (used, *listed)) / PAGE))

    async def _record_sets(
        self, zone: HostedZone, only: str = ""
    ) -> tuple[list[RecordSet], str, int]:
        path, what = f"/{zone.id}/rrset", f"reading {only or zone.name}"
        advice = _needs("ListResourceRecordSets", f"on hostedzone/{zone.id}")
        try:
            return await self._pages(path, what, advice, codec.parse_record_sets, only)
        except ProviderRefusal as refusal:
            if http_api.error_code_of(refusal) == "NoSuchHostedZone":
                # Refresh the zone list, so that the next attempt finds the zone if it was recreated
                # with a new id.
                await self.zones.get(0.0)
            raise

    async def read_zone(self, zone: str) -> Listing:
        sets, _, calls = await self._record_sets(await self.hosted_zone(zone))
        if not any((one.name, one.rtype) == (zone, "SOA") for one in sets):
            raise self._http.invalid_response(f"reading {zone}", "the SOA record is missing")
        self._hosted_zones[zone] = self._hosted_zones[zone]._replace(size=len(sets))
        return _listing(sets, calls)

    async def read_name(self, zone: str, name: str) -> Listing:
        """Read ``name``. Route 53 cannot filter, so the names that follow it are returned too."""
        sets, next_name, calls = await self._record_sets(await self.hosted_zone(zone), name)
        return _listing([one for one in sets if one.name != next_name], calls)

    async def name_servers(self, zone: str) -> tuple[str, ...]:
        """Return the hosts in the zone's NS records, which are read once for each hosted zone."""
        return await self.name_servers_of(await self.hosted_zone(zone))

    async def name_servers_of(self, zone: HostedZone) -> tuple[str, ...]:
        """Like `name_servers`, but also for one of several hosted zones with the same name."""
        if zone.id not in self._name_servers:
            sets, _, _ = await self._record_sets(zone, zone.name)
            apex = (one for one in sets if (one.name, one.rtype) == (zone.name, "NS"))
            hosts = (value for one in apex for value in one.values)
            self._name_servers[zone.id] = tuple(map(codec.unescape_name, hosts))
        return self._name_servers[zone.id]

    def batch_share(self, edit: RRsetEdit) -> float:
        values = [
            value for one in (*_as_read(edit.present), *_wanted(edit)) for value in one.values
        ]
        return max(len(values) / BATCH_VALUES_MAX, sum(map(len, values)) / BATCH_CHARACTERS_MAX)

    async def send(self, batch: Batch) -> None:
        # Delete first, because a CNAME and addresses must not meet at one name.
        old = [one for edit in batch.edits for one in _as_read(edit.present)]
        new = [one for edit in batch.edits for one in _wanted(edit)]
        same = _as_read(batch.condition)
        await self._change(batch.zone, f"updating {batch.zone}", [*same, *old], [*same, *new])

    async def _change(
        self, zone: str, what: str, deleted: Sequence[RecordSet], created: Sequence[RecordSet] = ()
    ) -> None:
        zone_id = (await self.hosted_zone(zone)).id
        keys = list(dict.fromkeys(f"{one.name} {one.rtype}" for one in (*deleted, *created)))
        shown = f"{', '.join(keys[:4])} and {len(keys) - 4} more" if keys[5:] else ", ".join(keys)
        advice = _needs("ChangeResourceRecordSets", f"on hostedzone/{zone_id} for {shown}")
        changes = [*(("DELETE", one) for one in deleted), *(("CREATE", one) for one in created)]
        path = f"/2013-04-01/hostedzone/{zone_id}/rrset/"
        body = await self._http.call("POST", path, what, codec.change_batch(changes), advice=advice)
        try:
            codec.parse(body, "ChangeResourceRecordSetsResponse")
        except ValueError as error:
            raise self._http.invalid_response(what, error, writes=True) from error

    async def try_permission(self, zone: str, keys: Sequence[tuple[str, str]]) -> None:
        """Raise `ProviderError` unless IAM allows changes of these names and types.

        The request deletes records that do not exist. Route 53 rejects it as invalid, but only
        after IAM has allowed it.
        """
        sets = [
            RecordSet(name, rtype, TTL_MAX, (_NONEXISTENT_VALUES[rtype],)) for name, rtype in keys
        ]
        try:
            await self._change(zone, f"testing the permission to update {zone}", sets)
        except ProviderError as error:
            if http_api.error_code_of(error) != "InvalidChangeBatch":
                raise

    async def aclose(self) -> None:
        await self._http.aclose()


def _ambiguity(zones: Sequence[HostedZone]) -> str:
    listed = ", ".join(f"{one.id} ({'private' if one.is_private else 'public'})" for one in zones)
    return (
        f"Route 53 has several hosted zones named {zones[0].name} ({listed}); set the id of the "
        "one to update in route53-zones"
    )


def _listing(sets: Iterable[RecordSet], calls: int) -> Listing:
    records: list[ServiceRecord] = []
    refused: dict[str, Blocker] = {}
    for one in sets:
        blocker = routing_blocker(one.name, one.rtype, one.special)
        if blocker is not None:
            refused[one.name] = blocker
        rtype = "Route53/ALIAS" if blocker and not one.values else one.rtype
        records += (
            ServiceRecord(one.name, rtype, one.ttl, v, one) for v in one.values or [one.alias]
        )
    return Listing(records, frozenset(one.name for one in records), refused, calls=calls)


def _as_read(records: Iterable[ServiceRecord]) -> list[RecordSet]:
    """Return the record sets that ``records`` were read from."""
    return list(dict.fromkeys(one.raw for one in records if isinstance(one.raw, RecordSet)))


def _wanted(edit: RRsetEdit) -> list[RecordSet]:
    """Return the record set that ``edit`` creates; none if it only deletes."""
    values = tuple(f'"{value}"' if edit.key.rtype == "TXT" else value for value in edit.values)
    return [RecordSet(*edit.key, edit.ttl, values)] if values else []


class Route53Provider(HostedProvider):
    """The DNS provider for Amazon Route 53."""

    def __init__(self, api: Route53Api, owner_id: str, clock: Clock | None = None) -> None:
        super().__init__(api, owner_id, AVERAGE_LIMIT, clock=clock)
        self._route53 = api

    async def rehearse(self, zone: str, names: Collection[str]) -> str:
        """Test the IAM permission to update ``names`` and the marker, without changing a record."""
        present = (await self.read_snapshot(zone, names)).rrsets
        absent = {*names} - {key.name for key in present}
        keys = [(marker_name(zone), "TXT"), *present, *((name, "A") for name in sorted(absent))]
        for at in range(0, len(keys), BATCH_VALUES_MAX):
            await self._route53.try_permission(zone, keys[at : at + BATCH_VALUES_MAX])
        return (
            "IAM allows dnslb to update the configured names and the ownership marker (tested "
            "with a request that cannot change any record)"
        )
