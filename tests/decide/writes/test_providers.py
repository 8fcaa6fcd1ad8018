"""Several providers: each zone belongs to one of them (`leadership.md` 3.8), and they do not wait
for each other."""

from collections.abc import Iterable
from dataclasses import replace

from dnslb.decide.events_and_actions import (
    Action,
    Event,
    FindZones,
    ReadMarker,
    ReadZone,
    SettingsChanged,
)
from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY
from dnslb.model.dns.records import Capabilities, RRsetKey
from dnslb.model.state.decision_settings import ProviderSettings
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, CORP_NAME = "www.example.org", "db.corp.example"
TWO_IPS = ("192.0.2.1", "192.0.2.2")
FENCING_CAPABILITIES = Capabilities(fenced=True, marked=True, shared=True)
PUBLIC_PROVIDER = ProviderSettings("bind", "public", (), FENCING_CAPABILITIES, place="p")
INTERNAL_PROVIDER = ProviderSettings("file", "internal", ("corp.example",), place="i")


class MultiProviderSim(ControllerSim):
    """A simulation with several providers. Requests for zones in ``hung_zones`` never complete."""

    hung_zones: tuple[str, ...] = ()

    def _execute(self, intent: Action) -> Iterable[Event]:
        match intent:
            case FindZones(names):
                intent = FindZones(
                    tuple(n for n in names if not n.endswith(self.hung_zones or ("-",)))
                )
            case ReadZone(zone) | ReadMarker(zone) if zone in self.hung_zones:
                return []
        return super()._execute(intent)


def make_sim(
    *providers: ProviderSettings, state: State | None = None, hung_zones: tuple[str, ...] = ()
) -> MultiProviderSim:
    lbs = [make_balancer(name, *TWO_IPS) for name in (WWW, CORP_NAME)]
    sim_settings = settings(
        *lbs, providers=providers or (PUBLIC_PROVIDER, INTERNAL_PROVIDER), owner_id="owner"
    )
    zones = ("example.org", "corp.example")
    sim = MultiProviderSim(sim_settings, zones=zones, state=state or State())
    sim.hung_zones = hung_zones
    return sim


def vote_and_wait(sim: MultiProviderSim, *down_ips: str) -> MultiProviderSim:
    sim.vote_all({address: "down" if address in down_ips else "up" for address in TWO_IPS})
    sim.wait(5)
    return sim


def test_each_zone_is_written_according_to_its_provider_capabilities() -> None:
    sim = make_sim()
    sim.start()
    vote_and_wait(sim)
    assert (sim.dns(WWW), sim.dns(CORP_NAME)) == (TWO_IPS, TWO_IPS)
    assert sim.markers_by_zone.keys() == {"example.org"}
    assert {n: z.provider for n, z in sim.status.zones.items()} == {
        "example.org": "public",
        "corp.example": "internal",
    }


def test_unresponsive_provider_does_not_delay_other_providers() -> None:
    sim = make_sim(hung_zones=("example.org",))
    sim.start()
    sim.vote_all("up")
    sim.wait(3)
    start_mono = sim.now.mono
    assert sim.dns(CORP_NAME) == TWO_IPS
    sim.vote_all({TWO_IPS[0]: "down"})
    assert sim.dns(CORP_NAME) == TWO_IPS[1:]
    assert sim.now.mono == start_mono
    assert sim.dns(WWW) == ()


def test_record_ownership_at_each_provider_survives_a_restart() -> None:
    sim = make_sim()
    sim.start()
    state = vote_and_wait(sim).state
    assert state.zone_locations.items() >= {ALL_ZONES_KEY: "p", "corp.example": "i"}.items()
    restarted_sim = make_sim(state=state)
    restarted_sim.records = dict(sim.records)
    restarted_sim.markers_by_zone = dict(sim.markers_by_zone)
    restarted_sim.start()
    vote_and_wait(restarted_sim, TWO_IPS[0])
    assert (restarted_sim.dns(WWW), restarted_sim.dns(CORP_NAME), restarted_sim.held_ids()) == (
        TWO_IPS[1:],
        TWO_IPS[1:],
        [],
    )


def test_changing_the_location_of_one_provider_makes_only_its_records_unmanaged() -> None:
    sim = make_sim()
    sim.start()
    vote_and_wait(sim)
    moved_provider = replace(INTERNAL_PROVIDER, place="j")
    sim.publish(CORP_NAME, "198.51.100.9")
    sim.feed(SettingsChanged(replace(sim.settings, providers=(PUBLIC_PROVIDER, moved_provider))))
    vote_and_wait(sim, TWO_IPS[0])
    assert (sim.dns(WWW), sim.dns(CORP_NAME)) == (TWO_IPS[1:], ("198.51.100.9",))
    assert len(sim.held_ids()) == 1


def test_a_zone_that_goes_to_another_provider_is_left_alone_at_the_old_one() -> None:
    """These records represent those at the new provider, where another writer created them."""
    sim = make_sim()
    sim.start()
    vote_and_wait(sim)
    sim.publish(CORP_NAME, "198.51.100.9")
    reassigned_provider = replace(INTERNAL_PROVIDER, zones=("lab.example",))
    sim.feed(
        SettingsChanged(replace(sim.settings, providers=(PUBLIC_PROVIDER, reassigned_provider)))
    )
    vote_and_wait(sim)
    assert sim.status.zones["corp.example"].provider == "public"
    assert sim.dns(CORP_NAME) == ("198.51.100.9",)
    assert len(sim.held_ids()) == 1


def test_provider_never_writes_to_a_zone_assigned_to_another_provider() -> None:
    """`internal` has all of corp.example, but is only to have a part of it."""
    sim = make_sim(PUBLIC_PROVIDER, replace(INTERNAL_PROVIDER, zones=(CORP_NAME,)))
    sim.start()
    vote_and_wait(sim)
    assert (sim.dns(WWW), sim.dns(CORP_NAME)) == (TWO_IPS, ())
    (alert,) = (alert for alert in sim.status.attention if alert.kind == "zone-unknown")
    assert alert.sentence.startswith(
        f"cannot update {CORP_NAME}, because the zone lookup at internal failed: "
    )
    assert (
        "corp.example, but the configuration assigns that zone to provider public" in alert.sentence
    )
    lb_view = sim.status.loadbalancers[CORP_NAME]
    assert (lb_view.state, lb_view.healthy_count) == ("unknown", 2)
    assert lb_view.sentence.startswith("not updated, because the zone lookup failed")


def test_write_finishing_after_its_zone_changed_provider_grants_no_ownership() -> None:
    sim = make_sim()
    sim.start()
    vote_and_wait(sim)
    sim.holds_writes = True
    sim.vote_all({TWO_IPS[0]: "down"})
    assert {plan.zone for plan in sim.queued_plans} == {"example.org", "corp.example"}
    # A record with only endpoints would be adopted at the new provider.
    sim.publish(CORP_NAME, *TWO_IPS, "198.51.100.9")
    reassigned_provider = replace(INTERNAL_PROVIDER, zones=("lab.example",))
    sim.feed(
        SettingsChanged(replace(sim.settings, providers=(PUBLIC_PROVIDER, reassigned_provider)))
    )
    sim.finish_writes()
    owned_by_key = sim.state.owned
    assert (RRsetKey(WWW, "A") in owned_by_key, RRsetKey(CORP_NAME, "A") in owned_by_key) == (
        True,
        False,
    )
    assert len(sim.held_ids()) == 1
