"""A published record that a server no longer returns raises an alert, which resolves later."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.dns.records import RRsetKey
from dnslb.verify.periodic import (
    QUERY_INTERVAL_S_MIN,
    QUICK_SCAN_PERIOD_S,
    SCAN_PERIOD_S,
    PeriodicChecker,
)
from tests.fake_clock import FakeClock
from tests.verify.expected_records import FakePublishedRecords
from tests.verify.harness import NEW_IPS, NO_RESPONSE, NS1, NS2, OLD, ZONE, VerifierHarness, key

WWW = key().name


@pytest.fixture
def fake_records() -> FakePublishedRecords:
    return FakePublishedRecords(WWW)


@pytest.fixture
def verifier_harness(nursery: trio.Nursery, fake_records: FakePublishedRecords) -> VerifierHarness:
    harness = VerifierHarness(NS1, NS2)
    harness.servers.set_records(NEW_IPS)
    nursery.start_soon(harness.watch.run, harness.record_report)
    nursery.start_soon(
        PeriodicChecker(harness.watch, harness.servers, fake_records, FakeClock()).run
    )
    return harness


async def test_correct_record_costs_one_query_per_round_and_no_report(
    verifier_harness: VerifierHarness, autojump_clock: MockClock
) -> None:
    await trio.sleep(10 * SCAN_PERIOD_S + 1)
    assert verifier_harness.servers.query_counts == {NS1: 10, NS2: 10}
    assert verifier_harness.reports == []


async def test_a_server_that_lost_a_record_lags_until_it_has_it(
    verifier_harness: VerifierHarness, fake_records: FakePublishedRecords, autojump_clock: MockClock
) -> None:
    await trio.sleep(SCAN_PERIOD_S + 1)
    verifier_harness.servers.set_records(OLD, servers=(NS2,))
    await trio.sleep(SCAN_PERIOD_S + 5)
    assert [(lag.server, lag.overdue) for lag in verifier_harness.lagging_servers] == [
        (str(NS2), False)
    ]
    assert fake_records.mismatched_zones == [ZONE]
    await trio.sleep(verifier_harness.watch.timeout_s + 10)
    assert verifier_harness.lagging_servers[0].overdue
    verifier_harness.servers.set_records(NEW_IPS, servers=(NS2,))
    await trio.sleep(15)
    assert verifier_harness.lagging_servers == ()
    report_count = len(verifier_harness.reports)
    await trio.sleep(5 * SCAN_PERIOD_S)
    assert len(verifier_harness.reports) == report_count


async def test_server_that_returns_an_additional_address_lags(
    verifier_harness: VerifierHarness, autojump_clock: MockClock
) -> None:
    verifier_harness.servers.set_records((*NEW_IPS, "192.0.2.99"), servers=(NS2,))
    await trio.sleep(SCAN_PERIOD_S + 5)
    assert [lag.server for lag in verifier_harness.lagging_servers] == [str(NS2)]


async def test_unresponsive_primary_is_reported(
    nursery: trio.Nursery, fake_records: FakePublishedRecords, autojump_clock: MockClock
) -> None:
    primary = NS1._replace(owns_key=True)
    harness = VerifierHarness(primary)
    harness.servers.set_records(NEW_IPS)
    nursery.start_soon(harness.watch.run, harness.record_report)
    nursery.start_soon(
        PeriodicChecker(harness.watch, harness.servers, fake_records, FakeClock()).run
    )
    await trio.sleep(SCAN_PERIOD_S + 1)
    harness.servers.fixed_response_by_server[primary] = NO_RESPONSE
    await trio.sleep(SCAN_PERIOD_S + 5)
    assert [lag.silent for lag in harness.lagging_servers] == [True]
    assert harness.reports[-1].silent


@pytest.mark.slow
async def test_external_change_is_detected_within_seconds(
    nursery: trio.Nursery, fake_records: FakePublishedRecords, autojump_clock: MockClock
) -> None:
    """This matters if the provider cannot be polled that often. A lagging server causes
    few reads.
    """
    harness = VerifierHarness(NS1, NS2)
    harness.servers.set_records(NEW_IPS)
    checker = PeriodicChecker(
        harness.watch, harness.servers, fake_records, FakeClock(), is_quick=True
    )
    nursery.start_soon(harness.watch.run, harness.record_report)
    nursery.start_soon(checker.run)
    await trio.sleep(600)
    assert fake_records.mismatched_zones == []
    harness.servers.set_records(())
    await trio.sleep(QUICK_SCAN_PERIOD_S + 1)
    assert fake_records.mismatched_zones == [ZONE]
    await trio.sleep(3600)
    assert len(fake_records.mismatched_zones) < 20


async def test_single_lost_response_is_not_reported(
    verifier_harness: VerifierHarness, autojump_clock: MockClock
) -> None:
    await trio.sleep(SCAN_PERIOD_S - 0.5)
    verifier_harness.servers.fixed_response_by_server[NS1] = NO_RESPONSE
    await trio.sleep(0.6)
    del verifier_harness.servers.fixed_response_by_server[NS1]
    await trio.sleep(30)
    assert [report.lagging for report in verifier_harness.reports] == [()]


@pytest.mark.parametrize("scenario", ["changes", "is removed", "is written anew"])
async def test_record_that_is_no_longer_desired_is_not_reported_missing(
    verifier_harness: VerifierHarness,
    fake_records: FakePublishedRecords,
    autojump_clock: MockClock,
    scenario: str,
) -> None:
    verifier_harness.servers.set_records(OLD)
    await trio.sleep(SCAN_PERIOD_S + 5)
    assert len(verifier_harness.lagging_servers) == 2
    if scenario == "changes":
        fake_records.rrsets_by_name[WWW] = {key(): OLD}
    elif scenario == "is removed":
        del fake_records.rrsets_by_name[WWW]
    else:
        fake_records.rrsets_by_name[WWW] = {key(): OLD}
        verifier_harness.expect(values=OLD)
    await trio.sleep(3)
    assert verifier_harness.lagging_servers == ()


async def test_lag_becomes_overdue_although_the_records_are_unknown_at_times(
    verifier_harness: VerifierHarness, fake_records: FakePublishedRecords, autojump_clock: MockClock
) -> None:
    verifier_harness.servers.set_records(OLD, servers=(NS2,))
    await trio.sleep(SCAN_PERIOD_S + 5)
    for _ in range(int(verifier_harness.watch.timeout_s / 10) + 1):
        fake_records.changing_names ^= {WWW}
        await trio.sleep(10)
        assert len(verifier_harness.lagging_servers) == 1
    assert verifier_harness.lagging_servers[0].overdue
    fake_records.changing_names = {WWW}
    verifier_harness.servers.set_records(NEW_IPS)
    await trio.sleep(15)
    assert verifier_harness.lagging_servers == ()


@pytest.mark.parametrize("is_new_lease", [False, True])
async def test_lag_that_the_controller_has_discarded_is_reported_again_at_once(
    verifier_harness: VerifierHarness, autojump_clock: MockClock, is_new_lease: bool
) -> None:
    verifier_harness.servers.set_records(OLD, servers=(NS2,))
    await trio.sleep(SCAN_PERIOD_S + verifier_harness.watch.timeout_s + 15)
    verifier_harness.reports.clear()
    if is_new_lease:
        verifier_harness.expect()
    else:
        verifier_harness.watch.expect_nowait(ZONE, {})
    await trio.sleep(0.5)
    assert [lag.overdue for lag in verifier_harness.lagging_servers] == [True]


async def test_detected_lag_survives_other_updates_of_the_zone(
    verifier_harness: VerifierHarness, autojump_clock: MockClock
) -> None:
    verifier_harness.servers.set_records(OLD)
    await trio.sleep(SCAN_PERIOD_S + 5)
    verifier_harness.servers.set_records(NEW_IPS, key("new"))
    verifier_harness.expect(key("new"))
    await trio.sleep(1)
    assert verifier_harness.verified_keys == [key("new")]
    verifier_harness.watch.expect_nowait(ZONE, {})
    verifier_harness.reports.clear()
    await trio.sleep(15)
    assert len(verifier_harness.lagging_servers) == 2, (
        "the controller forgot it, so it is told again"
    )


@pytest.mark.slow
async def test_query_rate_is_limited_for_many_names(
    verifier_harness: VerifierHarness, fake_records: FakePublishedRecords, autojump_clock: MockClock
) -> None:
    names = [f"n{i}.{ZONE}" for i in range(1000)]
    fake_records.rrsets_by_name = FakePublishedRecords(*names).rrsets_by_name
    verifier_harness.servers.set_records(NEW_IPS, *(RRsetKey(name, "A") for name in names))
    await trio.sleep(SCAN_PERIOD_S + 1)  # it may have begun with one name
    query_count = verifier_harness.servers.query_counts[NS1]
    await trio.sleep(100)
    assert (
        abs(verifier_harness.servers.query_counts[NS1] - query_count - 100 / QUERY_INTERVAL_S_MIN)
        <= 2
    )
    assert verifier_harness.reports == []


@pytest.mark.slow
@pytest.mark.parametrize("rtype", ["A", "AAAA"])
async def test_restored_address_is_noticed_within_20_s_among_many_names(
    verifier_harness: VerifierHarness,
    fake_records: FakePublishedRecords,
    autojump_clock: MockClock,
    rtype: str,
) -> None:
    names = [*(f"n{i}.{ZONE}" for i in range(1000)), WWW]
    fake_records.rrsets_by_name = FakePublishedRecords(*names).rrsets_by_name
    fake_records.rrsets_by_name[WWW] = {key(): NEW_IPS, key(rtype="AAAA"): ()}
    fake_records.withdrawn_by_name = {WWW: {*OLD, "2001:db8::1"}}
    verifier_harness.servers.set_records(NEW_IPS, *(RRsetKey(name, "A") for name in names))
    await trio.sleep(41)
    assert fake_records.mismatched_zones == []
    verifier_harness.servers.set_records(
        OLD + NEW_IPS if rtype == "A" else ("2001:db8::1",), key(rtype=rtype)
    )
    await trio.sleep(22)
    assert fake_records.mismatched_zones == [ZONE]
    assert [rrset_key for rrset_key, _ in verifier_harness.reports[-1].served_ips] == [
        key(rtype=rtype)
    ]
    verifier_harness.servers.set_records(NEW_IPS if rtype == "A" else (), key(rtype=rtype))
    await trio.sleep(5)
    assert verifier_harness.lagging_servers == ()


async def test_check_for_a_restored_address_is_not_skipped_during_a_write(
    verifier_harness: VerifierHarness, fake_records: FakePublishedRecords, autojump_clock: MockClock
) -> None:
    fake_records.rrsets_by_name, fake_records.withdrawn_by_name = {}, {WWW: set(OLD)}
    verifier_harness.servers.set_records(OLD)
    await trio.sleep(22)
    fake_records.rrsets_by_name = FakePublishedRecords(WWW).rrsets_by_name
    await trio.sleep(2)
    assert fake_records.mismatched_zones == [ZONE]
