"""A stored declaration becomes a load balancer with its table's policy."""

from dataclasses import replace

from dnslb.decide.events_and_actions import (
    EndpointsDiscovered,
    FindZones,
    LeaseChanged,
    SettingsChanged,
)
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.name_tables import (
    AMS_SOURCE,
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB_NAME = f"web.{DOMAIN}"
A, B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def declare_and_settle(sim, *declarations, name=WEB_NAME):
    sim.feed(EndpointsDiscovered(stored_declarations(name, *declarations)))
    sim.vote_all("up")
    sim.wait(5)


def two_cluster_sim(**options):
    sim = ControllerSim(
        settings(name_tables=(make_name_table(policy=Policy(ttl=30)),), **options)
    ).start()
    declare_and_settle(sim, make_declaration(FRA_SOURCE, A), make_declaration(AMS_SOURCE, B))
    assert sim.dns(WEB_NAME) == (A, B)
    return sim


def test_name_of_two_clusters_fails_over():
    sim = two_cluster_sim()
    sim.vote_all({A: "down"})
    sim.wait(1)
    assert sim.records[WEB_NAME, "A"] == (30, (B,))


def test_checks_send_the_name_and_the_declared_path():
    sim = two_cluster_sim()
    path_declaration = make_declaration(FRA_SOURCE, A, name="other", path="/ready")
    declare_and_settle(
        sim, make_declaration(FRA_SOURCE, A), path_declaration, make_declaration(AMS_SOURCE, B)
    )
    monitors = sim.status.monitors.monitors
    assert [(monitor.host, monitor.host_header, monitor.path) for monitor in monitors] == [
        (A, WEB_NAME, "/ready"),
        (B, WEB_NAME, "/"),
    ]


def test_path_is_ignored_by_a_tcp_check():
    sim = ControllerSim(settings(name_tables=(make_name_table(check="tcp:80"),))).start()
    declare_and_settle(sim, make_declaration(FRA_SOURCE, A, path="/ready"))
    assert sim.dns(WEB_NAME) == (A,)


def test_undeclared_name_is_released():
    sim = two_cluster_sim()
    declare_and_settle(sim)
    assert sim.dns(WEB_NAME) == (A, B)
    assert [(alert.kind, alert.subject) for alert in sim.status.attention] == [
        ("released", WEB_NAME)
    ]


def test_commit_that_failed_under_an_earlier_lease_delays_no_declaration():
    sim = ControllerSim(settings(name_tables=(make_name_table(),))).start()
    found = stored_declarations(WEB_NAME, make_declaration(FRA_SOURCE, "192.0.2.1"))
    sim.commit_errors.append("this instance does not hold the lease")
    sim.feed(EndpointsDiscovered(found))
    sim.feed(LeaseChanged(None))
    sim.feed(LeaseChanged(sim.make_lease()))
    sim.feed(EndpointsDiscovered(found))
    assert sim.state.discovered == found


def test_configured_name_wins_at_once():
    sim = two_cluster_sim()
    tables = sim.settings.name_tables
    sim.feed(SettingsChanged(settings(make_balancer(WEB_NAME, IP_C), name_tables=tables)))
    assert [
        monitor.host for monitor in sim.status.monitors.monitors if monitor.protocol == "tcp"
    ] == [IP_C]


def test_edited_source_keeps_its_addresses_until_it_has_been_read():
    sim, edited_source = two_cluster_sim(), "k8s://*/ingresses?site=ber"
    sim.feed(SettingsChanged(settings(name_tables=(make_name_table(edited_source, AMS_SOURCE),))))
    sim.vote_all("up")
    sim.wait(30)
    assert sim.dns(WEB_NAME) == (A, B)
    declare_and_settle(sim, make_declaration(edited_source, IP_C), make_declaration(AMS_SOURCE, B))
    assert sim.dns(WEB_NAME) == (B, IP_C)


def test_invalid_table_freezes_its_names():
    sim = two_cluster_sim()
    faulty_table = replace(
        make_name_table(), templates=(LoadBalancer(f"*.{DOMAIN}", (), fault="a typo"),)
    )
    sim.feed(SettingsChanged(settings(name_tables=(faulty_table,))))
    sim.wait(5)
    assert sim.status.loadbalancers[WEB_NAME].frozen == "a typo"


def test_declarations_outlast_their_table_only_for_names_with_records():
    sim = two_cluster_sim()
    sim.feed(
        EndpointsDiscovered(
            stored_declarations(f"new.{DOMAIN}", make_declaration(FRA_SOURCE, IP_C))
        )
    )
    sim.feed(SettingsChanged(settings(make_balancer("www.example.org", IP_C))))
    sim.wait(5)
    assert list(sim.state.declarations) == [WEB_NAME]


def test_active_configuration_has_the_table_and_not_its_names():
    sim = two_cluster_sim(digest="ab")
    assert list(sim.state.active_config.by_name) == [f'discover."{DOMAIN}"']
    declare_and_settle(sim, make_declaration(FRA_SOURCE, IP_C), name=f"api.{DOMAIN}")
    assert sim.dns(f"api.{DOMAIN}") == (IP_C,)


def test_new_name_does_not_reevaluate_the_names_before_it():
    sim = two_cluster_sim()
    sim.wait(60)
    old_view = sim.status.loadbalancers[WEB_NAME]
    # This name sorts last, so the other's checks keep their places in the monitor list.
    declare_and_settle(sim, make_declaration(FRA_SOURCE, IP_C, name="www"), name=f"www.{DOMAIN}")
    assert sim.dns(f"www.{DOMAIN}") == (IP_C,)
    assert sim.status.loadbalancers[WEB_NAME] is old_view
    sim.vote_all({A: "down"})
    sim.wait(1)
    assert sim.dns(WEB_NAME) == (B,)


def test_new_name_costs_the_others_no_zone_lookup_and_no_evaluation(monkeypatch):
    sim = two_cluster_sim()
    old_view = sim.status.loadbalancers[WEB_NAME]
    actions = []
    execute = sim._execute
    monkeypatch.setattr(sim, "_execute", lambda action: actions.append(action) or execute(action))
    new_name = f"api.{DOMAIN}"
    declare_and_settle(sim, make_declaration(FRA_SOURCE, IP_C), name=new_name)
    assert sim.dns(new_name) == (IP_C,)
    assert [n for a in actions if isinstance(a, FindZones) for n in a.names] == [new_name]
    assert sim.status.loadbalancers[WEB_NAME] is old_view


def sim_with_existing_record(*declared, failing):
    sim = ControllerSim(settings(name_tables=(make_name_table(),)))
    sim.publish(WEB_NAME, A, B)
    declaration = make_declaration(FRA_SOURCE, *declared)
    sim.start().feed(EndpointsDiscovered(stored_declarations(WEB_NAME, declaration)))
    sim.vote_all({address: "down" if address in failing else "up" for address in declared})
    sim.wait(15)
    return sim


def test_existing_record_is_adopted_to_withdraw_a_failed_address():
    sim = sim_with_existing_record(A, B, failing=(B,))
    assert (sim.dns(WEB_NAME), sim.held_ids()) == ((A,), [])


def test_team_cannot_take_over_a_record_by_declaring_its_addresses_with_failing_checks():
    sim = sim_with_existing_record(A, B, IP_C, failing=(A, B))
    assert sim.dns(WEB_NAME) == (A, B)
    assert "held-first-contact" in sim.alert_kinds()
