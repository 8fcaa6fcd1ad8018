"""Which records the verifier queries periodically."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.daemon.publish.records_for_verifier import StatusPublishedRecords
from dnslb.decide.events_and_actions import Event, ZonesPossiblyChanged
from dnslb.model.dns.records import RRsetKey
from dnslb.net.watchable import Watchable
from tests.doubles.operations import VERIFIED_ZONE, ep, lb, make_status

WWW = lb("www.example.org", ep("tcp://192.0.2.1:80"))


@pytest.mark.parametrize(
    ("zone", "is_asked", "is_read_again"),
    [
        (VERIFIED_ZONE, True, True),
        (replace(VERIFIED_ZONE, in_flight=True), False, True),
        (replace(VERIFIED_ZONE, is_answered=False), False, True),
        (replace(VERIFIED_ZONE, proxied_lbs=frozenset({"www.example.org"})), False, True),
        # Clients still get the records from before writes began to fail.
        (replace(VERIFIED_ZONE, error="refused"), True, False),
        (replace(VERIFIED_ZONE, error="refused", in_flight=True), True, False),
    ],
)
def test_records_are_verified_even_while_writes_fail(zone, is_asked, is_read_again) -> None:
    events: list[Event] = []
    status = Watchable(make_status(WWW, zones={zone.name: zone}))
    records = StatusPublishedRecords(status, lambda: True, events.append)
    found = {RRsetKey("www.example.org", "A"): ("192.0.2.1",)}
    assert records.records("www.example.org") == ((zone.name, found) if is_asked else None)
    records.report_mismatch(zone.name)
    assert events == [ZonesPossiblyChanged((zone.name,))] * is_read_again


@pytest.mark.parametrize("published", [("192.0.2.1",), ()])
def test_type_of_a_withdrawn_address_is_verified_unless_the_name_is_gone(published) -> None:
    view = replace(WWW, published=published, down_since={"2001:db8::1": 0.0})
    status = Watchable(make_status(view, zones={VERIFIED_ZONE.name: VERIFIED_ZONE}))
    records = StatusPublishedRecords(status, lambda: True, [].append)
    both = {RRsetKey(view.name, "A"): published, RRsetKey(view.name, "AAAA"): ()}
    assert records.records(view.name) == (VERIFIED_ZONE.name, both if published else {})
    assert records.withdrawn_as_down() == {view.name: {"2001:db8::1"}}


def test_removed_address_is_watched_but_not_reported_as_down() -> None:
    view = replace(WWW, recently_removed=("2001:db8::1",))
    status = Watchable(make_status(view, zones={VERIFIED_ZONE.name: VERIFIED_ZONE}))
    records = StatusPublishedRecords(status, lambda: True, [].append)
    both = {RRsetKey(view.name, "A"): view.published, RRsetKey(view.name, "AAAA"): ()}
    assert records.records(view.name) == (VERIFIED_ZONE.name, both)
    assert (records.watched_names(), records.withdrawn_as_down()) == ([view.name], {})
