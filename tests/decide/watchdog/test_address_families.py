"""The watchdog judges each address family: healthy IPv6 hides no problem of IPv4."""

import pytest

from dnslb.api.alert_key import AlertKey
from dnslb.control.client_impact import client_impact
from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.resolution import unresolved_reason
from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim
from tests.decide.dual_stack import (
    NAME,
    OTHER_V4,
    PRIMARY,
    PRIMARY_V4,
    PRIMARY_V6,
    STANDBY,
    STANDBY_V4,
    critical_kinds,
    healthy_sim,
    published,
    settings_of,
)

BLOCKED = AlertKey("failover-blocked", NAME)
NO_IPV4_ROUTE = {PRIMARY_V4: "unknown", STANDBY_V4: "unknown"}


def urgent_alerts(sim: ControllerSim) -> list[StatusAlert]:
    return [alert for alert in sim.status.attention if alert.severity != "info"]


def restarted(old: ControllerSim, votes: dict[str, str]) -> ControllerSim:
    sim = ControllerSim(old.settings, records=old.records, state=old.state, now=old.now).start()
    sim.vote_all(dict.fromkeys(old.settings.by_name[NAME].addresses, "up") | votes)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("ipv6_vote", ["up", "down"])
@pytest.mark.parametrize("restarts", [False, True])
def test_unknown_ipv4_pages_after_a_minute(ipv6_vote: str, restarts: bool) -> None:
    sim = healthy_sim(settings_of(PRIMARY, STANDBY))
    votes = {**NO_IPV4_ROUTE, PRIMARY_V6: ipv6_vote}
    sim.vote_all(votes)
    sim.wait(30)
    if restarts:
        sim = restarted(sim, votes)
    sim.wait(29)
    assert critical_kinds(sim) == set()
    sim.wait(2)
    sentence = problems_by_key(sim.status)[BLOCKED].alert.sentence
    assert f"cannot fail over, and a failure of {PRIMARY_V4} would go unnoticed" in sentence
    impact = client_impact(sim.status, {"names": 0, "of": []})
    assert impact["sentence"].endswith(f"the IPv4 addresses of {NAME} is unknown")
    sim.vote_all("up")
    assert critical_kinds(sim) == set()


def test_one_ipv4_address_of_known_health_prevents_the_page() -> None:
    sim = healthy_sim(settings_of((*PRIMARY, *STANDBY)))
    sim.vote_all({PRIMARY_V4: "unknown"})
    sim.wait(70)
    assert urgent_alerts(sim) == []


@pytest.mark.parametrize("kind", ["failover-blocked", "family-down"])
def test_page_does_not_resolve_while_ipv4_is_unknown(kind: str) -> None:
    sim = healthy_sim(settings_of(PRIMARY))
    sim.vote_all({PRIMARY_V4: "unknown"})
    assert "IPv4 addresses" in unresolved_reason(sim.status, AlertKey(kind, NAME), frozenset())
    sim.vote_all("up")
    assert unresolved_reason(sim.status, AlertKey(kind, NAME), frozenset()) == ""


def test_unknown_ipv6_raises_one_warning_for_all_names() -> None:
    sim = healthy_sim(settings_of(PRIMARY, names=5))
    sim.vote_all({PRIMARY_V6: "unknown"})
    sim.wait(19)
    assert urgent_alerts(sim) == []
    for wait_s in (2, 60):
        sim.wait(wait_s)
        (alert,) = urgent_alerts(sim)
        assert (alert.severity, alert.kind, alert.subject) == ("warning", "unknown", "IPv6")
    sim.vote_all("up")
    assert urgent_alerts(sim) == []


@pytest.mark.parametrize(("delay_s", "has_warning"), [(0, False), (30, True)])
def test_unknown_ipv4_neither_raises_nor_resolves_the_ipv6_warning(
    delay_s: float, has_warning: bool
) -> None:
    sim = healthy_sim(settings_of(PRIMARY))
    sim.vote_all({PRIMARY_V6: "unknown"})
    sim.wait(delay_s)
    sim.vote_all("unknown")
    sim.wait(30)
    assert any(alert.subject == "IPv6" for alert in urgent_alerts(sim)) == has_warning


def test_ipv6_checks_that_have_never_worked_raise_nothing() -> None:
    sim = ControllerSim(settings_of(PRIMARY))
    sim.publish(NAME, PRIMARY_V6, rtype="AAAA")
    sim.start().vote_all({PRIMARY_V4: "up", PRIMARY_V6: "unknown"})
    sim.wait(90)
    assert (published(sim), urgent_alerts(sim)) == (PRIMARY, [])


@pytest.mark.parametrize("unknown_address", PRIMARY)
def test_ipv4_outage_continues_its_page_when_a_family_becomes_unknown(unknown_address: str) -> None:
    sim = healthy_sim(settings_of(PRIMARY))
    sim.vote_all({PRIMARY_V4: "down"})
    sim.wait(40)
    assert critical_kinds(sim) == {"family-down"}
    sim.vote_all({unknown_address: "unknown"})
    sim.wait(1)
    assert critical_kinds(sim) == {"failover-blocked"}
    assert AlertKey("family-down", NAME) in problems_by_key(sim.status)[BLOCKED].continues


@pytest.mark.slow
def test_deadline_begins_when_an_ipv4_alternative_can_take_over() -> None:
    sim = healthy_sim(settings_of((*PRIMARY, OTHER_V4), up_after_s=40))
    sim.wait(40)
    sim.vote_all({OTHER_V4: "down"})
    sim.vote_all({PRIMARY_V4: "down"})
    sim.holds_writes = True
    sim.vote_all({OTHER_V4: "up"})
    sim.wait(39)
    assert critical_kinds(sim) == {"family-down"}
    sim.wait(30)
    assert "failover-blocked" not in critical_kinds(sim)
    sim.wait(2)
    assert "failover-blocked" in critical_kinds(sim)
