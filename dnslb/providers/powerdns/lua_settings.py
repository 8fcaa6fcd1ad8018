"""Checks that PowerDNS is set up to accept and serve a steering record, without writing one.

Only the server whose API dnslb uses can be checked. The trial of ``steer apply`` covers the others.
"""

from collections.abc import Iterator, Mapping, Sequence
from math import inf
from typing import NamedTuple

from dnslb.errors import ProviderRefusal
from dnslb.model.steering import SteeredName
from dnslb.providers.powerdns.api import ApiZone, PowerDnsApi

_OFF = ("no", "off")


class LuaFindings(NamedTuple):
    """The fields of the same names in `dnslb.providers.common.steering.BuiltRecords`."""

    notes: Sequence[str]
    warnings: Sequence[str]
    blocker: str


async def check_lua_settings(api: PowerDnsApi, zone: ApiZone, steered: SteeredName) -> LuaFindings:
    """Return what is missing. Raises `ProviderRefusal` if clients could not be located."""
    settings = await api.settings.get(inf)
    has_geoip = any(value for key, value in settings.items() if key.endswith("-database-files"))
    if settings and steered.client_kinds & {"country", "continent"} and not has_geoip:
        raise ProviderRefusal(
            "PowerDNS has no GeoIP database, so all clients would get the default pool; set "
            "launch+=geoip and geoip-database-files in pdns.conf"
        )
    warnings = []
    if settings.get("enable-lua-records") in _OFF:
        metadata = await api.read_metadata(zone) or {}
        # This is no blocker, because a hidden primary need not run the record.
        if metadata.get("ENABLE-LUA-RECORDS") != "1":
            warnings.append(
                "PowerDNS does not run Lua records; set enable-lua-records=shared in pdns.conf on "
                "every name server, and restart them"
            )
    if zone.dnssec and zone.is_primary:
        warnings.append(
            "the zone is signed, and a secondary that transfers a signed zone runs no Lua records "
            "even if it has the signing key; replicate PowerDNS's database instead, or steer a "
            "name in an unsigned subzone"
        )
    blocker = ""
    if settings.get("enable-lua-record-updates") in _OFF:  # The setting is new in 5.1.
        blocker = (
            "PowerDNS refuses changes to Lua records; set enable-lua-record-updates=yes in "
            "pdns.conf on every server with 5.1 or later, including secondaries, and restart them"
        )
    return LuaFindings(list(_notes(settings, zone, steered)), warnings, blocker)


def _notes(settings: Mapping[str, str], zone: ApiZone, steered: SteeredName) -> Iterator[str]:
    if not settings:
        yield (
            "the API key cannot read PowerDNS's settings, so compare them with "
            "docs/guides/weights-and-geo.md yourself"
        )
    if zone.is_primary:
        yield (
            "a secondary with PowerDNS 5.1 or later refuses every transfer of this zone unless it "
            "has enable-lua-record-updates=yes"
        )
    if steered.client_kinds - {"default"} and settings.get("edns-subnet-processing") in _OFF:
        yield "PowerDNS locates resolvers, not clients, without edns-subnet-processing=yes"
