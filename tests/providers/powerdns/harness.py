"""Builds a PowerDNS provider, its writes and scripted API responses."""

from typing import Any

from dnslb.model.dns.records import Plan, RecordAttributes, RRset, RRsetChange, RRsetKey
from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from dnslb.providers.powerdns.provider import PowerDnsProvider, PowerDnsService
from tests.system.servers.pdns import API_KEY, make_api_rrset

ZONE, WWW = "example.org", "www.example.org"
TOKEN = FencingToken("tests", 1, 1, "nonce")
MARKER_RRSET = make_api_rrset(f"_dnslb.{ZONE}", "TXT", f'"{marker.format_marker(TOKEN)}"', ttl=300)
OLD_RRSET = RRset(RRsetKey(WWW, "A"), 60, ("192.0.2.1", "192.0.2.2"))
NEW_RRSET = RRset(OLD_RRSET.key, 60, ("192.0.2.1",))


def provider(url: str, **options: Any) -> PowerDnsProvider:
    return PowerDnsProvider(
        PowerDnsService(url, **{"key": lambda: API_KEY, **options}), TOKEN.owner_id
    )


async def write_rrset(
    dns_provider: PowerDnsProvider,
    old_rrset: RRset | None,
    new_rrset: RRset | None,
    attributes: RecordAttributes = (),
) -> None:
    key = (old_rrset or new_rrset or NEW_RRSET).key
    plan = Plan(
        ZONE,
        (
            RRsetChange(
                key, old_rrset, new_rrset, "a test", "health", "a test", attributes=attributes
            ),
        ),
        TOKEN.term,
    )
    prepared_write = await dns_provider.prepare(plan, TOKEN)
    try:
        await prepared_write.send()
    finally:
        await prepared_write.aclose()


def http_response(status: int, body: bytes = b"") -> bytes:
    return (
        b"HTTP/1.1 %d X\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
        % (
            status,
            len(body),
        )
        + body
    )
