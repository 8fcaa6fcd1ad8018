"""Which records the verifier queries periodically."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.daemon.publish.records_for_verifier import StatusPublishedRecords
from dnslb.decide.events_and_actions import Event, ZonesPossiblyChanged
from dnslb.model.dns.records import RRsetKey
from dnslb.net.watchable import Watchable
from tests.doubles.operations import VERIFIED_ZONE, ep, make_lb_view, make_status

WWW_LB = make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"))


@pytest.mark.parametrize(
    ("zone", "is_queried", "is_read_again"),
    [
        (VERIFIED_ZONE, True, True),
        (replace(VERIFIED_ZONE, is_in_flight=True), False, True),
        (replace(VERIFIED_ZONE, is_confirmed=False), False, True),
        (replace(VERIFIED_ZONE, proxied_lbs=frozenset({"www.example.org"})), False, True),
        # Clients still get the records from before writes began to fail.
        (replace(VERIFIED_ZONE, error="refused"), True, False),
        (replace(VERIFIED_ZONE, error="refused", is_in_flight=True), True, False),
    ],
)
def test_records_are_verified_even_while_writes_fail(zone, is_queried, is_read_again) -> None:
    events: list[Event] = []
    status = Watchable(make_status(WWW_LB, zones={zone.name: zone}))
    records = StatusPublishedRecords(status, lambda: True, events.append)
    expected_ips_by_key = {RRsetKey("www.example.org", "A"): ("192.0.2.1",)}
    assert records.records("www.example.org") == (
        (zone.name, expected_ips_by_key) if is_queried else None
    )
    records.report_mismatch(zone.name)
    assert events == [ZonesPossiblyChanged((zone.name,))] * is_read_again


@pytest.mark.parametrize("published_addresses", [("192.0.2.1",), ()])
def test_type_of_a_withdrawn_address_is_verified_unless_the_name_is_gone(
    published_addresses,
) -> None:
    lb_view = replace(WWW_LB, published=published_addresses, down_since={"2001:db8::1": 0.0})
    status = Watchable(make_status(lb_view, zones={VERIFIED_ZONE.name: VERIFIED_ZONE}))
    records = StatusPublishedRecords(status, lambda: True, [].append)
    expected_ips_by_key = {
        RRsetKey(lb_view.name, "A"): published_addresses,
        RRsetKey(lb_view.name, "AAAA"): (),
    }
    assert records.records(lb_view.name) == (
        VERIFIED_ZONE.name,
        expected_ips_by_key if published_addresses else {},
    )
    assert records.withdrawn_as_down() == {lb_view.name: {"2001:db8::1"}}


def test_removed_address_is_watched_but_not_reported_as_down() -> None:
    lb_view = replace(WWW_LB, recently_removed=("2001:db8::1",))
    status = Watchable(make_status(lb_view, zones={VERIFIED_ZONE.name: VERIFIED_ZONE}))
    records = StatusPublishedRecords(status, lambda: True, [].append)
    expected_ips_by_key = {
        RRsetKey(lb_view.name, "A"): lb_view.published,
        RRsetKey(lb_view.name, "AAAA"): (),
    }
    assert records.records(lb_view.name) == (VERIFIED_ZONE.name, expected_ips_by_key)
    assert (records.watched_names(), records.withdrawn_as_down()) == ([lb_view.name], {})
