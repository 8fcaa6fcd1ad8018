"""An outage's alert says which names are down, on which servers, why, and what to do."""

import pytest

from dnslb.api.text import first_sentence
from dnslb.model.views.status import StatusAlert
from dnslb.model.votes.health import PRESUMED_DOWN
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.dual_stack import PRIMARY, STANDBY, healthy_sim, settings_of
from tests.decide.overrides import harness
from tests.decide.shared_servers import FIRST, SECOND, SERVERS, THIRD, shared_servers_sim
from tests.decide.websites import WEB1, WEB2, WEB3, healthy_websites

pytestmark = pytest.mark.slow


def outages(sim: ControllerSim) -> list[StatusAlert]:
    return [alert for alert in sim.status.attention if alert.kind == "outage"]


@pytest.mark.parametrize(
    ("name_count", "failed_count", "start"),
    [
        (1, 1, f"{FIRST} in n000.example.org failed"),
        (2, 1, f"{FIRST} in n000.example.org and n001.example.org failed"),
        (1, 2, f"{FIRST} and {SECOND} are failing. 2 of 3 endpoints in n000"),
        (1, 3, f"{FIRST}, {SECOND} and {THIRD} are failing, so n000.example.org is down"),
        (6, 1, f"1 of 3 servers is failing: {FIRST}. This affects n000"),
        (6, 2, f"2 of 3 servers are failing: {FIRST} and {SECOND}. This affects n000"),
    ],
)
def test_text_starts_with_the_servers(name_count: int, failed_count: int, start: str) -> None:
    (alert,) = outages(shared_servers_sim(name_count, *SERVERS[:failed_count]))
    assert alert.sentence.startswith(start)


def test_totals_include_the_failures_of_other_outages() -> None:
    sim = shared_servers_sim(6, FIRST)
    sim.wait(70)
    sim.vote_all({SECOND: "down"})
    sim.wait(5)
    assert {alert.subject for alert in outages(sim)} == {FIRST, SECOND}
    for alert in outages(sim):
        assert alert.sentence.startswith(f"2 of 3 servers are failing, including {alert.subject}. ")
        assert "endpoints" not in alert.sentence


def test_totals_omit_replicas_while_their_name_has_enough_addresses() -> None:
    primary, replica = "198.51.100.1", "198.51.100.2"
    websites = (make_balancer(f"n{index}.example.org", *SERVERS) for index in range(6))
    sim = harness.start(make_balancer("db.example.org", primary, replica, enough=1), *websites)
    sim.vote_all({replica: "down"})
    sim.wait(70)
    for address, count in ((FIRST, 1), (primary, 3)):
        sim.vote_all({address: "down"})
        sim.wait(70)
        (alert,) = (alert for alert in outages(sim) if alert.subject == FIRST)
        assert alert.sentence.startswith(f"{count} of 5 servers ")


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
    assert "some failed addresses are still in DNS as a last resort" in page


@pytest.mark.parametrize(
    ("broken_count", "names"),
    [
        (1, "s0.example.org is"),
        (2, "s0.example.org and s1.example.org are"),
        (4, "s0.example.org, s1.example.org, s2.example.org and 1 other name are"),
    ],
)
def test_broken_websites_are_not_blamed_on_servers_that_work(broken_count: int, names: str) -> None:
    sim = healthy_websites(5)
    sim.break_websites(range(broken_count), WEB1 + WEB2 + WEB3)
    (alert,) = outages(sim)
    assert alert.sentence.startswith(f"{names} down on web1 (192.0.2.1, 2001:db8::1), web2 (")
    assert alert.sentence.endswith(
        "in DNS as a last resort. Other names still count as healthy on web1, web2 and web3. "
        "Last check of 192.0.2.1: HTTP 502"
    )
    assert alert.next == "dnslbctl why s0.example.org"
    sim.vote_all("down")
    assert outages(sim)[0].sentence.startswith("3 of 3 servers are failing: web1 ")


def test_names_of_unknown_health_do_not_count_as_working() -> None:
    sim = healthy_websites(2)
    sim.break_websites([0], WEB1 + WEB2 + WEB3)
    sim.vote_all(dict.fromkeys(WEB1, "unknown"))
    assert "Other names still count as healthy on web2 and web3" in outages(sim)[0].sentence


def test_partly_failed_server_is_reported_with_the_error_of_a_real_check() -> None:
    sim = healthy_websites(5)
    sim.break_websites([3], WEB1)
    sim.break_websites(range(3), WEB1, PRESUMED_DOWN)
    assert outages(sim)[0].sentence == (
        "web1 (192.0.2.1, 2001:db8::1) is failing in 4 names. This affects s0.example.org, "
        "s1.example.org, s2.example.org and 1 other name; the failed addresses were withdrawn from "
        "DNS. Last check of 192.0.2.1: HTTP 502"
    )


@pytest.mark.parametrize(
    ("minimums", "text"),
    [
        ((1, 1, 1, 1), "was withdrawn from DNS"),
        ((3, 3, 3, 3), "is still in DNS to satisfy min-published"),
        ((1, 1, 3, 3), "is still in DNS for some names to satisfy min-published"),
    ],
)
def test_one_address_in_many_names_is_singular(minimums: tuple[int, ...], text: str) -> None:
    lbs = (
        make_balancer(f"n{index}.example.org", *SERVERS, min_published=minimum)
        for index, minimum in enumerate(minimums)
    )
    (alert,) = outages(harness.settle(harness.start(*lbs), FIRST))
    assert f"; the failed address {text}." in alert.sentence


@pytest.mark.parametrize("name_count", [1, 6])
@pytest.mark.parametrize("order", [1, -1])
def test_outage_quotes_the_failure_that_has_caused_it(name_count: int, order: int) -> None:
    first, last = ("192.0.2.1", "192.0.2.2")[::order]
    lbs = [make_balancer(f"s{n}.example.org", *sorted((first, last))) for n in range(name_count)]
    sim = ControllerSim(settings(*lbs)).start()
    sim.vote_all("up")
    for address in (first, last):
        sim.wait(70)
        sim.vote_all({address: "down"})
    sim.wait(2)
    (page,) = (a for a in sim.status.attention if a.kind == "outage" and " down" in a.sentence)
    assert f"Last check of {last}: " in page.sentence
