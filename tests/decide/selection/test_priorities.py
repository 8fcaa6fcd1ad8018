"""Endpoints of one address with different priorities: a server that has several roles."""

import pytest

from dnslb.decide.changes.config_digests import load_balancer_digests
from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

DB_NAME = "db-read.example.org"
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"
CHECK_HOSTS = {
    address: {"replica": f"10.0.0.{i}", "primary": f"10.0.1.{i}"}
    for i, address in enumerate((IP_A, IP_B, IP_C))
}


def patroni_balancer() -> LoadBalancer:
    """Build the endpoints of Patroni, which returns 200 at /replica or at /primary.

    Each check has its own host here, because `ControllerSim.vote` distinguishes checks by host.
    """
    return make_balancer(
        DB_NAME,
        *(
            make_endpoint(f"http://{CHECK_HOSTS[a]['replica']}:8008/replica", a)
            for a in CHECK_HOSTS
        ),
        *(
            make_endpoint(
                f"http://{CHECK_HOSTS[address]['primary']}:8008/primary", address, priority=1
            )
            for address in CHECK_HOSTS
        ),
    )


def role_votes(**state_by_server: str) -> dict[str, str]:
    """The votes on both endpoints of each server: "replica", "primary" or "down"."""
    return {
        CHECK_HOSTS[address][role]: "up" if state_by_server[server] == role else "down"
        for server, address in (("a", IP_A), ("b", IP_B), ("c", IP_C))
        for role in ("replica", "primary")
    }


def test_database_primary_is_the_standby_for_its_replicas() -> None:
    sim = ControllerSim(settings(patroni_balancer())).start()
    sim.vote_all(role_votes(a="primary", b="replica", c="replica"))
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_B, IP_C)
    lb_view = sim.status.loadbalancers[DB_NAME]
    assert (lb_view.state, lb_view.down_addresses, lb_view.down_since) == ("healthy", (), {})
    assert not [alert for alert in sim.status.attention if alert.severity != "info"]
    reasons_by_label = {
        endpoint_view.endpoint.label: endpoint_view.reason
        for endpoint_view in lb_view.endpoints
        if endpoint_view.published
    }
    assert reasons_by_label[f"http://{CHECK_HOSTS[IP_B]['primary']}:8008/primary"].endswith(
        "but the address counts as healthy because its check at another priority passes"
    )

    sim.vote_all(role_votes(a="primary", b="down", c="down"))
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_A,)
    assert sim.status.loadbalancers[DB_NAME].state == "degraded"

    sim.vote_all(role_votes(a="primary", b="replica", c="replica"))
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_B, IP_C)
    assert sim.status.loadbalancers[DB_NAME].state == "healthy"


def test_dns_follows_the_new_roles_after_a_database_failover() -> None:
    sim = ControllerSim(settings(patroni_balancer())).start()
    sim.vote_all(role_votes(a="primary", b="replica", c="replica"))
    sim.wait(5)
    sim.vote_all(role_votes(a="down", b="down", c="replica"))
    sim.wait(5)
    sim.vote_all(role_votes(a="replica", b="primary", c="replica"))
    sim.wait(60)
    assert sim.dns(DB_NAME) == (IP_A, IP_C)
    assert sim.status.loadbalancers[DB_NAME].state == "healthy"


def test_replicas_with_unknown_health_are_not_demoted_to_standby() -> None:
    sim = ControllerSim(settings(patroni_balancer())).start()
    sim.vote_all(role_votes(a="primary", b="replica", c="replica"))
    sim.wait(5)
    sim.vote_all({CHECK_HOSTS[a]["replica"]: "unknown" for a in CHECK_HOSTS})
    sim.wait(60)
    assert sim.dns(DB_NAME) == (IP_B, IP_C)


def test_drain_of_an_address_applies_at_each_of_its_priorities() -> None:
    sim = ControllerSim(settings(patroni_balancer())).start()
    sim.vote_all(role_votes(a="primary", b="replica", c="replica"))
    sim.wait(5)
    assert sim.command("drain", IP_B).ok
    assert sim.dns(DB_NAME) == (IP_C,)
    sim.vote_all(role_votes(a="primary", b="replica", c="down"))
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_A,)


@pytest.mark.parametrize("is_swapped", [False, True])
def test_swapping_the_priorities_of_two_checks_changes_the_config_fingerprint(
    is_swapped: bool,
) -> None:
    preferred_role, standby_role = ("replica", "primary") if is_swapped else ("primary", "replica")
    lb = make_balancer(
        DB_NAME,
        make_endpoint(f"http://{IP_A}:8008/{preferred_role}"),
        make_endpoint(f"http://{IP_A}:8008/{standby_role}", priority=1),
    )
    original_lb = make_balancer(
        DB_NAME,
        make_endpoint(f"http://{IP_A}:8008/primary"),
        make_endpoint(f"http://{IP_A}:8008/replica", priority=1),
    )
    assert (
        load_balancer_digests(lb)[5:] == load_balancer_digests(original_lb)[5:]
    ) is not is_swapped


def test_enough_1_reports_healthy_while_one_address_is_up() -> None:
    """Only a database's primary passes at /primary, and after a failover only the new one."""
    lb = make_balancer(DB_NAME, IP_A, IP_B, IP_C, enough=1)
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all({IP_A: "up", IP_B: "down", IP_C: "down"})
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_A,)
    lb_view = sim.status.loadbalancers[DB_NAME]
    assert (lb_view.state, lb_view.down_addresses, lb_view.down_count) == ("healthy", (), 0)
    assert not sim.status.attention

    sim.vote_all("down")
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_A,)
    assert sim.status.loadbalancers[DB_NAME].state == "down"
    sim.vote_all({IP_A: "down", IP_B: "up", IP_C: "down"})
    sim.wait(4)
    assert sim.dns(DB_NAME) == (IP_B,)
    assert sim.status.loadbalancers[DB_NAME].state == "healthy"


def test_without_enough_a_down_address_stays_published_briefly_after_an_outage() -> None:
    sim = ControllerSim(settings(make_balancer(DB_NAME, IP_A, IP_B, IP_C))).start()
    sim.vote_all({IP_A: "up", IP_B: "down", IP_C: "down"})
    sim.wait(5)
    sim.vote_all("down")
    sim.wait(5)
    sim.vote_all({IP_A: "down", IP_B: "up", IP_C: "down"})
    sim.wait(4)
    assert sim.dns(DB_NAME) == (IP_A, IP_B)


def test_healthy_standby_gives_its_priority_as_the_reason_until_it_takes_over() -> None:
    sim = ControllerSim(
        settings(
            make_balancer(DB_NAME, IP_A, make_endpoint(f"http://{IP_B}:80/", IP_B, priority=1))
        )
    ).start()

    def endpoint_reasons() -> list[str]:
        return [view.reason for view in sim.status.loadbalancers[DB_NAME].endpoints]

    sim.vote_all("up")
    sim.wait(5)
    active_reason, standby_reason = endpoint_reasons()
    assert "standby" not in active_reason
    assert standby_reason == f"standby (priority 1); {active_reason}"
    sim.vote_all({IP_A: "down", IP_B: "up"})
    sim.wait(5)
    assert sim.dns(DB_NAME) == (IP_B,)
    assert endpoint_reasons()[1] == active_reason
