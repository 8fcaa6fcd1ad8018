"""A name that is left with one server, or has lost most, raises a warning by default."""

from dataclasses import replace

import pytest

from dnslb.config.config import Config
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import NAME, healthy_sim, settings_of

A, B, C, D = (f"192.0.2.{i}" for i in range(1, 5))
IPV6 = A6, B6, C6 = tuple(f"2001:db8::{i}" for i in range(1, 4))
REPLICA_TEXT = "the Redis server is a replica, not a primary"


def severity_after(sim: ControllerSim, *failed: str) -> str:
    sim.vote_all(dict.fromkeys(failed, "down"))
    sim.wait(2)
    (severity,) = {alert.severity for alert in sim.status.attention if alert.kind == "degraded"}
    return severity


@pytest.mark.slow
@pytest.mark.parametrize(
    ("priorities", "failed", "severity"),
    [
        ([[A, B]], [A], "warning"),
        ([[A], [B]], [A], "warning"),
        ([[A, B, C]], [A], "info"),
        ([[A, B, C, D]], [A, B], "info"),
        ([[A, B, C]], [A, B], "warning"),
        ([[A, B], [C]], [A, B], "warning"),
        ([[A, B], [C, D]], [A, B], "warning"),
        ([[A], [B, C, D]], [A], "warning"),
        ([[A, B], [C, D]], [A], "info"),
        ([[A, B], [C, D]], [C, D], "info"),
        ([IPV6], [A6, B6], "warning"),
        ([[A, A6, B]], [A, A6], "warning"),
        ([[A, A6, B, B6]], [A, A6], "warning"),
        ([[A, A6, B, B6]], [A6], "info"),
        ([[A6, B6]], [A6], "warning"),
        ([[A, B, C, *IPV6]], [A, *IPV6], "info"),
        ([[A, B, C, *IPV6]], [A, B, *IPV6], "warning"),
        ([[A, B, C, *IPV6]], [A, A6, B, B6], "warning"),
    ],
)
def test_warning_needs_one_remaining_server_or_the_failure_of_most(priorities, failed, severity):
    assert severity_after(healthy_sim(settings_of(*priorities)), *failed) == severity


def test_named_server_counts_once():
    lb = replace(make_balancer(NAME, A, B, C, D), server_names=((A, "web1"), (B, "web1")))
    assert severity_after(healthy_sim(settings(lb)), A, B) == "info"


@pytest.mark.parametrize(("servers", "severity"), [([D, A, B, C], "info"), ([D, A, B], "warning")])
def test_drained_server_is_neither_failed_nor_available(servers, severity):
    sim = healthy_sim(settings_of(servers))
    assert sim.command("drain", servers[0]).ok
    assert severity_after(sim, A) == severity


def test_drain_that_leaves_one_server_raises_no_warning():
    sim = healthy_sim(settings_of([A, B]))
    assert sim.command("drain", A).ok
    sim.vote_all({A: "down"})
    sim.wait(2)
    assert {alert.severity for alert in sim.status.attention} <= {"info"}


def test_failed_server_that_min_published_keeps_raises_a_warning():
    assert severity_after(healthy_sim(settings_of([A, B, C], min_published=3)), A) == "warning"


def redis_sim(*hosts: str) -> ControllerSim:
    """Return a name whose first server is the Redis primary, and whose others are replicas."""
    checks = [Monitor("tcp", host, 6379, service="redis", role="primary") for host in hosts]
    lb = make_balancer(NAME, *(EndpointSpec(check, check.host) for check in checks))
    sim = healthy_sim(settings(replace(lb, role="primary")))
    fail_with(sim, REPLICA_TEXT, *hosts[1:])
    return sim


def fail_with(sim: ControllerSim, text: str, *hosts: str) -> None:
    sim.failure_text = text
    sim.vote_all(dict.fromkeys(hosts, "down"))
    sim.wait(2)


def state_and_warnings(sim: ControllerSim) -> tuple[str, set[str]]:
    kinds = {alert.kind for alert in sim.status.attention if alert.severity != "info"}
    return sim.status.loadbalancers[NAME].state, kinds & {"degraded"}


@pytest.mark.slow
@pytest.mark.parametrize("hosts", [(A, B), (A, B, C), (A, B, B6)])
@pytest.mark.parametrize("error", ["connection refused", "timed out after 1 s"])
def test_loss_of_the_last_replica_is_a_warning_until_it_responds_again(hosts, error):
    sim = redis_sim(*hosts)
    assert state_and_warnings(sim) == ("healthy", set())
    fail_with(sim, error, *hosts[1:])
    assert state_and_warnings(sim) == ("degraded", {"degraded"})
    fail_with(sim, REPLICA_TEXT, *hosts[1:])
    assert state_and_warnings(sim) == ("healthy", set())


def test_closed_port_of_a_cold_standby_is_normal_but_an_unreachable_one_is_not():
    checks = [Monitor("tcp", host, 5432, service="postgres") for host in (A, B)]
    lb = make_balancer(NAME, *(EndpointSpec(check, check.host) for check in checks), enough=1)
    sim = healthy_sim(settings(lb))
    fail_with(sim, "connection refused", B)
    assert state_and_warnings(sim) == ("healthy", set())
    fail_with(sim, "no route to host", B)
    assert state_and_warnings(sim) == ("degraded", {"degraded"})


def test_enough_replaces_the_default():
    assert severity_after(healthy_sim(settings_of([A, B, C], enough=2)), A, B) == "info"


def test_replicas_that_fail_a_role_check_raise_no_warning():
    sim = redis_sim(A, B, C)
    assert state_and_warnings(sim) == ("healthy", set())


def test_failed_server_raises_no_warning_while_two_others_work():
    checks = [Monitor("http", host, 8008) for host in (A, B, C)]
    lb = make_balancer(NAME, *(EndpointSpec(check, check.host) for check in checks), enough=1)
    sim = healthy_sim(settings(lb))
    fail_with(sim, "connection refused", C)
    assert state_and_warnings(sim) == ("healthy", set())


@pytest.mark.parametrize(("warn_below", "severity"), [(None, "warning"), (0, "info"), (1, "info")])
def test_warn_below_replaces_the_default_and_keeps_the_digest(warn_below, severity):
    base = settings_of([A, B, C])
    config = Config(
        loadbalancers=base.loadbalancers,
        agents=base.agents,
        guard=base.guard,
        is_port_explicit=False,
        warn_below=warn_below,
    )
    assert severity_after(healthy_sim(config.to_settings(base.providers)), A, B) == severity
    assert config.digest == replace(config, warn_below=0).digest
