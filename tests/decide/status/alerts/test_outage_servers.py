"""An outage's alert starts with its servers, and its numbers cover all failures."""

from __future__ import annotations

import pytest

from dnslb.api.text import first_sentence
from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim, make_balancer
from tests.decide.dual_stack import PRIMARY, STANDBY, healthy_sim, settings_of
from tests.decide.overrides import harness
from tests.decide.shared_servers import FIRST, SECOND, SERVERS, THIRD, shared_servers_sim


def outages(sim: ControllerSim) -> list[StatusAlert]:
    return [alert for alert in sim.status.attention if alert.kind == "outage"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name_count", "failed_count", "start"),
    [
        (1, 1, f"{FIRST} in n000.example.org failed"),
        (2, 1, f"{FIRST} in n000.example.org and n001.example.org failed"),
        (1, 2, f"{FIRST} and {SECOND} are failing. 2 of 3 endpoints in n000"),
        (1, 3, f"{FIRST}, {SECOND} and {THIRD} are failing, so n000.example.org is down"),
        (6, 1, f"1 of 3 servers is failing: {FIRST}. 6 of 18 endpoints failed"),
        (6, 2, f"2 of 3 servers are failing: {FIRST} and {SECOND}. 12 of 18 endpoints failed"),
    ],
)
def test_text_starts_with_the_servers(name_count: int, failed_count: int, start: str) -> None:
    (alert,) = outages(shared_servers_sim(name_count, *SERVERS[:failed_count]))
    assert alert.sentence.startswith(start)


@pytest.mark.slow
def test_totals_include_the_failures_of_other_outages() -> None:
    sim = shared_servers_sim(6, FIRST)
    sim.wait(70)
    sim.vote_all({SECOND: "down"})
    sim.wait(5)
    assert {alert.subject for alert in outages(sim)} == {FIRST, SECOND}
    for alert in outages(sim):
        assert alert.sentence.startswith(
            f"2 of 3 servers are failing, including {alert.subject}. 12 of 18 endpoints are down, "
            "of which 6 belong to this outage"
        )


@pytest.mark.slow
def test_next_step_lists_at_most_five_ids() -> None:
    (alert,) = outages(shared_servers_sim(5, FIRST))
    assert f"dnslbctl approve {' '.join(alert.facts.held_ids)}," in alert.next
    (alert,) = outages(shared_servers_sim(6, FIRST, SECOND))
    assert alert.next.endswith(f"dnslbctl approve --withdrawals {FIRST} {SECOND}")
    assert len(alert.facts.held_ids) == 6


@pytest.mark.parametrize("other_count", [1, 6])
def test_cause_has_the_name_that_is_down_and_only_its_servers(other_count: int) -> None:
    others = (make_balancer(f"n{index}.example.org", *SERVERS) for index in range(other_count))
    sim = harness.start(make_balancer("www.example.org", SECOND), *others)
    (alert,) = outages(harness.settle(sim, FIRST, SECOND))
    cause = first_sentence(alert.sentence)
    assert cause.startswith(f"{SECOND} is failing, so www.example.org is down")
    assert FIRST not in cause


@pytest.mark.slow
@pytest.mark.parametrize("priorities", [[PRIMARY + STANDBY], [PRIMARY, STANDBY]])
def test_page_for_lost_ipv4_includes_the_earlier_failures(
    priorities: list[tuple[str, ...]],
) -> None:
    sim = healthy_sim(settings_of(*priorities, names=5, total=1.0))
    for address in ("192.0.2.1", "192.0.2.2"):
        sim.vote_all({address: "down"})
        sim.wait(17)
    (page,) = (alert.sentence for alert in outages(sim) if alert.severity == "critical")
    assert "failing: 192.0.2.1 and 192.0.2.2, so IPv4 clients" in page
    assert "5 of them are still in DNS as a last resort" in page
