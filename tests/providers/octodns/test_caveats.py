"""Unreviewed versions and exceeded quotas are reported before they impair a failover."""

import importlib
import re
import tomllib

import pytest
import trio
import trio.testing

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.model.dns.rate_limit import RoutineCallBudget
from dnslb.providers.octodns.adapters.selection import unreviewed_version
from dnslb.providers.octodns.caveats import quota_caveats, version_caveat
from dnslb.providers.octodns.installation import requirement_for
from dnslb.providers.octodns.provider import OctodnsProvider
from dnslb.providers.octodns.rate_limits import zone_quota
from dnslb.providers.octodns.write_behaviour import KNOWN_WRITE_BEHAVIOURS
from tests.conformance.provider import WWW, ZONE
from tests.decide.controller_sim import make_balancer
from tests.doubles.hosted.azure import Azure
from tests.doubles.hosted.google import Google
from tests.providers.octodns.extra_classes import require_package
from tests.providers.octodns.hosted_harness import service_host
from tests.repository import ROOT

__all__ = ["service_host"]
EXTRAS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["optional-dependencies"]
PACKAGES = [pin.partition("==")[0].replace("-", "_") for pin in EXTRAS["tests-hosted"]]


def test_each_tested_service_has_an_extra_that_pins_the_reviewed_version():
    for package in PACKAGES:
        extra = EXTRAS[package.removeprefix("octodns_")]
        assert extra == [*EXTRAS["octodns"], requirement_for(package)]


def test_install_commands_in_the_manual_pin_the_reviewed_version():
    text = "\n".join(path.read_text() for path in (ROOT / "docs").rglob("*.md"))
    pins = re.findall(r"(?:pip install|MORE=).* (octodns-\w+)([=\d.]*)", text)
    assert pins
    for package, pin in pins:
        assert package + pin == requirement_for(package.replace("-", "_"))


@pytest.mark.slow
@pytest.mark.parametrize("package", [*PACKAGES, "octodns_cloudflare", "octodns_route53"])
def test_only_another_version_has_a_caveat(package, monkeypatch):
    require_package(package)
    module = importlib.import_module(package)
    (writer_class,) = (name for name in KNOWN_WRITE_BEHAVIOURS if name.startswith(f"{package}."))
    assert unreviewed_version(writer_class) is None
    monkeypatch.setattr(module, "__version__", "99.0", raising=False)
    caveat = version_caveat(unreviewed_version(writer_class))
    assert "99.0 is installed" in caveat.sentence
    assert requirement_for(package) in caveat.next_step


@pytest.mark.slow
async def test_lost_safeguards_are_reported_until_the_reviewed_version_is_back(
    service_host, monkeypatch, nursery
):
    harness = service_host(Google())
    alerts = ActiveAlerts(float, lambda: None)
    nursery.start_soon(harness.provider.run, alerts)
    with monkeypatch.context() as patch:
        patch.setattr("octodns_googlecloud.__version__", "1.1.99")
        await harness.read()
    await trio.testing.wait_all_tasks_blocked()
    (alert,) = alerts._alerts.values()
    assert (alert.severity, alert.kind) == ("warning", "provider-caveat")
    assert "may write a private zone" in alert.sentence
    caveat = await harness.provider.caveat(ZONE)
    assert (caveat.is_warning, caveat.text) == (True, f"{alert.sentence}; {alert.next}")
    await harness.read()
    await trio.testing.wait_all_tasks_blocked()
    assert not alerts._alerts


@pytest.mark.slow
async def test_name_beyond_the_azure_quota_has_a_caveat_unless_dns_shows_a_higher_one(service_host):
    harness = service_host(Azure())
    addresses = [f"192.0.2.{number}" for number in range(1, 22)]
    await harness.read()
    harness.provider.configure([make_balancer(WWW, *addresses[:20])])
    assert await harness.provider.caveat(ZONE) is None
    harness.provider.configure([make_balancer(WWW, *addresses)])
    assert f"{WWW} may need more than the 20 records" in (await harness.provider.caveat(ZONE)).text
    harness.api.put_rrset(WWW, "A", 60, addresses)
    await harness.read()
    assert await harness.provider.caveat(ZONE) is None


@pytest.mark.parametrize(("name", "limit"), [("AzureProvider", 200), ("AzurePrivateProvider", 60)])
def test_repairs_leave_room_for_a_failover_within_the_azure_write_limit(name, limit):
    class_name = f"octodns_azure.{name}"
    capabilities = OctodnsProvider(class_name, {}, "owner").capabilities
    budget = RoutineCallBudget(capabilities.call_limits)
    cost = capabilities.call_limits.write_cost(read_calls=1, record_count=4)
    repaired_count = 0
    while (now_s := max(0.0, budget.ready_mono(cost))) < 60:
        budget.spend(cost, now_s)
        repaired_count += 4
    assert 0 < repaired_count <= limit - capabilities.batch_max

    lbs = [make_balancer(f"n{number}.{ZONE}", "192.0.2.1") for number in range(limit + 1)]
    assert not list(quota_caveats(ZONE, lbs[:limit], zone_quota(class_name), 1))
    (caveat,) = quota_caveats(ZONE, lbs, zone_quota(class_name), 1)
    assert f"allows {limit} writes a minute" in caveat.sentence
