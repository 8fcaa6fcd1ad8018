"""Discovery from host names, SRV records and files: the controller's events, and the alerts."""

import os
from collections.abc import Callable
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.discovery.endpoints import EndpointDiscovery
from dnslb.discovery.file_sd.target_file import TargetFile, parse_endpoints
from dnslb.errors import InvalidValue
from dnslb.model.balancers import endpoint_count
from dnslb.model.balancers.discovered_names import Discovered
from dnslb.model.balancers.loadbalancer import ANY_ADDRESS, EndpointSource, LoadBalancer
from dnslb.model.balancers.merge_discovered_endpoints import (
    DiscoveredTargets,
    Target,
    with_discovered_endpoints,
)
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import ControllerStatus
from dnslb.net.clock import Clock
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult, SrvRecord
from tests.decide.controller_sim import ControllerSim, make_endpoint, settings

IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::4"
NAME = "lb.provider.example"
SRV_URL = "srv://_http._tcp.web.example"


class FakeResolver:
    """A resolver in which a string entry makes the lookup fail."""

    def __init__(self) -> None:
        self.addresses_by_name: dict[str, tuple[str, ...] | str] = {}
        self.srv_records: tuple[SrvRecord, ...] = ()
        self.failure_message = ""

    async def find_addresses(self, name: str) -> LookupResult[str]:
        await trio.lowlevel.checkpoint()
        addresses = self.addresses_by_name.get(name.removesuffix("."), ())
        if isinstance(addresses, str):
            raise LookupFailed(addresses)
        return LookupResult(addresses, 60.0, self.failure_message)

    async def find_services(self, name: str) -> LookupResult[SrvRecord]:
        await trio.lowlevel.checkpoint()
        return LookupResult(self.srv_records, 60.0)


class DiscoveryHarness:
    """A discovery whose results take effect at once."""

    def __init__(self, *locations: str, name: str = "www.example") -> None:
        self.resolver = FakeResolver()
        self.alerts = ActiveAlerts(lambda: 0.0, lambda: None)
        self.down_addresses: set[str] = set()
        self.discovery = EndpointDiscovery(
            Clock(),
            self.alerts,
            self._apply_result,
            lambda: self.resolver,
            lambda name: self.down_addresses,
        )
        template = make_endpoint(f"tcp://{ANY_ADDRESS}:80")
        sources = tuple(EndpointSource(location, (template,)) for location in locations)
        self.discovery.configure(Settings((LoadBalancer(name, (), sources=sources),)))
        self.results: list[DiscoveredTargets] = []

    def _apply_result(self, discovered: Discovered) -> None:
        self.results.append(discovered.endpoints)
        self.store(discovered.endpoints)

    def store(self, targets_by_source: DiscoveredTargets) -> None:
        self.discovery.use_stored(Discovered({**self.discovery.targets, **targets_by_source}))

    def discovered_hosts(self, source: str = NAME) -> set[str]:
        return {target.host for target in self.discovery.targets.get(source, ())}

    @property
    def alert_text(self) -> str:
        status: ControllerStatus = ControllerSim(settings()).start().status
        merged_alerts = self.alerts.merge_into(status).attention
        return "".join(alert.sentence for alert in merged_alerts if alert.kind == "endpoints-from")


@pytest.fixture
async def discovery_harness(nursery: trio.Nursery) -> DiscoveryHarness:
    harness = DiscoveryHarness(NAME, SRV_URL)
    nursery.start_soon(harness.discovery.run)
    return harness


@pytest.mark.slow
async def test_only_leader_resolves_name_and_tracks_its_changes(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discovery_harness.resolver.addresses_by_name[NAME] = (IP_A, IP_B)
    await trio.sleep(100)
    assert not discovery_harness.results
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    assert discovery_harness.results == [{NAME: (Target(IP_A, name=NAME), Target(IP_B, name=NAME))}]
    await trio.sleep(6000)
    discovery_harness.resolver.addresses_by_name[NAME] = (IP_B, IP_C)
    await trio.sleep(121)
    assert discovery_harness.discovered_hosts() == {IP_A, IP_B, IP_C}, (
        "some servers give a part of their records in each answer"
    )
    await trio.sleep(60)
    assert discovery_harness.discovered_hosts() == {IP_B, IP_C}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subdomain_response", "hosts", "alert"),
    [
        ((), {IP_A}, ""),
        (
            (IP_A,),
            {IP_A, IP_B},
            f"{NAME} is skipped, because it resolves through dnslb's own wildcard",
        ),
        ((IP_C,), {IP_A, IP_B}, f"cannot tell whether {NAME} resolves through"),
        ("timed out", {IP_A, IP_B}, f"cannot tell whether {NAME} resolves through"),
    ],
)
async def test_withdrawn_address_is_not_forgotten_if_our_wildcard_may_answer_for_its_host(
    nursery: trio.Nursery,
    autojump_clock: MockClock,
    subdomain_response,
    hosts: set[str],
    alert: str,
) -> None:
    harness = DiscoveryHarness(NAME, name="*.provider.example")
    harness.store({NAME: (Target(IP_A, name=NAME), Target(IP_B, name=NAME))})
    harness.down_addresses = {IP_B}
    harness.resolver.addresses_by_name = {
        NAME: (IP_A,),
        "dnslb-wildcard-test.provider.example": (IP_A,),
        f"dnslb-wildcard-test.{NAME}": subdomain_response,
    }
    nursery.start_soon(harness.discovery.run)
    harness.discovery.set_leading(True)
    await trio.sleep(600)
    assert harness.discovered_hosts() == hosts
    assert alert in harness.alert_text
    assert bool(harness.alert_text) == bool(alert)


@pytest.mark.slow
async def test_address_missing_from_dns_is_dropped_sooner_if_unhealthy(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discovery_harness.resolver.addresses_by_name |= {
        NAME: (IP_A, IP_B),
        "web1.example": (IP_C,),
        "web2.example": (IP_D,),
    }
    web1_record, web2_record = SrvRecord("web1.example", 81, 0), SrvRecord("web2.example", 82, 0)
    discovery_harness.resolver.srv_records = (web1_record, web2_record)
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    discovery_harness.resolver.addresses_by_name[NAME], discovery_harness.resolver.srv_records = (
        (IP_B,),
        (web2_record,),
    )
    discovery_harness.down_addresses = {IP_A, IP_C}
    await trio.sleep(121)
    assert (discovery_harness.discovered_hosts(), discovery_harness.discovered_hosts(SRV_URL)) == (
        {IP_A, IP_B},
        {IP_C, IP_D},
    )
    await trio.sleep(60)
    assert (discovery_harness.discovered_hosts(), discovery_harness.discovered_hosts(SRV_URL)) == (
        {IP_B},
        {IP_D},
    )


@pytest.mark.slow
@pytest.mark.parametrize("response", ["cannot be looked up", ()])
async def test_failed_or_empty_lookup_keeps_discovered_endpoints(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock, response: str | tuple[str, ...]
) -> None:
    discovery_harness.resolver.addresses_by_name[NAME] = (IP_A, IP_B)
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    discovery_harness.resolver.addresses_by_name[NAME] = response
    await trio.sleep(1000)
    assert discovery_harness.discovered_hosts() == {IP_A, IP_B}
    assert NAME in discovery_harness.alert_text
    assert (
        "keeps using and health-checking 2 previously discovered endpoints"
        in discovery_harness.alert_text
    )
    discovery_harness.resolver.addresses_by_name[NAME] = (IP_A, IP_B)
    discovery_harness.resolver.srv_records = (SrvRecord("web1.example", 8081, 1),)
    discovery_harness.resolver.addresses_by_name["web1.example"] = (IP_C,)
    await trio.sleep(100)
    assert not discovery_harness.alert_text
    assert len(discovery_harness.results) == 2


@pytest.mark.slow
async def test_failed_lookup_of_one_address_family_keeps_its_endpoints(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discovery_harness.resolver.addresses_by_name[NAME] = (IP_A, IP_D)
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    (
        discovery_harness.resolver.addresses_by_name[NAME],
        discovery_harness.resolver.failure_message,
    ) = (
        (IP_A,),
        "AAAA",
    )
    await trio.sleep(1000)
    assert discovery_harness.discovered_hosts() == {IP_A, IP_D}


async def test_new_leader_starts_from_current_discovered_endpoints(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discovery_harness.store({NAME: (Target(IP_A, name=NAME), Target(IP_B, name=NAME))})
    discovery_harness.resolver.addresses_by_name[NAME] = (IP_B,)
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    assert discovery_harness.discovered_hosts() == {IP_A, IP_B}


async def test_services_have_ports_and_priorities_of_their_own(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discovery_harness.resolver.srv_records = (
        SrvRecord("web1.example", 8081, 1),
        SrvRecord("web2.example", 82, 70000),
    )
    discovery_harness.resolver.addresses_by_name |= {
        "web1.example": (IP_A, IP_B),
        "web2.example": (IP_C,),
    }
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    assert discovery_harness.discovery.targets[SRV_URL] == (
        Target(IP_A, 8081, name="web1.example", priority=1),
        Target(IP_B, 8081, name="web1.example", priority=1),
        Target(IP_C, 82, name="web2.example", priority=1000),
    )


async def poll_hosts(target_file: TargetFile, poll_count: int) -> list[str]:
    for _ in range(poll_count):
        entries = await target_file.poll_entries()
    return [target.host for _, target in entries or ()]


async def test_target_file_is_applied_once_it_stops_changing(tmp_path: Path) -> None:
    path = tmp_path / "web.json"
    target_file = TargetFile(str(path), parse_endpoints)
    path.write_text('[{"targets": ["192.0.2.1:80"]}]')
    assert not await poll_hosts(target_file, 1)
    assert await poll_hosts(target_file, 1) == [IP_A]
    path.write_text('[{"targets": ["192.0.2.2:80"]}]\n')
    assert await poll_hosts(target_file, 1) == [IP_A]
    assert await poll_hosts(target_file, 1) == [IP_B]
    path.write_text("[{")
    with pytest.raises(InvalidValue, match="invalid JSON"):
        await poll_hosts(target_file, 2)


async def test_rewritten_yaml_file_needs_more_polls_because_it_may_be_truncated(
    tmp_path: Path,
) -> None:
    path = tmp_path / "web.yml"
    target_file = TargetFile(str(path), parse_endpoints)
    first_group = f"- targets: ['{IP_A}:80']\n"
    path.write_text(f"{first_group}- targets: ['{IP_B}:80']\n")
    assert await poll_hosts(target_file, 2) == [IP_A, IP_B]
    hosts_by_poll = []
    for modified_s in range(4):
        path.write_text(first_group)
        os.utime(path, (0, modified_s))
        hosts_by_poll.append(await poll_hosts(target_file, 1))
    assert hosts_by_poll == [[IP_A, IP_B]] * 3 + [[IP_A]]


async def test_change_that_keeps_size_and_modification_time_is_applied(tmp_path: Path) -> None:
    path = tmp_path / "web.json"
    target_file = TargetFile(str(path), parse_endpoints)
    for host in (IP_A, IP_B):
        path.write_text(f'[{{"targets": ["{host}:80"]}}]')
        os.utime(path, (0, 0))
        assert await poll_hosts(target_file, 2) == [host]


async def test_named_pipe_is_rejected_and_the_file_that_replaces_it_is_read(tmp_path: Path) -> None:
    path = tmp_path / "web.json"
    os.mkfifo(path)
    target_file = TargetFile(str(path), parse_endpoints)
    with pytest.raises(InvalidValue, match="is not a regular file"):
        await poll_hosts(target_file, 2)
    path.unlink()
    path.write_text(f'[{{"targets": ["{IP_A}:80"]}}]')
    with pytest.raises(InvalidValue):
        await poll_hosts(target_file, 1)
    assert await poll_hosts(target_file, 1) == [IP_A]


async def test_endpoints_file_that_never_stops_changing_raises_a_warning(
    tmp_path: Path,
    nursery: trio.Nursery,
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    path = tmp_path / "web.yml"

    async def rewrite_and_run(_file: object, function: Callable[[], object]) -> object:
        path.write_text(f"- targets: ['{IP_A}:80']  # {trio.current_time()}")
        await trio.lowlevel.checkpoint()
        return function()

    monkeypatch.setattr(TargetFile, "_run_in_thread", rewrite_and_run)
    harness = DiscoveryHarness(str(path))
    harness.discovery.set_leading(True)
    nursery.start_soon(harness.discovery.run)
    await trio.sleep(9)
    assert not harness.alert_text
    await trio.sleep(2)
    assert f"the latest version of {path} is not in use" in harness.alert_text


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
        await poll_hosts(TargetFile(str(path), parse_endpoints), 2)


async def wait_until(condition: Callable[[], bool]) -> None:
    """Poll without a deadline: simulated time jumps ahead while a thread reads the file."""
    while not condition():  # noqa: ASYNC110 - there is no event to wait for
        await trio.sleep(1)


@pytest.mark.slow
async def test_warnings_of_a_file_raise_an_alert_until_it_is_corrected(
    tmp_path: Path, nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    path = tmp_path / "web.yml"
    harness = DiscoveryHarness(str(path))
    harness.discovery.set_leading(True)
    nursery.start_soon(harness.discovery.run)
    group_yaml = f"- targets: ['{IP_A}:80']\n  labels: {{site: New York}}\n"
    for text, severity, expected_text in (
        (f"{group_yaml}  address: {IP_B}", "warning", "web.yml:3: key 'address' is ignored"),
        (group_yaml, "info", "using 'new-york'"),
    ):
        path.write_text(text)
        await wait_until(lambda text=expected_text: text in harness.alert_text)
        alerts = harness.alerts.merge_into(ControllerSim(settings()).start().status).attention
        assert [alert.severity for alert in alerts if alert.kind == "endpoints-from"] == [severity]
        assert harness.discovered_hosts(str(path)) == {IP_A}
    path.write_text(f"- targets: ['{IP_B}:80']")
    await wait_until(lambda: harness.discovered_hosts(str(path)) == {IP_B})
    assert not harness.alert_text


@pytest.mark.slow
async def test_too_many_addresses_change_nothing(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    addresses = tuple(f"198.18.{n // 250}.{n % 250}" for n in range(500))
    discovery_harness.resolver.addresses_by_name |= {
        NAME: (IP_A,),
        "web1.example": addresses,
        "web2.example": addresses,
    }
    discovery_harness.resolver.srv_records = (
        SrvRecord("web1.example", 80, 0),
        SrvRecord("web2.example", 80, 0),
    )
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    assert len(discovery_harness.discovery.targets[SRV_URL]) == 1000
    assert not discovery_harness.alert_text
    discovery_harness.resolver.addresses_by_name["web2.example"] = (*addresses, IP_B)
    await trio.sleep(61)
    assert "1001 endpoints" in discovery_harness.alert_text
    assert discovery_harness.discovered_hosts(SRV_URL) == set(addresses)


async def lapse_lease(harness: DiscoveryHarness, stored_meanwhile: DiscoveredTargets) -> None:
    harness.discovery.set_leading(False)
    await trio.sleep(1)
    harness.store(stored_meanwhile)
    harness.discovery.set_leading(True)
    await trio.sleep(61)


@pytest.mark.slow
async def test_lapses_of_the_lease_do_not_keep_a_removed_address(autojump_clock: MockClock) -> None:
    harness = DiscoveryHarness(NAME)
    harness.resolver.addresses_by_name[NAME] = (IP_A, IP_B)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(harness.discovery.run)
        await lapse_lease(harness, {})
        assert harness.discovered_hosts() == {IP_A, IP_B}
        harness.resolver.addresses_by_name[NAME] = (IP_A,)
        for _ in range(12):
            await lapse_lease(harness, {})
        assert harness.discovered_hosts() == {IP_A}
        # What another leader has found is not removed by the first response that lacks it.
        await lapse_lease(harness, {NAME: (Target(IP_A, name=NAME), Target(IP_C, name=NAME))})
        assert harness.discovered_hosts() == {IP_A, IP_C}
        nursery.cancel_scope.cancel()


def sharing_names(count: int) -> tuple[LoadBalancer, ...]:
    sources = (EndpointSource(NAME, (make_endpoint(f"tcp://{ANY_ADDRESS}:80"),)),)
    return tuple(LoadBalancer(f"s{n}.example", (), sources=sources) for n in range(count))


async def test_host_name_counts_against_the_limit_for_each_name_that_shares_it(
    discovery_harness: DiscoveryHarness, autojump_clock: MockClock
) -> None:
    discovery_harness.resolver.addresses_by_name[NAME] = tuple(f"10.0.0.{n}" for n in range(90))
    discovery_harness.discovery.configure(Settings(sharing_names(300)))
    discovery_harness.discovery.set_leading(True)
    await trio.sleep(2)
    assert not discovery_harness.results
    assert (
        "27000 endpoints, above the limit of 20000, because each of 300 names counts its 90 targets"
    ) in discovery_harness.alert_text

    discovery_harness.discovery.configure(Settings(sharing_names(200)))
    await trio.sleep(3)
    assert (len(discovery_harness.discovered_hosts()), discovery_harness.alert_text) == (90, "")

    discovery_harness.discovery.configure(Settings(sharing_names(300)))
    await trio.sleep(3)
    assert "names beyond the limit get none" in discovery_harness.alert_text


def test_stored_targets_are_not_expanded_beyond_the_limit(monkeypatch) -> None:
    monkeypatch.setattr(endpoint_count, "ENDPOINTS_MAX", 5)
    lbs = with_discovered_endpoints(sharing_names(3), {NAME: (Target(IP_A), Target(IP_B))})
    assert [(len(lb.endpoints), len(lb.missing)) for lb in lbs] == [(2, 0), (2, 0), (0, 1)]
