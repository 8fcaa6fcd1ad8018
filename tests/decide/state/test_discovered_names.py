"""A stored declaration becomes a load balancer with its table's policy."""

from __future__ import annotations

from dataclasses import replace

from dnslb.decide.events_and_actions import EndpointsDiscovered, SettingsChanged
from dnslb.model.balancers.discovered_names import DECLARED
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from tests.decide.controller_sim import ControllerSim, balancer, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    declaration,
    name_table,
    stored_declarations,
)

WEB = f"web.{DOMAIN}"
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def declare(sim, *declarations, name=WEB):
    sim.feed(EndpointsDiscovered(stored_declarations(name, *declarations)))
    sim.vote_all("up")
    sim.wait(5)


def two_cluster_sim(**options):
    sim = ControllerSim(
        settings(name_tables=(name_table(policy=Policy(ttl=30)),), **options)
    ).start()
    declare(sim, declaration(FRA_SOURCE, A), declaration(AMS_SOURCE, B))
    assert sim.dns(WEB) == (A, B)
    return sim


def test_name_of_two_clusters_fails_over():
    sim = two_cluster_sim()
    sim.vote_all({A: "down"})
    sim.wait(1)
    assert sim.records[WEB, "A"] == (30, (B,))


def test_checks_send_the_name_and_the_declared_path():
    sim = two_cluster_sim()
    path_declaration = declaration(FRA_SOURCE, A, name="other", path="/ready")
    declare(sim, declaration(FRA_SOURCE, A), path_declaration, declaration(AMS_SOURCE, B))
    monitors = sim.status.monitors.monitors
    assert [(monitor.host, monitor.host_header, monitor.path) for monitor in monitors] == [
        (A, WEB, "/ready"),
        (B, WEB, "/"),
    ]


def test_path_is_ignored_by_a_tcp_check():
    sim = ControllerSim(settings(name_tables=(name_table(check="tcp:80"),))).start()
    declare(sim, declaration(FRA_SOURCE, A, path="/ready"))
    assert sim.dns(WEB) == (A,)


def test_undeclared_name_is_released():
    sim = two_cluster_sim()
    declare(sim)
    assert sim.dns(WEB) == (A, B)
    assert [(alert.kind, alert.subject) for alert in sim.status.attention] == [("released", WEB)]


def test_configured_name_wins_at_once():
    sim = two_cluster_sim()
    tables = sim.settings.name_tables
    sim.feed(SettingsChanged(settings(balancer(WEB, C), name_tables=tables)))
    assert [
        monitor.host for monitor in sim.status.monitors.monitors if monitor.protocol == "tcp"
    ] == [C]


def test_edited_source_keeps_its_addresses_until_it_has_been_read():
    sim, edited_source = two_cluster_sim(), "k8s://*/ingresses?site=ber"
    sim.feed(SettingsChanged(settings(name_tables=(name_table(edited_source, AMS_SOURCE),))))
    sim.vote_all("up")
    sim.wait(30)
    assert sim.dns(WEB) == (A, B)
    declare(sim, declaration(edited_source, C), declaration(AMS_SOURCE, B))
    assert sim.dns(WEB) == (B, C)


def test_invalid_table_freezes_its_names():
    sim = two_cluster_sim()
    faulty_table = replace(
        name_table(), templates=(LoadBalancer(f"*.{DOMAIN}", (), fault="a typo"),)
    )
    sim.feed(SettingsChanged(settings(name_tables=(faulty_table,))))
    sim.wait(5)
    assert sim.status.loadbalancers[WEB].frozen == "a typo"


def test_declarations_outlast_their_table_only_for_names_with_records():
    sim = two_cluster_sim()
    sim.feed(EndpointsDiscovered(stored_declarations(f"new.{DOMAIN}", declaration(FRA_SOURCE, C))))
    sim.feed(SettingsChanged(settings(balancer("www.example.org", C))))
    sim.wait(5)
    assert list(sim.state.checkpoint.found) == [DECLARED + WEB]


def test_active_configuration_has_the_table_and_not_its_names():
    sim = two_cluster_sim(digest="ab")
    assert list(sim.state.checkpoint.precedent.prints) == [f'discover."{DOMAIN}"']
    declare(sim, declaration(FRA_SOURCE, C), name=f"api.{DOMAIN}")
    assert sim.dns(f"api.{DOMAIN}") == (C,)


def test_new_name_does_not_reevaluate_the_names_before_it():
    sim = two_cluster_sim()
    sim.wait(60)
    old_view = sim.status.loadbalancers[WEB]
    # This name sorts last, so the other's checks keep their places in the monitor list.
    declare(sim, declaration(FRA_SOURCE, C, name="www"), name=f"www.{DOMAIN}")
    assert sim.dns(f"www.{DOMAIN}") == (C,)
    assert sim.status.loadbalancers[WEB] is old_view
    sim.vote_all({A: "down"})
    sim.wait(1)
    assert sim.dns(WEB) == (B,)
