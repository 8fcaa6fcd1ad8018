"""The built-in checks run while this instance is one of the agents."""

from collections.abc import Iterable
from dataclasses import replace
from unittest import mock

import pytest
import trio
import trio.testing

from dnslb.control.metrics.families import Counters
from dnslb.daemon.health_sources import HealthSourceManager
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import OperatorState, Override
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State
from dnslb.model.views.status import ControllerStatus
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.clock import Clock
from dnslb.ports import DeliverReport
from tests.config.loading import ConfigLoader
from tests.decide.controller_sim import ControllerSim, make_balancer, settings as make_settings
from tests.doubles.operations import ep, make_lb_view, make_status

ONE_AGENT_SETTINGS = Settings(agents=("m2",))
THREE_AGENT_SETTINGS = replace(ONE_AGENT_SETTINGS, agents=("m2", "m3", "m1"))
NON_AGENT_SETTINGS = replace(ONE_AGENT_SETTINGS, agents=("m1", "m3"))


class FakeProber:
    """A fake prober. ``stagger_calls`` is this agent's index and the number of agents."""

    def __init__(self, *_: object) -> None:
        self.stagger_calls: list[tuple[int, int]] = []
        self.is_running = False
        self.rechecked_hosts: list[str] = []
        self.suspected_hosts: list[str] = []
        self.expiring_client_certificates: dict[str, float] = {}
        self.deliver: DeliverReport | None = None

    def recheck(self, monitors: Iterable[Monitor]) -> None:
        self.rechecked_hosts += [monitor.host for monitor in monitors]

    def recheck_if_up(self, monitors: Iterable[Monitor]) -> None:
        self.suspected_hosts += [monitor.host for monitor in monitors]

    def set_report_max_age(self, age_s_max: float) -> None: ...

    def stagger(self, number: int, count: int) -> None:
        self.stagger_calls.append((number, count))

    async def run(self, deliver: DeliverReport, *_: object) -> None:
        self.deliver = deliver
        self.is_running = True
        try:
            await trio.sleep_forever()
        finally:
            self.is_running = False


def make_endpoint(last_octet: int, site: str) -> EndpointSpec:
    address = f"192.0.2.{last_octet}"
    return EndpointSpec(Monitor("tcp", address, 80), address, site=site)


def make_drain(lb: str, endpoint: str) -> Override:
    return Override(lb, endpoint, "drain", "new disk", "kim", 1.0)


def make_operator_state(*overrides: Override) -> OperatorState:
    return OperatorState(overrides={override.key: override for override in overrides})


def status_with(*overrides: Override) -> ControllerStatus:
    return make_status(operator=make_operator_state(*overrides))


async def test_failed_endpoints_are_rechecked_first_when_an_override_ends(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    prober = FakeProber()
    monkeypatch.setattr("dnslb.daemon.health_sources.make_prober", lambda *_: prober)
    config = replace(loader.load('provider = "file"\nfile-dir = "/tmp"'), instance_id="m2")
    lb = LoadBalancer("www.example.org", tuple(make_endpoint(n, "fra") for n in (1, 2, 3)))
    settings = replace(ONE_AGENT_SETTINGS, loadbalancers=(lb,))
    mocks = mock.AsyncMock(), mock.Mock(), mock.Mock()
    sources = HealthSourceManager(config, Clock(), settings, *mocks, Counters())
    status = make_status(
        make_lb_view(lb.name, ep("tcp://192.0.2.3:80"), failing_since={"192.0.2.3": 0.0})
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(sources.run)
        sources.recheck_ended_overrides(make_operator_state(make_drain("", "site:fra")), status)
        sources.stop()
    assert prober.rechecked_hosts == ["192.0.2.3", "192.0.2.1", "192.0.2.2"]


@pytest.mark.parametrize("is_proxied", [False, True])
async def test_prober_of_a_follower_learns_from_the_state_that_a_website_is_proxied(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch, is_proxied: bool
) -> None:
    make_prober = mock.Mock(return_value=FakeProber())
    monkeypatch.setattr("dnslb.daemon.health_sources.make_prober", make_prober)
    config = replace(loader.load('provider = "file"\nfile-dir = "/tmp"'), instance_id="m2")
    name, address = "www.example.org", "192.0.2.1"
    monitor = Monitor("https", address, 443, "/", host_header=name, kind="website")
    lb = LoadBalancer(name, (EndpointSpec(monitor, address),))
    settings = replace(ONE_AGENT_SETTINGS, loadbalancers=(lb,))
    mocks = mock.AsyncMock(), mock.Mock(), mock.Mock()
    sources = HealthSourceManager(config, Clock(), settings, *mocks, Counters())
    sources.use_stored(
        State(
            owned={
                RRsetKey(name, "A"): OwnedRRset("example.org", 60, (address,), proxied=is_proxied)
            }
        )
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(sources.run)
        sources.stop()
    assert make_prober.call_args.args[-1](monitor) == is_proxied


async def test_name_is_rechecked_once_when_its_maintenance_ends(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    prober = FakeProber()
    monkeypatch.setattr("dnslb.daemon.health_sources.make_prober", lambda *_: prober)
    config = replace(loader.load('provider = "file"\nfile-dir = "/tmp"'), instance_id="m2")
    lbs = (make_balancer("a.example.org", "192.0.2.1"), make_balancer("b.example.org", "192.0.2.2"))
    sim = ControllerSim(make_settings(*lbs)).start()
    mocks = mock.AsyncMock(), mock.Mock(), mock.Mock()
    settings = replace(ONE_AGENT_SETTINGS, loadbalancers=lbs)
    sources = HealthSourceManager(config, Clock(), settings, *mocks, Counters())
    assert sim.command("maintenance", "b.example.org", expires_wall=sim.now.wall + 100).ok
    rechecked_hosts = []
    async with trio.open_nursery() as nursery:
        await nursery.start(sources.run)
        for _ in range(3):
            sim.wait(60)
            sources.recheck_ended_maintenance(sim.status)
            rechecked_hosts.append([*prober.rechecked_hosts])
        sources.stop()
    assert rechecked_hosts == [[], ["192.0.2.2"], ["192.0.2.2"]]


async def test_endpoint_is_rechecked_when_its_override_ends(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    prober = FakeProber()
    monkeypatch.setattr("dnslb.daemon.health_sources.make_prober", lambda *_: prober)
    config = replace(loader.load('provider = "file"\nfile-dir = "/tmp"'), instance_id="m2")
    www_lb, api_lb = (
        LoadBalancer(name, tuple(make_endpoint(n, site) for n, site in octets_and_sites))
        for name, octets_and_sites in {
            "www.example.org": [(1, "fra"), (2, "")],
            "api.example.org": [(3, "fra"), (4, "ham")],
        }.items()
    )
    settings = replace(ONE_AGENT_SETTINGS, loadbalancers=(www_lb, api_lb))
    mocks = mock.AsyncMock(), mock.Mock(), mock.Mock()
    sources = HealthSourceManager(config, Clock(), settings, *mocks, Counters())
    www_drain, site_drain = (
        make_drain(www_lb.name, "tcp://192.0.2.2:80"),
        make_drain("", "site:fra"),
    )
    api_drain = make_drain(api_lb.name, "tcp://192.0.2.3:80")
    async with trio.open_nursery() as nursery:
        await nursery.start(sources.run)
        sources.recheck_ended_overrides(
            make_operator_state(), status_with(www_drain, site_drain, api_drain)
        )
        assert prober.rechecked_hosts == []
        sources.recheck_ended_overrides(
            make_operator_state(www_drain, site_drain, api_drain),
            status_with(site_drain, api_drain),
        )
        assert prober.rechecked_hosts == ["192.0.2.2"]
        sources.recheck_ended_overrides(
            make_operator_state(site_drain, api_drain), status_with(api_drain)
        )
        assert prober.rechecked_hosts == ["192.0.2.2", "192.0.2.1"], "another order is still on 3"
        sources.stop()


async def test_failure_rechecks_the_withdrawn_addresses_of_the_same_name(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    prober = FakeProber()
    monkeypatch.setattr("dnslb.daemon.health_sources.make_prober", lambda *_: prober)
    config = replace(loader.load('provider = "file"\nfile-dir = "/tmp"'), instance_id="m2")
    hosts = [f"192.0.2.{n}" for n in range(1, 5)]
    endpoints = tuple(
        EndpointSpec(Monitor("http", host, 80, interval_s=10), host) for host in hosts
    )
    lbs = (
        LoadBalancer("www.example.org", endpoints[:3]),
        LoadBalancer("api.example.org", endpoints[3:]),
    )
    settings = replace(ONE_AGENT_SETTINGS, loadbalancers=lbs)
    mocks = mock.AsyncMock(), mock.Mock(), mock.Mock(in_open_incidents=lambda _: {})
    sources = HealthSourceManager(config, Clock(), settings, *mocks, Counters())
    async with trio.open_nursery() as nursery:
        await nursery.start(sources.run)
        await trio.testing.wait_all_tasks_blocked()
        assert prober.deliver is not None
        for votes in ([UP, DOWN, UP, DOWN], [DOWN, DOWN, UP, DOWN]):
            reasons_by_index = {
                i: Reason("refused") for i, vote in enumerate(votes) if vote == DOWN
            }
            await prober.deliver(
                Report("m2", settings.monitors, bytes(votes), 0, 0, reasons_by_index)
            )
        sources.stop()
    assert prober.rechecked_hosts == ["192.0.2.2"]


async def test_failure_of_the_last_undrained_ipv6_address_has_all_agents_check_ipv4(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    prober, receiver = FakeProber(), mock.Mock(run=mock.AsyncMock())
    monkeypatch.setattr("dnslb.daemon.health_sources.make_prober", lambda *_: prober)
    monkeypatch.setattr("dnslb.daemon.health_sources.make_receiver", lambda *_: receiver)
    config = replace(loader.load('provider = "file"\nfile-dir = "/tmp"'), instance_id="m2")
    hosts = "192.0.2.1", "2001:db8::1", "2001:db8::2"
    endpoints = tuple(
        EndpointSpec(Monitor("http", host, 80, interval_s=40), host) for host in hosts
    )
    lb = LoadBalancer("www.example.org", endpoints)
    settings = replace(ONE_AGENT_SETTINGS, loadbalancers=(lb,))
    operator = make_operator_state(make_drain(lb.name, "2001:db8::2"))
    mocks = mock.AsyncMock(), mock.Mock(), mock.Mock(in_open_incidents=lambda _: {})
    sources = HealthSourceManager(
        config, Clock(), settings, *mocks, Counters(), get_operator_state=lambda: operator
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(sources.run)
        await trio.testing.wait_all_tasks_blocked()
        for reasons in ({}, {1: Reason("timeout")}):
            await prober.deliver(Report("m2", settings.monitors, bytes([UP] * 3), 0, 0, reasons))
        sources.stop()
    assert prober.suspected_hosts == ["192.0.2.1"]
    receiver.recheck_if_up.assert_called_with([endpoints[0].monitor], "")


async def test_built_in_prober_runs_only_while_instance_is_an_agent(
    loader: ConfigLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    probers: list[FakeProber] = []

    def make_prober(*_: object) -> FakeProber:
        probers.append(FakeProber())
        return probers[-1]

    monkeypatch.setattr("dnslb.daemon.health_sources.make_prober", make_prober)
    config = replace(loader.load('provider = "file"\nfile-dir = "/tmp"'), instance_id="m2")
    mocks = mock.AsyncMock(), mock.Mock(), mock.Mock()
    sources = HealthSourceManager(config, Clock(), ONE_AGENT_SETTINGS, *mocks, Counters())
    async with trio.open_nursery() as nursery:
        await nursery.start(sources.run)
        sources.reconfigure(THREE_AGENT_SETTINGS)
        await trio.testing.wait_all_tasks_blocked()
        assert [(prober.is_running, prober.stagger_calls) for prober in probers] == [
            (True, [(0, 1), (1, 3)])
        ]
        sources.reconfigure(NON_AGENT_SETTINGS)
        await trio.testing.wait_all_tasks_blocked()
        assert [prober.is_running for prober in probers] == [False]
        sources.reconfigure(THREE_AGENT_SETTINGS)
        sources.reconfigure(NON_AGENT_SETTINGS)  # before the new one has begun
        await trio.testing.wait_all_tasks_blocked()
        assert [prober.is_running for prober in probers] == [False, False]
        sources.stop()
    sources.reconfigure(THREE_AGENT_SETTINGS)  # A member may become an agent while it shuts down.
    assert len(probers) == 2
