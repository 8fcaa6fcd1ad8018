"""What the real octoDNS classes do to failover at Cloudflare, Route 53, Hetzner and deSEC."""

from typing import Any

import pytest

from dnslb.errors import (
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import Plan, RRsetChange, RRsetKey
from dnslb.model.election.lease import FencingToken
from dnslb.providers.octodns.adapters.selection import with_default_settings
from dnslb.providers.octodns.class_loader import load_provider_class
from tests.conformance.provider import API, NEW_NAME, TOKEN, WWW, ZONE, address_rrset, apply_plan
from tests.doubles.hosted import cloudflare, hetzner, route53
from tests.doubles.hosted.api import FakeHostedApi, Fault, Reply
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.hosted.desec import Desec
from tests.doubles.hosted.hetzner import Hetzner
from tests.doubles.hosted.route53 import Route53
from tests.providers.octodns.hosted_harness import (
    MARKER_NAME,
    PROVIDER_CLASS_BY_API,
    Host,
    HostedHarness,
    service_host,
)

__all__ = ["service_host"]
IP_1, IP_2, IP_3, IPV6 = "192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::2"
NEXT_TERM_TOKEN = TOKEN._replace(term=2)
for_each_service = pytest.mark.parametrize(
    "double",
    [
        Cloudflare,
        pytest.param(Desec, marks=pytest.mark.slow),
        pytest.param(Hetzner, marks=pytest.mark.slow),
        Route53,
    ],
)


def remove_records(api: FakeHostedApi, *names: str) -> None:
    """Remove the records at ``names``, or all."""
    for name, rtype in api.rrsets():
        if name in names or not names:
            api.put_rrset(name, rtype, 0, ())


# -------------------------------------------------------------------------------- all services


@pytest.mark.slow
@for_each_service
async def test_zone_without_records_works(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    remove_records(harness.api)
    assert (await harness.read()).rrsets == {}
    await harness.fence.take(ZONE, TOKEN)
    assert list(harness.api.rrsets()) == [(MARKER_NAME, "TXT")]
    await harness.fence.reset(ZONE)
    assert await harness.fence.read(ZONE) is None


@pytest.mark.slow
@for_each_service
async def test_read_only_credentials_are_refused_at_the_marker(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double(is_read_only=True))
    assert (await harness.read()).blockers == {}
    assert harness.api.writes == []
    with pytest.raises(ProviderRefusal, match="returned HTTP 403"):
        await harness.fence.take(ZONE, NEXT_TERM_TOKEN)


@pytest.mark.slow
@for_each_service
async def test_name_is_never_empty_while_it_moves_to_ipv6(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    await harness.publish(API, IPV6)
    assert [key for key in harness.api.rrsets() if key[0] == API] == [(API, "AAAA")]
    assert all((API, "A") in zone or (API, "AAAA") in zone for zone in harness.api.history)


@pytest.mark.slow
@for_each_service
async def test_one_bad_gateway_delays_a_failover_by_a_second_at_most(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    harness.api.faults.append(Fault("GET", "", Reply(502, "bad gateway")))
    await harness.publish(WWW, IP_2)
    assert harness.api.rrsets()[WWW, "A"] == (60, [IP_2])
    assert 0 < sum(harness.sleep_durations_s) <= 1


@pytest.mark.slow
@for_each_service
async def test_readiness_check_makes_no_api_call(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    await harness.fence.read(ZONE)  # The first read also looks up the zone's minimum TTL.
    harness.api.calls.clear()
    await harness.fence.read(ZONE)
    calls_per_listing = len(harness.api.calls)
    await harness.read()
    assert len(harness.api.calls) == 2 * calls_per_listing


@pytest.mark.slow
@for_each_service
async def test_apply_disabled_blocks_all_names(
    service_host: Host[Any], double: type[FakeHostedApi]
) -> None:
    harness = service_host(double())
    harness.restart(apply_disabled=True)
    assert "apply_disabled" in (await harness.read()).blockers[RRsetKey(NEW_NAME, "A")].cause
    with pytest.raises(ProviderRefusal, match="apply_disabled"):
        await harness.publish(WWW, IP_2)
    assert harness.api.writes == []


# ------------------------------------------------------------------------------ empty listings


@pytest.mark.slow
@pytest.mark.parametrize("uses_adapter", [True, False], ids=["with adapter", "general rule"])
@pytest.mark.parametrize("failure_count", [2, float("inf")])
async def test_failed_listing_does_not_overwrite_a_foreign_marker(
    service_host: Host[Hetzner],
    monkeypatch: pytest.MonkeyPatch,
    uses_adapter: bool,
    failure_count: float,
) -> None:
    if not uses_adapter:
        monkeypatch.setattr("dnslb.providers.octodns.adapters.selection._ADAPTERS", {})
    harness = service_host(Hetzner())
    harness.write_marker(FencingToken("others", 1, 1, "abc"))
    harness.api.faults.append(
        Fault("GET", "/rrsets", hetzner.error(500, "server_error"), failure_count)
    )
    with pytest.raises(ProviderTemporary, match="GET /zones/1/rrsets returned HTTP 500"):
        await harness.fence.take(ZONE, TOKEN)
    assert harness.api.writes == []


@pytest.mark.slow
async def test_empty_listing_is_confirmed_by_a_second_one(service_host: Host[Hetzner]) -> None:
    harness = service_host(Hetzner())
    harness.write_marker(FencingToken("others", 1, 1, "abc"))
    harness.api.faults.append(Fault("GET", "/rrsets", Reply(200, {"rrsets": []})))
    with pytest.raises(ProviderRefusal, match="belongs to the owner id 'others'"):
        await harness.fence.take(ZONE, TOKEN)


# ---------------------------------------------------------------------------------- Cloudflare


@pytest.fixture
def cloudflare_harness(service_host: Host[Cloudflare]) -> HostedHarness[Cloudflare]:
    """Cloudflare without records at WWW."""
    harness = service_host(Cloudflare())
    remove_records(harness.api, WWW)
    return harness


@pytest.mark.slow
async def test_cloudflare_records_keep_their_own_attributes(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, ttl=60, comment="first", settings={"ipv4_only": True})
    cloudflare_harness.api.add(WWW, IP_2, ttl=60, comment="second", tags=["site:b"])
    field_names = ("ttl", "comment", "tags", "settings")
    old_fields_by_content = cloudflare_harness.api.fields_at(WWW, *field_names)
    await cloudflare_harness.publish(WWW, IP_2)
    assert cloudflare_harness.api.fields_at(WWW, *field_names) == {
        IP_2: old_fields_by_content[IP_2]
    }
    assert [call.method for call in cloudflare_harness.api.writes] == ["DELETE"]
    cloudflare_harness.restart()
    await cloudflare_harness.publish(WWW, IP_1)
    assert cloudflare_harness.api.fields_at(WWW, *field_names) == {
        IP_1: old_fields_by_content[IP_1]
    }
    await cloudflare_harness.publish(WWW, IP_1, IP_2, IP_3)
    assert cloudflare_harness.api.fields_at(WWW, *field_names) == {
        **old_fields_by_content,
        IP_3: (60, None, [], {}),
    }


async def test_cloudflare_standby_inherits_the_attributes(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, ttl=60, comment="web")
    await cloudflare_harness.publish(WWW, IP_2)
    assert cloudflare_harness.api.fields_at(WWW, "comment") == {IP_2: ("web",)}


@pytest.mark.slow
@pytest.mark.parametrize("standby_ips", [(IP_2,), (IPV6,), (IP_2, IP_3, IPV6)])
async def test_proxied_name_stays_proxied_across_restarts(
    cloudflare_harness: HostedHarness[Cloudflare], standby_ips: tuple[str, ...]
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, proxied=True)
    for addresses in (standby_ips, (IP_1,)):
        cloudflare_harness.restart()
        await cloudflare_harness.publish(WWW, *addresses)
        assert cloudflare_harness.api.fields_at(WWW, "proxied") == dict.fromkeys(addresses, (True,))
        assert (await cloudflare_harness.read()).proxied == {WWW}


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["operator", "health"])
async def test_only_a_drain_needs_a_new_read_after_the_zone_was_paused(
    cloudflare_harness: HostedHarness[Cloudflare], cause
) -> None:
    harness = cloudflare_harness
    harness.api.add(WWW, IP_1, proxied=True)
    await harness.publish(WWW, IP_1, IP_2)
    reading = await harness.read()
    assert not reading.is_proxy_paused
    key = RRsetKey(WWW, "A")
    change = RRsetChange(key, reading.rrsets[key], address_rrset(WWW, IP_2), "test", cause)
    harness.api.zones[0]["paused"] = True
    if cause == "operator":
        with pytest.raises(ProviderConflict, match="was paused"):
            await apply_plan(harness.provider, Plan(ZONE, (change,), 1))
        assert (await harness.read()).is_proxy_paused
    await apply_plan(harness.provider, Plan(ZONE, (change,), 1))
    assert harness.api.fields_at(WWW, "proxied") == {IP_2: (True,)}


async def test_withdrawing_the_only_proxied_record_keeps_the_proxy(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, proxied=True)
    cloudflare_harness.api.add(WWW, IPV6, ttl=60)
    await cloudflare_harness.publish(WWW, IPV6)
    assert cloudflare_harness.api.fields_at(WWW, "proxied") == {IPV6: (True,)}
    assert [call.method for call in cloudflare_harness.api.writes] == ["PATCH", "DELETE"]


@pytest.mark.slow
async def test_proxied_name_that_others_deleted_is_restored_proxied(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, proxied=True)
    await cloudflare_harness.read()
    remove_records(cloudflare_harness.api, WWW)
    await cloudflare_harness.publish(WWW, IP_1)
    assert cloudflare_harness.api.fields_at(WWW, "proxied") == {IP_1: (True,)}


async def test_new_provider_creates_a_name_proxied_if_the_plan_requests_it(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    restore_change = RRsetChange(
        RRsetKey(WWW, "A"), None, address_rrset(WWW, IP_1, IP_2), "test", "drift", proxied=True
    )
    await apply_plan(cloudflare_harness.provider, Plan(ZONE, (restore_change,), TOKEN.term))
    assert cloudflare_harness.api.fields_at(WWW, "proxied") == {IP_1: (True,), IP_2: (True,)}
    assert [call.method for call in cloudflare_harness.api.writes] == ["POST", "POST"]


@pytest.mark.slow
async def test_last_proxied_record_is_removed_only_by_a_release(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, proxied=True)
    with pytest.raises(ProviderRefusal, match="and expose the origin server"):
        await cloudflare_harness.publish(WWW)
    key = RRsetKey(WWW, "A")
    release_change = RRsetChange(
        key, (await cloudflare_harness.read()).rrsets[key], None, "a test", "release", "released"
    )
    await apply_plan(cloudflare_harness.provider, Plan(ZONE, (release_change,), TOKEN.term))
    assert cloudflare_harness.api.fields_at(WWW) == {}


@pytest.mark.parametrize(("ttl", "stored_ttl"), [(300, 1), (60, 60), (30, 60)])
async def test_auto_ttl_stays_unless_another_is_wanted(
    cloudflare_harness: HostedHarness[Cloudflare], ttl: int, stored_ttl: int
) -> None:
    cloudflare_harness.api.add(WWW, IP_1)
    cloudflare_harness.api.add(WWW, IP_2)
    await cloudflare_harness.publish(WWW, IP_2, IP_3, ttl=ttl)
    assert cloudflare_harness.api.fields_at(WWW, "ttl") == {
        IP_2: (stored_ttl,),
        IP_3: (stored_ttl,),
    }


@pytest.mark.slow
async def test_page_rule_does_not_block_a_name(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, proxied=True)
    cloudflare_harness.restart(pagerules=True)
    with pytest.raises(ProviderRefusal, match="/pagerules returned HTTP 403"):
        await cloudflare_harness.read()
    rule_target = {"target": "url", "constraint": {"operator": "matches", "value": f"{WWW}/old*"}}
    rule_action = {"id": "forwarding_url", "value": {"url": f"https://{WWW}/", "status_code": 301}}
    cloudflare_harness.api.page_rules = [
        {"id": "p", "targets": [rule_target], "actions": [rule_action]}
    ]
    assert (await cloudflare_harness.read()).blockers == {}
    await cloudflare_harness.publish(WWW, IP_2)
    assert cloudflare_harness.api.fields_at(WWW, "proxied") == {IP_2: (True,)}


async def test_foreign_record_that_the_class_cannot_write_blocks_nothing(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(f"child.{ZONE}", f"1 13 2 {'ab' * 32}", type="DS")
    await cloudflare_harness.publish(API, IP_1)
    assert list(cloudflare_harness.api.fields_at(API)) == [IP_1]


@pytest.mark.slow
async def test_rate_limit_is_temporary_and_names_the_wait(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    rate_limit_reply = cloudflare.error(429, 971, "Please wait")._replace(
        headers={"Retry-After": "120"}
    )
    cloudflare_harness.api.faults.append(Fault("POST", "", rate_limit_reply, float("inf")))
    with pytest.raises(ProviderTemporary) as exc_info:
        await cloudflare_harness.publish(WWW, IP_1)
    assert exc_info.value.retry_after_s == 120


@pytest.mark.slow
async def test_rejection_is_a_refusal_only_if_nothing_was_written(
    cloudflare_harness: HostedHarness[Cloudflare],
) -> None:
    cloudflare_harness.api.add(WWW, IP_1, proxied=True)
    with pytest.raises(ProviderRefusal, match="not allowed for a proxied record"):
        await cloudflare_harness.publish(WWW, "10.0.0.1")
    with pytest.raises(OutcomeUnknown, match="not allowed for a proxied record"):
        await cloudflare_harness.publish(WWW, IP_1, IP_2, "192.168.0.1")


def test_defaults_apply_unless_the_user_or_a_subclass_sets_them() -> None:
    provider_class = load_provider_class(PROVIDER_CLASS_BY_API[Cloudflare])
    settings = with_default_settings(provider_class, {"min_ttl": 30})
    expected_settings = {
        "min_ttl": 30,
        "pagerules": False,
        "retry_period": 1,
        "records_per_page": 5000,
    }
    assert {key: settings[key] for key in expected_settings} == expected_settings
    assert with_default_settings(type("Plain", (provider_class,), {}), {})["min_ttl"] == 60
    assert (
        with_default_settings(
            type("Own", (provider_class,), {"__init__": lambda self, name: None}), {}
        )
        == {}
    )
    internal_class = load_provider_class("octodns_cloudflare.CloudflareInternalProvider")
    assert (
        internal_class(
            "test", **with_default_settings(internal_class, {"account_id": "a"})
        ).retry_period
        == 1
    )


async def test_class_without_an_adapted_method_is_refused(
    cloudflare_harness: HostedHarness[Cloudflare], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr("octodns_cloudflare.CloudflareProvider._change_keyer")
    error = "version of CloudflareProvider is not supported .* octodns-cloudflare==1.2.0"
    with pytest.raises(ProviderRefusal, match=error):
        await cloudflare_harness.read()


# ------------------------------------------------------------------------------------ Route 53


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "routing_fields", "cause"),
    [
        (WWW, {"SetIdentifier": "a", "MultiValueAnswer": "true"}, "multivalue answer routing"),
        (f"*.{ZONE}", {"SetIdentifier": "a", "Weight": "0"}, "weighted routing"),
        (WWW, {"SetIdentifier": "a", "Failover": "PRIMARY"}, "failover routing"),
        (WWW, {"TrafficPolicyInstanceId": "t"}, "a traffic policy"),
    ],
)
async def test_routing_policy_blocks_only_its_name(
    service_host: Host[Route53], name: str, routing_fields: dict[str, str], cause: str
) -> None:
    harness = service_host(Route53())
    remove_records(harness.api, name)
    harness.api.add(name, "A", 60, [IP_1], **routing_fields)
    harness.api.add(name, "A", 60, [IP_3], **routing_fields | {"SetIdentifier": "b"})
    reading = await harness.provider.read(ZONE, frozenset({name, API}))
    assert reading.rrsets[RRsetKey(name, "A")].values == (IP_1, IP_3)
    blockers_by_key = reading.blockers
    assert {key.name for key in blockers_by_key} == {name}
    assert f"uses {cause}" in blockers_by_key[RRsetKey(name, "A")].cause
    await harness.publish(API, IP_2)
    assert harness.api.rrsets()[API, "A"] == (60, [IP_2])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("error_code", "error"),
    [("Throttling", ProviderTemporary), ("InvalidChangeBatch", ProviderRefusal)],
)
async def test_route53_throttling_is_not_a_refusal(
    service_host: Host[Route53], error_code: str, error: type[Exception]
) -> None:
    harness = service_host(Route53())
    harness.api.faults.append(Fault("POST", "", route53.error(400, error_code, "no"), float("inf")))
    with pytest.raises(error, match=error_code):
        await harness.publish(WWW, IP_2)


# --------------------------------------------------------------------------- Hetzner and deSEC


@pytest.mark.slow
async def test_hetzner_records_keep_their_comments(service_host: Host[Hetzner]) -> None:
    harness = service_host(Hetzner())
    records = [{"value": IP_1, "comment": "first"}, {"value": IP_2, "comment": "second"}]
    harness.api.rrsets_by_key["www", "A"]["records"] = records
    await harness.publish(WWW, IP_2, ttl=30)
    assert harness.api.rrsets_by_key["www", "A"]["records"] == records[1:]
    harness.restart()
    await harness.publish(WWW, IP_1, IP_2)
    assert harness.api.rrsets_by_key["www", "A"]["records"] == records


@pytest.mark.slow
async def test_hetzner_protection_and_secondary_zone_show_on_reading(
    service_host: Host[Hetzner],
) -> None:
    harness = service_host(Hetzner())
    harness.api.rrsets_by_key["www", "A"]["protection"] = {"change": True}
    blockers_by_key = (await harness.read()).blockers
    assert {key.name for key in blockers_by_key} == {WWW}
    assert "is protected" in blockers_by_key[RRsetKey(WWW, "A")].cause
    harness.api.mode = "secondary"
    with pytest.raises(ProviderRefusal, match="is a secondary zone"):
        await harness.read()


@pytest.mark.slow
async def test_desec_minimum_ttl_applies_to_marker_and_addresses(service_host: Host[Desec]) -> None:
    harness = service_host(Desec(minimum_ttl=3600))
    await harness.publish(WWW, IP_2)
    await harness.fence.take(ZONE, NEXT_TERM_TOKEN)
    assert harness.api.rrsets()[WWW, "A"] == (3600, [IP_2])
    assert harness.api.rrsets()[MARKER_NAME, "TXT"][0] == 3600


@pytest.mark.slow
async def test_route53_private_zone_of_the_same_name_needs_the_setting(
    service_host: Host[Route53],
) -> None:
    harness = service_host(Route53(has_private_twin=True))
    with pytest.raises(ProviderError, match="Multiple zones named"):
        await harness.publish(WWW, IP_2)
    assert harness.api.writes == []
    harness.restart(private=False)
    await harness.publish(WWW, IP_2)
    assert harness.api.rrsets()[WWW, "A"] == (60, [IP_2])
