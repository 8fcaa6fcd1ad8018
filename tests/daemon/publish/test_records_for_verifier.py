"""Which records the verifier queries periodically."""

from dataclasses import replace

import pytest

from dnslb.daemon.publish.records_for_verifier import StatusPublishedRecords
from dnslb.decide.events_and_actions import Event, ZonesPossiblyChanged
from dnslb.model.dns.records import OldTtl, RRsetKey
from dnslb.net.watchable import Watchable
from tests.daemon.sample_data import lease
from tests.doubles.operations import VERIFIED_ZONE, ep, make_lb_view, make_status

WWW_LB = make_lb_view("www.example.org", ep("tcp://192.0.2.1:80"))
WWW, OTHER = frozenset({WWW_LB.name}), frozenset({"other.example.org"})
WRITING_ZONE = replace(VERIFIED_ZONE, is_in_flight=True, unconfirmed_names=WWW)
PROPAGATING_ZONE = replace(VERIFIED_ZONE, is_confirmed=False, propagating_names=WWW)


def writer_status(lb_view, **fields):
    return replace(make_status(lb_view), **{"lease": lease(), "is_writer": True, **fields})


@pytest.mark.parametrize(
    ("zone", "is_queried", "is_read_again"),
    [
        (VERIFIED_ZONE, True, True),
        (WRITING_ZONE, False, True),
        (replace(WRITING_ZONE, unconfirmed_names=OTHER), True, True),
        (PROPAGATING_ZONE, False, True),
        (replace(PROPAGATING_ZONE, propagating_names=OTHER), True, True),
        (replace(PROPAGATING_ZONE, propagating_names=None), False, True),
        (replace(VERIFIED_ZONE, proxied_lbs=frozenset({"www.example.org"})), False, True),
        # Clients still get the records from before writes began to fail.
        (replace(VERIFIED_ZONE, error="refused"), True, False),
        (replace(WRITING_ZONE, error="refused"), True, False),
    ],
)
def test_records_are_verified_even_while_writes_fail(zone, is_queried, is_read_again) -> None:
    events: list[Event] = []
    status = Watchable(writer_status(WWW_LB, zones={zone.name: zone}))
    records = StatusPublishedRecords(status, events.append)
    expected_ips_by_key = {RRsetKey("www.example.org", "A"): ("192.0.2.1",)}
    assert records.records("www.example.org") == (
        (zone.name, expected_ips_by_key) if is_queried else None
    )
    records.report_mismatch(zone.name)
    assert events == [ZonesPossiblyChanged((zone.name,))] * is_read_again


@pytest.mark.parametrize(
    ("fields", "is_ours"),
    [
        ({"lease": None}, True),
        ({"zones": {VERIFIED_ZONE.name: WRITING_ZONE}}, True),
        ({"zones": {VERIFIED_ZONE.name: PROPAGATING_ZONE}}, True),
        ({"lease": None, "is_writer": False}, False),
    ],
)
def test_name_stays_ours_through_a_write_or_a_lapse_but_not_a_handover(fields, is_ours) -> None:
    lb_view = replace(WWW_LB, down_since={"192.0.2.2": 0.0})
    records = StatusPublishedRecords(Watchable(writer_status(lb_view, **fields)), [].append)
    assert records.records(lb_view.name) is None
    assert records.zone_of(lb_view.name) == (VERIFIED_ZONE.name if is_ours else None)
    assert records.withdrawn_as_down() == ({lb_view.name: {"192.0.2.2"}} if is_ours else {})


def test_new_writer_keeps_no_mismatch_from_before_it_has_read_the_zone() -> None:
    zone = replace(VERIFIED_ZONE, propagating_names=None)
    status = Watchable(writer_status(WWW_LB, zones={zone.name: zone}))
    assert StatusPublishedRecords(status, [].append).zone_of(WWW_LB.name) is None


def test_unknown_records_are_not_taken_for_none() -> None:
    status = Watchable(writer_status(replace(WWW_LB, published=None)))
    assert StatusPublishedRecords(status, [].append).records(WWW_LB.name) is None


@pytest.mark.parametrize("published_addresses", [("192.0.2.1",), ()])
def test_type_of_a_withdrawn_address_is_verified_unless_the_name_is_gone(
    published_addresses,
) -> None:
    lb_view = replace(WWW_LB, published=published_addresses, down_since={"2001:db8::1": 0.0})
    status = Watchable(writer_status(lb_view, zones={VERIFIED_ZONE.name: VERIFIED_ZONE}))
    records = StatusPublishedRecords(status, [].append)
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
    status = Watchable(writer_status(lb_view, zones={VERIFIED_ZONE.name: VERIFIED_ZONE}))
    records = StatusPublishedRecords(status, [].append)
    expected_ips_by_key = {
        RRsetKey(lb_view.name, "A"): lb_view.published,
        RRsetKey(lb_view.name, "AAAA"): (),
    }
    assert records.records(lb_view.name) == (VERIFIED_ZONE.name, expected_ips_by_key)
    assert (records.watched_names(), records.withdrawn_as_down()) == ([lb_view.name], {})


@pytest.mark.parametrize("exception", ["", "proxied", "follower", "other provider", "old TTL"])
def test_withdrawals_are_the_failed_and_drained_addresses_out_of_dns(exception: str) -> None:
    key = RRsetKey(WWW_LB.name, "A")
    zone = replace(VERIFIED_ZONE, proxied_lbs=WWW if exception == "proxied" else OTHER)
    status = writer_status(
        replace(WWW_LB, down_since={"192.0.2.2": 0.0}),
        zones={zone.name: zone},
        is_writer=exception != "follower",
        withdrawn_by_rrset={key: (("192.0.2.1", 60.0), ("192.0.2.3", 120.0))},
        old_ttls={key: OldTtl(until_wall=float("inf"))} if exception == "old TTL" else {},
    )
    provider = "other" if exception == "other provider" else ""
    withdrawals = StatusPublishedRecords(Watchable(status), [].append, provider).withdrawals()
    expected = [] if exception else ["192.0.2.2", "192.0.2.3"]
    assert [withdrawal.address for withdrawal in withdrawals] == expected


@pytest.mark.parametrize(("written_names", "is_queried"), [(WWW, False), (OTHER, True)])
def test_name_is_not_compared_with_a_status_from_before_its_write(written_names, is_queried):
    status = Watchable(writer_status(WWW_LB, zones={VERIFIED_ZONE.name: VERIFIED_ZONE}))
    records = StatusPublishedRecords(status, [].append, "", written_names.__contains__)
    assert (records.records(WWW_LB.name) is not None) == is_queried
