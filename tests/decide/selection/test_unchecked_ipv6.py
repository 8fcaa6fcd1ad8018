"""An IPv6 address that the agents cannot check follows its named server (`votes.md` 4.16)."""

from collections.abc import Mapping, Sequence
from dataclasses import replace

import pytest

from dnslb.control.client_impact import client_impact
from dnslb.decide.events_and_actions import ReportArrived
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.votes.health import DOWN, UNKNOWN
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import NAME, critical_kinds, endpoints_of, published

pytestmark = pytest.mark.slow

A, B, C = (f"192.0.2.{i}" for i in (1, 2, 3))
A6, B6, C6 = (f"2001:db8::{i}" for i in (1, 2, 3))
SERVER_NAMES = ((A, "a"), (A6, "a"), (B, "b"), (B6, "b"), (C, "c"), (C6, "c"))
NO_ROUTE = Reason("not-checked", "this machine has no route to the endpoint")


class NoIpv6Sim(ControllerSim):
    """A simulation in which an unknown vote on an IPv6 address means that there is no route."""

    failure = Reason("status", status=502)
    """The reason of every down vote."""

    def feed(self, event):
        if isinstance(event, ReportArrived):
            report = event.report
            checks = enumerate(zip(report.monitors.monitors, report.votes, strict=True))
            reasons = {i: NO_ROUTE for i, (m, vote) in checks if ":" in m.host and vote == UNKNOWN}
            reasons |= {i: self.failure for i, vote in enumerate(report.votes) if vote == DOWN}
            event = ReportArrived(replace(report, reasons={**report.reasons, **reasons}))
        return super().feed(event)

    def report(self, votes: Mapping[str, str], wait_s: float = 5) -> None:
        self.vote_all(votes)
        self.wait(wait_s)


def start(
    *priorities: Sequence[str],
    in_dns: Sequence[str] = (A, B, A6, B6),
    server_names: tuple[tuple[str, str], ...] = SERVER_NAMES,
    name_count: int = 1,
    **policy: object,
) -> NoIpv6Sim:
    endpoints = endpoints_of(*priorities)
    lbs = [make_balancer(f"n{i}.example.org", *endpoints, **policy) for i in range(name_count)]
    sim = NoIpv6Sim(settings(*(replace(lb, server_names=server_names) for lb in lbs)))
    for lb in lbs:
        sim.publish(lb.name, *(a for a in in_dns if ":" not in a))
        sim.publish(lb.name, *(a for a in in_dns if ":" in a), rtype="AAAA")
    sim.start().report(dict.fromkeys((A, B, C), "up"), 20)
    return sim


def restart(sim: NoIpv6Sim) -> NoIpv6Sim:
    state = from_bytes(to_bytes(SavedState(sim.state)), "state.json").state
    new_sim = NoIpv6Sim(sim.settings, records=sim.records, state=state, now=sim.now)
    new_sim.start()
    return new_sim


@pytest.mark.parametrize("should_restart", [False, True])
def test_address_leaves_and_returns_with_its_server(should_restart: bool) -> None:
    sim = start([A, B, A6, B6])
    sim.report({A: "down"}, 1)
    assert published(sim) == (B, B6)
    (view,) = [e for e in sim.status.loadbalancers[NAME].endpoints if e.endpoint.address == A6]
    assert view.reason.startswith("counts as down, because its server is down over IPv4; ")
    sim.wait(2000)
    assert critical_kinds(sim) == set()
    if should_restart:
        sim = restart(sim)
        sim.report({A: "down", B: "up"}, 20)
        assert published(sim) == (B, B6)
    sim.report({A: "up"}, 10)
    assert published(sim) == (A, B, A6, B6)


def test_address_is_never_published_for_the_first_time() -> None:
    sim = start([A, B, A6, B6], in_dns=(A, B, B6))
    sim.report({A: "down"})
    sim.report({A: "up"}, 60)
    assert published(sim) == (A, B, B6)


@pytest.mark.parametrize("name_count", [1, 6])
@pytest.mark.parametrize("should_restart", [False, True])
def test_unpaired_addresses_leave_while_one_may_have_failed(
    should_restart: bool, name_count: int
) -> None:
    sim = start([A, B, A6, B6], server_names=(), name_count=name_count)
    sim.report({A: "down"}, 10)
    assert published(sim) == (B, A6, B6)
    sim.wait(2000)
    assert (published(sim), sim.held_ids(), critical_kinds(sim)) == ((B,), [], set())
    if should_restart:
        sim = restart(sim)
        sim.report({B: "up"}, 20)
        assert published(sim) == (B,)
    sim.report({A: "up"}, 10)
    assert published(sim) == (A, B, A6, B6)


def test_unpaired_addresses_stay_and_page_if_only_ipv4_may_have_failed() -> None:
    sim = start([A, B, A6, B6], server_names=())
    sim.failure = Reason("timeout")
    sim.report({A: "down"}, 60)
    assert (published(sim), critical_kinds(sim)) == ((B, A6, B6), {"degraded"})
    assert client_impact(sim.status, {"names": 0, "of": []})["sentence"] == (
        f"clients may be affected: the AAAA record of {NAME} may lead to a failed server"
    )
    assert sim.command("force-down", A6).ok
    sim.wait(5)
    assert (published(sim), critical_kinds(sim)) == ((B, B6), set())


def test_unpaired_addresses_stay_and_page_if_the_failed_server_may_have_none() -> None:
    sim = start([A, B, C, A6, B6], in_dns=(A, B, C, A6, B6), server_names=())
    sim.report({C: "down"}, 60)
    assert (published(sim), critical_kinds(sim)) == ((A, B, A6, B6), {"degraded"})


def test_unpaired_addresses_stay_when_a_standby_fails() -> None:
    sim = start([A, B, A6, B6], [C], server_names=())
    sim.report({C: "down"}, 60)
    assert published(sim) == (A, B, A6, B6)


def test_unpaired_address_stays_when_a_server_with_its_own_address_fails() -> None:
    sim = start([A, B, A6, B6], server_names=((A, "a"), (A6, "a")))
    sim.report({A: "down"}, 60)
    assert published(sim) == (B, B6)


def test_unpaired_address_stays_when_a_server_is_drained_in_both_families_and_stopped() -> None:
    sim = start([A, B, A6, B6], server_names=())
    assert sim.command("drain", A).ok
    assert sim.command("drain", A6).ok
    sim.report({A: "down"}, 60)
    assert published(sim) == (B, B6)


def test_unpaired_addresses_stay_in_a_total_outage() -> None:
    sim = start([A, B, A6, B6], server_names=())
    sim.report({A: "down"})
    sim.report({B: "down"}, 120)
    assert {A6, B6} < set(published(sim))
    assert critical_kinds(sim)


def test_address_returns_after_a_drain_of_its_server() -> None:
    sim = start([A, B, A6, B6])
    assert sim.command("drain", "a").ok
    sim.wait(5)
    assert published(sim) == (B, B6)
    assert sim.command("clear", "a").ok
    sim.wait(10)
    assert published(sim) == (A, B, A6, B6)


def test_deleted_aaaa_record_returns_in_a_failback_after_a_restart() -> None:
    sim = start([A, A6], [B, B6], in_dns=(A, A6))
    sim.report({A: "down"}, 20)
    assert published(sim) == (B,)
    sim.wait(2000)
    sim = restart(sim)
    sim.report({A: "up", B: "up"}, 20)
    assert published(sim) == (A, A6)


def test_address_waits_for_the_manual_failback_of_its_server() -> None:
    sim = start([A, A6], [B, B6], in_dns=(A, A6), failback="manual")
    sim.report({A: "down"}, 20)
    sim.report({A: "up"}, 20)
    assert (published(sim), len(sim.held_ids())) == ((B,), 1)
    sim.report({B: "down"})
    assert published(sim) == (A, A6)


def test_total_outage_keeps_both_records_and_pages() -> None:
    sim = start([A, B, A6, B6])
    sim.report({A: "down", B: "down"}, 120)
    assert (published(sim), critical_kinds(sim)) == ((A, B, A6, B6), {"all-down"})


def test_agent_that_has_ipv6_overrules_the_server() -> None:
    sim = start([A, B, A6, B6])
    sim.vote("a1", {A6: "up"})
    sim.report({A: "down"})
    assert published(sim) == (B, A6, B6)
    sim.vote("a1", {A6: "down"})
    sim.report({A: "up"}, 20)
    assert published(sim) == (A, B, B6)


def test_address_that_has_failed_its_own_check_does_not_return_unchecked() -> None:
    sim = start([A, B, A6, B6])
    sim.report({A6: "down"})
    sim.report({A6: "unknown"}, 60)
    assert published(sim) == (A, B, B6)


def test_guard_lets_shared_servers_leave_both_records() -> None:
    addresses = [A, B, C, A6, B6, C6]
    sim = start(addresses, in_dns=addresses, name_count=4)
    sim.report({A: "down", B: "down"})
    assert (published(sim), sim.held_ids()) == ((C, C6), [])
