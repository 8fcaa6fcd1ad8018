"""Discovery from host names, SRV records and files: the controller's events, and the alerts."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.alerting.registry import ActiveAlerts
from dnslb.daemon.endpoints.discovery import Discovery
from dnslb.daemon.endpoints.target_file import TargetFile, read_endpoints
from dnslb.errors import InvalidValue
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import DiscoveredTargets, Target
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import Status
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult, SrvRecord
from tests.decide.controller_sim import ControllerSim, endpoint, settings

A, B, C, D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::4"
NAME = "lb.provider.example"
SRV_URL = "srv://_http._tcp.web.example"


class Records:
    """A resolver in which a string entry makes the lookup fail."""

    def __init__(self) -> None:
        self.addresses: dict[str, tuple[str, ...] | str] = {}
        self.services: tuple[SrvRecord, ...] = ()
        self.failure = ""

    async def find_addresses(self, name: str) -> LookupResult[str]:
        await trio.lowlevel.checkpoint()
        addresses = self.addresses.get(name.removesuffix("."), ())
        if isinstance(addresses, str):
            raise LookupFailed(addresses)
        return LookupResult(addresses, 60.0, self.failure)

    async def find_services(self, name: str) -> LookupResult[SrvRecord]:
        await trio.lowlevel.checkpoint()
        return LookupResult(self.services, 60.0)


class DiscoveryHarness:
    """A discovery whose results take effect at once."""

    def __init__(self, *places: str, name: str = "www.example") -> None:
        self.records = Records()
        self.alerts = ActiveAlerts(lambda: 0.0, lambda: None)
        self.down_addresses: set[str] = set()
        self.discovery = Discovery(
            Clock(),
            self.alerts,
            self._apply_result,
            lambda: self.records,
            lambda name: self.down_addresses,
        )
        pattern = endpoint(f"tcp://{ANY_ADDRESS}:80")
        sources = tuple(EndpointSource(place, (pattern,)) for place in places)
        self.discovery.configure(Settings((LoadBalancer(name, (), sources=sources),)))
        self.results: list[DiscoveredTargets] = []

    def _apply_result(self, discovered: DiscoveredTargets) -> None:
        self.results.append(discovered)
        self.discovery.set_stored_targets({**self.discovery.targets, **discovered})

    def hosts(self, place: str = NAME) -> set[str]:
        return {target.host for target in self.discovery.targets.get(place, ())}

    @property
    def alert_text(self) -> str:
        status: Status = ControllerSim(settings()).start().status
        merged_alerts = self.alerts.merge_into(status).attention
        return "".join(alert.sentence for alert in merged_alerts if alert.kind == "endpoints-from")


@pytest.fixture
async def discoverer(nursery: trio.Nursery) -> DiscoveryHarness:
    harness = DiscoveryHarness(NAME, SRV_URL)
    nursery.start_soon(harness.discovery.run)
    return harness


async def test_only_leader_resolves_name_and_tracks_its_changes(
    discoverer: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discoverer.records.addresses[NAME] = (A, B)
    await trio.sleep(100)
    assert not discoverer.results
    discoverer.discovery.set_leading(True)
    await trio.sleep(2)
    assert discoverer.results == [{NAME: (Target(A, name=NAME), Target(B, name=NAME))}]
    await trio.sleep(6000)
    discoverer.records.addresses[NAME] = (B, C)
    await trio.sleep(121)
    assert discoverer.hosts() == {A, B, C}, (
        "some servers give a part of their records in each answer"
    )
    await trio.sleep(60)
    assert discoverer.hosts() == {B, C}


@pytest.mark.parametrize(
    ("below", "hosts", "alert"),
    [
        ((), {A}, ""),
        ((A,), {A, B}, f"{NAME} is skipped, because it resolves through dnslb's own wildcard"),
        ((C,), {A, B}, f"cannot tell whether {NAME} resolves through"),
        ("timed out", {A, B}, f"cannot tell whether {NAME} resolves through"),
    ],
)
async def test_withdrawn_address_is_not_forgotten_if_our_wildcard_may_answer_for_its_host(
    nursery: trio.Nursery, autojump_clock: MockClock, below, hosts: set[str], alert: str
) -> None:
    discoverer = DiscoveryHarness(NAME, name="*.provider.example")
    discoverer.discovery.set_stored_targets({NAME: (Target(A, name=NAME), Target(B, name=NAME))})
    discoverer.down_addresses = {B}
    discoverer.records.addresses = {
        NAME: (A,),
        "dnslb-wildcard-test.provider.example": (A,),
        f"dnslb-wildcard-test.{NAME}": below,
    }
    nursery.start_soon(discoverer.discovery.run)
    discoverer.discovery.set_leading(True)
    await trio.sleep(600)
    assert discoverer.hosts() == hosts
    assert alert in discoverer.alert_text
    assert bool(discoverer.alert_text) == bool(alert)


async def test_address_missing_from_dns_is_dropped_sooner_if_unhealthy(
    discoverer: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discoverer.records.addresses |= {NAME: (A, B), "web1.example": (C,), "web2.example": (D,)}
    one, two = SrvRecord("web1.example", 81, 0), SrvRecord("web2.example", 82, 0)
    discoverer.records.services = (one, two)
    discoverer.discovery.set_leading(True)
    await trio.sleep(2)
    discoverer.records.addresses[NAME], discoverer.records.services = (B,), (two,)
    discoverer.down_addresses = {A, C}
    await trio.sleep(121)
    assert (discoverer.hosts(), discoverer.hosts(SRV_URL)) == ({A, B}, {C, D})
    await trio.sleep(60)
    assert (discoverer.hosts(), discoverer.hosts(SRV_URL)) == ({B}, {D})


@pytest.mark.parametrize("response", ["cannot be looked up", ()])
async def test_failed_or_empty_lookup_keeps_discovered_endpoints(
    discoverer: DiscoveryHarness, autojump_clock: MockClock, response: str | tuple[str, ...]
) -> None:
    discoverer.records.addresses[NAME] = (A, B)
    discoverer.discovery.set_leading(True)
    await trio.sleep(2)
    discoverer.records.addresses[NAME] = response
    await trio.sleep(1000)
    assert discoverer.hosts() == {A, B}
    assert NAME in discoverer.alert_text
    assert (
        "keeps using and health-checking 2 previously discovered endpoints" in discoverer.alert_text
    )
    discoverer.records.addresses[NAME] = (A, B)
    discoverer.records.services = (SrvRecord("web1.example", 8081, 1),)
    discoverer.records.addresses["web1.example"] = (C,)
    await trio.sleep(100)
    assert not discoverer.alert_text
    assert len(discoverer.results) == 2


async def test_failed_lookup_of_one_address_family_keeps_its_endpoints(
    discoverer: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discoverer.records.addresses[NAME] = (A, D)
    discoverer.discovery.set_leading(True)
    await trio.sleep(2)
    discoverer.records.addresses[NAME], discoverer.records.failure = (A,), "AAAA"
    await trio.sleep(1000)
    assert discoverer.hosts() == {A, D}


async def test_new_leader_starts_from_current_discovered_endpoints(
    discoverer: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discoverer.discovery.set_stored_targets({NAME: (Target(A, name=NAME), Target(B, name=NAME))})
    discoverer.records.addresses[NAME] = (B,)
    discoverer.discovery.set_leading(True)
    await trio.sleep(2)
    assert discoverer.hosts() == {A, B}


async def test_services_have_ports_and_priorities_of_their_own(
    discoverer: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discoverer.records.services = (
        SrvRecord("web1.example", 8081, 1),
        SrvRecord("web2.example", 82, 70000),
    )
    discoverer.records.addresses |= {"web1.example": (A, B), "web2.example": (C,)}
    discoverer.discovery.set_leading(True)
    await trio.sleep(2)
    assert discoverer.discovery.targets[SRV_URL] == (
        Target(A, 8081, name="web1.example", priority=1),
        Target(B, 8081, name="web1.example", priority=1),
        Target(C, 82, name="web2.example", priority=1000),
    )


async def run_lookups(file: TargetFile, count: int) -> list[str]:
    for _ in range(count):
        targets = await file.poll_entries()
    return [target.host for _, target in targets or ()]


async def test_target_file_is_applied_once_it_stops_changing(tmp_path: Path) -> None:
    path = tmp_path / "web.json"
    file = TargetFile(str(path), read_endpoints)
    path.write_text('[{"targets": ["192.0.2.1:80"]}]')
    assert not await run_lookups(file, 1)
    assert await run_lookups(file, 1) == [A]
    path.write_text('[{"targets": ["192.0.2.2:80"]}]\n')
    assert await run_lookups(file, 1) == [A]
    assert await run_lookups(file, 1) == [B]
    path.write_text("[{")
    with pytest.raises(InvalidValue, match="invalid JSON"):
        await run_lookups(file, 2)


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (b"[]", "lists no targets"),
        (None, "cannot be read: No such file"),
        (b"\xff", "web.json:1: invalid UTF-8"),
    ],
)
async def test_invalid_target_file_is_rejected_with_reason(
    tmp_path: Path, content: bytes | None, reason: str
) -> None:
    path = tmp_path / "web.json"
    if content is not None:
        path.write_bytes(content)
    with pytest.raises(InvalidValue, match=reason):
        await run_lookups(TargetFile(str(path), read_endpoints), 2)


async def wait_until(condition: Callable[[], bool]) -> None:
    """Poll without a deadline: simulated time jumps ahead while a thread reads the file."""
    while not condition():  # noqa: ASYNC110 - there is no event to wait for
        await trio.sleep(1)


async def test_warnings_of_a_file_raise_an_alert_until_it_is_corrected(
    tmp_path: Path, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    path = tmp_path / "web.yml"
    discoverer = DiscoveryHarness(str(path))
    discoverer.discovery.set_leading(True)
    nursery.start_soon(discoverer.discovery.run)
    group = f"- targets: ['{A}:80']\n  labels: {{site: New York}}\n"
    for text, severity, expected in (
        (f"{group}  address: {B}", "warning", "web.yml:3: key 'address' is ignored"),
        (group, "info", "using 'new-york'"),
    ):
        path.write_text(text)
        await wait_until(lambda text=expected: text in discoverer.alert_text)
        alerts = discoverer.alerts.merge_into(ControllerSim(settings()).start().status).attention
        assert [alert.severity for alert in alerts if alert.kind == "endpoints-from"] == [severity]
        assert discoverer.hosts(str(path)) == {A}
    path.write_text(f"- targets: ['{B}:80']")
    await wait_until(lambda: discoverer.hosts(str(path)) == {B})
    assert not discoverer.alert_text


async def test_too_many_addresses_change_nothing(
    discoverer: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    addresses = tuple(f"198.18.{n // 250}.{n % 250}" for n in range(500))
    discoverer.records.addresses |= {
        NAME: (A,),
        "web1.example": addresses,
        "web2.example": addresses,
    }
    discoverer.records.services = (
        SrvRecord("web1.example", 80, 0),
        SrvRecord("web2.example", 80, 0),
    )
    discoverer.discovery.set_leading(True)
    await trio.sleep(2)
    assert len(discoverer.discovery.targets[SRV_URL]) == 1000
    assert not discoverer.alert_text
    discoverer.records.addresses["web2.example"] = (*addresses, B)
    await trio.sleep(61)
    assert "1001 endpoints" in discoverer.alert_text
    assert discoverer.hosts(SRV_URL) == set(addresses)
