"""Bulk changes of many zones in one AutoDNS call: the request, confirmation and failures."""

import json
import time
from collections.abc import Collection
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import Any

import pytest
import trio
import trio.testing

from dnslb.errors import (
    FenceLost,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import Plan, RRsetChange, RRsetKey, WriteReceipt
from dnslb.model.election.lease import FencingToken
from dnslb.providers.autodns.provider import AutoDnsProvider
from tests.doubles.autodns.server import BAD_GATEWAY_HTML, RecordedRequest
from tests.doubles.autodns.zones import record
from tests.providers.alert_recorder import AlertRecorder
from tests.providers.autodns.harness import TOKEN, AutoDnsHarness, address_rrset, marker_record

DOWN_IP, UP_IP = "192.0.2.1", "192.0.2.2"
NEWER_TOKEN = TOKEN._replace(term=2)


@dataclass
class FakeZoneListener:
    """Implements `dnslb.ports.ZoneChangeListener`."""

    zone_names: Collection[str]
    changed_zones: list[str] = field(default_factory=list)

    def zones(self) -> Collection[str]:
        return self.zone_names

    def report_changed(self, zones: Collection[str]) -> None:
        self.changed_zones += zones


class MultiZoneHarness:
    """Zones that share two addresses, each read by the provider, which watches."""

    def __init__(self, autodns_harness: AutoDnsHarness, zone_count: int) -> None:
        self.api = autodns_harness.api
        self.zones = [f"z{n:04}.example" for n in range(zone_count)]
        for zone in self.zones:
            www_records = [record("www", "A", value, ttl=60) for value in (DOWN_IP, UP_IP)]
            self.api.zones.add(
                zone, [*www_records, record("", "MX", "mail", pref=10), marker_record(TOKEN)]
            )
        self.provider: AutoDnsProvider = autodns_harness.make_provider(use_bulk=True)
        self.listener = FakeZoneListener(self.zones)

    async def read_all_zones(self) -> None:
        for zone in self.zones:
            await self.provider.read(zone, frozenset({f"www.{zone}"}))
        self.api.requests.clear()

    def plan(self, zone: str, *new_ips: str, old_ips: Collection[str] = (DOWN_IP, UP_IP)) -> Plan:
        key = RRsetKey(f"www.{zone}", "A")
        change = RRsetChange(
            key,
            address_rrset(key.name, *old_ips),
            address_rrset(key.name, *new_ips),
            "a test",
            "health",
            "a test",
        )
        return Plan(zone, (change,), TOKEN.term)

    async def write(
        self, *zones: str, token: FencingToken = TOKEN
    ) -> dict[str, WriteReceipt | ProviderError]:
        """Write all zones concurrently, as their workers do."""
        results_by_zone: dict[str, WriteReceipt | ProviderError] = {}

        async def write_zone(zone: str) -> None:
            try:
                prepared_write = await self.provider.prepare(self.plan(zone, UP_IP), token)
                try:
                    results_by_zone[zone] = await prepared_write.send()
                finally:
                    await prepared_write.aclose()
            except ProviderError as error:
                results_by_zone[zone] = error

        async with trio.open_nursery() as nursery:
            for zone in zones or self.zones:
                nursery.start_soon(write_zone, zone)
                await trio.lowlevel.checkpoint()  # in this order, whatever the scheduler likes
        return results_by_zone

    def stored_ips(self, zone: str) -> set[str]:
        return {r["value"] for r in self.api.zones.records(zone) if r["type"] == "A"}

    @property
    def calls(self) -> list[str]:
        """Return the calls as ``GET``, ``PATCH``, or the number of zones that a bulk call
        changed.
        """
        return [
            str(len(request.body["objects"])) if request.path == "/bulk/zone" else request.method
            for request in self.api.requests
        ]

    @property
    def unconfirmed_zone_count(self) -> int:
        """The number of zones with an accepted change that was not yet read back."""
        return len(self.provider._zone_cache._unconfirmed_writes)

    async def wait_confirmed(self) -> None:
        while self.unconfirmed_zone_count:  # noqa: ASYNC110 - the provider has no event
            await trio.sleep(0.1)


@pytest.fixture
async def multi_zone_harness(
    autodns_harness: AutoDnsHarness, nursery: trio.Nursery
) -> MultiZoneHarness:
    """Five zones that were read under this lease."""
    harness = MultiZoneHarness(autodns_harness, 5)
    await harness.read_all_zones()
    nursery.start_soon(harness.provider.watch, harness.listener)
    await trio.testing.wait_all_tasks_blocked()
    return harness


@pytest.mark.slow
async def test_zones_that_were_read_are_changed_in_one_call_and_read_back(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    results_by_zone = await multi_zone_harness.write()
    assert multi_zone_harness.calls == ["GET", "5"]
    for zone in multi_zone_harness.zones:
        receipt = results_by_zone[zone]
        assert isinstance(receipt, WriteReceipt)
        assert receipt.rrsets == (address_rrset(f"www.{zone}", UP_IP),)
        assert multi_zone_harness.stored_ips(zone) == {UP_IP}
    await multi_zone_harness.wait_confirmed()
    read_paths = [request.path for request in multi_zone_harness.api.requests[2:]]
    assert sorted(read_paths) == [f"/zone/{zone}/a.ns14.net" for zone in multi_zone_harness.zones]
    assert not multi_zone_harness.listener.changed_zones
    assert multi_zone_harness.api.throttled_count == 0


async def test_bulk_request_lists_only_record_changes_per_zone(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    await multi_zone_harness.write()
    (patch_request,) = [
        request for request in multi_zone_harness.api.requests if request.method == "PATCH"
    ]
    assert set(patch_request.body) == {"objects"}
    assert sorted(patch_request.body["objects"], key=lambda zone_patch: zone_patch["origin"]) == [
        {
            "origin": zone,
            "virtualNameServer": "a.ns14.net",
            "resourceRecordsAdd": [],
            "resourceRecordsRem": [record("www", "A", DOWN_IP, ttl=60)],
        }
        for zone in multi_zone_harness.zones
    ]


async def test_single_zone_is_written_without_bulk_call(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    await multi_zone_harness.write(multi_zone_harness.zones[0])
    assert multi_zone_harness.calls == ["GET", "PATCH", "GET"]


async def test_without_watch_zones_are_written_one_by_one(autodns_harness: AutoDnsHarness) -> None:
    harness = MultiZoneHarness(autodns_harness, 2)
    await harness.read_all_zones()
    await harness.write()
    assert sorted(harness.calls) == ["GET"] * 4 + ["PATCH"] * 2


@pytest.mark.slow
@pytest.mark.parametrize("nests_results", [False, True])
async def test_bulk_results_are_evaluated_per_zone(
    multi_zone_harness: MultiZoneHarness, nests_results: bool
) -> None:
    multi_zone_harness.api.zones.nests_results = nests_results
    _, changed_zone, deleted_zone, *other_zones = multi_zone_harness.zones
    multi_zone_harness.api.zones.records(changed_zone).remove(record("www", "A", DOWN_IP, ttl=60))
    del multi_zone_harness.api.zones.zones_by_key[deleted_zone, "a.ns14.net"]
    results_by_zone = await multi_zone_harness.write()
    assert isinstance(results_by_zone[changed_zone], ProviderConflict)
    assert isinstance(results_by_zone[deleted_zone], ProviderRefusal)
    for zone in other_zones:
        assert isinstance(results_by_zone[zone], WriteReceipt)
        assert multi_zone_harness.stored_ips(zone) == {UP_IP}


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault_options",
    [
        {"reset": True, "takes_effect": True},
        {"hangs_up": True},
        {"status": 502, "body": BAD_GATEWAY_HTML, "takes_effect": True},
        {"status": 200, "body": BAD_GATEWAY_HTML},
        {"status": 200, "body": b'{"status":{"type":"SUCCESS"},"data":[{}]}'},
        {"delay_s": 11.0, "takes_effect": True},
    ],
)
async def test_bulk_call_without_response_has_unknown_outcome_for_every_zone(
    multi_zone_harness: MultiZoneHarness, fault_options: dict[str, Any]
) -> None:
    multi_zone_harness.api.fail_next(method="PATCH", **fault_options)
    results_by_zone = await multi_zone_harness.write()
    assert {type(result) for result in results_by_zone.values()} == {OutcomeUnknown}
    assert len(results_by_zone) == 5
    assert multi_zone_harness.unconfirmed_zone_count == 0


@pytest.mark.slow
async def test_rate_limited_bulk_call_is_a_temporary_error_for_every_zone(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    multi_zone_harness.api.fail_next(method="PATCH", status=429, headers={"Retry-After": "7"})
    results_by_zone = await multi_zone_harness.write()
    for result in results_by_zone.values():
        assert isinstance(result, ProviderTemporary)
        assert result.retry_after_s == 7.0


@pytest.mark.slow
@pytest.mark.parametrize("status", [400, 403, 404, 405])
async def test_rejected_bulk_call_falls_back_to_per_zone_writes(
    multi_zone_harness: MultiZoneHarness, status: int
) -> None:
    error_body = b'{"stid":"1","status":{"code":"E0202001","type":"ERROR","text":"nein"}}'
    multi_zone_harness.api.fail_next(method="PATCH", status=status, body=error_body)
    results_by_zone = await multi_zone_harness.write()
    assert {type(result) for result in results_by_zone.values()} == {OutcomeUnknown}
    multi_zone_harness.api.requests.clear()
    results_by_zone = await multi_zone_harness.write()
    assert {type(result) for result in results_by_zone.values()} == {WriteReceipt}
    assert "/bulk/zone" not in {request.path for request in multi_zone_harness.api.requests}


@pytest.mark.slow
async def test_rejected_bulk_call_raises_warning_until_reload(
    multi_zone_harness: MultiZoneHarness, nursery: trio.Nursery
) -> None:
    recorder = AlertRecorder()
    nursery.start_soon(multi_zone_harness.provider.run, recorder)
    multi_zone_harness.api.fail_next(
        method="PATCH", status=405, body=b'{"status":{"type":"ERROR"}}'
    )
    await multi_zone_harness.write()
    await trio.testing.wait_all_tasks_blocked()
    severity, message = recorder.alerts_by_key["bulk-refused", "autodns"]
    assert (severity, "HTTP 405" in message) == ("warning", True)
    multi_zone_harness.provider.reload()
    await trio.testing.wait_all_tasks_blocked()
    assert not recorder.alerts_by_key
    multi_zone_harness.api.requests.clear()
    await multi_zone_harness.write()
    assert "5" in multi_zone_harness.calls


@pytest.mark.slow
async def test_domainsafe_zone_is_excluded_from_bulk_call(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    protected_zone = multi_zone_harness.zones[0]
    multi_zone_harness.api.zones.zones_by_key[protected_zone, "a.ns14.net"]["domainsafe"] = True
    await multi_zone_harness.read_all_zones()
    await multi_zone_harness.write()
    bulk_requests = [
        request for request in multi_zone_harness.api.requests if request.path == "/bulk/zone"
    ]
    assert (
        sorted(zone_patch["origin"] for zone_patch in bulk_requests[0].body["objects"])
        == multi_zone_harness.zones[1:]
    )


@pytest.mark.slow
async def test_zone_last_read_under_another_lease_is_reread_before_write(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    for zone in multi_zone_harness.zones:
        multi_zone_harness.api.zones.records(zone)[-1] = marker_record(NEWER_TOKEN)
    results_by_zone = await multi_zone_harness.write(token=NEWER_TOKEN)
    assert {type(result) for result in results_by_zone.values()} == {WriteReceipt}
    assert multi_zone_harness.calls == ["GET"] * 5 + ["5"]


@pytest.mark.slow
async def test_markers_taken_by_newer_writer_abort_the_batch(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    for zone in multi_zone_harness.zones:
        multi_zone_harness.api.zones.records(zone)[-1] = marker_record(NEWER_TOKEN)
    results_by_zone = await multi_zone_harness.write()
    assert {type(result) for result in results_by_zone.values()} == {FenceLost}
    assert "PATCH" not in multi_zone_harness.api.methods


@pytest.mark.slow
async def test_a_zone_that_was_written_is_read_before_it_is_written_again(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    await multi_zone_harness.write()
    multi_zone_harness.api.requests.clear()
    for zone in multi_zone_harness.zones[:2]:
        assert multi_zone_harness.unconfirmed_zone_count
        with pytest.raises(ProviderConflict):
            await multi_zone_harness.provider.prepare(multi_zone_harness.plan(zone, UP_IP), TOKEN)
    assert set(multi_zone_harness.calls) == {"GET"}


@pytest.mark.slow
async def test_zone_that_differs_on_read_back_is_reported_as_changed(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    drifted_zone = multi_zone_harness.zones[3]

    def add_foreign_record(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            multi_zone_harness.api.zones.records(drifted_zone).append(
                record("www", "A", "192.0.2.66", ttl=60)
            )

    multi_zone_harness.api.after_request = add_foreign_record
    await multi_zone_harness.write()
    await multi_zone_harness.wait_confirmed()
    assert multi_zone_harness.listener.changed_zones == [drifted_zone]


@pytest.mark.slow
async def test_own_write_during_read_back_is_not_reported_as_drift(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    await multi_zone_harness.write()

    async def write_again(zone: str) -> None:
        plan = multi_zone_harness.plan(zone, DOWN_IP, old_ips=(UP_IP,))
        prepared_write = await multi_zone_harness.provider.prepare(plan, TOKEN)
        await prepared_write.send()
        await prepared_write.aclose()

    async with trio.open_nursery() as nursery:
        for zone in multi_zone_harness.zones:
            nursery.start_soon(write_again, zone)
    await multi_zone_harness.wait_confirmed()
    assert not multi_zone_harness.listener.changed_zones


@pytest.mark.slow
async def test_read_back_stops_when_zones_are_no_longer_watched(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    await multi_zone_harness.write()
    multi_zone_harness.listener.zone_names = ()
    await multi_zone_harness.wait_confirmed()
    assert len(multi_zone_harness.calls) <= 3


@pytest.mark.slow
async def test_zone_prepared_but_not_sent_is_excluded_from_bulk_call(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    unsent_zone, *other_zones = multi_zone_harness.zones
    receipts_by_zone: dict[str, WriteReceipt] = {}

    async def write_zone(zone: str) -> None:
        prepared_write = await multi_zone_harness.provider.prepare(
            multi_zone_harness.plan(zone, UP_IP), TOKEN
        )
        if zone != unsent_zone:
            receipts_by_zone[zone] = await prepared_write.send()
        await prepared_write.aclose()

    async with trio.open_nursery() as nursery:
        for zone in multi_zone_harness.zones:
            nursery.start_soon(write_zone, zone)
    assert sorted(receipts_by_zone) == other_zones
    assert multi_zone_harness.stored_ips(unsent_zone) == {DOWN_IP, UP_IP}
    assert multi_zone_harness.calls[:2] == ["GET", "4"]


@pytest.mark.slow
async def test_lease_loss_cancels_the_bulk_call_for_all_zones(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    multi_zone_harness.api.fail_next(method="PATCH", delay_s=5.0, takes_effect=True)
    results_by_zone: dict[str, str] = {}

    async def write_zone(zone: str, scope: trio.CancelScope) -> None:
        prepared_write = await multi_zone_harness.provider.prepare(
            multi_zone_harness.plan(zone, UP_IP), TOKEN
        )
        with scope:
            try:
                await prepared_write.send()
            except OutcomeUnknown:
                results_by_zone[zone] = "unknown"
        results_by_zone.setdefault(zone, "cut off")
        await prepared_write.aclose()

    async with trio.open_nursery() as nursery:
        scopes = [trio.CancelScope() for _ in multi_zone_harness.zones]
        for zone, scope in zip(multi_zone_harness.zones, scopes, strict=True):
            nursery.start_soon(write_zone, zone, scope)
        while "PATCH" not in multi_zone_harness.api.methods:  # noqa: ASYNC110 - it has no event
            await trio.sleep(0.1)
        for scope in scopes:
            scope.cancel()
    assert len(results_by_zone) == 5
    assert multi_zone_harness.unconfirmed_zone_count == 0


@pytest.mark.slow
@pytest.mark.parametrize("cancel_after_s", [0.01, 1.0], ids=["before-request", "during-request"])
async def test_cancelled_first_sender_leaves_other_zones_with_unknown_outcome(
    multi_zone_harness: MultiZoneHarness, cancel_after_s: float
) -> None:
    multi_zone_harness.api.fail_next(method="PATCH", delay_s=5.0, takes_effect=True)
    first_zone, *joining_zones, _ = multi_zone_harness.zones

    async def write_zone(zone: str) -> None:
        prepared_write = await multi_zone_harness.provider.prepare(
            multi_zone_harness.plan(zone, UP_IP), TOKEN
        )
        if zone == first_zone:
            with trio.move_on_after(cancel_after_s):
                await prepared_write.send()
        elif zone in joining_zones:
            await trio.sleep(0.005)
            with pytest.raises(OutcomeUnknown, match="interrupted"):
                await prepared_write.send()
        else:
            await trio.sleep(0.02)  # holds the request back
        await prepared_write.aclose()

    async with trio.open_nursery() as nursery:
        for zone in multi_zone_harness.zones:
            nursery.start_soon(write_zone, zone)


@pytest.mark.slow
async def test_bulk_call_is_sent_as_soon_as_all_zones_are_ready(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    ready_times: list[float] = []

    async def write_zone(zone: str) -> None:
        prepared_write = await multi_zone_harness.provider.prepare(
            multi_zone_harness.plan(zone, UP_IP), TOKEN
        )
        ready_times.append(trio.current_time())
        await prepared_write.send()
        await prepared_write.aclose()

    async with trio.open_nursery() as nursery:
        for zone in multi_zone_harness.zones:
            nursery.start_soon(write_zone, zone)
    (patch_request,) = [
        request for request in multi_zone_harness.api.requests if request.method == "PATCH"
    ]
    assert {patch_request.received_at} == set(ready_times)


@pytest.mark.slow
async def test_batch_size_grows_while_calls_are_fast(
    autodns_harness: AutoDnsHarness, nursery: trio.Nursery
) -> None:
    autodns_harness.api.zone_update_duration_s = 0.1
    harness = MultiZoneHarness(autodns_harness, 100)
    await harness.read_all_zones()
    nursery.start_soon(harness.provider.watch, harness.listener)
    await trio.testing.wait_all_tasks_blocked()
    results_by_zone = await harness.write()
    assert {type(result) for result in results_by_zone.values()} == {WriteReceipt}
    batch_sizes = [int(call) for call in harness.calls if call.isdigit()]
    assert sum(batch_sizes) == 100
    assert batch_sizes[0] == 10
    assert max(batch_sizes) <= 40
    assert max(batch_sizes) > 20


# ------------------------------------------------------------------------------- markers


async def take_markers(
    harness: MultiZoneHarness, token: FencingToken
) -> dict[str, ProviderError | None]:
    """The markers of all zones at once, as a new leader does."""
    errors_by_zone: dict[str, ProviderError | None] = {}

    async def take_marker(zone: str) -> None:
        try:
            await harness.provider.fence.take(zone, token)
            errors_by_zone[zone] = None
        except ProviderError as error:
            errors_by_zone[zone] = error

    async with trio.open_nursery() as nursery:
        for zone in harness.zones:
            nursery.start_soon(take_marker, zone)
            await trio.lowlevel.checkpoint()
    return errors_by_zone


def marker_texts(harness: MultiZoneHarness, zone: str) -> list[str]:
    return [r["value"] for r in harness.api.zones.records(zone) if r["name"] == "_dnslb"]


@pytest.mark.slow
async def test_markers_are_taken_in_one_call(multi_zone_harness: MultiZoneHarness) -> None:
    assert set((await take_markers(multi_zone_harness, NEWER_TOKEN)).values()) == {None}
    assert multi_zone_harness.calls == ["GET"] * 5 + ["5"]
    for zone in multi_zone_harness.zones:
        assert marker_texts(multi_zone_harness, zone) == [marker_record(NEWER_TOKEN)["value"]]
        await multi_zone_harness.provider.read(zone, frozenset({f"www.{zone}"}))
    results_by_zone = await multi_zone_harness.write(token=NEWER_TOKEN)
    assert {type(result) for result in results_by_zone.values()} == {WriteReceipt}


@pytest.mark.slow
async def test_single_marker_is_taken_without_bulk_call(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    multi_zone_harness.zones = multi_zone_harness.zones[:1]
    assert set((await take_markers(multi_zone_harness, NEWER_TOKEN)).values()) == {None}
    assert multi_zone_harness.calls == ["GET", "PATCH", "GET"]


@pytest.mark.slow
async def test_marker_already_owned_is_not_rewritten(multi_zone_harness: MultiZoneHarness) -> None:
    assert set((await take_markers(multi_zone_harness, TOKEN)).values()) == {None}
    assert set(multi_zone_harness.calls) == {"GET"}


@pytest.mark.slow
async def test_foreign_marker_blocks_only_its_own_zone(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    foreign_marker = marker_record(TOKEN._replace(owner_id="theirs"))
    foreign_zone = multi_zone_harness.zones[1]
    multi_zone_harness.api.zones.records(foreign_zone)[-1] = foreign_marker
    errors_by_zone = await take_markers(multi_zone_harness, NEWER_TOKEN)
    assert isinstance(errors_by_zone.pop(foreign_zone), ProviderRefusal)
    assert set(errors_by_zone.values()) == {None}
    assert marker_texts(multi_zone_harness, foreign_zone) == [foreign_marker["value"]]


@pytest.mark.slow
async def test_concurrent_first_marker_is_detected_on_next_read(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    """If there was no marker, both write their own, and the following read reveals that."""
    for zone in multi_zone_harness.zones:
        multi_zone_harness.api.zones.records(zone).pop()

    def add_rival_marker(request: RecordedRequest) -> None:
        if request.method == "PATCH":
            for zone in multi_zone_harness.zones:
                multi_zone_harness.api.zones.records(zone).append(
                    marker_record(NEWER_TOKEN._replace(term=3))
                )

    multi_zone_harness.api.after_request = add_rival_marker
    assert set((await take_markers(multi_zone_harness, NEWER_TOKEN)).values()) == {None}
    for zone in multi_zone_harness.zones:
        with pytest.raises(FenceLost):
            await multi_zone_harness.provider.read(zone, frozenset({f"www.{zone}"}))


# ------------------------------------------------------------------------------- comparisons


async def scan_zones(harness: MultiZoneHarness) -> dict[str, set[str]]:
    """Read each name, as the daemon's periodic comparison does."""
    values_by_zone = {}
    for zone in harness.zones:
        name = f"www.{zone}"
        reading = await harness.provider.read(zone, frozenset({name}), scan=True)
        rrset = reading.rrsets.get(RRsetKey(name, "A"))
        values_by_zone[zone] = set(rrset.values if rrset else ())
    return values_by_zone


async def test_comparison_uses_cached_zones_without_api_calls(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    assert await scan_zones(multi_zone_harness) == {
        zone: {DOWN_IP, UP_IP} for zone in multi_zone_harness.zones
    }
    assert not multi_zone_harness.api.requests


@pytest.mark.slow
async def test_read_that_raced_with_a_write_is_not_cached(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    zone = multi_zone_harness.zones[0]
    stale_response = {
        "status": {"code": "S0205", "type": "SUCCESS"},
        "data": [multi_zone_harness.api.zones.zones_by_key[zone, "a.ns14.net"]],
    }
    multi_zone_harness.api.fail_next(
        method="GET", status=200, body=json.dumps(stale_response).encode(), delay_s=10.0
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(multi_zone_harness.provider.read, zone, frozenset({f"www.{zone}"}))
        await trio.sleep(1)
        await multi_zone_harness.write(zone)
    assert (await scan_zones(multi_zone_harness))[zone] == {UP_IP}


@pytest.mark.slow
async def test_a_listing_shows_which_zones_were_changed(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    changed_zone = multi_zone_harness.zones[2]
    zone = multi_zone_harness.api.zones.zones_by_key[changed_zone, "a.ns14.net"]
    zone["resourceRecords"].append(record("www", "A", "192.0.2.66", ttl=60))
    zone["updated"] = "2024-11-20T08:15:01.000+0100"
    await trio.sleep(120)
    assert multi_zone_harness.listener.changed_zones == [changed_zone]
    assert set(multi_zone_harness.calls) == {"POST", "GET"}
    assert multi_zone_harness.calls.count("GET") == 1
    assert (await scan_zones(multi_zone_harness))[changed_zone] == {DOWN_IP, UP_IP, "192.0.2.66"}


@pytest.mark.slow
async def test_change_missing_from_listing_is_detected_within_an_hour(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    changed_zone = multi_zone_harness.zones[2]
    multi_zone_harness.api.zones.records(changed_zone).append(
        record("www", "A", "192.0.2.66", ttl=60)
    )
    await trio.sleep(3700)
    assert multi_zone_harness.listener.changed_zones == [changed_zone]


@pytest.mark.slow
async def test_a_zone_that_changed_as_it_was_read_is_read_once_more(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    """Timestamps are in whole seconds, so a later change in the same second would be missed."""
    changed_zone = multi_zone_harness.zones[2]
    zone = multi_zone_harness.api.zones.zones_by_key[changed_zone, "a.ns14.net"]
    zone["updated"] = f"{datetime.fromtimestamp(time.time(), UTC):%Y-%m-%dT%H:%M:%S}.000+0000"
    await multi_zone_harness.provider.read(changed_zone, frozenset({f"www.{changed_zone}"}))
    multi_zone_harness.api.requests.clear()
    await trio.sleep(70)
    assert [s.path for s in multi_zone_harness.api.requests if s.method == "GET"] == [
        f"/zone/{changed_zone}/a.ns14.net"
    ]


@pytest.mark.slow
async def test_cached_zones_stay_valid_for_a_limited_time_while_listing_fails(
    multi_zone_harness: MultiZoneHarness,
) -> None:
    multi_zone_harness.api.fail_next(1000, method="POST", status=502, body=BAD_GATEWAY_HTML)
    await trio.sleep(600)
    multi_zone_harness.api.requests.clear()
    assert await scan_zones(multi_zone_harness) == {
        zone: {DOWN_IP, UP_IP} for zone in multi_zone_harness.zones
    }
    assert not multi_zone_harness.api.requests
    await trio.sleep(400)
    multi_zone_harness.api.requests.clear()
    await scan_zones(multi_zone_harness)
    assert multi_zone_harness.api.methods.count("GET") == len(multi_zone_harness.zones)
