"""Names behind the proxy of their DNS service: DNS cannot verify them, and they have limits."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import WriteEnded, ZonesPossiblyChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure, Plan, WriteReceipt, ZoneReading
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

ZONE, WWW, API = "example.org", "www.example.org", "api.example.org"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


class ProxyingSim(ControllerSim):
    proxied_names = frozenset({WWW})

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        reading = super()._read(zone, names)
        return (
            reading
            if isinstance(reading, Failure)
            else replace(reading, proxied=self.proxied_names)
        )

    def _write(self, plan: Plan) -> WriteEnded:
        outcome = super()._write(plan).outcome
        if isinstance(outcome.result, WriteReceipt):
            names = self.proxied_names.intersection(change.key.name for change in plan.changes)
            outcome = replace(outcome, result=replace(outcome.result, proxied=names))
        return WriteEnded(outcome)

    def verified_names(self) -> set[str]:
        return {key.name for key in self.expected_rrsets_by_zone.get(ZONE, ())}


def start_sim(www_lb: LoadBalancer) -> ProxyingSim:
    sim = ProxyingSim(settings(www_lb, make_balancer(API, IP_A, IP_B), unverified=None))
    sim.publish(WWW, *www_lb.addresses)
    sim.publish(API, IP_A, IP_B)
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def test_proxied_name_is_not_verified_before_or_after_a_failover() -> None:
    sim = start_sim(make_balancer(WWW, IP_A, IP_B))
    assert sim.verified_names() == {API}
    sim.vote_all({IP_A: "down"})
    sim.wait(30)
    assert sim.dns(WWW) == (IP_B,)
    assert sim.verified_names() == {API}


def test_verification_ends_when_the_proxy_is_turned_on() -> None:
    sim = start_sim(make_balancer(WWW, IP_A, IP_B))
    sim.proxied_names = frozenset({WWW, API})
    sim.feed(ZonesPossiblyChanged((ZONE,)))
    sim.wait(5)
    assert sim.verified_names() == set()


@pytest.mark.slow
@pytest.mark.parametrize(
    "last_proxied_names", [{WWW}, {API}, set()], ids=["always", "turned on", "off"]
)
def test_proxy_setting_of_a_deleted_name_survives_a_restart(last_proxied_names: set[str]) -> None:
    sim = start_sim(make_balancer(WWW, IP_A, IP_B))
    sim.proxied_names = frozenset(last_proxied_names)
    sim.feed(ZonesPossiblyChanged((ZONE,)))
    sim.vote_all({IP_A: "down"})
    sim.wait(30)
    state = from_bytes(to_bytes(SavedState(sim.state)), "state.json").state
    sim = ProxyingSim(sim.settings, state=state)
    sim.proxied_names = frozenset()
    sim.start().vote_all("up")
    sim.wait(5)
    creations = [
        change for plan in sim.applied_plans for change in plan.changes if not change.before
    ]
    assert {c.key.name: bool(c.proxied) for c in creations} == {
        name: name in last_proxied_names for name in (WWW, API)
    }


@pytest.mark.parametrize(
    ("www_lb", "cause"),
    [
        (make_balancer(WWW, IP_A, IP_B), None),
        (make_balancer(WWW, IP_A, "10.0.0.2"), "does not accept the private address 10.0.0.2"),
        (make_balancer(WWW, IP_A, IP_B, when_all_down="none"), "and expose the origin server"),
    ],
)
def test_config_incompatible_with_the_proxy_raises_a_critical_alert(
    www_lb: LoadBalancer, cause: str | None
) -> None:
    alerts = [alert for alert in start_sim(www_lb).status.attention if alert.kind == "not-ready"]
    assert [(alert.severity, alert.subject) for alert in alerts] == (
        [("critical", WWW)] if cause else []
    )
    assert all(cause and cause in alert.sentence for alert in alerts)
