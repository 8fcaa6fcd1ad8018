"""What the verifier reports about propagation, when, and how few queries it needs."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.dns.records import LastResponse
from dnslb.verify.dns_query import QueryFailure, Records
from tests.verify.conftest import StartVerifier
from tests.verify.harness import NEW_IPS, NO_RESPONSE, NO_ROUTE, NS1, NS2, NS3, OLD, ZONE, key


async def test_change_served_by_all_servers_is_confirmed_immediately(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2, NS3)
    harness.servers.set_records(NEW_IPS)
    expected_by_key = harness.expect()
    await trio.sleep(1)
    (report,) = harness.reports
    assert [confirmation.expected for confirmation in report.seen] == [expected_by_key[key()]]
    assert report.seen[0].propagation_s == harness.report_times[0] < 0.01
    assert (report.lagging, report.unverified, report.unasked) == ((), None, ())
    assert harness.servers.query_counts == {NS1: 1, NS2: 1, NS3: 1}


async def test_one_lagging_server_prevents_confirmation(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2, NS3)
    harness.servers.set_records(NEW_IPS)
    harness.servers.set_records(OLD, servers=(NS2,))
    harness.expect()
    await trio.sleep(30)
    assert harness.verified_keys == []
    (lag,) = harness.lagging_servers
    assert (lag.server, lag.silent, lag.overdue) == ("ns2.example.org (192.0.2.2)", False, False)
    assert lag.sentence == "returns 192.0.2.101 (TTL 60) for www.example.org A"
    assert (lag.names, lag.count) == (("www.example.org A",), 1)
    assert harness.servers.query_counts[NS1] == harness.servers.query_counts[NS3] == 1


async def test_a_server_that_catches_up_is_noticed_within_two_seconds(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.set_records(OLD)
    harness.expect()
    await trio.sleep(30)
    harness.servers.set_records(NEW_IPS)
    await trio.sleep(2.1)
    assert harness.verified_keys == [key()]
    assert harness.lagging_servers == ()


async def test_polling_starts_fast_after_change_and_backs_off(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD)
    harness.expect()
    await trio.sleep(0.1)
    assert harness.servers.query_counts[NS1] >= 3
    await trio.sleep(60)
    query_count = harness.servers.query_counts[NS1]
    assert query_count < 50
    await trio.sleep(100)
    assert 9 <= harness.servers.query_counts[NS1] - query_count <= 11


async def test_lagging_server_is_overdue_after_timeout_until_it_catches_up(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2, timeout_s=20)
    harness.servers.set_records(NEW_IPS, servers=(NS1,))
    harness.servers.set_records(OLD, servers=(NS2,))
    expected_by_key = harness.expect()
    await trio.sleep(19)
    assert [lag.overdue for lag in harness.lagging_servers] == [False]
    await trio.sleep(4)
    (lag,) = harness.lagging_servers
    assert lag.overdue
    assert lag.since_wall == expected_by_key[key()].applied_wall
    assert len(harness.reports) == 2
    harness.servers.set_records(NEW_IPS)
    await trio.sleep(11)
    assert harness.verified_keys == [key()]
    assert harness.lagging_servers == ()
    assert len(harness.reports) == 3


async def test_brief_lag_is_not_reported(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD)
    harness.expect()
    await trio.sleep(0.8)
    harness.servers.set_records(NEW_IPS)
    await trio.sleep(5)
    assert harness.verified_keys == [key()]
    assert [report.lagging for report in harness.reports] == [()]


async def test_no_response_is_distinguished_from_stale_response(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.fixed_response_by_server[NS1] = NO_RESPONSE
    harness.expect()
    await trio.sleep(5)
    (lag,) = harness.lagging_servers
    assert (lag.silent, lag.sentence) == (True, NO_RESPONSE.sentence)
    del harness.servers.fixed_response_by_server[NS1]
    harness.servers.set_records(OLD)
    await trio.sleep(5)
    (lag,) = harness.lagging_servers
    assert (lag.silent, lag.sentence) == (
        False,
        "returns 192.0.2.101 (TTL 60) for www.example.org A",
    )


async def test_ttl_above_expected_prevents_confirmation(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.records_by_server[NS1][key()] = Records(NEW_IPS, 61)
    harness.expect()
    await trio.sleep(5)
    assert harness.verified_keys == []
    harness.servers.records_by_server[NS1][key()] = Records(NEW_IPS, 59)
    await trio.sleep(5)
    assert harness.verified_keys == [key()]


async def test_a_cname_to_the_same_addresses_is_not_what_was_applied(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.records_by_server[NS1][key()] = Records(
        NEW_IPS, 60, cname="elsewhere.example.net"
    )
    harness.expect()
    await trio.sleep(5)
    assert harness.verified_keys == []
    assert harness.lagging_servers[0].sentence.startswith(
        "returns a CNAME to elsewhere.example.net"
    )


# --------------------------------------------------------------------------- newer plans, absence


async def test_newer_expected_rrset_replaces_older(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.set_records(OLD)
    harness.expect()
    await trio.sleep(10)
    new_values = ("192.0.2.103",)
    harness.servers.set_records(new_values, servers=(NS1,))
    expected_by_key = harness.expect(values=new_values)
    await trio.sleep(5)
    assert harness.verified_keys == []
    harness.servers.set_records(new_values)
    await trio.sleep(5)
    assert [confirmation.expected for confirmation in harness.reports[-1].seen] == [
        expected_by_key[key()]
    ]


async def test_in_flight_response_for_older_change_does_not_confirm_newer(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    """The response has the same values, but its query was sent before they changed again."""
    harness = start_verifier(NS1)
    harness.servers.set_records(NEW_IPS)
    harness.servers.delay_by_server_s[NS1] = 0.3
    harness.expect()
    await trio.sleep(0.1)
    expected_by_key = harness.make_expectations()  # the same set, applied again meanwhile
    harness.watch.expect_nowait(ZONE, expected_by_key)
    await trio.sleep(0.25)
    assert harness.reports == []
    await trio.sleep(1)
    assert [confirmation.expected for confirmation in harness.reports[-1].seen] == [
        expected_by_key[key()]
    ]


async def test_record_that_is_no_longer_expected_is_not_queried(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD)
    harness.expect()
    await trio.sleep(5)
    harness.watch.expect_nowait(ZONE, {})
    query_count = harness.servers.query_counts[NS1]
    await trio.sleep(100)
    assert harness.servers.query_counts[NS1] == query_count
    harness.servers.set_records(NEW_IPS)
    harness.expect()
    await trio.sleep(1)
    assert harness.verified_keys == [key()]


async def test_removal_is_confirmed_only_when_record_is_absent(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD)
    harness.expect(values=())
    await trio.sleep(5)
    assert harness.verified_keys == []
    harness.servers.set_records(())
    await trio.sleep(5)
    assert harness.verified_keys == [key()]


async def test_wildcard_response_for_removed_name_confirms_removal(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD, key("a.b"))
    harness.servers.set_records(OLD, key("*"))
    harness.expect(key("a.b"), values=())
    await trio.sleep(1)
    assert harness.verified_keys == [key("a.b")]
    harness.servers.set_records(NEW_IPS, key("*"))
    harness.expect(key("a.b"), values=())
    await trio.sleep(5)
    assert harness.verified_keys == [key("a.b")]


# --------------------------------------------------------------------------------- many, bounded


@pytest.mark.slow
async def test_lagging_server_gets_one_query_per_round_for_any_backlog(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    keys = [key(f"n{i}") for i in range(500)]
    harness.servers.set_records(NEW_IPS, *keys, servers=(NS1,))
    harness.servers.set_records(OLD, *keys, servers=(NS2,))
    harness.expect(*keys)
    await trio.sleep(50)
    assert harness.servers.query_counts[NS1] == 500
    assert harness.servers.query_counts[NS2] < 50
    harness.servers.set_records(NEW_IPS, *keys, servers=(NS2,))
    await trio.sleep(5)
    assert sorted(harness.verified_keys) == sorted(keys)
    assert harness.servers.query_counts[NS2] < 600
    assert len(harness.reports) <= 5


@pytest.mark.slow
async def test_records_that_predate_the_lease_are_verified_at_low_rate(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    keys = [key(f"n{i}") for i in range(800)]
    harness.servers.set_records(NEW_IPS, *keys, key("new"))
    existing_by_key = harness.make_expectations(*keys, plan_id=None)
    harness.watch.expect_nowait(ZONE, existing_by_key)
    await trio.sleep(1)
    assert 100 < harness.servers.query_counts[NS1] < 200
    harness.watch.expect_nowait(ZONE, {**existing_by_key, **harness.make_expectations(key("new"))})
    harness.servers.queries.clear()
    await trio.sleep(0.01)
    assert (NS1, "new.example.org") in harness.servers.queries
    await trio.sleep(10)
    assert set(harness.verified_keys) == {*keys, key("new")}


@pytest.mark.parametrize("is_outdated", [False, True])
async def test_records_that_predate_the_lease_are_overdue_only_once_queried(
    start_verifier: StartVerifier, autojump_clock: MockClock, is_outdated: bool
) -> None:
    """The primary responds while the secondary's existing records are being queried."""
    primary = NS1._replace(owns_key=True)
    harness = start_verifier(primary, NS2)
    harness.servers.delay_by_server_s = {primary: 0.03, NS2: 0.02}
    harness.servers.set_records(NEW_IPS, key("existing"), key("new"))
    harness.servers.set_records(OLD, key("new"), servers=(NS2,))
    if is_outdated:
        harness.servers.set_records(OLD, key("existing"), servers=(NS2,))
    existing_by_key = harness.make_expectations(key("existing"), plan_id=None)
    await trio.sleep(100)
    harness.watch.expect_nowait(ZONE, harness.make_expectations(key("new")) | existing_by_key)
    await trio.sleep(5)
    overdue_flags = {lag.overdue for report in harness.reports for lag in report.lagging}
    assert overdue_flags == {is_outdated}


async def test_records_that_predate_the_lease_are_not_queried_at_primary(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    """Later writes are verified there, and with several addresses it is unknown which one
    was read.
    """
    primary, other_server = NS1._replace(owns_key=True), NS3._replace(owns_key=True)
    for servers, query_counts in (
        ((primary,), {}),
        ((primary, NS2), {NS2: 1}),
        ((primary, other_server), {primary: 1, other_server: 1}),
    ):
        harness = start_verifier(*servers)
        harness.servers.set_records(NEW_IPS)
        harness.watch.expect_nowait(ZONE, harness.make_expectations(plan_id=None))
        await trio.sleep(1)
        assert harness.verified_keys == [key()]
        assert harness.servers.query_counts == query_counts
        harness.expect()
        await trio.sleep(1)
        assert harness.verified_keys == [key(), key()]
        assert harness.servers.query_counts[primary] == query_counts.get(primary, 0) + 1


@pytest.mark.slow
async def test_large_batch_is_confirmed_incrementally(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    keys = [key(f"n{i}") for i in range(1000)]
    harness.servers.set_records(NEW_IPS, *keys)
    harness.servers.delay_by_server_s[NS1] = 0.1
    harness.expect(*keys)
    await trio.sleep(5)
    assert 200 < len(harness.verified_keys) < 500
    await trio.sleep(10)
    assert set(harness.verified_keys) == set(keys)
    assert len(harness.reports) <= 6


async def test_name_that_never_gets_a_response_does_not_hide_the_others(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    keys = [key(f"n{i}") for i in range(20)]
    harness.servers.set_records(NEW_IPS, *keys)
    harness.servers.set_records(OLD, keys[0])
    harness.expect(*keys)
    await trio.sleep(5)
    assert sorted(harness.verified_keys) == sorted(keys[1:])
    assert harness.lagging_servers[0].names == (str(keys[0]),)


async def test_newer_lagging_changes_do_not_delay_the_confirmation_of_older_ones(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    keys = [key(f"n{i}") for i in range(40)]
    harness.servers.set_records(OLD, *keys)
    expected_by_key = {}
    for rrset_key in keys:
        expected_by_key |= harness.make_expectations(rrset_key)
        harness.watch.expect_nowait(ZONE, dict(expected_by_key))
        await trio.sleep(0.5)
    await trio.sleep(15)
    harness.servers.set_records(NEW_IPS, *keys[:20])
    await trio.sleep(3)
    assert sorted(harness.verified_keys) == sorted(keys[:20])
    query_count = harness.servers.query_counts[NS1]
    await trio.sleep(20)
    assert harness.servers.query_counts[NS1] - query_count < 40


async def test_new_change_is_queried_immediately_on_overdue_server(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    stuck_keys = [key(f"n{i}") for i in range(12)]
    expected_by_key = harness.expect(*stuck_keys)
    await trio.sleep(200)
    harness.servers.set_records(NEW_IPS, key("new"))
    harness.watch.expect_nowait(ZONE, {**expected_by_key, **harness.make_expectations(key("new"))})
    await trio.sleep(0.01)
    assert harness.verified_keys == [key("new")]


async def test_new_lagging_change_is_polled_quickly_on_overdue_server(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    expected_by_key = harness.expect(key("stuck"))
    await trio.sleep(50)
    harness.watch.expect_nowait(ZONE, {**expected_by_key, **harness.make_expectations(key("new"))})
    await trio.sleep(0.1)
    harness.servers.set_records(NEW_IPS, key("new"))
    await trio.sleep(0.2)
    assert harness.verified_keys == [key("new")]


async def test_only_still_expected_records_are_queried(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    expected_by_key = harness.expect(key("a"), key("b"))
    await trio.sleep(5)
    del expected_by_key[key("a")]
    harness.watch.expect_nowait(ZONE, expected_by_key)
    harness.servers.queries.clear()
    await trio.sleep(30)
    assert set(harness.servers.queries) == {(NS1, "b.example.org")}


async def test_lagging_server_that_stops_responding_is_reported_as_unresponsive(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD, key("a"), key("b"))
    harness.expect(key("a"), key("b"))
    await trio.sleep(5)
    harness.servers.fixed_response_by_server[NS1] = NO_RESPONSE
    for _ in range(4):
        await trio.sleep(2.1)
        assert [lag.silent for lag in harness.lagging_servers] == [True]
        assert harness.reports[-1].silent, "nobody knows what people get"


async def test_responding_secondary_determines_served_addresses(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.fixed_response_by_server[NS1] = NO_RESPONSE
    harness.servers.set_records(OLD, servers=(NS2,))
    harness.expect()
    await trio.sleep(5)
    assert harness.reports[-1].served_ips == ((key(), OLD),)
    assert not harness.reports[-1].silent


@pytest.mark.slow
async def test_server_that_never_catches_up_is_overdue_despite_new_changes(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    """A server that follows slowly is not overdue."""
    harness = start_verifier(NS1, NS2, timeout_s=20)
    harness.servers.set_records(OLD)
    overdue_servers = set()
    old_values: tuple[str, ...] = OLD
    for i in range(20):
        new_values = (f"192.0.2.{110 + i}",)
        harness.servers.set_records(old_values, servers=(NS1,))
        harness.expect(values=new_values)
        await trio.sleep(12)
        overdue_servers |= {lag.server for lag in harness.lagging_servers if lag.overdue}
        old_values = new_values
    assert overdue_servers == {str(NS2)}
    harness.servers.set_records(old_values)
    await trio.sleep(20)
    assert (harness.verified_keys, harness.lagging_servers) == ([key()], ())


async def test_outdated_addresses_stay_reported_when_their_records_change_again(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness, keys = start_verifier(NS1, timeout_s=20), [key(label) for label in "abc"]
    harness.servers.set_records(OLD, *keys)
    harness.expect(*keys)
    await trio.sleep(30)
    harness.expect(*keys, values=("192.0.2.110",))
    for _ in range(5):
        await trio.sleep(0.01)
        assert harness.reports[-1].served_ips == tuple((rrset_key, OLD) for rrset_key in keys)


@pytest.mark.slow
async def test_outdated_addresses_of_many_names_are_reported_when_the_server_is_overdue(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness, keys = start_verifier(NS1, timeout_s=20), [key(f"n{i}") for i in range(700)]
    harness.servers.set_records(OLD, *keys)
    harness.expect(*keys)
    await trio.sleep(23)
    assert dict(harness.reports[-1].served_ips) == dict.fromkeys(keys, OLD)
    assert harness.servers.query_counts[NS1] < 2 * len(keys)


async def test_unresponsive_server_stays_overdue_despite_new_changes(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2, timeout_s=20)
    harness.servers.set_records(NEW_IPS)
    harness.servers.fixed_response_by_server[NS2] = NO_RESPONSE
    first_expectation = harness.expect()[key()]
    await trio.sleep(25)
    assert [lag.overdue for lag in harness.lagging_servers] == [True]
    report_count = len(harness.reports)
    for i in range(5):
        new_values = (f"192.0.2.{110 + i}",)
        harness.servers.set_records(new_values)
        harness.expect(values=new_values)
        await trio.sleep(0.7)
    for report in harness.reports[report_count:]:
        assert [(lag.overdue, lag.since_wall) for lag in report.lagging] == [
            (True, first_expectation.applied_wall)
        ]
    del harness.servers.fixed_response_by_server[NS2]
    await trio.sleep(20)
    assert (harness.verified_keys, harness.lagging_servers) == ([key()], ())


@pytest.mark.parametrize(
    ("failure", "is_kept"),
    [
        (NO_RESPONSE, True),
        (NO_ROUTE, True),
        (QueryFailure("returns REFUSED", rcode="REFUSED", not_serving=True), True),
        (QueryFailure("returns SERVFAIL", rcode="SERVFAIL"), False),
    ],
)
async def test_outdated_response_stands_until_the_server_shows_that_it_has_changed(
    start_verifier: StartVerifier, autojump_clock: MockClock, failure: QueryFailure, is_kept: bool
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.set_records(NEW_IPS, servers=(NS1,))
    harness.servers.set_records(OLD, servers=(NS2,))
    harness.expect()
    await trio.sleep(5)
    harness.servers.fixed_response_by_server[NS2] = failure
    await trio.sleep(100)
    assert harness.reports[-1].served_ips == (((key(), OLD + NEW_IPS),) if is_kept else ())
    assert [(lag.silent, lag.was_outdated) for lag in harness.lagging_servers] == [(True, is_kept)]
    assert harness.verified_keys == []
    del harness.servers.fixed_response_by_server[NS2]
    harness.servers.set_records(NEW_IPS)
    await trio.sleep(15)
    assert (harness.verified_keys, harness.reports[-1].served_ips) == ([key()], ())


@pytest.mark.parametrize("failure", [NO_RESPONSE, NO_ROUTE])
async def test_outdated_response_to_an_earlier_leader_stands_until_the_server_responds(
    start_verifier: StartVerifier, autojump_clock: MockClock, failure: QueryFailure
) -> None:
    harness = start_verifier(NS1, NS2, NS3)
    harness.servers.set_records(NEW_IPS)
    harness.servers.fixed_response_by_server |= {NS2: failure, NS3: NO_RESPONSE}
    response = LastResponse((str(NS2),), OLD)
    expectation = harness.make_expectations()[key()]._replace(last_response=response)
    harness.watch.expect_nowait(ZONE, {key(): expectation})
    await trio.sleep(100)
    assert harness.reports[-1].served_ips == ((key(), OLD + NEW_IPS),)
    assert [lag.was_outdated for lag in harness.lagging_servers] == [True, False]
    harness.servers.fixed_response_by_server.clear()
    await trio.sleep(15)
    assert (harness.verified_keys, harness.reports[-1].served_ips) == ([key()], ())


async def test_last_response_of_an_unresponsive_server_is_compared_with_each_new_change(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD)
    harness.expect()
    await trio.sleep(5)
    harness.servers.fixed_response_by_server[NS1] = NO_RESPONSE
    for values, served_ips in ((OLD, ()), (NEW_IPS, ((key(), OLD),))):
        harness.watch.expect_nowait(ZONE, harness.make_expectations(key(), values=values))
        await trio.sleep(5)
        assert harness.reports[-1].served_ips == served_ips
