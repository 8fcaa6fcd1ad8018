"""The AutoDNS provider over real sockets: its requests, comparisons and refusals."""

import copy
from collections.abc import Callable
from typing import Any

import pytest
import trio

from dnslb import __version__
from dnslb.errors import (
    ConfigError,
    FenceLost,
    OutcomeUnknown,
    ProviderConflict,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import RRsetKey
from dnslb.providers.autodns.http import AutoDnsHttp
from dnslb.providers.autodns.provider import AutoDnsProvider
from dnslb.providers.common import marker
from tests.doubles.autodns.server import RecordedRequest
from tests.doubles.autodns.zones import record
from tests.providers.autodns.harness import (
    API,
    TOKEN,
    WWW,
    ZONE,
    AutoDnsHarness,
    address_rrset,
    marker_record,
)

APEX = ZONE


async def test_a_change_set_is_three_calls_on_one_connection(
    autodns_harness: AutoDnsHarness,
) -> None:
    plan = await autodns_harness.plan(
        address_rrset(WWW, "192.0.2.1"), address_rrset(API, "192.0.2.8", "192.0.2.9", ttl=300)
    )
    autodns_harness.api.requests.clear()
    old_connection_count = autodns_harness.api.connection_count
    prepared_write = await autodns_harness.provider.prepare(plan, TOKEN)
    assert autodns_harness.api.methods == ["GET"]
    receipt = await prepared_write.send()
    await prepared_write.aclose()
    assert autodns_harness.api.methods == ["GET", "PATCH", "GET"]
    assert autodns_harness.api.connection_count == old_connection_count + 1
    assert set(receipt.rrsets) == {change.after for change in plan.changes}
    get_request, patch_request, read_back_request = autodns_harness.api.requests
    assert {request.path for request in autodns_harness.api.requests} == {
        "/zone/example.org/a.ns14.net"
    }
    assert patch_request.body == {
        "resourceRecordsAdd": [record("api", "A", "192.0.2.8", ttl=300)],
        "resourceRecordsRem": [record("www", "A", "192.0.2.2", ttl=60)],
    }
    assert read_back_request.received_at - patch_request.received_at == pytest.approx(0.4)
    assert patch_request.received_at - get_request.received_at == pytest.approx(0.4)


async def test_headers_are_as_documented(autodns_harness: AutoDnsHarness) -> None:
    plan = await autodns_harness.plan(address_rrset(WWW, "192.0.2.1"))
    await autodns_harness.write(address_rrset(WWW, "192.0.2.1"))
    for request in autodns_harness.api.requests:
        assert request.headers["user-agent"] == f"dnslb/{__version__}"
        assert request.headers["x-domainrobot-context"] == "4"
        assert request.headers["authorization"].startswith("Basic ")
    patch_request = next(
        request for request in autodns_harness.api.requests if request.method == "PATCH"
    )
    assert patch_request.headers["x-domainrobot-ctid"] == plan.id


async def test_prepared_write_is_sent_without_delay(autodns_harness: AutoDnsHarness) -> None:
    """Between the gate and the first byte there is no wait (safety 1.8)."""
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(address_rrset(WWW, "192.0.2.1")), TOKEN
    )
    sent_at = trio.current_time()
    await prepared_write.send()
    await prepared_write.aclose()
    patch_request = next(
        request for request in autodns_harness.api.requests if request.method == "PATCH"
    )
    assert patch_request.received_at == sent_at


async def test_removals_are_copied_exactly_as_they_were_read(
    autodns_harness: AutoDnsHarness,
) -> None:
    odd_record = {
        "name": "www.example.org.",
        "type": "A",
        "value": "192.0.2.77",
        "weird": [1, {"a": 2}],
    }
    autodns_harness.api.zones.records(ZONE)[:] = [
        odd_record,
        {"name": "WWW", "ttl": 0, "type": "A", "value": "192.0.2.78"},
        marker_record(TOKEN),
    ]
    await autodns_harness.write(address_rrset(WWW, "192.0.2.1"))
    patch_request = next(
        request for request in autodns_harness.api.requests if request.method == "PATCH"
    )
    assert patch_request.body["resourceRecordsRem"] == [
        odd_record,
        {"name": "WWW", "ttl": 0, "type": "A", "value": "192.0.2.78"},
    ]
    assert autodns_harness.values("www") == ["192.0.2.1"]


async def test_ttl_change_replaces_the_records_in_one_request(
    autodns_harness: AutoDnsHarness,
) -> None:
    await autodns_harness.write(address_rrset(WWW, "192.0.2.1", "192.0.2.2", ttl=30))
    records = autodns_harness.api.zones.records(ZONE)
    assert [r["ttl"] for r in records if r.get("name") == "www"] == [30, 30]
    assert autodns_harness.api.methods.count("PATCH") == 1


async def test_zero_or_missing_ttl_is_read_as_the_zone_default(
    autodns_harness: AutoDnsHarness,
) -> None:
    for zone_record in autodns_harness.api.zones.records(ZONE):
        if zone_record.get("name") == "www":
            zone_record["ttl"] = 0
    del autodns_harness.api.zones.records(ZONE)[-2]["ttl"]
    reading = await autodns_harness.provider.read(ZONE, frozenset({WWW, API}))
    assert {key.name: r.ttl for key, r in reading.rrsets.items()} == {WWW: 86400, API: 86400}


@pytest.mark.slow
async def test_foreign_records_survive_repeated_failovers(autodns_harness: AutoDnsHarness) -> None:
    def unmanaged_records() -> list[Any]:
        managed_names = ("www", "new")
        return [
            r for r in autodns_harness.api.zones.records(ZONE) if r.get("name") not in managed_names
        ]

    records_before = copy.deepcopy(unmanaged_records())
    for failover_index in range(12):
        addresses = [
            f"192.0.2.{failover_index * 7 % 5 + 1}",
            f"192.0.2.{failover_index * 11 % 5 + 11}",
        ]
        await autodns_harness.write(
            address_rrset(WWW, *addresses), address_rrset("new.example.org", addresses[0])
        )
    assert unmanaged_records() == records_before
    assert "PUT" not in autodns_harness.api.methods


# ---------------------------------------------------------------------------- what it notices


async def test_removing_a_concurrently_removed_record_is_a_conflict(
    autodns_harness: AutoDnsHarness,
) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(address_rrset(WWW, "192.0.2.1")), TOKEN
    )
    autodns_harness.api.zones.records(ZONE).remove(record("www", "A", "192.0.2.2", ttl=60))
    with pytest.raises(ProviderConflict, match="EF02021"):
        await prepared_write.send()
    await prepared_write.aclose()


async def test_adding_a_concurrently_added_record_is_a_conflict(
    autodns_harness: AutoDnsHarness,
) -> None:
    desired_rrset = address_rrset(WWW, "192.0.2.1", "192.0.2.2", "192.0.2.3")
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(desired_rrset), TOKEN
    )
    autodns_harness.api.zones.records(ZONE).append(record("www", "A", "192.0.2.3", ttl=60))
    with pytest.raises(ProviderConflict, match="EF02022"):
        await prepared_write.send()
    await prepared_write.aclose()


async def test_concurrently_added_record_is_detected_on_read_back(
    autodns_harness: AutoDnsHarness,
) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(address_rrset(WWW, "192.0.2.1")), TOKEN
    )
    autodns_harness.api.zones.records(ZONE).append(record("www", "A", "192.0.2.66", ttl=60))
    with pytest.raises(ProviderConflict, match="another writer is changing it"):
        await prepared_write.send()
    await prepared_write.aclose()


async def test_ttl_that_the_service_stores_instead_is_accepted_and_reported(
    autodns_harness: AutoDnsHarness,
) -> None:
    def override_ttls(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            for zone_record in autodns_harness.api.zones.records(ZONE):
                zone_record["ttl"] = 77

    autodns_harness.api.after_request = override_ttls
    receipt = await autodns_harness.write(address_rrset(WWW, "192.0.2.1"))
    assert receipt.rrsets == (address_rrset(WWW, "192.0.2.1", ttl=77),)
    assert "with TTL 77" in receipt.notices[0]


async def test_write_missing_from_read_back_has_unknown_outcome(
    autodns_harness: AutoDnsHarness,
) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(address_rrset(WWW, "192.0.2.1")), TOKEN
    )
    zone = copy.deepcopy(autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"])

    def undo_write(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"] = zone

    autodns_harness.api.after_request = undo_write
    with pytest.raises(OutcomeUnknown, match="still returns the old records"):
        await prepared_write.send()
    await prepared_write.aclose()


@pytest.mark.parametrize(
    ("stored_token", "error"),
    [
        (TOKEN._replace(term=2), FenceLost),
        (TOKEN._replace(nonce="other"), FenceLost),
        (TOKEN._replace(term=0), FenceLost),
        (None, FenceLost),
        (TOKEN._replace(owner_id="theirs"), ProviderRefusal),
    ],
)
async def test_nothing_is_written_under_another_marker(
    autodns_harness: AutoDnsHarness, stored_token: Any, error: type[Exception]
) -> None:
    plan = await autodns_harness.plan(address_rrset(WWW, "192.0.2.1"))
    records = autodns_harness.api.zones.records(ZONE)
    records[-1:] = [marker_record(stored_token)] if stored_token else []
    with pytest.raises(error, match=r"example\.org"):
        await autodns_harness.provider.prepare(plan, TOKEN)
    assert "PATCH" not in autodns_harness.api.methods


async def test_marker_taken_over_during_write_raises_fence_lost(
    autodns_harness: AutoDnsHarness,
) -> None:
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(address_rrset(WWW, "192.0.2.1")), TOKEN
    )

    def take_marker(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            records = autodns_harness.api.zones.records(ZONE)
            old_marker = marker.format_marker(TOKEN)
            records[:] = [r for r in records if r["value"] != old_marker]
            records.append(marker_record(TOKEN._replace(term=2)))

    autodns_harness.api.after_request = take_marker
    with pytest.raises(FenceLost, match="newer instance"):
        await prepared_write.send()
    await prepared_write.aclose()


async def test_invalid_marker_blocks_write_and_suggests_fence_reset(
    autodns_harness: AutoDnsHarness,
) -> None:
    plan = await autodns_harness.plan(address_rrset(WWW, "192.0.2.1"))
    autodns_harness.api.zones.records(ZONE)[-1] = record("_dnslb", "TXT", "what is this", ttl=300)
    with pytest.raises(ProviderRefusal, match=r"dnslb fence reset example\.org"):
        await autodns_harness.provider.prepare(plan, TOKEN)


# ------------------------------------------------------------------------ what it cannot write


@pytest.mark.slow
@pytest.mark.parametrize(
    ("zone_fields", "refused_names"),
    [
        ({"main": {"address": "198.51.100.1", "ttl": 300}, "wwwInclude": False}, {APEX}),
        ({"main": {"address": "198.51.100.1"}, "wwwInclude": True}, {APEX, WWW}),
        ({"main": {"address": "198.51.100.1"}, "wwwInclude": None}, {APEX, WWW}),
        ({"main": {"address": "2001:db8::1", "ttl": 300}, "wwwInclude": False}, {APEX}),
        ({"main": None, "wwwInclude": True}, set()),
        ({"main": {"ttl": 300}, "wwwInclude": True}, set()),
        ({"wwwInclude": True}, set()),
    ],
)
async def test_legacy_main_address_is_read_but_blocks_writes_to_its_names(
    autodns_harness: AutoDnsHarness, zone_fields: dict[str, Any], refused_names: set[str]
) -> None:
    autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"].update(zone_fields)
    reading = await autodns_harness.provider.read(ZONE, frozenset({APEX, WWW, API}))
    assert set(await autodns_harness.read_refusal_reasons(APEX, WWW, API)) == refused_names
    for name in refused_names:
        address = zone_fields["main"]["address"]
        rtype = "AAAA" if ":" in address else "A"
        assert address in reading.rrsets[RRsetKey(name, rtype)].values
        with pytest.raises(ProviderRefusal, match=r"legacy 'main' setting .* wwwInclude to false"):
            await autodns_harness.write(address_rrset(name, "192.0.2.50"))
    await autodns_harness.write(address_rrset(API, "192.0.2.50"))
    assert autodns_harness.values("api") == ["192.0.2.50"]


async def test_patch_omits_the_legacy_main_address(autodns_harness: AutoDnsHarness) -> None:
    zone = autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"]
    zone["main"] = {"address": "198.51.100.1", "ttl": 300}
    await autodns_harness.write(address_rrset(API, "192.0.2.50"))
    patch_request = next(
        request for request in autodns_harness.api.requests if request.method == "PATCH"
    )
    assert set(patch_request.body) == {"resourceRecordsAdd", "resourceRecordsRem"}


@pytest.mark.parametrize("rtype", ["ALIAS", "PROCEED"])
async def test_name_with_alias_like_record_is_refused(
    autodns_harness: AutoDnsHarness, rtype: str
) -> None:
    autodns_harness.api.zones.records(ZONE).append(
        record("shop", rtype, "https://shop.example.net/")
    )
    name = "shop.example.org"
    reading = await autodns_harness.provider.read(ZONE, frozenset({name}))
    assert set(reading.cnames) == {name}
    with pytest.raises(ProviderRefusal, match=rtype):
        await autodns_harness.write(address_rrset(name, "192.0.2.50"))


async def test_a_name_below_a_delegation_is_refused(autodns_harness: AutoDnsHarness) -> None:
    autodns_harness.api.zones.records(ZONE).append(record("eu", "NS", "ns.example.net."))
    name = "www.eu.example.org"
    assert set(await autodns_harness.read_refusal_reasons(name, WWW)) == {name}
    with pytest.raises(ProviderRefusal, match=r"NS records of eu\.example\.org"):
        await autodns_harness.write(address_rrset(name, "192.0.2.50"))


async def test_refused_change_in_protected_zone_mentions_domainsafe(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"]["domainsafe"] = True
    body = b'{"stid":"s-1","status":{"code":"E0202001","type":"ERROR"}}'
    autodns_harness.api.fail_next(status=400, body=body, method="PATCH")
    with pytest.raises(ProviderRefusal, match=r"E0202001, stid s-1.*DomainSafe"):
        await autodns_harness.write(address_rrset(WWW, "192.0.2.1"))


async def test_read_reports_write_blockers_with_one_api_call(
    autodns_harness: AutoDnsHarness,
) -> None:
    names, key = frozenset({WWW}), RRsetKey(WWW, "A")
    assert (await autodns_harness.provider.read(ZONE, names)).blockers == {}
    autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"]["domainsafe"] = True
    old_call_count = len(autodns_harness.api.methods)
    assert (
        "protected by DomainSafe"
        in (await autodns_harness.provider.read(ZONE, names)).blockers[key].cause
    )
    assert autodns_harness.api.methods[old_call_count:] == ["GET"]
    autodns_harness.api.zones.records(ZONE).append(record("www", "ALIAS", "example.net."))
    assert "of type ALIAS" in (await autodns_harness.provider.read(ZONE, names)).blockers[key].cause


async def test_a_refusal_without_messages_is_still_a_refusal(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.includes_messages = False
    prepared_write = await autodns_harness.provider.prepare(
        await autodns_harness.plan(address_rrset(WWW, "192.0.2.1")), TOKEN
    )
    autodns_harness.api.zones.records(ZONE).remove(record("www", "A", "192.0.2.2", ttl=60))
    with pytest.raises(ProviderRefusal, match="HTTP 400, E0202001"):
        await prepared_write.send()
    await prepared_write.aclose()


# --------------------------------------------------------------------------- readings in doubt

ZONE_CORRUPTIONS: dict[str, Callable[[dict[str, Any]], object]] = {
    "no-soa": lambda zone: zone.pop("soa"),
    "no-name-servers": lambda zone: zone.pop("nameServers"),
    "another-zone": lambda zone: zone.update(origin="example.net"),
    "another-server": lambda zone: zone.update(virtualNameServer="a.other.net"),
    "records-no-list": lambda zone: zone.update(resourceRecords={"name": "www"}),
    "no-type": lambda zone: zone["resourceRecords"].append({"name": "www"}),
    "no-object": lambda zone: zone["resourceRecords"].append("www A 192.0.2.1"),
    "name-no-text": lambda zone: zone["resourceRecords"].append(
        {"name": 7, "type": "A", "value": "192.0.2.1"}
    ),
    "no-value": lambda zone: zone["resourceRecords"].append({"name": "www", "type": "A"}),
    "ttl-no-number": lambda zone: zone["resourceRecords"].append(
        record("www", "A", "192.0.2.5", ttl="soon")
    ),
    "suddenly-empty": lambda zone: zone.update(resourceRecords=[]),
    "suddenly-none": lambda zone: zone.pop("resourceRecords"),
    "main-no-address": lambda zone: zone.update(main={"address": "nonsense"}),
    "main-no-object": lambda zone: zone.update(main="198.51.100.1"),
}


@pytest.mark.parametrize("corrupt_zone", ZONE_CORRUPTIONS.values(), ids=ZONE_CORRUPTIONS)
async def test_malformed_zone_is_an_error_not_an_empty_result(
    autodns_harness: AutoDnsHarness, corrupt_zone: Callable[[dict[str, Any]], object]
) -> None:
    await autodns_harness.provider.read(ZONE, frozenset({WWW}))
    corrupt_zone(autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"])
    with pytest.raises(ProviderTemporary, match=r"AutoDNS .*example\.org"):
        await autodns_harness.provider.read(ZONE, frozenset({WWW}))


async def test_a_zone_that_never_held_a_record_may_be_empty(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.zones.add("new.example")
    reading = await autodns_harness.provider.read("new.example", frozenset({"www.new.example"}))
    assert dict(reading.rrsets) == {}


async def test_malformed_foreign_record_does_not_break_reads(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.zones.records(ZONE).append(
        {"name": "other", "type": "A", "ttl": "x", "value": None}
    )
    reading = await autodns_harness.provider.read(ZONE, frozenset({WWW}))
    assert reading.rrsets[RRsetKey(WWW, "A")].values == ("192.0.2.1", "192.0.2.2")


async def test_invalid_address_at_managed_name_blocks_writes(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.zones.records(ZONE).append(record("www", "A", "192.0.2.999", ttl=60))
    assert set(await autodns_harness.read_refusal_reasons(WWW, API)) == {WWW}
    with pytest.raises(ProviderRefusal, match=r"invalid address '192\.0\.2\.999"):
        await autodns_harness.write(address_rrset(WWW, "192.0.2.1"))


# ------------------------------------------------------------------------------- configuration


@pytest.mark.parametrize(
    ("url", "message"),
    [
        ("http://api.autodns.com/v1", "unencrypted"),
        ("https://user:secret@api.autodns.com/v1", "must not contain credentials"),
        ("ftp://api.autodns.com", "expected a URL"),
        ("https://", "expected a URL"),
        ("https://api.autodns.com/v1?x=1", "expected a URL"),
        ("https://[::1", "expected a URL"),
    ],
)
def test_url_that_would_leak_the_password_is_rejected(url: str, message: str) -> None:
    with pytest.raises(ConfigError, match=message) as exc_info:
        AutoDnsProvider(AutoDnsHttp(url, "robot", lambda: "secret", 4), "tests")
    assert "secret" not in str(exc_info.value)


def test_capabilities_report_unfenced_writes_and_rate_limits() -> None:
    provider = AutoDnsProvider(
        AutoDnsHttp("https://api.autodns.com/v1/", "robot", lambda: "", 4), "tests"
    )
    capabilities = provider.capabilities
    assert (capabilities.fenced, capabilities.shared) == (False, True)
    assert (capabilities.write_s_max, capabilities.calls_per_s) == (10.0, 2.5)
    assert capabilities.pause_s == 0  # the calls have a limit of their own
