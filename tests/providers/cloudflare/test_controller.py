"""The controller with the Cloudflare provider: what survives a restart, and what is reported."""

from typing import Any

import pytest

from dnslb.decide.events_and_actions import WriteEnded, ZonesPossiblyChanged
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.errors import ProviderConflict
from dnslb.model.dns.records import Failure, WriteOutcome
from tests.conformance.convergence import IP_B, IP_C, A, ControllerWithProvider
from tests.conformance.provider import WWW, ZONE
from tests.decide.controller_sim import make_balancer, make_endpoint
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.providers.cloudflare.harness import CloudflareHarness, provider_harness

__all__ = ["provider_harness"]
IPV6, FOREIGN_IP = "2001:db8::2", "203.0.113.9"
PRESERVED_FIELDS = ("ttl", "proxied", "comment", "tags", "settings")


@pytest.fixture
def cloudflare_api(provider_harness: CloudflareHarness) -> Cloudflare:
    """The double, without records at WWW."""
    for rtype in ("A", "AAAA"):
        provider_harness.api.put_rrset(WWW, rtype, 0, ())
    return provider_harness.api


async def start_controller(
    provider_harness: CloudflareHarness, *addresses: str, **policy: Any
) -> ControllerWithProvider:
    harness = await ControllerWithProvider(
        provider_harness.provider, make_balancer(WWW, *addresses, **policy)
    ).start()
    await harness.vote(IPV6, "up")
    return harness


async def restart_controller(
    provider_harness: CloudflareHarness, harness: ControllerWithProvider
) -> ControllerWithProvider:
    """Start a new controller and provider on the stored state, with all endpoints up."""
    state = from_bytes(to_bytes(SavedState(harness.sim.state)), "state.json").state
    provider_harness.restart()
    new_harness = await ControllerWithProvider(
        provider_harness.provider, *harness.sim.settings.loadbalancers, state=state
    ).start()
    await new_harness.vote(IPV6, "up")
    await new_harness.wait(10)
    return new_harness


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_proxied", "failed_addresses"),
    [(True, (A, IPV6)), (False, (A, IPV6)), (False, (A, IP_B, IPV6))],
)
async def test_attributes_survive_a_withdrawal_and_a_restart(
    provider_harness: CloudflareHarness,
    cloudflare_api: Cloudflare,
    is_proxied: bool,
    failed_addresses: tuple[str, ...],
) -> None:
    cloudflare_api.add(f"shop.{ZONE}", IP_C, proxied=True)
    cloudflare_api.add(WWW, A, proxied=is_proxied, comment="first", settings={"ipv4_only": True})
    cloudflare_api.add(WWW, IP_B, proxied=is_proxied, tags=["site:b"])
    cloudflare_api.add(WWW, IPV6, proxied=is_proxied, comment="six")
    policy_options = {} if is_proxied else {"when_all_down": "none"}
    harness = await start_controller(provider_harness, A, IP_B, IPV6, ttl=300, **policy_options)
    cloudflare_api.edit(WWW, A, comment="edited since the last read")
    old_fields_by_content = cloudflare_api.fields_at(WWW, *PRESERVED_FIELDS)
    for address in failed_addresses:
        await harness.vote(address, "down")
    await harness.wait(round(LAST_IPV6_WAIT_S))
    assert cloudflare_api.fields_at(WWW).keys() == old_fields_by_content.keys() - failed_addresses
    await restart_controller(provider_harness, harness)
    assert cloudflare_api.fields_at(WWW, *PRESERVED_FIELDS) == old_fields_by_content


@pytest.mark.slow
async def test_standby_and_primary_each_get_their_own_attributes_back(
    provider_harness: CloudflareHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.add(WWW, A, comment="primary")
    harness = await start_controller(
        provider_harness, A, ttl=300, when_all_down="fallback", fallback=(IP_B,)
    )
    await harness.vote(A, "down")
    cloudflare_api.edit(WWW, IP_B, comment="standby", tags=["spare"], settings={"ipv6_only": True})
    await restart_controller(provider_harness, harness)
    assert cloudflare_api.fields_at(WWW, *PRESERVED_FIELDS) == {
        A: (1, False, "primary", [], {"ipv6_only": False})
    }


@pytest.mark.slow
@pytest.mark.parametrize("replacement_ips", [(), (FOREIGN_IP,)], ids=["deleted", "replaced"])
async def test_proxied_name_is_restored_proxied_after_an_external_edit(
    provider_harness: CloudflareHarness,
    cloudflare_api: Cloudflare,
    replacement_ips: tuple[str, ...],
) -> None:
    cloudflare_api.add(WWW, A, proxied=True)
    cloudflare_api.add(WWW, IP_B, proxied=True)
    harness = await start_controller(provider_harness, A, IP_B)
    cloudflare_api.put_rrset(WWW, "A", 60, replacement_ips)
    await restart_controller(provider_harness, harness)
    assert cloudflare_api.fields_at(WWW, "proxied") == {A: (True,), IP_B: (True,)}
    assert "origin" not in cloudflare_api.served_outcomes(WWW)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_record_proxied", "is_config_proxied", "expected_proxied"),
    [(None, True, True), (None, False, False), (False, True, False), (True, False, True)],
)
async def test_proxied_key_applies_only_to_a_name_without_records(
    provider_harness: CloudflareHarness,
    cloudflare_api: Cloudflare,
    is_record_proxied: bool | None,
    is_config_proxied: bool,
    expected_proxied: bool,
) -> None:
    cloudflare_api.add(f"shop.{ZONE}", IP_C, proxied=True)
    if is_record_proxied is not None:
        cloudflare_api.add(WWW, A, proxied=is_record_proxied)
    harness = await start_controller(provider_harness, A, IPV6, proxied=is_config_proxied)
    await harness.wait(5)
    assert cloudflare_api.fields_at(WWW, "proxied") == {
        A: (expected_proxied,),
        IPV6: (expected_proxied,),
    }
    await harness.assert_no_more_writes(write_count=len(harness.write_times))


@pytest.mark.slow
async def test_proxy_that_the_operator_turns_off_stays_off(
    provider_harness: CloudflareHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.add(WWW, A, proxied=True)
    harness = await start_controller(provider_harness, A)
    cloudflare_api.edit(WWW, A, proxied=False)
    await harness.feed_event(ZonesPossiblyChanged((ZONE,)))
    await harness.wait(5)
    cloudflare_api.put_rrset(WWW, "A", 0, ())
    await restart_controller(provider_harness, harness)
    assert cloudflare_api.fields_at(WWW, "ttl", "proxied") == {A: (60, False)}


@pytest.mark.slow
async def test_failover_does_not_undo_turning_the_proxy_off_since_the_last_read(
    provider_harness: CloudflareHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.add(WWW, A, proxied=True)
    harness = await start_controller(
        provider_harness, A, ttl=300, when_all_down="fallback", fallback=(IP_B,)
    )
    cloudflare_api.edit(WWW, A, proxied=False)
    await harness.vote(A, "down")
    assert cloudflare_api.fields_at(WWW, "proxied") == {IP_B: (False,)}


@pytest.mark.slow
async def test_proxied_name_ignores_the_configured_ttl_and_is_verified_through_the_api(
    provider_harness: CloudflareHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.add(WWW, A, proxied=True)
    cloudflare_api.add(WWW, IP_B, proxied=True)
    harness = await start_controller(provider_harness, A, IP_B, ttl=3600)
    assert cloudflare_api.writes == []
    await harness.vote(A, "down")
    await harness.assert_no_more_writes(write_count=1)
    status = harness.sim.status
    assert [(change.state, change.cached_until_wall) for change in status.changes] == [
        ("published", None)
    ]
    assert "long-ttl" not in {alert.kind for alert in status.attention}


async def test_proxy_turned_on_since_the_last_read_is_noticed_by_the_write(
    provider_harness: CloudflareHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.add(WWW, A)
    cloudflare_api.add(WWW, IP_B)
    harness = await start_controller(provider_harness, A, IP_B, ttl=300)
    cloudflare_api.edit(WWW, A, proxied=True)
    await harness.vote(A, "down")
    assert cloudflare_api.fields_at(WWW, "proxied") == {IP_B: (True,)}
    assert harness.sim.status.zones[ZONE].proxied_lbs == {WWW}
    assert [record.proxied for record in harness.sim.state.owned.values()] == [True]


@pytest.mark.slow
async def test_ttl_applies_to_a_proxied_name_in_a_paused_zone(
    provider_harness: CloudflareHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.zones[0]["paused"] = True
    cloudflare_api.add(WWW, A, proxied=True)
    cloudflare_api.add(WWW, IP_B, proxied=True)
    harness = await start_controller(provider_harness, A, IP_B, ttl=60)
    await harness.vote(A, "down")
    status = harness.sim.status
    assert status.zones[ZONE].proxied_lbs == frozenset()
    assert [(change.state, change.ttl_before) for change in status.changes] == [("applied", 300)]
    await harness.vote(A, "up")
    await harness.assert_no_more_writes(write_count=2)
    assert cloudflare_api.fields_at(WWW, "proxied") == {A: (True,), IP_B: (True,)}


@pytest.mark.slow
async def test_drain_notices_that_the_zone_was_paused_since_the_last_read(
    provider_harness: CloudflareHarness, cloudflare_api: Cloudflare
) -> None:
    cloudflare_api.add(WWW, A, proxied=True)
    cloudflare_api.add(WWW, IP_B, proxied=True)
    harness = await start_controller(provider_harness, A, IP_B)
    cloudflare_api.zones[0]["paused"] = True
    assert harness.sim.command("drain", A).ok
    plan = harness.sim.queued_plans[0]
    with pytest.raises(ProviderConflict, match="was paused"):
        await harness.run_pending_io()
    await harness.feed_event(WriteEnded(WriteOutcome(plan, Failure("conflict", "was paused"))))
    await harness.wait(2)
    assert list(cloudflare_api.fields_at(WWW)) == [IP_B]
    assert harness.sim.status.zones[ZONE].proxied_lbs == frozenset()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("is_record_proxied", "is_config_proxied", "is_managed"),
    [(True, None, True), (None, True, True), (None, False, False), (False, True, False)],
)
async def test_cname_at_the_apex_fails_over_only_if_it_is_proxied(
    provider_harness: CloudflareHarness,
    cloudflare_api: Cloudflare,
    is_record_proxied: bool | None,
    is_config_proxied: bool | None,
    is_managed: bool,
) -> None:
    cloudflare_api.put_rrset(ZONE, "A", 0, ())
    cloudflare_api.add(ZONE, "mail.example.net", type="MX")
    if is_record_proxied is not None:
        cloudflare_api.add(ZONE, "one.example", type="CNAME", proxied=is_record_proxied)
    old_fields_by_content = cloudflare_api.fields_at(ZONE, "proxied")
    endpoints = (
        make_endpoint(f"tcp://{A}:80", "one.example."),
        make_endpoint(f"tcp://{IP_B}:80", "two.example."),
    )
    lb = make_balancer(ZONE, *endpoints, record="CNAME", proxied=is_config_proxied)
    harness = await ControllerWithProvider(provider_harness.provider, lb).start()
    await harness.vote(A, "down")
    failover_fields_by_content = {"mail.example.net": (False,), "two.example": (True,)}
    assert cloudflare_api.fields_at(ZONE, "proxied") == (
        failover_fields_by_content if is_managed else old_fields_by_content
    )
    assert any("apex" in alert.sentence for alert in harness.sim.status.attention) != is_managed
