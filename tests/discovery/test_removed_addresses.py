"""An address that is no longer declared stays in DNS while nothing else works."""

import pytest

from dnslb.control.served_records import served_dns_message
from tests.discovery.platform_sim import BAD_PATH, IP_A, IP_B, WEB, PlatformSim, make_object
from tests.doubles.name_tables import FRA_SOURCE, make_name_table

STANDBY = "k8s://*/ingresses?context=ams&priority=1"


async def delete_standby_after_failover(path):
    platform = PlatformSim(make_name_table(FRA_SOURCE, STANDBY))
    primary, standby = platform.sources
    primary.objects = [make_object(IP_A)]
    standby.objects = [make_object(IP_B)]
    await platform.run(10)
    primary.objects = [make_object(IP_A, path=path)]
    platform.status_by_address = {IP_A: 503}
    await platform.run(30)
    assert platform.sim.dns(WEB) == (IP_B,)
    standby.objects = []
    await platform.run(10)
    assert platform.sim.dns(WEB) == (IP_A, IP_B)
    return platform


@pytest.mark.slow
async def test_restart_keeps_the_only_address_that_may_work():
    platform = await delete_standby_after_failover(BAD_PATH)
    platform.restart()
    for _ in range(8):
        await platform.run(4)
        assert platform.sim.dns(WEB) == (IP_A, IP_B)
    assert platform.pages
    platform.sources[0].objects = [make_object(IP_A)]
    platform.status_by_address = {}
    await platform.run(30)
    assert (platform.sim.dns(WEB), platform.pages) == ((IP_A,), [])


def impact(platform):
    return served_dns_message(platform.sim.status)["impact"]["sentence"]


@pytest.mark.slow
async def test_impact_names_the_failed_address_beside_a_working_removed_one():
    platform = await delete_standby_after_failover("")
    assert platform.pages
    assert impact(platform).endswith(f": some clients of {WEB} get the failed address {IP_A}")


async def replace_with_failing_address():
    platform = PlatformSim(make_name_table(FRA_SOURCE))
    platform.sources[0].objects = [make_object(IP_A)]
    await platform.run(10)
    platform.status_by_address = {IP_B: 503}
    platform.sources[0].objects = [make_object(IP_B)]
    await platform.run(10)
    return platform


@pytest.mark.slow
@pytest.mark.parametrize("has_restarted", [False, True])
async def test_name_with_a_working_removed_address_pages_only_once_that_fails(has_restarted):
    platform = await replace_with_failing_address()
    if has_restarted:
        platform.restart()
    await platform.run(120, step_s=10)
    assert (platform.sim.dns(WEB), platform.pages) == ((IP_A,), [])
    assert impact(platform).startswith("none known")
    (warning,) = (alert for alert in platform.sim.status.attention if alert.kind == "degraded")
    assert warning.severity == "warning"
    assert f"DNS keeps {IP_A}" in warning.sentence
    assert platform.newest_event().reason == "CheckFailed"
    platform.status_by_address[IP_A] = 503
    await platform.run(2)
    assert platform.pages
    assert impact(platform) == f"clients are affected: {WEB} has no healthy server in DNS"
    assert platform.sim.dns(WEB) == (IP_A,)


async def test_name_pages_if_its_removed_address_loses_its_check_result():
    platform = await replace_with_failing_address()
    platform.sim.vote_all({IP_A: "unknown", IP_B: "down"})
    assert platform.pages
