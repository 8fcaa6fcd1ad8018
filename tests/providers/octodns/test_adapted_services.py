"""What the octoDNS classes of the extra ``tests-hosted`` need beyond the conformance suites."""

import sys
from typing import Any

import pytest

from dnslb.errors import OutcomeUnknown, ProviderError, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import RRsetKey
from dnslb.providers.octodns.provider import OctodnsProvider
from dnslb.providers.octodns.write_behaviour import reviewed_version
from tests.conformance.provider import API, NEW_NAME, TOKEN, WWW, ZONE
from tests.conformance.real_zones import IP_1, IP_2, IP_3, WWW_KEY, publish, served
from tests.decide.controller_sim import make_balancer
from tests.doubles.hosted.api import Call, FakeHostedApi, Fault, Reply
from tests.doubles.hosted.azure import Azure
from tests.doubles.hosted.bunny import Bunny
from tests.doubles.hosted.digitalocean import DigitalOcean
from tests.doubles.hosted.dnsimple import Dnsimple
from tests.doubles.hosted.gandi import Gandi
from tests.doubles.hosted.gcore import Gcore
from tests.doubles.hosted.google import Google
from tests.doubles.hosted.ns1 import Ns1
from tests.doubles.hosted.ovh import Ovh
from tests.doubles.hosted.record_services import RecordService
from tests.doubles.hosted.scaleway import Scaleway
from tests.providers.octodns.extra_classes import EXTRA_CLASS_BY_API, import_extra_class
from tests.providers.octodns.hosted_harness import MARKER_NAME, Host, HostedHarness, service_host

__all__ = ["service_host"]
pytestmark = pytest.mark.slow
MARKER_KEY = (MARKER_NAME, "TXT")
IN_PLACE_SERVICES = (Bunny, DigitalOcean, Dnsimple, Gandi)
CALLS_PER_FAILOVER = {
    Azure: 7,  # Each read begins with two calls to log in.
    Bunny: 5,
    DigitalOcean: 3,
    Dnsimple: 3,
    Gandi: 3,
    Gcore: 3,
    Google: 7,  # Each read logs in and finds the zone.
    Ns1: 3,
    Scaleway: 3,
}


def for_each(*doubles: type[FakeHostedApi]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize("double", doubles, ids=lambda api_class: api_class.__name__)


def pretend_version(double: type[FakeHostedApi], monkeypatch: pytest.MonkeyPatch) -> None:
    package = sys.modules[import_extra_class(double).__module__]
    monkeypatch.setattr(package, "__version__", "99.0", raising=False)


# -------------------------------------------------------------------------------- all services


@for_each(*CALLS_PER_FAILOVER)
async def test_failover_reads_the_zone_twice_and_writes_once(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    await publish(harness, WWW, IP_1, IP_2, IP_3)
    harness.api.calls.clear()
    await harness.read()
    read_count = len(harness.api.calls)
    await publish(harness, WWW, IP_1, IP_2)
    # `publish` begins with a read of its own.
    assert len(harness.api.calls) - 2 * read_count == CALLS_PER_FAILOVER[double]


@for_each(*CALLS_PER_FAILOVER)
async def test_name_is_never_empty_while_it_moves_to_ipv6(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    await harness.publish(API, "2001:db8::2", ttl=300)
    assert [key for key in harness.api.rrsets() if key[0] == API] == [(API, "AAAA")]
    assert all((API, "A") in zone or (API, "AAAA") in zone for zone in harness.api.history)


@for_each(*CALLS_PER_FAILOVER)
async def test_first_claim_of_a_zone_updates_the_marker_once(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    harness.api.put_rrset(*MARKER_KEY, 0, ())
    assert await harness.fence.take(ZONE, TOKEN) == ()
    ttls = [zone[MARKER_KEY][0] for zone in harness.api.history if MARKER_KEY in zone]
    assert list(dict.fromkeys(ttls)) == [600, 300]
    assert await harness.fence.read(ZONE) == TOKEN


@for_each(*CALLS_PER_FAILOVER)
async def test_rejected_record_is_a_refusal(
    service_host: Host[Any], double: type[FakeHostedApi], monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = service_host(double())
    monkeypatch.setattr(double, "ttl_min", 900)
    with pytest.raises(ProviderRefusal, match=r"returned HTTP 4(00|22)"):
        await publish(harness, WWW, IP_3, ttl=600)
    assert served(harness.api, WWW) == [IP_1, IP_2]


@for_each(*EXTRA_CLASS_BY_API)
def test_installed_version_is_the_reviewed_one(double: type[FakeHostedApi]) -> None:
    package = sys.modules[import_extra_class(double).__module__]
    assert reviewed_version(EXTRA_CLASS_BY_API[double].name) == package.__VERSION__


@for_each(DigitalOcean, Dnsimple, Gandi, Gcore, Scaleway)
async def test_record_that_moves_to_an_earlier_page_is_not_taken_for_absent(
    service_host: Host[Any], double: type[RecordService], monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = service_host(double(page_size_max=2))
    route = harness.api.route

    def route_then_delete(call: Call) -> Reply:
        reply: Reply = route(call)
        harness.api.put_rrset(WWW, "A", 0, ())
        return reply

    monkeypatch.setattr(harness.api, "route", route_then_delete)
    with pytest.raises(ProviderTemporary, match="changed while it was read"):
        await harness.read()


# ------------------------------------------------------------------------- unreviewed versions


@for_each(*IN_PLACE_SERVICES)
async def test_unreviewed_version_needs_the_gap_to_be_accepted(
    service_host: Host[Any], double: type[FakeHostedApi], monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = service_host(double())
    pretend_version(double, monkeypatch)
    with pytest.raises(ProviderRefusal, match=r"Installing octodns-\w+==[\d.]+ avoids this"):
        await harness.read()
    harness.restart(accepted_behaviour="gap")
    await publish(harness, WWW, IP_2)
    assert served(harness.api, WWW) == [IP_2]
    assert not all(WWW_KEY in zone for zone in harness.api.history)


@for_each(*IN_PLACE_SERVICES)
async def test_reviewed_version_leaves_no_gap_even_if_one_is_accepted(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    harness.restart(accepted_behaviour="gap")
    await publish(harness, WWW, IP_3)
    assert served(harness.api, WWW) == [IP_3]
    assert all(WWW_KEY in zone for zone in harness.api.history)


async def test_unreviewed_version_still_tolerates_a_record_that_it_cannot_parse(
    service_host: Host[Azure], monkeypatch: pytest.MonkeyPatch
) -> None:
    harness = service_host(Azure())
    pretend_version(Azure, monkeypatch)
    harness.api.add_routed(NEW_NAME)
    reading = await harness.read()
    assert {key.name for key in reading.blockers} == {NEW_NAME}
    assert reading.rrsets[RRsetKey(NEW_NAME, "A")].values == ("(unreadable)",)


# ------------------------------------------------------------------------- classes with a gap


@pytest.fixture
def ovh_harness(service_host: Host[Ovh]) -> HostedHarness[Ovh]:
    harness = service_host(Ovh())
    harness.restart(accepted_behaviour="gap")
    return harness


@pytest.mark.parametrize(("status", "error"), [(400, ProviderRefusal), (500, OutcomeUnknown)])
async def test_records_are_restored_if_their_replacement_fails(
    ovh_harness: HostedHarness[Ovh], status: int, error: type[ProviderError]
) -> None:
    old_zone = ovh_harness.api.rrsets()
    ovh_harness.api.faults.append(Fault("POST", "/record", Reply(status, {"message": "no"})))
    with pytest.raises(error, match="dnslb restored the records"):
        await publish(ovh_harness, WWW, IP_3)
    assert ovh_harness.api.rrsets() == old_zone


@pytest.mark.parametrize("method", ["DELETE", "POST"])
async def test_address_that_was_to_stay_is_restored_beside_those_that_are_left(
    ovh_harness: HostedHarness[Ovh], method: str
) -> None:
    await publish(ovh_harness, WWW, IP_1, IP_2, IP_3)
    ovh_harness.api.history.clear()
    ovh_harness.api.faults.append(Fault(method, "", Ovh.refusal, skip_count=1))
    with pytest.raises(OutcomeUnknown if method == "POST" else ProviderRefusal, match="restored"):
        await publish(ovh_harness, WWW, IP_1, IP_2)
    if method == "DELETE":
        assert served(ovh_harness.api, WWW) == [IP_1, IP_2, IP_3]
        assert all(WWW_KEY in zone for zone in ovh_harness.api.history)
    else:
        assert served(ovh_harness.api, WWW) == [IP_1, IP_2]


async def test_failed_restoration_is_reported(ovh_harness: HostedHarness[Ovh]) -> None:
    ovh_harness.api.faults.append(Fault("POST", "/record", Ovh.refusal, float("inf")))
    with pytest.raises(OutcomeUnknown, match="may have deleted the old records"):
        await publish(ovh_harness, WWW, IP_3)


async def test_nothing_is_restored_after_another_leader_took_the_marker(
    ovh_harness: HostedHarness[Ovh], monkeypatch: pytest.MonkeyPatch
) -> None:
    route = ovh_harness.api.route

    def refuse_and_take_over(call: Call) -> Reply:
        if call.method != "POST":
            return route(call)
        ovh_harness.write_marker(TOKEN._replace(term=2))
        return Ovh.refusal

    monkeypatch.setattr(ovh_harness.api, "route", refuse_and_take_over)
    with pytest.raises(OutcomeUnknown):
        await publish(ovh_harness, WWW, IP_3)
    assert [call.method for call in ovh_harness.api.writes].count("POST") == 1


# ---------------------------------------------------------------------------- single services


async def test_token_that_cannot_update_fails_every_claim_of_the_zone(
    service_host: Host[DigitalOcean],
) -> None:
    harness = service_host(DigitalOcean(may_update=False))
    harness.api.put_rrset(*MARKER_KEY, 0, ())
    for _ in range(2):
        with pytest.raises(ProviderRefusal, match=r"PATCH .* returned HTTP 403"):
            await harness.fence.take(ZONE, TOKEN)


async def test_token_that_cannot_update_keeps_working_if_the_gap_is_accepted(
    service_host: Host[DigitalOcean],
) -> None:
    harness = service_host(DigitalOcean(may_update=False))
    harness.restart(accepted_behaviour="gap")
    await publish(harness, WWW, IP_3)
    assert served(harness.api, WWW) == [IP_3]


async def test_foreign_record_that_the_class_cannot_parse_blocks_nothing(
    service_host: Host[Dnsimple],
) -> None:
    harness = service_host(Dnsimple())
    harness.api.put_rrset(WWW, "CAA", 300, ['0 issue "ca.example.net; account=1"'])
    harness.api.put_rrset(ZONE, "SRV", 300, ["not a number"])
    assert (await harness.read()).blockers == {}
    await publish(harness, WWW, IP_2)
    assert served(harness.api, WWW) == [IP_2]


async def test_foreign_record_that_octodns_considers_invalid_blocks_nothing(
    service_host: Host[Google],
) -> None:
    harness = service_host(Google())
    harness.api.put_rrset(f"srv.{ZONE}", "SRV", 300, [f"1 1 443 {WWW}."])
    await publish(harness, WWW, IP_2)
    assert served(harness.api, WWW) == [IP_2]


@pytest.mark.parametrize(("double", "rtype"), [(Bunny, "PULLZONE"), (Dnsimple, "URL")])
async def test_vendor_type_that_answers_address_queries_blocks_its_name(
    service_host: Host[Any], double: type[FakeHostedApi], rtype: str
) -> None:
    harness = service_host(double())
    harness.api.put_rrset(NEW_NAME, rtype, 300, ["elsewhere"])
    with pytest.raises(ProviderRefusal, match="is served by a"):
        await publish(harness, NEW_NAME, IP_1)
    assert harness.api.writes == []


@pytest.mark.parametrize("returning", [(IP_1, IP_2), (IP_1,)], ids=["added", "replacing"])
async def test_bunny_weight_survives_a_withdrawal_and_a_restart(
    service_host: Host[Bunny], returning: tuple[str, ...]
) -> None:
    harness = service_host(Bunny())
    weights = {IP_1: 30, IP_2: 70}
    for record in harness.api.records:
        record.weight = weights.get(record.value, 0)
    await harness.publish(WWW, IP_2)
    harness.restart()
    await harness.publish(WWW, *returning)
    records = [r for r in harness.api.records if (r.name, r.type) == ("www", "A")]
    assert {r.value: r.weight for r in records} == {ip: weights[ip] for ip in returning}


async def test_disabled_vendor_record_does_not_block_its_name(service_host: Host[Bunny]) -> None:
    harness = service_host(Bunny())
    harness.api.add_record("www", "PULLZONE", "elsewhere", 300).is_disabled = True
    reading = await harness.read()
    assert reading.rrsets[WWW_KEY].values == (IP_1, IP_2)
    assert reading.blockers == {}


@pytest.mark.parametrize("plan_ttl_min", [1, 30])
async def test_paid_gcore_plan_keeps_its_lower_minimum_ttl(
    service_host: Host[Gcore], monkeypatch: pytest.MonkeyPatch, plan_ttl_min: int
) -> None:
    monkeypatch.setattr(Gcore, "ttl_min", 120)
    harness = service_host(Gcore())
    monkeypatch.setattr(Gcore, "ttl_min", plan_ttl_min)
    await publish(harness, WWW, IP_2, ttl=1)
    assert harness.api.rrsets()[WWW_KEY] == (plan_ttl_min, [IP_2])
    assert (await harness.read()).ttl_min == plan_ttl_min


async def test_other_refusal_at_gcore_does_not_raise_the_ttl(service_host: Host[Gcore]) -> None:
    harness = service_host(Gcore())
    harness.api.faults.append(Fault("PUT", "", Gcore.refusal))
    with pytest.raises(ProviderRefusal):
        await publish(harness, WWW, IP_2, ttl=60)
    assert len(harness.api.writes) == 1


async def test_zone_too_large_for_the_rate_limit_is_not_ready(service_host: Host[Azure]) -> None:
    harness = service_host(Azure(page_size_max=1))
    for number in range(30):
        harness.api.put_rrset(f"host{number}.{ZONE}", "A", 300, ["198.51.100.1"])
    assert "the service allows 60 in 60 s" in (await harness.read()).blockers[WWW_KEY].cause


# ----------------------------------------------------------------- Google's zones of one name


def restart_with_www(harness: HostedHarness[Google], **settings: object) -> None:
    harness.restart(**settings)
    assert isinstance(harness.provider, OctodnsProvider)
    harness.provider.configure([make_balancer(WWW, IP_1, IP_2)])


@pytest.fixture
def twin_harness(service_host: Host[Google]) -> HostedHarness[Google]:
    """A project with a public and a private zone, neither of which has a marker."""
    harness = service_host(Google())
    harness.api.add_private_twin()
    harness.api.put_rrset(*MARKER_KEY, 0, ())
    restart_with_www(harness)
    return harness


def private_zone(harness: HostedHarness[Google]) -> Google:
    assert harness.api.private_twin is not None
    return harness.api.private_twin


@pytest.mark.parametrize("private_ips", [(), ("10.0.0.1",)], ids=["by name", "by address"])
async def test_zone_with_the_managed_records_is_chosen(
    twin_harness: HostedHarness[Google], private_ips: tuple[str, ...]
) -> None:
    private_zone(twin_harness).put_rrset(WWW, "A", 300, private_ips)
    private_rrsets = private_zone(twin_harness).rrsets()
    await twin_harness.fence.take(ZONE, TOKEN)
    await publish(twin_harness, WWW, IP_2)
    assert served(twin_harness.api, WWW) == [IP_2]
    assert private_zone(twin_harness).rrsets() == private_rrsets


async def test_chosen_zone_is_kept_without_reading_its_twin_again(
    twin_harness: HostedHarness[Google],
) -> None:
    await twin_harness.read()
    twin_harness.api.put_rrset(WWW, "A", 0, ())
    private_zone(twin_harness).put_rrset(WWW, "A", 300, [IP_1])
    twin_harness.api.calls.clear()
    assert WWW_KEY not in (await twin_harness.read()).rrsets
    assert not [call for call in twin_harness.api.calls if "private" in call.path]


async def test_zones_that_nothing_tells_apart_need_the_setting(
    twin_harness: HostedHarness[Google],
) -> None:
    private_zone(twin_harness).put_rrset(WWW, "A", 300, [IP_1])
    with pytest.raises(ProviderRefusal, match=r"\(private, public\).*set private = false"):
        await twin_harness.fence.take(ZONE, TOKEN)
    restart_with_www(twin_harness, private=False)
    assert (await twin_harness.read()).rrsets[WWW_KEY].values == (IP_1, IP_2)


async def test_private_zone_with_our_marker_is_kept_with_an_alert(
    twin_harness: HostedHarness[Google],
) -> None:
    restart_with_www(twin_harness, private=True)
    await twin_harness.fence.take(ZONE, TOKEN)
    assert (await twin_harness.read()).blockers == {}
    restart_with_www(twin_harness)
    assert "set private = false in [octodns]" in (await twin_harness.read()).blockers[WWW_KEY].fix
    await publish(twin_harness, WWW, IP_3)
    assert served(private_zone(twin_harness), WWW) == [IP_3]
    assert served(twin_harness.api, WWW) == [IP_1, IP_2]


@pytest.mark.parametrize("is_private", [False, True])
async def test_google_reports_whether_the_chosen_zone_is_private(
    twin_harness: HostedHarness[Google], is_private: bool
) -> None:
    if is_private:
        twin_harness.api.put_rrset(WWW, "A", 0, ())
        private_zone(twin_harness).put_rrset(WWW, "A", 300, [IP_1])
    await twin_harness.read()
    assert isinstance(twin_harness.provider, OctodnsProvider)
    assert await twin_harness.provider.is_private(ZONE) == is_private


async def test_pending_google_change_counts_as_written(service_host: Host[Any]) -> None:
    harness = service_host(Google(change_status="pending"))
    await publish(harness, WWW, IP_2)
    await publish(harness, WWW, IP_3)
    assert served(harness.api, WWW) == [IP_3]
    assert not any("/changes/" in call.path for call in harness.api.calls)
