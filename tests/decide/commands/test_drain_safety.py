"""Only addresses that are known to be healthy count as remaining in a drain (`drains.md` 8.3)."""

from dataclasses import replace

import pytest

from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint
from tests.decide.overrides.harness import IP_1, IP_2, IP_3, WWW, settle, start, with_sites

IPV6_1, IPV6_2 = "2001:db8::1", "2001:db8::2"
SITES = {IP_1: "ams", IP_2: "fra", IP_3: "ber"}
WAIT = f"The health of {IP_2}, {IP_3} is unknown; wait for check results, then try again"


def sim_with_votes(votes: str, min_published: int = 1) -> ControllerSim:
    """Publish three healthy addresses, and then give them these ``votes``."""
    lb = with_sites(WWW, SITES)
    sim = start(replace(lb, policy=replace(lb.policy, min_published=min_published)))
    sim.vote_all(dict(zip(SITES, votes.split(), strict=True)))
    sim.wait(5)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("subject", [IP_1, "site:ams"])
@pytest.mark.parametrize(
    ("votes", "min_published"),
    [
        ("unknown unknown unknown", 1),
        ("unknown unknown unknown", 0),
        ("unknown down down", 1),
        ("down unknown unknown", 1),
        ("unknown up unknown", 2),
        ("up up unknown", 2),
    ],
)
def test_drain_that_relies_on_unknown_health_needs_confirmation(
    subject: str, votes: str, min_published: int
) -> None:
    sim = sim_with_votes(votes, min_published)
    response = sim.command("drain", subject)
    assert not response.ok
    assert "use --yes to drain" in response.sentence
    assert IP_1 in sim.dns(WWW)
    assert sim.command("drain", subject, is_confirmed=True).ok
    assert IP_1 not in sim.dns(WWW)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("votes", "min_published"),
    [("up up unknown", 1), ("unknown up unknown", 1), ("down up up", 3), ("down down down", 1)],
)
def test_drain_that_leaves_enough_or_costs_nothing_is_accepted(
    votes: str, min_published: int
) -> None:
    assert sim_with_votes(votes, min_published).command("drain", IP_1).ok


def test_drain_that_removes_nothing_from_dns_needs_no_confirmation() -> None:
    sim = sim_with_votes("down up up")
    sim.vote_all("unknown")
    assert sim.dns(WWW) == (IP_2, IP_3)
    assert sim.command("drain", IP_1).ok


def test_repeated_drain_needs_no_confirmation() -> None:
    sim = sim_with_votes("unknown unknown unknown")
    sim.command("pause")
    assert sim.command("drain", IP_1, is_confirmed=True).ok
    assert sim.command("drain", IP_1).ok


@pytest.mark.parametrize("min_published", [0, 1])
def test_last_healthy_address_cannot_be_drained_even_with_yes(min_published: int) -> None:
    response = sim_with_votes("up unknown unknown", min_published).command(
        "drain", IP_1, is_confirmed=True
    )
    assert not response.ok
    assert response.sentence.endswith(f"no healthy endpoint; --yes cannot override this. {WAIT}")


def test_last_published_address_cannot_be_drained_even_with_yes() -> None:
    sim = sim_with_votes("up down down")
    sim.vote_all("unknown")
    response = sim.command("drain", IP_1, is_confirmed=True)
    assert not response.ok
    assert response.sentence.endswith(f"no published address; --yes cannot override this. {WAIT}")


@pytest.mark.parametrize("subject", [IP_1, "site:ams"])
@pytest.mark.parametrize(("failed", "min_published"), [((IP_2, IP_3), 0), ((IP_2,), 2)])
def test_failed_address_that_is_still_published_does_not_count_as_remaining(
    subject: str, failed: tuple[str, ...], min_published: int
) -> None:
    lb = with_sites(WWW, SITES)
    policy = replace(lb.policy, min_published=min_published, down_after_s=60.0)
    sim = start(replace(lb, policy=policy))
    sim.vote_all(dict.fromkeys(failed, "down"))
    assert "use --yes to drain" in sim.command("drain", subject).sentence
    assert sim.dns(WWW) == (IP_1, IP_2, IP_3)
    assert sim.command("drain", subject, is_confirmed=True).ok
    assert sim.dns(WWW) == (IP_2, IP_3)


@pytest.mark.slow
@pytest.mark.parametrize("subject", [IP_1, "site:ams"])
@pytest.mark.parametrize(
    ("votes", "min_published"), [("up down down", 1), ("up unknown down", 1), ("up down up", 2)]
)
def test_forced_up_address_counts_as_remaining(
    subject: str, votes: str, min_published: int
) -> None:
    sim = sim_with_votes(votes, min_published)
    assert sim.command("force-up", IP_2).ok
    assert sim.command("drain", subject).ok
    sim.wait(5)
    assert IP_1 not in sim.dns(WWW)
    assert IP_2 in sim.dns(WWW)


def sim_with_drained_site() -> ControllerSim:
    sim = start(with_sites(WWW, {IP_1: "ams", IP_2: "fra", IP_3: "fra"}))
    assert sim.command("drain", "site:ams").ok
    return sim


@pytest.mark.slow
def test_drained_site_returns_only_when_the_published_last_resort_fails() -> None:
    sim = sim_with_drained_site()
    assert sim.command("drain", "site:fra").ok
    assert sim.dns(WWW) == (IP_2, IP_3)
    for votes, published in (
        ({IP_2: "down"}, (IP_3,)),
        ({IP_2: "up"}, (IP_2, IP_3)),
        ({IP_2: "down", IP_3: "down"}, (IP_1,)),
    ):
        sim.vote_all(votes)
        sim.wait(70)
        assert sim.dns(WWW) == published


def test_site_drain_that_brings_a_drained_address_back_needs_confirmation() -> None:
    sim = sim_with_drained_site()
    sim.vote_all({IP_2: "unknown", IP_3: "unknown"})
    response = sim.command("drain", "site:fra")
    assert response.sentence.startswith(f"a drained address may return to DNS for {WWW}")
    assert sim.dns(WWW) == (IP_2, IP_3)
    assert sim.command("drain", "site:fra", is_confirmed=True).ok
    assert sim.dns(WWW) == (IP_1,)


@pytest.mark.parametrize("vote", ["unknown", "down"])
def test_site_drain_that_makes_when_all_down_publish_all_needs_confirmation(vote: str) -> None:
    lb = with_sites(WWW, {IP_1: "ams", IP_2: "fra"})
    sim = start(replace(lb, policy=replace(lb.policy, when_all_down="all")))
    assert sim.command("drain", IP_1).ok
    sim.vote_all(vote)
    response = sim.command("drain", "site:fra")
    assert response.sentence.startswith(f"a drained address may return to DNS for {WWW}")
    assert sim.dns(WWW) == (IP_2,)
    assert sim.command("drain", "site:fra", is_confirmed=True).ok
    assert sim.dns(WWW) == (IP_1, IP_2)


def test_failed_address_can_be_drained_while_it_waits_out_down_after() -> None:
    lb = with_sites(WWW, SITES)
    sim = start(replace(lb, policy=replace(lb.policy, min_published=3, down_after_s=60.0)))
    sim.vote_all({IP_1: "down"})
    assert sim.command("drain", IP_1).ok


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subject", "third_vote", "min_published"),
    [(IP_1, "down", 1), (IP_1, "up", 2), ("site:ams", "up", 2)],
)
def test_refusal_does_not_call_a_damped_address_unhealthy(
    subject: str, third_vote: str, min_published: int
) -> None:
    lb = with_sites(WWW, SITES)
    sim = start(replace(lb, policy=replace(lb.policy, min_published=min_published)))
    sim.vote_all({IP_3: third_vote})
    for vote in ("down", "up") * 5:
        sim.wait(60 if vote == "down" else 5)
        sim.vote_all({IP_2: vote})
    assert IP_2 not in sim.dns(WWW)
    response = sim.command("drain", subject)
    assert not response.ok
    assert "healthy" not in response.sentence
    assert f"{IP_2} passes its checks, but" in response.sentence
    sim.wait(300)
    assert sim.command("drain", subject).ok


@pytest.mark.parametrize("subject", [IP_2, "site:fra"])
def test_last_working_ipv4_address_needs_confirmation(subject: str) -> None:
    lb = make_balancer(WWW, IP_1, IPV6_1, *with_sites(WWW, {IP_2: "fra"}).endpoints)
    sim = settle(start(lb), IP_1)
    assert "no working IPv4 address in service; use --yes" in sim.command("drain", subject).sentence
    assert sim.dns(WWW) == (IP_2,)
    assert sim.command("drain", subject, is_confirmed=True).ok


@pytest.mark.parametrize("subject", [IP_2, "site:fra"])
def test_drain_that_would_delete_the_a_record_needs_confirmation(subject: str) -> None:
    sim = start(make_balancer(WWW, IP_1, IPV6_1, *with_sites(WWW, {IP_2: "fra"}).endpoints))
    assert sim.command("drain", IP_1).ok
    assert "no working IPv4 address in service; use --yes" in sim.command("drain", subject).sentence
    assert sim.dns(WWW) == (IP_2,)
    assert sim.command("drain", subject, is_confirmed=True).ok


@pytest.mark.parametrize("subject", [IP_2, "site:fra"])
def test_drain_of_the_kept_ipv4_address_needs_confirmation_and_the_page_stays(subject: str) -> None:
    lb = make_balancer(WWW, IP_1, IPV6_1, *with_sites(WWW, {IP_2: "fra"}).endpoints)
    sim = settle(start(lb), IP_1)
    sim.wait(300)
    sim.vote_all({IP_1: "down", IP_2: "down"})
    sim.wait(10)
    assert sim.dns(WWW) == (IP_2,)
    assert "no working IPv4 address in service; use --yes" in sim.command("drain", subject).sentence
    assert sim.dns(WWW) == (IP_2,)
    sim.refuse_writes(Failure("temporary", "timed out"))
    assert sim.command("drain", subject, is_confirmed=True).ok
    sim.wait(1)
    assert sim.dns(WWW) == (IP_2,)
    assert ("family-down", "critical") in {(a.kind, a.severity) for a in sim.status.attention}


def test_drain_that_moves_a_name_to_an_ipv4_standby_needs_no_confirmation() -> None:
    standby = make_endpoint(f"tcp://{IP_3}:80", priority=1)
    sim = start(make_balancer(WWW, IP_1, IPV6_1, standby))
    assert sim.command("drain", IP_1).ok
    assert sim.dns(WWW) == (IP_3,)


def broken_after_first_deploy(lb: LoadBalancer, *first_server: str) -> ControllerSim:
    """Fail a name everywhere, and then drain and clear its first server."""
    sim = start(lb)
    sim.vote_all("down")
    sim.wait(10)
    for kind in ("drain", "clear"):
        assert all(sim.command(kind, address).ok for address in first_server)
    assert sim.dns(WWW) == (IP_2,)
    return sim


@pytest.mark.slow
@pytest.mark.parametrize("last_server", [(IP_2, IPV6_2), (IPV6_2, IP_2)])
def test_name_that_fails_everywhere_moves_within_its_priority_and_family(
    last_server: tuple[str, str],
) -> None:
    standby = make_endpoint(f"tcp://{IP_3}:80", priority=1)
    lb = make_balancer(WWW, IP_1, IP_2, IPV6_1, IPV6_2, standby)
    sim = broken_after_first_deploy(lb, IP_1, IPV6_1)
    assert all(sim.command("drain", address).ok for address in last_server)
    sim.wait(60)
    assert (sim.dns(WWW), sim.dns(WWW, "AAAA")) == ((IP_1,), (IPV6_1,))


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["", "enough", "role", "force-down", "drain"])
def test_last_address_of_a_failed_name_is_drained_only_if_another_may_replace_it(
    obstacle: str,
) -> None:
    lb = make_balancer(WWW, IP_1, IP_2, enough=int(obstacle == "enough"))
    if obstacle == "role":
        endpoints = (
            replace(e, monitor=replace(e.monitor, service="redis", role="primary"))
            for e in lb.endpoints
        )
        lb = replace(lb, endpoints=tuple(endpoints), role="primary")
    sim = broken_after_first_deploy(lb, IP_1)
    if obstacle in ("force-down", "drain"):
        assert sim.command(obstacle, IP_1).ok
    assert sim.command("drain", IP_2).ok == (not obstacle)
    assert sim.dns(WWW) == (IP_2 if obstacle else IP_1,)


def test_failed_name_keeps_its_a_record_if_only_ipv6_could_replace_the_drained_server() -> None:
    sim = broken_after_first_deploy(make_balancer(WWW, IP_2, IPV6_1, IPV6_2), IPV6_1)
    assert sim.command("pause").ok  # Both drains must take effect together.
    assert all(sim.command("drain", address, is_confirmed=True).ok for address in (IPV6_2, IP_2))
    assert sim.command("resume").ok
    sim.wait(10)
    assert (sim.dns(WWW), sim.dns(WWW, "AAAA")) == ((IP_2,), (IPV6_2,))


@pytest.mark.slow
def test_failed_name_does_not_move_to_an_address_that_awaits_manual_failback() -> None:
    sim = settle(start(make_balancer(WWW, IP_1, IP_2, failback="manual")), IP_1)
    sim.wait(1000)
    sim.vote_all("down")
    assert not sim.command("drain", IP_2).ok


def test_drained_address_that_works_is_not_replaced_by_a_failed_one() -> None:
    sim = broken_after_first_deploy(make_balancer(WWW, IP_1, IP_2), IP_1)
    assert sim.command("pause").ok
    assert sim.command("drain", IP_2).ok
    sim.vote_all({IP_2: "up"})
    assert sim.command("resume").ok
    sim.wait(10)
    assert sim.dns(WWW) == (IP_2,)
