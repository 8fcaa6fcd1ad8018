"""Names behind the proxy of their DNS service: DNS cannot verify them, and they have limits."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import WriteEnded, ZonesPossiblyChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure, Plan, WriteReceipt, ZoneReading
from tests.decide.world import World, balancer, settings

ZONE, WWW, API = "example.org", "www.example.org", "api.example.org"
A, B = "192.0.2.1", "192.0.2.2"


class Proxying(World):
    proxied = frozenset({WWW})

    def _read(self, zone: str, names: frozenset[str]) -> ZoneReading | Failure:
        reading = super()._read(zone, names)
        return reading if isinstance(reading, Failure) else replace(reading, proxied=self.proxied)

    def _write(self, plan: Plan) -> WriteEnded:
        outcome = super()._write(plan).outcome
        if isinstance(outcome.result, WriteReceipt):
            names = self.proxied.intersection(change.key.name for change in plan.changes)
            outcome = replace(outcome, result=replace(outcome.result, proxied=names))
        return WriteEnded(outcome)

    def verified_names(self) -> set[str]:
        return {key.name for key in self.expected.get(ZONE, ())}


def started(www: LoadBalancer) -> Proxying:
    world = Proxying(settings(www, balancer(API, A, B), unverified=None))
    world.publish(WWW, *www.addresses)
    world.publish(API, A, B)
    world.start()
    world.vote_all("up")
    world.wait(5)
    return world


def test_proxied_name_is_not_verified_before_or_after_a_failover() -> None:
    world = started(balancer(WWW, A, B))
    assert world.verified_names() == {API}
    world.vote_all({A: "down"})
    world.wait(30)
    assert world.dns(WWW) == (B,)
    assert world.verified_names() == {API}


def test_verification_ends_when_the_proxy_is_turned_on() -> None:
    world = started(balancer(WWW, A, B))
    world.proxied = frozenset({WWW, API})
    world.feed(ZonesPossiblyChanged((ZONE,)))
    world.wait(5)
    assert world.verified_names() == set()


@pytest.mark.parametrize("last_seen", [{WWW}, {API}, set()], ids=["always", "turned on", "off"])
def test_proxy_setting_of_a_deleted_name_survives_a_restart(last_seen: set[str]) -> None:
    world = started(balancer(WWW, A, B))
    world.proxied = frozenset(last_seen)
    world.feed(ZonesPossiblyChanged((ZONE,)))
    world.vote_all({A: "down"})
    world.wait(30)
    state = from_bytes(to_bytes(SavedState(world.state)), "state.json").state
    world = Proxying(world.settings, state=state)
    world.proxied = frozenset()
    world.start().vote_all("up")
    world.wait(5)
    created = [change for plan in world.applied for change in plan.changes if not change.before]
    assert {c.key.name: bool(c.proxied) for c in created} == {n: n in last_seen for n in (WWW, API)}


@pytest.mark.parametrize(
    ("www", "cause"),
    [
        (balancer(WWW, A, B), None),
        (balancer(WWW, A, "10.0.0.2"), "does not accept the private address 10.0.0.2"),
        (balancer(WWW, A, B, when_all_down="none"), "and expose the origin server"),
    ],
)
def test_config_incompatible_with_the_proxy_raises_a_critical_alert(
    www: LoadBalancer, cause: str | None
) -> None:
    alerts = [row for row in started(www).status.attention if row.kind == "not-ready"]
    assert [(row.severity, row.subject) for row in alerts] == ([("critical", WWW)] if cause else [])
    assert all(cause and cause in row.sentence for row in alerts)
