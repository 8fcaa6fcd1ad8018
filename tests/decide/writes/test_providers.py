"""Several providers: each zone belongs to one of them (`safety.md` 3.8), and they do not wait for
each other."""

from __future__ import annotations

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
from dnslb.model.balancers.provider_suffix_rules import PLACE_OF_ALL
from dnslb.model.dns.records import Capabilities, RRsetKey
from dnslb.model.state.decision_settings import ProviderSettings
from dnslb.model.state.stored_state import StoredState
from tests.decide.world import World, balancer, settings

WWW, CORP = "www.example.org", "db.corp.example"
TWO = ("192.0.2.1", "192.0.2.2")
FENCED = Capabilities(fenced=True, marked=True, shared=True)
PUBLIC = ProviderSettings("bind", "public", (), FENCED, place="p")
INTERNAL = ProviderSettings("file", "internal", ("corp.example",), place="i")


class Divided(World):
    """A world with several providers. Requests about the zones in ``silent`` never complete."""

    silent: tuple[str, ...] = ()

    def _carry_out(self, intent: Action) -> Iterable[Event]:
        match intent:
            case FindZones(names):
                intent = FindZones(tuple(n for n in names if not n.endswith(self.silent or ("-",))))
            case ReadZone(zone) | ReadMarker(zone) if zone in self.silent:
                return []
        return super()._carry_out(intent)


def divided(
    *providers: ProviderSettings, state: StoredState | None = None, silent: tuple[str, ...] = ()
) -> Divided:
    lbs = [balancer(name, *TWO) for name in (WWW, CORP)]
    given = settings(*lbs, providers=providers or (PUBLIC, INTERNAL), owner_id="owner")
    zones = ("example.org", "corp.example")
    world = Divided(given, zones=zones, state=state or StoredState())
    world.silent = silent
    return world


def run(world: Divided, *down: str) -> Divided:
    world.vote_all({address: "down" if address in down else "up" for address in TWO})
    world.wait(5)
    return world


def test_each_zone_is_written_according_to_its_provider_capabilities() -> None:
    world = divided()
    world.start()
    run(world)
    assert (world.dns(WWW), world.dns(CORP)) == (TWO, TWO)
    assert world.markers.keys() == {"example.org"}
    assert {n: z.provider for n, z in world.status.zones.items()} == {
        "example.org": "public",
        "corp.example": "internal",
    }


def test_unresponsive_provider_does_not_delay_other_providers() -> None:
    world = divided(silent=("example.org",))
    world.start()
    world.vote_all("up")
    world.wait(3)
    before = world.now.mono
    assert world.dns(CORP) == TWO
    world.vote_all({TWO[0]: "down"})
    assert world.dns(CORP) == TWO[1:]
    assert world.now.mono == before
    assert world.dns(WWW) == ()


def test_record_ownership_at_each_provider_survives_a_restart() -> None:
    world = divided()
    world.start()
    state = run(world).state
    assert state.checkpoint.places.items() >= {PLACE_OF_ALL: "p", "corp.example": "i"}.items()
    again = divided(state=state)
    again.records = dict(world.records)
    again.markers = dict(world.markers)
    again.start()
    run(again, TWO[0])
    assert (again.dns(WWW), again.dns(CORP), again.held()) == (TWO[1:], TWO[1:], [])


def test_changing_the_location_of_one_provider_makes_only_its_records_unmanaged() -> None:
    world = divided()
    world.start()
    run(world)
    moved = replace(INTERNAL, place="j")
    world.publish(CORP, "198.51.100.9")
    world.feed(SettingsChanged(replace(world.settings, providers=(PUBLIC, moved))))
    run(world, TWO[0])
    assert (world.dns(WWW), world.dns(CORP)) == (TWO[1:], ("198.51.100.9",))
    assert len(world.held()) == 1


def test_a_zone_that_goes_to_another_provider_is_left_alone_at_the_old_one() -> None:
    """These records represent those at the new provider, where another writer created them."""
    world = divided()
    world.start()
    run(world)
    world.publish(CORP, "198.51.100.9")
    elsewhere = replace(INTERNAL, zones=("lab.example",))
    world.feed(SettingsChanged(replace(world.settings, providers=(PUBLIC, elsewhere))))
    run(world)
    assert world.status.zones["corp.example"].provider == "public"
    assert world.dns(CORP) == ("198.51.100.9",)
    assert len(world.held()) == 1


def test_provider_never_writes_to_a_zone_assigned_to_another_provider() -> None:
    """`internal` has all of corp.example, but is only to have a part of it."""
    world = divided(PUBLIC, replace(INTERNAL, zones=(CORP,)))
    world.start()
    run(world)
    assert (world.dns(WWW), world.dns(CORP)) == (TWO, ())
    (row,) = (row for row in world.status.attention if row.kind == "zone-unknown")
    assert row.sentence.startswith(
        f"cannot update {CORP}, because the zone lookup at internal failed: "
    )
    assert (
        "corp.example, but the configuration assigns that zone to provider public" in row.sentence
    )
    view = world.status.loadbalancers[CORP]
    assert (view.state, view.living) == ("unknown", 2)
    assert view.sentence.startswith("not updated, because the zone lookup failed")


def test_write_finishing_after_its_zone_changed_provider_grants_no_ownership() -> None:
    world = divided()
    world.start()
    run(world)
    world.slow = True
    world.vote_all({TWO[0]: "down"})
    assert {plan.zone for plan in world.waiting} == {"example.org", "corp.example"}
    elsewhere = replace(INTERNAL, zones=("lab.example",))
    world.feed(SettingsChanged(replace(world.settings, providers=(PUBLIC, elsewhere))))
    world.finish_writes()
    owned = world.state.checkpoint.owned
    assert (RRsetKey(WWW, "A") in owned, RRsetKey(CORP, "A") in owned) == (True, False)
    assert len(world.held()) == 1
