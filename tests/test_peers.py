"""The benchmark "peers" counts correctly."""

from collections.abc import Sequence

import dns.flags
import dns.message
import dns.rcode
import dns.rrset
import pytest

from tests.bench.output import render_markdown_table
from tests.bench.side_by_side.endpoints import CLOSED_LISTENER, KILLED_PROCESS, UNREACHABLE_HOST
from tests.bench.side_by_side.figures import Measurements, table_rows
from tests.bench.side_by_side.observer import (
    MalformedResponse,
    ResponseObserver,
    make_query,
    parse_response,
)
from tests.repository import ROOT

QUERY = make_query("www.example.org", 3)


def make_response(octets: Sequence[int], rcode: int = dns.rcode.NOERROR, flags: int = 0) -> bytes:
    message = dns.message.make_response(dns.message.from_wire(QUERY))
    message.set_rcode(rcode)
    message.flags |= flags
    if octets:
        addresses = [f"127.0.1.{octet}" for octet in octets]
        message.answer.append(dns.rrset.from_text("www.example.org.", 60, "IN", "A", *addresses))
    return message.to_wire()


def test_dns_responses_are_parsed_into_address_sets() -> None:
    assert parse_response(make_response([7, 1, 60]), QUERY) == {1, 7, 60}
    assert parse_response(make_response([], dns.rcode.NXDOMAIN), QUERY) == set()
    assert parse_response(make_response([], dns.rcode.SERVFAIL), QUERY) is None
    with pytest.raises(MalformedResponse):
        parse_response(make_response([1], flags=dns.flags.TC), QUERY)


def test_observer_measures_failover_and_recovery_time() -> None:
    observer = ResponseObserver()
    observer.record_response(frozenset({1, 2, 3}), 0.0)
    observer.mark_published_as_up()
    observer.record_failure(2, 10.0)
    observer.record_response(frozenset({1, 2, 3}), 10.1)
    assert observer.is_waiting
    observer.record_response(frozenset({1, 3}), 10.25)
    assert observer.withdrawal_times_s == [0.25]
    observer.record_recovery(2, 20.0)
    observer.record_response(frozenset({1, 3}), 20.1)
    observer.record_response(frozenset({1, 2, 3}), 20.5)
    assert observer.republish_times_s == [0.5]
    assert not observer.is_waiting
    assert (observer.counts.healthy_missing_count, observer.counts.down_republished_count) == (0, 0)


def test_wrong_responses_are_counted() -> None:
    observer = ResponseObserver()
    observer.record_response(frozenset({1, 2, 3}), 0.0)
    observer.mark_published_as_up()
    observer.record_response(frozenset({1, 2}), 1.0)
    observer.record_response(None, 1.1)
    assert (observer.counts.response_count, observer.counts.healthy_missing_count) == (2, 1)
    observer.record_failure(2, 2.0)
    observer.record_response(frozenset({1, 3}), 2.1)
    observer.record_response(frozenset({1, 2, 3}), 2.2)
    assert (observer.counts.healthy_missing_count, observer.counts.down_republished_count) == (1, 1)


def test_undetected_failure_is_not_counted_as_a_recovery() -> None:
    observer = ResponseObserver()
    observer.record_response(frozenset({1, 2}), 0.0)
    observer.mark_published_as_up()
    observer.record_failure(2, 1.0)
    observer.record_recovery(2, 2.0)
    observer.record_response(frozenset({1, 2}), 2.1)
    assert (observer.withdrawal_times_s, observer.republish_times_s, observer.is_waiting) == (
        [],
        [],
        False,
    )


def test_performance_page_has_every_row_of_the_benchmark_table() -> None:
    measurements = Measurements(
        failures_per_kind=1, restart=[(0.0, 0.0, 0.0)], cores=[0.1], resident_mb=[80]
    )
    for failure_kind in (KILLED_PROCESS, CLOSED_LISTENER, UNREACHABLE_HOST):
        measurements.withdrawal_times_s_by_kind[failure_kind].append(0.5)
    table = render_markdown_table(list(table_rows({"dnslb + BIND": measurements.summarize()})))
    page = (ROOT / "docs/reference/performance.md").read_text()
    labels = [line.split(" | ")[0] for line in table.splitlines()[2:]]
    assert len(labels) > 8
    assert [label for label in labels if f"\n{label} | " not in page] == []
