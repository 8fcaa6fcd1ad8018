"""When the last IPv6 address of a priority begins to fail, its IPv4 addresses are checked too."""

from dataclasses import replace

import pytest

from dnslb.daemon.ipv4_rechecks import ipv4_rechecks
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.operator_commands import OperatorState, Override
from dnslb.model.state.decision_settings import Settings
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UP, Report

NAME = "www.example.org"
A4, A6, B4, B6 = "192.0.2.1", "2001:db8::1", "192.0.2.2", "2001:db8::2"
TIMEOUT = Reason("timeout")


def two_servers(*, priority_of_b: int = 0, interval_s: float = 40) -> LoadBalancer:
    priority_by_address = {A4: 0, A6: 0, B4: priority_of_b, B6: priority_of_b}
    endpoints = (
        EndpointSpec(
            Monitor("http", address, 80, interval_s=interval_s), address, priority=priority
        )
        for address, priority in priority_by_address.items()
    )
    return LoadBalancer(NAME, tuple(endpoints))


def rechecked(lb, failing, *, others=None, kind_by_address=None) -> list[str]:
    """``failing`` has just timed out, and ``others`` has the votes and reasons of other hosts."""
    settings = Settings(loadbalancers=(lb,))
    monitors = settings.monitors.monitors
    result_by_host = {failing: (UP, TIMEOUT)} | (others or {})
    results = [result_by_host.get(monitor.host, (UP, None)) for monitor in monitors]
    reasons = {index: reason for index, (_, reason) in enumerate(results) if reason}
    report = Report("m1", settings.monitors, bytes(vote for vote, _ in results), 0, 0, reasons)
    overrides = (
        Override(NAME, address, kind, "new disk", "root", 1.0)
        for address, kind in (kind_by_address or {}).items()
    )
    operator = OperatorState(overrides={override.key: override for override in overrides})
    checks = [monitor for monitor in monitors if monitor.host == failing]
    return [monitor.host for monitor in ipv4_rechecks(checks, report, settings, operator)]


@pytest.mark.parametrize(("failing", "expected"), [(A6, [A4]), (B6, [B4]), (A4, [])])
def test_address_of_another_priority_does_not_keep_the_record(failing, expected) -> None:
    assert rechecked(two_servers(priority_of_b=1), failing) == expected


@pytest.mark.parametrize(
    ("other_result", "expected"),
    [
        ((UP, None), []),
        ((UP, Reason("warning")), []),
        ((UP, TIMEOUT), [A4, B4]),
        ((DOWN, None), [A4, B4]),
        ((DOWN, PRESUMED_DOWN), [A4, B4]),
    ],
)
def test_servers_get_no_extra_checks_while_an_ipv6_address_passes(other_result, expected) -> None:
    assert rechecked(two_servers(), A6, others={B6: other_result}) == expected


@pytest.mark.parametrize(("kind", "expected"), [("drain", [A4]), ("force-up", [])])
def test_drained_server_does_not_keep_the_record(kind, expected) -> None:
    assert rechecked(two_servers(), A6, kind_by_address={B4: kind, B6: kind}) == expected


def test_cordoned_node_does_not_keep_the_record() -> None:
    lb = replace(two_servers(), cordoned=((B4, "node-b"), (B6, "node-b")))
    assert rechecked(lb, A6) == [A4]


def test_checks_that_are_due_in_time_are_not_repeated() -> None:
    assert rechecked(two_servers(priority_of_b=1, interval_s=10), A6) == []
