"""Lists, reads and changes the zones of an AutoDNS account.

AutoDNS can hold several zones of the same name, so a zone is identified by its name and its name
server. A change is one PATCH of individual records; the whole zone is never replaced.
"""

import logging
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from urllib.parse import quote

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.providers.autodns.http import AutoDnsHttp, AutoDnsRequest
from dnslb.providers.autodns.rate_limit import Permit, RequestPriority
from dnslb.providers.autodns.responses import AutoDnsResponse, ZoneMissing
from dnslb.providers.autodns.zone import (
    ListedZone,
    build_patch_body,
    build_zone_search_body,
    domainsafe_blocker,
    metadata_of,
    parse_zone_contents,
    parse_zone_list,
)
from dnslb.providers.common.generic_provider import ZONE_MISS_AGE_S_MAX, AsyncCache
from dnslb.providers.common.service_zone import RRsetEdit, ZoneContents

log = logging.getLogger("dnslb.providers.autodns.service")  # JSON logs show this name

ZONE_LIST_PAGES_MAX = 100


class AutoDnsService:
    """Implements `dnslb.providers.common.generic_provider.DnsService` for AutoDNS.

    ``name_server`` selects the zone if the same name exists on several name server sets.
    """

    name = "AutoDNS"
    compares = True
    keeps_ttls = True

    def __init__(self, http: AutoDnsHttp, name_server: str | None = None) -> None:
        self.http = http
        self.zones: AsyncCache[Mapping[str, tuple[ListedZone, ...]]] = AsyncCache(self._list_zones)
        self._preferred_ns = name_server.lower().rstrip(".") if name_server else None

    def session(self, purpose: str = "", urgency: RequestPriority | None = None) -> AutoDnsSession:
        """Open a session. ``urgency`` is the rate limiter's priority for its reads."""
        default_priority = RequestPriority.CHANGE if purpose else RequestPriority.ROUTINE
        return AutoDnsSession(self.http, self.name_server_of, purpose, urgency or default_priority)

    async def name_server_of(self, zone: str, age_s_max: float = float("inf")) -> str:
        """Return the name server that, together with the zone name, identifies ``zone`` at AutoDNS.

        Raises `ProviderRefusal` if the account has no such zone, or if the name is ambiguous.
        """
        listings = (await self.zones.get(age_s_max)).get(zone)
        listings = listings or (await self.zones.get(ZONE_MISS_AGE_S_MAX)).get(zone, ())
        servers = [listing.name_server for listing in listings]
        if len(servers) > 1:
            servers = [s for s in servers if s.lower().rstrip(".") == self._preferred_ns] or servers
        if len(servers) == 1:
            return servers[0]
        if not servers:
            raise ProviderRefusal(
                f"AutoDNS has no zone {zone} in this account (context {self.http.context}): it "
                "was deleted or moved to another account, or the user has no access to it"
            )
        raise ProviderRefusal(
            f"AutoDNS has several zones named {zone}, on different name servers "
            f"({', '.join(servers)}), so dnslb cannot tell which to update; delete the one that "
            "is not delegated"
        )

    async def modification_times(self, age_s_max: float) -> Mapping[str, str]:
        """Return each zone's last-modified timestamp as AutoDNS formats it; "" if it has none."""
        zones = await self.zones.get(age_s_max, lambda: self._list_zones(RequestPriority.UNREAD))
        return {zone: listings[-1].updated_at for zone, listings in zones.items()}

    async def _list_zones(
        self, priority: RequestPriority = RequestPriority.ROUTINE
    ) -> Mapping[str, tuple[ListedZone, ...]]:
        """Fetch all pages of the account's zone list, grouped by zone name.

        Raises unless the list is complete and consistent, because only then does it prove that a
        zone is absent.
        """
        listings: dict[ListedZone, None] = {}
        total = listed_count = 0
        async with self.http.connection() as connection:
            for page in range(ZONE_LIST_PAGES_MAX):
                body = build_zone_search_body(listed_count)
                request = AutoDnsRequest("POST", "/zone/_search", "listing the zones", body)
                response = await connection.request(request, priority)
                zones = parse_zone_list(response)
                if page == 0:
                    total = len(zones) if response.total_count is None else response.total_count
                    # If the response has no total count, only an empty page marks the end.
                    has_no_total = response.total_count is None
                elif response.total_count is not None and response.total_count != total:
                    raise _inconsistent_list_error()
                listed_count += len(zones)
                listings.update(dict.fromkeys(zones))
                if not zones or (not has_no_total and listed_count >= total):
                    break
            else:
                raise ProviderRefusal(
                    f"AutoDNS lists more than {listed_count} zones; use an account with access to "
                    "fewer zones"
                )
        if len(listings) != listed_count or (not has_no_total and listed_count != total):
            raise _inconsistent_list_error()
        if not listings:
            raise ProviderRefusal(
                f"AutoDNS lists no zones for this user in context {self.http.context}; check "
                "autodns-context and the user's permissions"
            )
        by_name: dict[str, tuple[ListedZone, ...]] = {}
        for listing in listings:
            by_name[listing.zone] = (*by_name.get(listing.zone, ()), listing)
        return by_name


def _inconsistent_list_error() -> ProviderTemporary:
    return ProviderTemporary(
        "AutoDNS returned an inconsistent zone list, so zones may be missing; will retry"
    )


class AutoDnsSession:
    """Implements `dnslb.providers.common.generic_provider.ServiceSession` on a single connection to
    AutoDNS.

    ``purpose`` is sent as the client transaction id, which AutoDNS logs. ``priority`` is the rate
    limiter's priority for the session's reads.
    """

    def __init__(
        self,
        http: AutoDnsHttp,
        get_name_server: Callable[..., Awaitable[str]],
        purpose: str,
        priority: RequestPriority,
    ) -> None:
        self.purpose = purpose
        self._http = http
        self._get_name_server = get_name_server
        self._priority = priority
        self._connection = http.connection()
        self._permit: Permit | None = None

    async def read(self, zone: str, names: Collection[str]) -> ZoneContents:
        """Read the records at ``names``; one request if the zone's name server is already known.

        After a 404, check whether the zone has moved to another name server, unless a change is
        waiting for this read.
        """
        cached_server = await self._get_name_server(zone)
        try:
            return await self._read(zone, cached_server, names)
        except ZoneMissing as error:
            if self._priority in (RequestPriority.CHANGE, RequestPriority.FINISH):
                raise
            now = await self._get_name_server(zone, age_s_max=0.0)
            if now == cached_server:
                raise ProviderTemporary(
                    f"AutoDNS lists {zone} on the name server {now}, but reports it as missing "
                    f"when dnslb reads it: {error}"
                ) from error
        return await self._read(zone, now, names)

    async def _read(self, zone: str, name_server: str, names: Collection[str]) -> ZoneContents:
        req = AutoDnsRequest("GET", _path(zone, name_server), f"reading {zone}", ctid=self.purpose)
        response = await self._connection.request(req, self._priority)
        return parse_zone_contents(response, zone, name_server, names)

    async def prepare_edits(
        self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]
    ) -> None:
        await self.acquire_permit()

    async def acquire_permit(self) -> None:
        """Acquire a rate-limit permit, so that the next write can be sent immediately."""
        self._permit = await self._http.limiter.acquire(RequestPriority.FINISH)

    async def change(self, zone: str, contents: ZoneContents, edits: Sequence[RRsetEdit]) -> None:
        """Send ``edits`` as one PATCH. The caller must read the zone back to confirm the change."""
        metadata = metadata_of(contents)
        path = _path(zone, metadata.virtual_name_server)
        try:
            response = await self.patch(path, f"updating {zone}", build_patch_body(zone, edits))
        except ProviderRefusal as error:
            if metadata.has_domainsafe:
                raise ProviderRefusal(f"{error}; {domainsafe_blocker(zone)}") from error
            raise
        fields = {"zone": zone, "stid": response.stid, "ctid": self.purpose}
        log.info("AutoDNS accepted the update of %s", zone, extra={"fields": fields})

    async def patch(
        self, path: str, action: str, body: Mapping[str, object], *, is_bulk: bool = False
    ) -> AutoDnsResponse:
        """Send a PATCH request immediately, using the permit that `acquire_permit` acquired."""
        assert self._permit is not None
        request = AutoDnsRequest("PATCH", path, action, body, self.purpose, is_bulk=is_bulk)
        response = await self._connection.send(request, self._permit)
        self._priority = RequestPriority.FINISH
        return response

    async def aclose(self) -> None:
        if self._permit is not None:
            self._permit.release()
        await self._connection.aclose()


def _path(zone: str, name_server: str) -> str:
    return f"/zone/{quote(zone, safe='')}/{quote(name_server, safe='')}"
