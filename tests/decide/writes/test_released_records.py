"""Someone else's edit of a released name ends dnslb's ownership (`guard.md` 3.4)."""

import pytest

from dnslb.decide.events_and_actions import EndpointsDiscovered, SettingsChanged
from dnslb.model.dns.records import Capabilities
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WWW = "www.example.org"
IP_A, IP_B, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"
FOREIGN_IP, FOREIGN_IPV6 = "198.51.100.7", "2001:db8:7::1"
OTHER_LB = make_balancer("api.example.org", IP_A)


def configure(sim, *addresses):
    lbs = [make_balancer(WWW, *addresses)] if addresses else []
    sim.settings = settings(OTHER_LB, *lbs)
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(5)


def released_sim(*addresses):
    sim = ControllerSim(settings(OTHER_LB)).start()
    configure(sim, *addresses)
    configure(sim)
    assert sim.alert_kinds() == ["released"]
    return sim


def owned_types(sim):
    return sorted(key.rtype for key in sim.state.owned if key.name == WWW)


@pytest.mark.slow
@pytest.mark.parametrize("noticed", ["before its return", "after its return", "after a restart"])
@pytest.mark.parametrize("address", [IP_A, IP_B])
def test_returning_name_does_not_overwrite_the_edit(noticed, address):
    sim = released_sim(IP_A)
    sim.publish(WWW, FOREIGN_IP)
    if noticed == "before its return":
        sim.command("sync")
        assert sim.alert_kinds() == []
    elif noticed == "after a restart":
        new_settings = settings(OTHER_LB, make_balancer(WWW, address))
        sim = ControllerSim(new_settings, records=sim.records, state=sim.state).start()
    configure(sim, address)
    sim.wait(30)
    assert (sim.dns(WWW), sim.alert_kinds()) == ((FOREIGN_IP,), ["held-first-contact"])
    assert sum("no longer owns its records" in message for _, message in sim.log) == 1


@pytest.mark.parametrize(("value", "expected"), [(FOREIGN_IP, FOREIGN_IP), (IP_A, IP_B)])
def test_returning_name_is_written_only_after_a_read(value, expected):
    sim = released_sim(IP_A)
    sim.publish(WWW, value)
    sim.holds_reads = True
    configure(sim, IP_B)
    assert sim.dns(WWW) == (value,)
    sim.holds_reads = False
    sim.finish_read()
    sim.wait(1)
    assert sim.dns(WWW) == (expected,)


@pytest.mark.parametrize("addresses", [(IP_A,), (IP_A, IPV6)])
def test_edit_of_one_family_ends_the_ownership_of_the_name(addresses):
    sim = released_sim(*addresses)
    sim.publish(WWW, FOREIGN_IPV6, rtype="AAAA")
    sim.command("sync")
    sim.wait(3)
    assert owned_types(sim) == []


def test_new_process_notices_that_another_family_has_replaced_our_record():
    sim = released_sim(IP_A)
    sim.publish(WWW)
    sim.publish(WWW, FOREIGN_IPV6, rtype="AAAA")
    sim = ControllerSim(sim.settings, records=sim.records, state=sim.state).start()
    sim.wait(3)
    assert owned_types(sim) == []


def test_foreign_record_from_before_the_release_ends_nothing():
    sim = ControllerSim(settings(OTHER_LB))
    sim.publish(WWW, FOREIGN_IPV6, rtype="AAAA")
    configure(sim.start(), IP_A)
    configure(sim)
    sim.command("sync")
    sim.wait(3)
    assert owned_types(sim) == ["A"]


def test_edit_after_the_return_is_reverted_again():
    sim = released_sim(IP_A)
    configure(sim, IP_A)
    sim.publish(WWW, FOREIGN_IP)
    sim.command("sync")
    assert sim.dns(WWW) == (IP_A,)


def test_team_cannot_overwrite_a_record_because_the_marker_lists_its_name():
    name = f"crm.{DOMAIN}"
    capabilities = Capabilities(fenced=True, marked=True)
    tables = (make_name_table(),)
    sim = ControllerSim(settings(OTHER_LB, name_tables=tables, capabilities=capabilities))
    sim.listed_names_by_zone["example.org"] = (name,)
    sim.publish(name, FOREIGN_IP)
    sim.start().vote_all("up")
    sim.wait(5)
    assert sim.alert_kinds() == ["released"]
    sim.feed(EndpointsDiscovered(stored_declarations(name, make_declaration(FRA_SOURCE, IP_A))))
    sim.vote_all("up")
    sim.wait(5)
    assert (sim.dns(name), sim.alert_kinds()) == ((FOREIGN_IP,), ["held-first-contact"])
