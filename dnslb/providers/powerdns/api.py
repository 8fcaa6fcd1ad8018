"""A typed client for the parts of the PowerDNS HTTP API (v1) that dnslb uses."""

import re
from collections.abc import Mapping, Sequence
from urllib.parse import urlencode

import msgspec

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.providers.common import http_api
from dnslb.providers.common.generic_provider import AsyncCache

SERVER = "/api/v1/servers/localhost"
URL_ADVICE = "check powerdns-url, and that pdns.conf has api=yes"
CONNECT_ADVICE = "check that it is running at that address, with api=yes"
STATUS_ADVICE = {
    401: "check that powerdns-key matches api-key in pdns.conf",
    404: URL_ADVICE,
    502: "check that PowerDNS is running, and that webserver-allow-from in pdns.conf lists the "
    "proxy",
}
CONNECTION_CLOSED_ADVICE = (
    "check that webserver-allow-from in pdns.conf lists this machine, because PowerDNS closes "
    "connections from other addresses"
)
SEARCH_RESULTS_MAX = 10_000
_INCREMENTING_SERIAL_RULES = frozenset(
    {"DEFAULT", "EPOCH", "INCREASE", "SOA-EDIT-INCREASE"}
    | {f"SOA-EDIT {rule}" for rule in ("EPOCH", "INCEPTION-INCREMENT", "INCREMENT-WEEKS")}
)
"""With any other `ApiZone.serial_rule`, PowerDNS keeps the serial (see its serialtweaker.cc)."""


class ApiRecordContent(msgspec.Struct, frozen=True):
    """One record of an RRset."""

    content: str
    disabled: bool = False


class ApiComment(msgspec.Struct, frozen=True):
    """One comment of an RRset."""

    content: str
    account: str = ""
    modified_at: int = 0


class ApiRRset(msgspec.Struct, frozen=True):
    """An RRset in the PowerDNS API. It has no records if only comments are stored for it."""

    name: str
    type: str
    ttl: int
    records: tuple[ApiRecordContent, ...] = ()
    comments: tuple[ApiComment, ...] = ()

    @property
    def values(self) -> list[str]:
        """The contents of the records that PowerDNS serves."""
        return [record.content for record in self.records if not record.disabled]


class ApiZone(msgspec.Struct, frozen=True):
    """A zone's settings, and the RRsets that were requested."""

    id: str
    """The zone's identifier in API URLs."""
    name: str
    kind: str = ""
    soa_edit_api: str = ""
    """How PowerDNS increments the serial after an API change; empty if it does not."""
    soa_edit: str = ""
    """How PowerDNS computes the serial that it serves from the stored one."""
    edited_serial: int | None = None
    """The serial that PowerDNS serves, after ``soa_edit``."""
    dnssec: bool = False
    api_rectify: bool = False
    """Whether the zone's API-RECTIFY metadata is 1. False if it is unset, whatever the default."""
    rrsets: tuple[ApiRRset, ...] = ()

    @property
    def is_primary(self) -> bool:
        """Whether secondary servers get the zone by zone transfer."""
        return self.kind in ("Master", "Primary")

    @property
    def serial_rule(self) -> str:
        """The rule by which an API change sets the serial; ``SOA-EDIT`` defers to `soa_edit`."""
        rule = self.soa_edit_api.upper()
        return f"{rule} {self.soa_edit.upper()}" if rule == "SOA-EDIT" else rule

    @property
    def raises_serial(self) -> bool:
        """Whether PowerDNS itself raises the serial with each API change."""
        return self.serial_rule in _INCREMENTING_SERIAL_RULES


class SearchResult(msgspec.Struct, frozen=True):
    """One record returned by the PowerDNS search API, which covers all zones."""

    name: str
    type: str
    ttl: int
    content: str
    disabled: bool
    zone_id: str = ""


class _Server(msgspec.Struct, frozen=True):
    version: str = ""


class _Setting(msgspec.Struct, frozen=True):
    name: str
    value: str


class _Metadata(msgspec.Struct, frozen=True):
    kind: str
    metadata: tuple[str, ...]


def normalize_name(text: str) -> str:
    """Normalize a name from the API: lower case, no trailing dot.

    A ``..variant`` suffix is kept.
    """
    return text.removesuffix(".").lower()


class PowerDnsApi:
    """The API client for one PowerDNS server. Its methods raise `ProviderError` on failure."""

    def __init__(self, api: http_api.JsonApi) -> None:
        self._api = api
        self.zones: AsyncCache[Mapping[str, str]] = AsyncCache(self._list_zones)
        """The id of each zone and zone variant, by name."""
        self.major_version_cache: AsyncCache[int | None] = AsyncCache(self._read_major_version)
        """The server's major version, or None if it is unknown."""
        self.settings: AsyncCache[Mapping[str, str]] = AsyncCache(self._read_settings)
        """The server's configuration; empty if it is unknown."""

    async def zone(self, zone_id: str, zone: str, name: str = "", rtype: str = "") -> ApiZone:
        """Read a whole zone, or only its RRsets at ``name``, optionally filtered by ``rtype``."""
        query = {"rrset_name": f"{name}."} if name else {}
        query |= {"rrset_type": rtype} if rtype else {}
        path = f"{SERVER}/zones/{zone_id}" + (f"?{urlencode(query)}" if query else "")
        api_zone = await self._api.read(path, f"reading {name or zone}", ApiZone)
        if normalize_name(api_zone.name) != zone:
            raise ProviderTemporary(f"PowerDNS returned an invalid response for {zone}")
        if not name:
            return api_zone
        # Filter here too: PowerDNS ignores the filters before 4.7, and for comments before 4.9.
        rrsets = tuple(
            rrset
            for rrset in api_zone.rrsets
            if normalize_name(rrset.name) == name and rtype in ("", rrset.type) and rrset.records
        )
        return msgspec.structs.replace(api_zone, rrsets=rrsets)

    async def search_records(self, zone_id: str, name: str) -> list[SearchResult] | None:
        """Return all records at ``name``, disabled ones too; None if the result was truncated."""
        # In a search, "*" matches any text and "?" one character.
        query = {"q": name.replace("*", "?"), "object_type": "record", "max": SEARCH_RESULTS_MAX}
        path = f"{SERVER}/search-data?{urlencode(query)}"
        hits = await self._api.read(path, f"searching for {name}", tuple[SearchResult, ...])
        if len(hits) >= SEARCH_RESULTS_MAX:
            return None
        return [hit for hit in hits if hit.zone_id == zone_id and normalize_name(hit.name) == name]

    async def read_metadata(self, zone: ApiZone) -> Mapping[str, str] | None:
        """Return the first value of each kind of metadata; None if access is denied."""
        path = f"{SERVER}/zones/{zone.id}/metadata"
        action = f"reading the metadata of {zone.name}"
        entries = await self._read_if_allowed(path, action, tuple[_Metadata, ...])
        if entries is None:
            return None
        return {entry.kind.upper(): entry.metadata[0] for entry in entries if entry.metadata}

    async def patch(self, zone: ApiZone, rrsets: Sequence[Mapping[str, object]]) -> None:
        """Change RRsets in one transaction."""
        action = f"updating {normalize_name(zone.name)}"
        await self._api.write("PATCH", f"{SERVER}/zones/{zone.id}", action, {"rrsets": rrsets})

    async def notify(self, zone: ApiZone) -> None:
        """Have PowerDNS send NOTIFY to the zone's secondary servers."""
        action = f"requesting a NOTIFY for {normalize_name(zone.name)}"
        await self._api.write("PUT", f"{SERVER}/zones/{zone.id}/notify", action, {})

    async def _list_zones(self) -> Mapping[str, str]:
        # Skip the DNSSEC status, which is slow for PowerDNS to compute for every zone.
        path = f"{SERVER}/zones?dnssec=false"
        api_zones = await self._api.read(path, "listing the zones", tuple[ApiZone, ...])
        if not api_zones:
            raise ProviderRefusal("PowerDNS has no zones; check powerdns-url")
        return {normalize_name(zone.name): zone.id for zone in api_zones}

    async def _read_major_version(self) -> int | None:
        server = await self._read_if_allowed(SERVER, "reading the version", _Server)
        # Development builds have the major version 0.
        match = re.match(r"([1-9][0-9]?)\.", server.version if server else "")
        return int(match[1]) if match else None

    async def _read_settings(self) -> Mapping[str, str]:
        path = f"{SERVER}/config"
        action = "reading the configuration"
        settings = await self._read_if_allowed(path, action, tuple[_Setting, ...])
        return {setting.name: setting.value for setting in settings or ()}

    async def _read_if_allowed[T](self, path: str, action: str, response_type: type[T]) -> T | None:
        """GET ``path``; return None if refused, since a proxy may limit a key to records."""
        try:
            return await self._api.read(path, action, response_type)
        except ProviderRefusal:
            return None
