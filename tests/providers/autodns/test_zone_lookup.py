"""Zone lookup: paging, cache age, same-named zones on different servers, and doubtful listings."""

import json
from typing import Any

import pytest
import trio

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.providers.common.generic_provider import ZONE_HIT_AGE_S_MAX, ZONE_MISS_AGE_S_MAX
from tests.doubles.autodns.zones import record
from tests.providers.autodns.harness import (
    TOKEN,
    WWW,
    ZONE,
    AutoDnsHarness,
    address_rrset,
    marker_record,
)

OTHER_NAME_SERVER = "b.other.net"


def listing_response(*zones: dict[str, Any], total_count: int | None = None) -> dict[str, Any]:
    metadata: dict[str, Any] = {"type": "Zone"}
    if total_count is not None:
        metadata["summary"] = total_count
    envelope = {
        "status": {"code": "S0205", "type": "SUCCESS"},
        "object": metadata,
        "data": list(zones),
    }
    return {"status": 200, "body": json.dumps(envelope).encode(), "method": "POST"}


def zone_entry(origin: str, name_server: str = "a.ns14.net") -> dict[str, Any]:
    return {"origin": origin, "virtualNameServer": name_server}


@pytest.mark.slow
async def test_all_pages_are_read(autodns_harness: AutoDnsHarness) -> None:
    for n in range(2500):
        autodns_harness.api.zones.add(f"zone{n:04}.example")
    assert await autodns_harness.provider.find_zone("www.zone2499.example") == "zone2499.example"
    page_views = [request.body["view"] for request in autodns_harness.api.requests]
    assert [view["offset"] for view in page_views] == [0, 1000, 2000]
    assert {view["limit"] for view in page_views} == {1000}


async def test_pages_may_be_shorter_than_requested(autodns_harness: AutoDnsHarness) -> None:
    autodns_harness.api.zones.page_size_max = 100
    for n in range(250):
        autodns_harness.api.zones.add(f"zone{n:04}.example")
    assert await autodns_harness.provider.find_zone("www.zone0249.example") == "zone0249.example"
    assert len(autodns_harness.api.requests) == 3


async def test_concurrent_lookups_share_one_search(autodns_harness: AutoDnsHarness) -> None:
    async with trio.open_nursery() as nursery:
        for n in range(30):
            nursery.start_soon(autodns_harness.provider.find_zone, f"host{n}.example.org")
    assert len(autodns_harness.api.requests) == 1


async def test_failed_search_fails_all_waiting_lookups(autodns_harness: AutoDnsHarness) -> None:
    autodns_harness.api.fail_next(status=502)
    errors = []

    async def find_zone(host_index: int) -> None:
        try:
            await autodns_harness.provider.find_zone(f"host{host_index}.example.org")
        except ProviderTemporary as error:
            errors.append(error)

    async with trio.open_nursery() as nursery:
        for n in range(10):
            nursery.start_soon(find_zone, n)
    assert len(errors) == 10
    assert len(autodns_harness.api.requests) == 1
    assert await autodns_harness.provider.find_zone(WWW) == ZONE


async def test_new_zone_is_found_after_the_cache_expires(autodns_harness: AutoDnsHarness) -> None:
    assert await autodns_harness.provider.find_zone("www.new.example") is None
    assert await autodns_harness.provider.find_zone("www.sub.example.org") == ZONE
    autodns_harness.api.zones.add("new.example")
    autodns_harness.api.zones.add("sub.example.org")
    await trio.sleep(ZONE_MISS_AGE_S_MAX + 1)
    assert await autodns_harness.provider.find_zone("www.new.example") == "new.example"
    await trio.sleep(ZONE_HIT_AGE_S_MAX + 1)
    assert await autodns_harness.provider.find_zone("www.sub.example.org") == "sub.example.org"


async def test_unusual_zone_origins_do_not_break_lookups(autodns_harness: AutoDnsHarness) -> None:
    for origin in ("0/25.2.0.192.in-addr.arpa", "EXAMPLE.com", "xn--bcher-kva.example"):
        autodns_harness.api.zones.add(origin)
    assert await autodns_harness.provider.find_zone("www.example.com") == "example.com"
    assert (
        await autodns_harness.provider.find_zone("xn--bcher-kva.example") == "xn--bcher-kva.example"
    )
    assert await autodns_harness.provider.find_zone(WWW) == ZONE


# ----------------------------------------------------------------------- listings in doubt


INCONSISTENT_LISTINGS: dict[str, list[dict[str, Any]]] = {
    "short": [
        listing_response(zone_entry("a.example"), total_count=3),
        listing_response(total_count=3),
    ],
    "shifting": [
        listing_response(zone_entry("a.example"), zone_entry("b.example"), total_count=3),
        listing_response(zone_entry("b.example"), total_count=3),
    ],
    "growing": [
        listing_response(zone_entry("a.example"), total_count=2),
        listing_response(zone_entry("b.example"), total_count=3),
    ],
    "too-many": [listing_response(zone_entry("a.example"), zone_entry("b.example"), total_count=1)],
    "no-name": [listing_response({"virtualNameServer": "a.ns14.net"}, total_count=1)],
    "no-server": [listing_response({"origin": "a.example"}, total_count=1)],
    "no-object": [
        listing_response(total_count=1) | {"body": b'{"status":{"type":"SUCCESS"},"data":[7]}'}
    ],
}


@pytest.mark.parametrize("pages", INCONSISTENT_LISTINGS.values(), ids=INCONSISTENT_LISTINGS)
async def test_inconsistent_listing_is_a_temporary_error(
    autodns_harness: AutoDnsHarness, pages: list[dict[str, Any]]
) -> None:
    for page in pages:
        autodns_harness.api.fail_next(**page)
    with pytest.raises(
        ProviderTemporary, match=r"AutoDNS returned an (inconsistent|invalid) zone list"
    ):
        await autodns_harness.provider.find_zone("www.example.net")
    assert await autodns_harness.provider.find_zone(WWW) == ZONE


async def test_listing_without_total_is_read_until_an_empty_page(
    autodns_harness: AutoDnsHarness,
) -> None:
    for page in ([zone_entry("a.example")], [zone_entry("b.example")], []):
        autodns_harness.api.fail_next(**listing_response(*page))
    assert await autodns_harness.provider.find_zone("www.b.example") == "b.example"


@pytest.mark.parametrize("page", [listing_response(total_count=0), listing_response()])
async def test_empty_zone_listing_is_refused_with_context_hint(
    autodns_harness: AutoDnsHarness, page: dict[str, Any]
) -> None:
    autodns_harness.api.fail_next(**page)
    with pytest.raises(ProviderRefusal, match=r"lists no zones.* autodns-context"):
        await autodns_harness.provider.find_zone(WWW)


@pytest.mark.slow
async def test_listing_is_aborted_at_the_zone_limit(autodns_harness: AutoDnsHarness) -> None:
    for n in range(100):
        autodns_harness.api.fail_next(**listing_response(zone_entry(f"zone{n}.example")))
    with pytest.raises(ProviderRefusal, match="more than 100 zones"):
        await autodns_harness.provider.find_zone(WWW)


# --------------------------------------------------------------------- where a zone stands


async def test_zone_on_two_name_server_sets_is_refused_as_ambiguous(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.zones.add(ZONE, [record("www", "A", "203.0.113.1")], OTHER_NAME_SERVER)
    assert await autodns_harness.provider.find_zone(WWW) == ZONE
    with pytest.raises(ProviderRefusal, match=r"a\.ns14\.net, b\.other\.net"):
        await autodns_harness.provider.read(ZONE, frozenset({WWW}))


async def test_configured_name_server_selects_among_duplicate_zones(
    autodns_harness: AutoDnsHarness,
) -> None:
    records = [record("www", "A", "203.0.113.1", ttl=60), marker_record(TOKEN)]
    autodns_harness.api.zones.add(ZONE, records, OTHER_NAME_SERVER)
    autodns_harness.provider = autodns_harness.make_provider(name_server="B.other.net.")
    await autodns_harness.write(address_rrset(WWW, "203.0.113.2"))
    assert autodns_harness.values("www") == ["192.0.2.1", "192.0.2.2"]
    (www_record,) = [
        r for r in autodns_harness.api.zones.records(ZONE, OTHER_NAME_SERVER) if r["type"] == "A"
    ]
    assert www_record["value"] == "203.0.113.2"


async def test_zone_moved_to_another_name_server_is_found_again(
    autodns_harness: AutoDnsHarness,
) -> None:
    await autodns_harness.provider.read(ZONE, frozenset({WWW}))
    zone = autodns_harness.api.zones.zones_by_key.pop((ZONE, "a.ns14.net"))
    zone["virtualNameServer"] = OTHER_NAME_SERVER
    autodns_harness.api.zones.zones_by_key[ZONE, OTHER_NAME_SERVER] = zone
    await trio.sleep(1)
    assert (await autodns_harness.provider.read(ZONE, frozenset({WWW}))).rrsets


@pytest.mark.slow
async def test_a_write_to_a_zone_that_moved_fails_and_the_next_reading_finds_it(
    autodns_harness: AutoDnsHarness,
) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(address_rrset(WWW, "192.0.2.1")), TOKEN
    )
    zone = autodns_harness.api.zones.zones_by_key.pop((ZONE, "a.ns14.net"))
    autodns_harness.api.zones.zones_by_key[ZONE, OTHER_NAME_SERVER] = {
        **zone,
        "virtualNameServer": OTHER_NAME_SERVER,
    }
    with pytest.raises(ProviderTemporary, match="HTTP 404"):
        await prepared_write.send()
    await prepared_write.aclose()
    await autodns_harness.write(address_rrset(WWW, "192.0.2.1"))


async def test_a_zone_that_was_deleted_is_an_error(autodns_harness: AutoDnsHarness) -> None:
    autodns_harness.api.zones.add("left.example")
    await autodns_harness.provider.read(ZONE, frozenset({WWW}))
    del autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"]
    await trio.sleep(1)
    with pytest.raises(ProviderRefusal, match=r"no zone example\.org in this account"):
        await autodns_harness.provider.read(ZONE, frozenset({WWW}))


async def test_a_zone_that_is_listed_and_not_found_is_an_error(
    autodns_harness: AutoDnsHarness,
) -> None:
    await autodns_harness.provider.read(ZONE, frozenset({WWW}))
    autodns_harness.api.fail_next(status=404, method="GET")
    with pytest.raises(ProviderTemporary, match="but reports it as missing"):
        await autodns_harness.provider.read(ZONE, frozenset({WWW}))
