"""The newest Event of an object describes its name as it is now."""

import random
import re

import pytest

from dnslb.discovery.events.outbox import CONFIRMATION_INTERVAL_S, SETTLE_S, Outbox
from dnslb.discovery.events.report import Report
from tests.discovery.platform_sim import BAD_PATH, IP_A, IP_B, WEB, PlatformSim, make_object
from tests.doubles.name_tables import make_name_table

TABLE = make_name_table("k8s://*/ingresses?selector=dnslb", "k8s://*/ingresses?priority=1")
ADDRESS_LIST = r"((?:192\.0\.2\.\d(?:, )?)+)"
QUIET_S = 36
"""How long a name must have been unchanged for its newest Event to be true."""


def addresses_after(phrase, text):
    match = re.search(f"(?:{phrase}) {ADDRESS_LIST}", text)
    return set(filter(None, match[1].split(", "))) if match else set()


async def published_platform():
    platform = PlatformSim(TABLE)
    platform.sources[0].objects = [make_object(IP_A, path="/healthz")]
    platform.sources[1].objects = [make_object(IP_B, path="/healthz")]
    await platform.run(12)
    assert platform.newest_event().reason == "Published"
    return platform


class NameLife:
    """Changes a name at random, and judges its Events by the servers and DNS alone."""

    def __init__(self, platform, seed):
        self.platform = platform
        self.random = random.Random(seed)
        self.object = platform.sources[0].objects[0]
        self.has_copy = False
        self.drained = set()
        self.in_dns = {IP_A}
        # The addresses that have left DNS while failing since the last start, and not returned.
        self.withdrawn = set()
        # Those of them that have been failing, declared and not drained ever since.
        self.failed_over = set()

    @property
    def failing(self):
        return {address for address, code in self.platform.status_by_address.items() if code != 200}

    def change(self):
        address = self.random.choice([IP_A, IP_A, IP_B])
        match self.random.choice(["health"] * 6 + ["restart", "copy", "object", "override"]):
            case "health":
                self.platform.status_by_address[address] = self.random.choice([200, 200, 404, 503])
            case "restart":
                self.withdrawn.clear()
                self.platform.restart()
                self.failed_over.clear()
            case "copy":
                self.has_copy = not self.has_copy
            case "object" if self.object.error or not self.object.hosts:
                self.object = self.object._replace(hosts=(WEB,), error="")
            case "object":
                edit = self.random.choice([{"hosts": ()}, {"error": "it is malformed"}])
                self.object = self.object._replace(**edit)
            case "override" if self.drained:
                assert self.platform.sim.command("clear", self.drained.pop()).ok
            case "override":
                if self.platform.sim.command("drain", address).ok:
                    self.drained.add(address)
        copies = [make_object(IP_A, "blog")] if self.has_copy else []
        self.platform.sources[0].objects = [self.object, *copies]
        self.record_dns_change()

    async def run_until_dns_is_quiet(self, quiet_s):
        remaining_s = quiet_s
        while remaining_s > 0:
            await self.platform.run(2)
            remaining_s = quiet_s if self.record_dns_change() else remaining_s - 2

    def record_dns_change(self):
        before = self.in_dns
        self.in_dns = set(self.platform.sim.dns(WEB))
        self.withdrawn = (self.withdrawn | (before & self.failing)) - self.in_dns
        self.failed_over = ((self.failed_over | before) & self.failing) - self.in_dns
        if self.drained or not self.object.hosts:
            self.failed_over.clear()
        return before != self.in_dns

    def assert_newest_event_is_true(self):
        reason, text, _ = self.platform.newest_event()
        assert "blog" not in text
        assert (reason in ("Released", "Ignored")) == (not self.object.hosts), text
        if reason == "Refused":
            assert self.object.error, text
        if self.object.error:
            assert reason in ("Refused", "CheckFailed", "FailedOver"), text
        if reason in ("Released", "Ignored", "Refused"):
            return
        assert addresses_after("DNS has|failed over to", text) == self.in_dns, text
        assert addresses_after("passes for", text).isdisjoint(self.failing), text
        blamed = addresses_after("fails for", text)
        assert bool(blamed) == bool(self.failing - self.drained), text
        for address in blamed:
            assert f"HTTP {self.platform.status_by_address[address]}" in text
            assert "pods" in text.partition("dnslb/path")[0], text
        assert self.drained or "drained" not in text
        if reason == "FailedOver":
            assert blamed & self.withdrawn, text
        if self.failed_over and self.in_dns.isdisjoint(self.failing):
            assert reason == "FailedOver", text
        if reason != "Pending":
            assert ("another namespace" in text) == self.has_copy, text


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [*range(10), *(pytest.param(seed, marks=pytest.mark.long) for seed in range(10, 60))]
)
async def test_newest_event_is_true_throughout_the_life_of_a_name(seed):
    life = NameLife(await published_platform(), seed)
    for _ in range(20):
        for _ in range(life.random.randint(1, 3)):
            life.change()
            await life.run_until_dns_is_quiet(life.random.choice([0, 2, 6]))
        await life.run_until_dns_is_quiet(QUIET_S)
        life.assert_newest_event_is_true()


@pytest.mark.slow
async def test_failure_of_a_standby_that_has_served_before_is_no_failover():
    platform = await published_platform()
    for codes, reason in [
        ({IP_A: 503}, "FailedOver"),
        ({}, "Published"),
        ({IP_B: 503}, "CheckFailed"),
    ]:
        platform.status_by_address = codes
        await platform.run(12)
        assert platform.newest_event().reason == reason


@pytest.mark.slow
async def test_new_leader_claims_no_failover_that_it_did_not_see():
    platform = await published_platform()
    platform.status_by_address = {IP_A: 503}
    await platform.run(12)
    assert platform.newest_event().reason == "FailedOver"
    platform.restart()
    await platform.run(12)
    assert platform.newest_event().reason == "CheckFailed"
    assert f"DNS has {IP_B}." in platform.newest_event().text


@pytest.mark.slow
@pytest.mark.parametrize("edit", [{"error": "it is malformed"}, {"hosts": (WEB, f"*.{WEB}")}])
async def test_good_news_does_not_hide_a_refusal(edit):
    platform = await published_platform()
    (valid_object,) = platform.sources[0].objects
    platform.sources[0].objects = [valid_object._replace(**edit)]
    platform.restart()
    await platform.run(12)
    assert platform.newest_event().reason == "Refused"
    for code, reason in [(503, "FailedOver"), (200, "Refused")]:
        platform.status_by_address = {IP_A: code}
        await platform.run(16)
        assert platform.newest_event().reason == reason
    platform.sources[0].objects = [valid_object]
    await platform.run(8)
    assert platform.newest_event().reason == "Published"


@pytest.mark.slow
async def test_address_that_waits_for_flap_damping_is_not_called_failing():
    platform = await published_platform()
    for code in (503, 200) * 4:
        platform.status_by_address = {IP_A: code}
        await platform.run(14)
    assert platform.sim.dns(WEB) == (IP_B,)
    assert platform.newest_event().text.startswith(f"the health check passes for {IP_A}, but not")


async def test_advice_starts_with_the_path_if_that_has_never_passed():
    platform = await published_platform()
    platform.sources[0].objects = [make_object(IP_A, path=BAD_PATH)]
    await platform.run(10)
    assert "pods" not in platform.newest_event().text.partition("dnslb/path")[0]
    assert "Set the annotation" in platform.newest_event().text


def test_confirmations_of_a_new_leader_do_not_delay_a_warning():
    outbox = Outbox()
    for number in range(100):
        outbox.set_reports(f"Ingress a/{number}", WEB, (Report("Published", ""),), 0, can_wait=True)
    outbox.set_reports("Ingress a/broken", WEB, (Report("CheckFailed", ""),), 0)
    labels = []
    while event := outbox.next_event(SETTLE_S):
        outbox.mark_recorded(event, SETTLE_S)
        labels.append(event.label)
    assert labels.index("Ingress a/broken") <= SETTLE_S / CONFIRMATION_INTERVAL_S
