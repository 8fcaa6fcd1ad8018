"""When the provider or its location changes, ownership does not follow (`leadership.md` 3.8)."""

from dataclasses import replace

import pytest
from msgspec import structs

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY
from dnslb.model.dns.records import Capabilities, Failure, RRsetKey
from dnslb.model.election.lease import UNOWNED_EPOCH, FencingToken
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAME, OTHER_NAME, REMOVED_NAME = "www.example.org", "www.example.net", "old.example.org"
THREE_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3")
FOREIGN_IP = "198.51.100.9"
ZONES = ("example.org", "example.net")
MARKER_CAPABILITIES = Capabilities(fenced=True, marked=True, shared=True)
NO_MARKER_CAPABILITIES = Capabilities(shared=True)
OUR_TOKEN = FencingToken("owner", 1, 0, "another run")


def sim_at_location(location: str, state: State, *names: str, **options: object) -> ControllerSim:
    balancers = [make_balancer(name, *THREE_IPS) for name in names or (NAME,)]
    sim_settings = settings(*balancers, place=location, owner_id="owner", **options)
    return ControllerSim(sim_settings, zones=ZONES, state=state)


def state_published_at(
    location: str, *names: str, capabilities: Capabilities = MARKER_CAPABILITIES
) -> State:
    """Return the stored state of an instance that had published everything there."""
    sim = sim_at_location(location, State(), *names, capabilities=capabilities).start()
    vote_and_wait(sim)
    assert sim.dns(NAME) == THREE_IPS
    return sim.state


def vote_and_wait(sim: ControllerSim, *down_ips: str) -> ControllerSim:
    sim.vote_all({address: "down" if address in down_ips else "up" for address in THREE_IPS})
    sim.wait(5)
    return sim


def test_records_stay_owned_if_the_provider_location_is_unchanged() -> None:
    sim = sim_at_location("a", state_published_at("a"), capabilities=MARKER_CAPABILITIES)
    sim.publish(NAME, FOREIGN_IP)
    vote_and_wait(sim.start())
    assert sim.dns(NAME) == THREE_IPS


@pytest.mark.slow
@pytest.mark.parametrize(
    "capabilities", [Capabilities(), NO_MARKER_CAPABILITIES, MARKER_CAPABILITIES]
)
def test_records_at_a_new_provider_location_are_unmanaged(capabilities: Capabilities) -> None:
    sim = sim_at_location("b", state_published_at("a"), capabilities=capabilities)
    sim.publish(NAME, FOREIGN_IP)
    vote_and_wait(sim.start())
    assert sim.dns(NAME) == (FOREIGN_IP,)
    assert len(sim.held_ids()) == 1
    assert sim.command("approve", *sim.held_ids()).ok
    assert sim.dns(NAME) == THREE_IPS
    new_sim = sim_at_location("b", sim.state, capabilities=capabilities)
    new_sim.publish(NAME, FOREIGN_IP)
    vote_and_wait(new_sim.start())
    assert new_sim.dns(NAME) == THREE_IPS


@pytest.mark.parametrize(
    ("marker", "expected_ips"),
    [
        (OUR_TOKEN, THREE_IPS[1:]),
        (OUR_TOKEN._replace(epoch=UNOWNED_EPOCH), THREE_IPS),
        (None, THREE_IPS),
    ],
)
def test_records_stay_owned_at_a_new_server_that_has_our_ownership_marker(
    marker: FencingToken | None, expected_ips: tuple[str, ...]
) -> None:
    """A standby primary, at a moment when an address that is no longer listed has to go."""
    lb = make_balancer(NAME, *THREE_IPS[1:])
    moved = settings(lb, place="b", owner_id="owner", capabilities=MARKER_CAPABILITIES)
    sim = ControllerSim(moved, zones=ZONES, state=state_published_at("a"))
    sim.publish(NAME, *THREE_IPS)
    if marker is not None:
        sim.markers_by_zone["example.org"] = marker
    vote_and_wait(sim.start())
    assert sim.dns(NAME) == expected_ips
    assert len(sim.held_ids()) == (expected_ips == THREE_IPS)


def test_ownership_after_relocation_is_decided_per_zone() -> None:
    sim = sim_at_location(
        "b",
        state_published_at("a", NAME, OTHER_NAME),
        NAME,
        OTHER_NAME,
        capabilities=MARKER_CAPABILITIES,
    )
    sim.markers_by_zone["example.net"] = OUR_TOKEN
    sim.publish(NAME, FOREIGN_IP)
    sim.publish(OTHER_NAME, FOREIGN_IP)
    vote_and_wait(sim.start())
    assert (sim.dns(NAME), sim.dns(OTHER_NAME)) == ((FOREIGN_IP,), THREE_IPS)
    assert sim.state.zone_locations == {ALL_ZONES_KEY: "b", "example.org@previous": "a"}


@pytest.mark.parametrize("capabilities", [NO_MARKER_CAPABILITIES, MARKER_CAPABILITIES])
def test_records_at_the_previous_server_are_reported_until_they_are_released(
    capabilities: Capabilities,
) -> None:
    state = state_published_at("a", capabilities=capabilities)
    sim = vote_and_wait(sim_at_location("b", state, capabilities=capabilities).start())
    sim = ControllerSim(sim.settings, zones=ZONES, state=sim.state, records=sim.records)
    vote_and_wait(sim.start(), THREE_IPS[0])
    assert sim.dns(NAME) == THREE_IPS[1:]
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "released")
    assert alert.sentence.startswith(f"dnslb left records of {NAME} at the previous server")
    assert alert.next.endswith(f"dnslbctl release {NAME}@previous")
    assert sim.command("release", f"{NAME}@previous").ok
    assert "released" not in sim.alert_kinds()


def test_new_owner_id_at_the_same_server_abandons_nothing() -> None:
    sim = sim_at_location("b", state_published_at("a"), capabilities=MARKER_CAPABILITIES)
    sim.markers_by_zone["example.org"] = OUR_TOKEN._replace(owner_id="the old id")
    assert "released" not in vote_and_wait(sim.start()).alert_kinds()


def test_relocation_result_is_stored_before_the_ownership_marker_is_written() -> None:
    """A crash between the two must not turn unmanaged records into ours."""
    sim = sim_at_location("b", state_published_at("a"), capabilities=MARKER_CAPABILITIES)
    sim.publish(NAME, FOREIGN_IP)
    sim.holds_commits = True
    vote_and_wait(sim.start())
    assert (sim.markers_by_zone, sim.dns(NAME)) == ({}, (FOREIGN_IP,))
    sim.finish_commits()
    vote_and_wait(sim)
    assert sim.markers_by_zone["example.org"] == sim.token
    new_sim = sim_at_location("b", sim.state, capabilities=MARKER_CAPABILITIES)
    new_sim.markers_by_zone.update(sim.markers_by_zone)
    new_sim.publish(NAME, FOREIGN_IP)
    vote_and_wait(new_sim.start())
    assert new_sim.dns(NAME) == (FOREIGN_IP,)


def test_state_of_an_older_release_is_bound_to_the_first_provider_location() -> None:
    state = state_published_at("a")
    state = structs.replace(state, zone_locations={})
    upgraded_sim = sim_at_location("a", state, capabilities=MARKER_CAPABILITIES)
    upgraded_sim.publish(NAME, *THREE_IPS[:1])
    vote_and_wait(upgraded_sim.start())
    assert upgraded_sim.dns(NAME) == THREE_IPS
    relocated_sim = sim_at_location("b", upgraded_sim.state, capabilities=MARKER_CAPABILITIES)
    relocated_sim.publish(NAME, FOREIGN_IP)
    vote_and_wait(relocated_sim.start())
    assert relocated_sim.dns(NAME) == (FOREIGN_IP,)


def test_provider_location_is_stored_even_if_dns_needs_no_write() -> None:
    state = state_published_at("a")
    state = structs.replace(state, zone_locations={})
    upgraded_sim = sim_at_location("a", state, capabilities=MARKER_CAPABILITIES)
    upgraded_sim.publish(NAME, *THREE_IPS)
    vote_and_wait(upgraded_sim.start())
    assert upgraded_sim.applied_plans == []
    assert upgraded_sim.state.zone_locations == {ALL_ZONES_KEY: "a"}


@pytest.mark.parametrize("has_our_marker", [True, False])
def test_released_names_stay_owned_only_if_the_relocated_zone_has_our_marker(
    has_our_marker: bool,
) -> None:
    sim = sim_at_location(
        "b", state_published_at("a", NAME, REMOVED_NAME), capabilities=MARKER_CAPABILITIES
    )
    if has_our_marker:
        sim.markers_by_zone["example.org"] = OUR_TOKEN
    sim.publish(REMOVED_NAME, *THREE_IPS)
    vote_and_wait(sim.start())
    abandoned_names = (f"{REMOVED_NAME}@previous", f"{NAME}@previous")
    assert sim.status.released_names == ((REMOVED_NAME,) if has_our_marker else abandoned_names)
    assert sim.command("release", REMOVED_NAME, delete=True).ok == has_our_marker
    assert sim.dns(REMOVED_NAME) == (() if has_our_marker else THREE_IPS)


def test_relocated_zone_is_not_written_until_its_marker_is_readable() -> None:
    sim = sim_at_location("b", state_published_at("a"), capabilities=MARKER_CAPABILITIES)
    sim.markers_by_zone["example.org"] = OUR_TOKEN
    sim.publish(NAME, FOREIGN_IP)
    sim.marker_read_failures.extend([Failure("temporary", "the server is away")] * 3)
    vote_and_wait(sim.start(with_lease=False))
    sim.feed(LeaseChanged(sim.make_lease()))
    assert (sim.dns(NAME), sim.markers_by_zone["example.org"]) == ((FOREIGN_IP,), OUR_TOKEN)
    assert sim.status.zones["example.org"].error == "the server is away"
    sim.wait(30)
    assert sim.dns(NAME) == THREE_IPS


@pytest.mark.parametrize("addresses", [THREE_IPS, (*THREE_IPS[:2], FOREIGN_IP)])
def test_shared_directory_at_another_path_is_recognized_by_its_records(
    addresses: tuple[str, ...],
) -> None:
    """There is no marker, but the records match, so a failed address is withdrawn."""
    sim = sim_at_location(
        "b",
        state_published_at("a", capabilities=NO_MARKER_CAPABILITIES),
        capabilities=NO_MARKER_CAPABILITIES,
    )
    sim.publish(NAME, *addresses)
    vote_and_wait(sim.start(), THREE_IPS[0])
    assert sim.dns(NAME) == (THREE_IPS[1:] if addresses == THREE_IPS else addresses)


@pytest.mark.parametrize("addresses", [THREE_IPS, (*THREE_IPS[:2], FOREIGN_IP)])
def test_without_a_marker_the_unconfirmed_first_write_of_the_last_leader_is_recognized(
    addresses: tuple[str, ...],
) -> None:
    old_sim = sim_at_location("a", State(), capabilities=NO_MARKER_CAPABILITIES)
    old_sim.holds_writes = True
    vote_and_wait(old_sim.start())
    (owned_rrset,) = old_sim.state.owned.values()
    assert (owned_rrset.values, owned_rrset.intended) == ((), THREE_IPS)
    sim = sim_at_location("b", old_sim.state, capabilities=NO_MARKER_CAPABILITIES)
    sim.publish(NAME, *addresses)
    vote_and_wait(sim.start(), THREE_IPS[0])
    assert sim.dns(NAME) == (THREE_IPS[1:] if addresses == THREE_IPS else addresses)


def test_follower_shows_records_published_by_a_member_with_another_location() -> None:
    """Members of one cluster may have keys and mount paths of their own."""
    sim = sim_at_location("b", state_published_at("a"), capabilities=MARKER_CAPABILITIES)
    vote_and_wait(sim.start(with_lease=False))
    assert sim.status.loadbalancers[NAME].published == THREE_IPS
    (provider,) = sim.settings.providers
    relocated_provider = replace(provider, place="c")
    sim.feed(SettingsChanged(replace(sim.settings, providers=(relocated_provider,))))
    assert sim.status.loadbalancers[NAME].published == THREE_IPS


@pytest.mark.slow
def test_leader_change_between_different_provider_locations_needs_no_approval() -> None:
    state, markers_by_zone = state_published_at("a", NAME, REMOVED_NAME), {"example.org": OUR_TOKEN}
    for term, location in enumerate("bab", 1):
        sim = sim_at_location(location, state, capabilities=MARKER_CAPABILITIES)
        sim.markers_by_zone.update(markers_by_zone)
        sim.publish(NAME, *THREE_IPS)
        sim.publish(REMOVED_NAME, *THREE_IPS)
        sim.start(with_lease=False).feed(LeaseChanged(sim.make_lease(term=term, nonce=f"n{term}")))
        vote_and_wait(sim, THREE_IPS[0])
        assert (sim.dns(NAME), sim.held_ids()) == (THREE_IPS[1:], [])
        assert sim.status.released_names == (REMOVED_NAME,)
        state, markers_by_zone = sim.state, sim.markers_by_zone


def test_without_a_marker_only_the_manually_edited_name_becomes_unmanaged() -> None:
    """A shared directory that is mounted elsewhere on this member."""
    other_name = "api.example.org"
    state = state_published_at(
        "a", NAME, other_name, REMOVED_NAME, capabilities=NO_MARKER_CAPABILITIES
    )
    sim = sim_at_location("b", state, NAME, other_name, capabilities=NO_MARKER_CAPABILITIES)
    sim.publish(NAME, *THREE_IPS)
    sim.publish(REMOVED_NAME, *THREE_IPS)
    sim.publish(other_name, FOREIGN_IP)
    vote_and_wait(sim.start(), THREE_IPS[0])
    assert (sim.dns(NAME), sim.dns(other_name)) == (THREE_IPS[1:], (FOREIGN_IP,))
    assert len(sim.held_ids()) == 1
    assert sim.status.released_names == (REMOVED_NAME,)


@pytest.mark.slow
def test_name_in_a_different_zone_at_the_new_location_is_unmanaged() -> None:
    sim = sim_at_location("b", state_published_at("a"), capabilities=MARKER_CAPABILITIES)
    sim.zones = ("www.example.org", "example.org")
    sim.markers_by_zone["www.example.org"] = OUR_TOKEN
    sim.publish(NAME, FOREIGN_IP)
    vote_and_wait(sim.start())
    assert sim.dns(NAME) == (FOREIGN_IP,)


def test_location_change_at_runtime_makes_existing_records_unmanaged() -> None:
    sim = sim_at_location("a", State(), capabilities=MARKER_CAPABILITIES).start()
    vote_and_wait(sim)
    sim.markers_by_zone.clear()
    sim.publish(NAME, FOREIGN_IP)
    (provider,) = sim.settings.providers
    sim.feed(SettingsChanged(replace(sim.settings, providers=(replace(provider, place="b"),))))
    vote_and_wait(sim)
    assert (sim.dns(NAME), sim.markers_by_zone) == ((FOREIGN_IP,), {"example.org": sim.token})
    assert len(sim.held_ids()) == 1
    assert not sim.state.owned.keys() & {RRsetKey(NAME, "A")}


def test_dry_run_shows_the_held_adoption_and_stores_nothing() -> None:
    state = state_published_at("a")
    sim = sim_at_location("b", state, capabilities=MARKER_CAPABILITIES, dry_run=True)
    sim.publish(NAME, FOREIGN_IP)
    vote_and_wait(sim.start(with_lease=False))
    assert len(sim.held_ids()) == 1
    assert (sim.state, sim.markers_by_zone) == (state, {})


def test_a_new_state_directory_finds_released_names_by_the_marker() -> None:
    old_sim = sim_at_location(
        "a", State(), NAME, REMOVED_NAME, capabilities=MARKER_CAPABILITIES
    ).start()
    vote_and_wait(old_sim)
    sim = sim_at_location("a", State(), capabilities=MARKER_CAPABILITIES)
    sim.markers_by_zone, sim.listed_names_by_zone, sim.records = (
        old_sim.markers_by_zone,
        old_sim.listed_names_by_zone,
        old_sim.records,
    )
    sim.start(with_lease=False).feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    vote_and_wait(sim)
    assert (sim.status.released_names, sim.dns(REMOVED_NAME)) == ((REMOVED_NAME,), THREE_IPS)
    assert sim.command("release", REMOVED_NAME).ok
    assert sim.status.released_names == ()
    new_sim = sim_at_location("a", sim.state, capabilities=MARKER_CAPABILITIES)
    new_sim.markers_by_zone, new_sim.records = sim.markers_by_zone, sim.records
    new_sim.listed_names_by_zone = {"example.org": (NAME, REMOVED_NAME)}
    new_sim.start(with_lease=False).feed(LeaseChanged(new_sim.make_lease(term=2, nonce="n3")))
    vote_and_wait(new_sim)
    assert (new_sim.status.released_names, new_sim.dns(REMOVED_NAME)) == ((), THREE_IPS)


def test_listing_in_the_marker_does_not_make_a_configured_name_owned() -> None:
    old_sim = sim_at_location("a", State(), capabilities=MARKER_CAPABILITIES).start()
    vote_and_wait(old_sim)
    sim = sim_at_location("a", State(), capabilities=MARKER_CAPABILITIES)
    sim.markers_by_zone, sim.listed_names_by_zone = (
        old_sim.markers_by_zone,
        {"example.org": (NAME, "www.example.com")},
    )
    sim.publish(NAME, FOREIGN_IP)
    sim.start(with_lease=False).feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    vote_and_wait(sim)
    assert (sim.dns(NAME), sim.status.released_names) == ((FOREIGN_IP,), ())
