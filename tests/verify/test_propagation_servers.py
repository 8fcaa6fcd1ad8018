"""Which servers the verifier queries, and what it reports if one cannot be queried."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.dns.records import SerialComparison, VerificationReport
from dnslb.verify.dns_query import QueryFailure
from dnslb.verify.propagation import DETECTED_SERVER_TRIES, QUERY_TIMEOUTS_S, SERVER_CACHE_TTL_S
from dnslb.verify.servers import ZoneServers
from tests.verify.conftest import StartVerifier
from tests.verify.harness import NEW_IPS, NO_RESPONSE, NO_ROUTE, NS1, NS2, OLD, ZONE, key


async def test_server_without_route_is_reported_and_skipped(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.set_records(NEW_IPS)
    harness.servers.fixed_response_by_server[NS2] = NO_ROUTE
    harness.expect()
    await trio.sleep(1)
    assert harness.verified_keys == [key()]
    assert harness.reports[-1].unasked == (f"{NS2} {NO_ROUTE.sentence}",)
    del harness.servers.fixed_response_by_server[NS2]
    harness.servers.set_records(OLD, servers=(NS2,))
    harness.servers.delay_by_server_s[NS2] = 0.2
    harness.expect()
    await trio.sleep(5)
    assert harness.verified_keys == [key()]
    assert [lag.server for lag in harness.lagging_servers] == [str(NS2)]


async def test_server_without_route_is_retried_for_each_new_change(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.fixed_response_by_server[NS2] = NO_ROUTE
    expected_by_key = harness.expect(key("stuck"))
    await trio.sleep(5)
    del harness.servers.fixed_response_by_server[NS2]
    harness.servers.delay_by_server_s[NS2] = 0.2
    harness.servers.set_records(NEW_IPS, key("new"), servers=(NS1,))
    harness.watch.expect_nowait(ZONE, {**expected_by_key, **harness.make_expectations(key("new"))})
    await trio.sleep(5)
    assert harness.verified_keys == []


async def test_where_no_server_can_be_reached_nothing_is_published(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.fixed_response_by_server[NS1] = NO_ROUTE
    harness.expect()
    await trio.sleep(30)
    assert harness.reports == [VerificationReport(ZONE, unverified=f"{NS1} {NO_ROUTE.sentence}")]
    del harness.servers.fixed_response_by_server[NS1]
    harness.servers.set_records(NEW_IPS)
    await trio.sleep(5)
    assert harness.verified_keys == [key()]
    assert harness.reports[-1].unverified is None


async def test_failed_server_discovery_is_reported_and_retried(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(NEW_IPS)
    harness.finder.errors = ["ns9.example.org has no address"] * 3
    harness.expect()
    await trio.sleep(0.1)
    assert harness.reports == [
        VerificationReport(ZONE, unverified="ns9.example.org has no address")
    ]
    await trio.sleep(30)
    assert (harness.verified_keys, harness.reports[-1].unverified) == ([key()], None)
    assert [report.unverified for report in harness.reports[1:]] == [None, None]


async def test_servers_are_rediscovered_periodically(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.set_records(NEW_IPS, servers=(NS1,))
    harness.expect()
    await trio.sleep(SERVER_CACHE_TTL_S - 10)
    assert (harness.finder.lookup_count, harness.verified_keys) == (1, [])
    harness.finder.result = ZoneServers((NS1,), ("ns4.example.org has no address",))
    await trio.sleep(20)
    assert harness.finder.lookup_count == 2
    assert harness.servers.query_counts[NS1] == 1
    assert (harness.verified_keys, harness.lagging_servers) == ([key()], ())
    assert harness.reports[-1].unasked == ("ns4.example.org has no address",)


async def test_known_servers_are_still_queried_while_discovery_fails(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(OLD)
    harness.expect()
    await trio.sleep(SERVER_CACHE_TTL_S - 1)
    harness.finder.errors = ["the resolver is down"] * 9
    await trio.sleep(5)
    harness.servers.set_records(NEW_IPS)
    await trio.sleep(12)
    assert (harness.verified_keys, harness.reports[-1].unverified) == ([key()], None)


async def test_expectation_set_before_start_is_verified(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.servers.set_records(NEW_IPS)
    harness.expect()
    await trio.sleep(1)
    assert harness.verified_keys == [key()]


# ------------------------------------------------------------- servers that were only guessed

DETECTED_NS, OTHER_DETECTED_NS = NS1._replace(detected=True), NS2._replace(detected=True)


async def test_guessed_server_that_refuses_is_reported_as_not_serving(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(DETECTED_NS, OTHER_DETECTED_NS)
    harness.servers.set_records(NEW_IPS)
    harness.servers.fixed_response_by_server[OTHER_DETECTED_NS] = QueryFailure(
        "any text", rcode="REFUSED", not_serving=True
    )
    harness.expect()
    await trio.sleep(DETECTED_SERVER_TRIES * max(QUERY_TIMEOUTS_S))
    assert (
        harness.reports[-1].not_serving
        == harness.reports[-1].unasked
        == (f"{OTHER_DETECTED_NS} any text",)
    )


async def test_guessed_server_that_never_responds_is_skipped(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(DETECTED_NS, OTHER_DETECTED_NS)
    harness.servers.set_records(NEW_IPS)
    harness.servers.fixed_response_by_server[OTHER_DETECTED_NS] = NO_RESPONSE
    harness.expect()
    await trio.sleep(DETECTED_SERVER_TRIES * max(QUERY_TIMEOUTS_S))
    assert harness.verified_keys == [key()]
    assert harness.reports[-1].unasked == (f"{OTHER_DETECTED_NS} {NO_RESPONSE.sentence}",)
    assert harness.reports[-1].not_serving == ()
    harness.expect()
    await trio.sleep(0.1)
    assert harness.verified_keys == [key(), key()], "it is not waited for any more"
    del harness.servers.fixed_response_by_server[OTHER_DETECTED_NS]
    harness.servers.set_records(NEW_IPS, key("new"), servers=(DETECTED_NS,))
    harness.expect(key("new"))
    await trio.sleep(2)
    assert [lag.server for lag in harness.lagging_servers] == [str(OTHER_DETECTED_NS)], (
        "once it answers, it counts"
    )


@pytest.mark.parametrize(
    ("rcode", "is_queried"), [("REFUSED", False), ("NOERROR", False), ("SERVFAIL", True)]
)
async def test_guessed_server_is_skipped_if_it_refuses_but_not_if_it_fails(
    start_verifier: StartVerifier, autojump_clock: MockClock, rcode: str, is_queried: bool
) -> None:
    harness = start_verifier(DETECTED_NS)
    harness.servers.fixed_response_by_server[DETECTED_NS] = QueryFailure(
        f"returns {rcode}", rcode=rcode
    )
    harness.servers.fails_all_queries = False
    harness.expect()
    await trio.sleep(2)
    assert [lag.silent for lag in harness.lagging_servers] == [True] * is_queried
    assert (harness.reports[-1].unverified is None) == is_queried
    if is_queried:
        harness.servers.fails_all_queries = True  # a resolver without a network
        await trio.sleep(5)
        assert harness.reports[-1].unverified == f"{DETECTED_NS} returns SERVFAIL for all queries"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("served_values", "serial", "is_fault"),
    [
        ((*OLD, *NEW_IPS), None, True),  # it shares an address with what was written
        (OLD, 3, True),  # the file had this serial
        (OLD, 9, False),  # another zone of this name, as in another view
        (OLD, None, False),
    ],
)
async def test_only_an_older_version_of_our_zone_is_a_fault(
    start_verifier: StartVerifier,
    autojump_clock: MockClock,
    served_values: tuple[str, ...],
    serial: int | None,
    is_fault: bool,
) -> None:
    harness = start_verifier(DETECTED_NS)
    harness.watch.get_file_serials = lambda zone: (3, 5)
    harness.watch.reload_s = 600.0
    harness.servers.set_records(served_values)
    if serial is not None:
        harness.servers.serial_by_server[DETECTED_NS] = serial
    harness.expect()
    await trio.sleep(100)
    (lag,) = harness.lagging_servers
    assert (lag.overdue, lag.is_fault) == (True, False), "somebody may reload it later"
    assert lag.serials == (None if serial is None else (serial, 5, "the zone file"))
    await trio.sleep(600)
    assert harness.lagging_servers[0].is_fault == is_fault


async def test_guessed_server_that_keeps_a_replaced_endpoint_is_at_fault(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    """After a failover to a standby, it returns none of the addresses that were written."""
    harness = start_verifier(DETECTED_NS)
    harness.servers.set_records(OLD)
    expected = harness.make_expectations(values=NEW_IPS)[key()]
    harness.watch.expect_nowait(ZONE, {key(): expected._replace(endpoint_addresses=OLD + NEW_IPS)})
    await trio.sleep(100)
    (lag,) = harness.lagging_servers
    assert (lag.overdue, lag.is_fault) == (True, True)


async def test_lagging_server_serial_is_compared_with_up_to_date_server(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.set_records(NEW_IPS, servers=(NS1,))
    harness.servers.set_records(OLD, servers=(NS2,))
    harness.servers.serial_by_server = {NS1: 7, NS2: 7}
    harness.expect()
    await trio.sleep(100)
    (lag,) = harness.lagging_servers
    assert lag.serials == SerialComparison(7, 7, str(NS1))
    assert harness.reports[-1].served_ips == ((key(), (*OLD, *NEW_IPS)),)


async def test_refresh_ends_the_polling_of_a_former_server(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1, NS2)
    harness.servers.set_records(NEW_IPS, servers=(NS1,))
    harness.expect()
    await trio.sleep(70)
    assert harness.lagging_servers
    harness.finder.result = ZoneServers((NS1,))
    harness.watch.refresh_servers_nowait(ZONE)
    await trio.sleep(1)
    assert (harness.verified_keys, harness.lagging_servers) == ([key()], ())


async def test_refresh_retries_a_failing_lookup_once(
    start_verifier: StartVerifier, autojump_clock: MockClock
) -> None:
    harness = start_verifier(NS1)
    harness.finder.errors = ["the resolver is down"] * 99
    harness.expect()
    await trio.sleep(40)
    lookup_count = harness.finder.lookup_count
    harness.watch.refresh_servers_nowait(ZONE)
    await trio.sleep(5)
    assert harness.finder.lookup_count == lookup_count + 1
