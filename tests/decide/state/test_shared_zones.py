"""Stored state for a shared zone stays with its provider when providers are added, removed or
reordered (`leadership.md` 3.8).
"""

from collections.abc import Callable
from dataclasses import replace

import pytest
from msgspec import structs

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged, StateLoaded
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY
from dnslb.model.dns.records import Capabilities
from dnslb.model.state.decision_settings import ProviderSettings, Settings
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings
from tests.decide.migrated_overrides import copies_of, with_migrated
from tests.decide.state.discovery_setup import discover_addresses, discovering_balancer

pytestmark = pytest.mark.slow

ZONE, WWW = "example.org", "www.example.org"
ALL_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
FENCING_CAPABILITIES = Capabilities(fenced=True, marked=True, shared=True)
EXTERNAL_PROVIDER, INTERNAL_PROVIDER, NEW_PROVIDER = (
    ProviderSettings("bind", n, (), FENCING_CAPABILITIES, place=n * 2) for n in ("out", "in", "new")
)

UNNAMED_INTERNAL = replace(INTERNAL_PROVIDER, name="")


def make_settings(*providers: ProviderSettings, only_provider: str = "") -> Settings:
    """Build the settings as they are read from a file, without consulting the state."""
    qualified_names = [
        f"{WWW}@{provider.name}" for provider in providers if only_provider in ("", provider.name)
    ]
    lbs = (
        make_balancer(name, *ALL_IPS, max_withdraw=0.25)
        for name in (qualified_names if providers[1:] else [WWW])
    )
    return settings(*lbs, providers=providers, owner_id="owner")


def start_sim(*providers: ProviderSettings, only_provider: str = "") -> ControllerSim:
    zones = (ZONE, *(f"{ZONE}@{name}" for name in ("out", "in", "new")))
    return vote_and_wait(
        ControllerSim(make_settings(*providers, only_provider=only_provider), zones=zones).start()
    )


def vote_and_wait(sim: ControllerSim, *down_ips: str) -> ControllerSim:
    sim.vote_all({address: "down" if address in down_ips else "up" for address in ALL_IPS})
    sim.wait(5)
    return sim


def reload(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    sim.settings = make_settings(*providers)
    sim.feed(SettingsChanged(sim.settings))
    return sim


def _successor_sim(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    records_by_key, markers_by_zone = dict(sim.records), dict(sim.markers_by_zone)
    return ControllerSim(
        make_settings(*providers),
        sim.zones,
        records_by_key,
        state=sim.state,
        markers_by_zone=markers_by_zone,
    )


def restart(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    new_sim = _successor_sim(sim, *providers).start(with_lease=False)
    new_sim.feed(LeaseChanged(new_sim.make_lease(term=sim.token.term + 1, nonce="n2")))
    return new_sim


def hand_over(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    """Hand over to a member that has followed from the start, and has its own keys."""
    successor_sim = _successor_sim(
        sim, *(replace(provider, place=f"{provider.place}'") for provider in providers)
    )
    successor_sim.feed(SettingsChanged(successor_sim.settings))
    successor_sim.feed(StateLoaded(type(sim.state)(), 0.0))
    successor_sim.feed(StateLoaded(sim.state, 0.0))
    successor_sim.feed(
        LeaseChanged(
            successor_sim.make_lease(term=sim.token.term + 1, nonce="n3", is_clean_start=False)
        )
    )
    return successor_sim


type Transition = Callable[..., ControllerSim]
each_transition = pytest.mark.parametrize("change", [reload, restart, hand_over])


def lb_names_by_provider(sim: ControllerSim) -> dict[str, str]:
    """Return what the name is called at each provider."""
    zones_by_name = sim.status.zones
    return {
        zones_by_name[lb.zone or ""].provider: name for name, lb in sim.status.loadbalancers.items()
    }


def sim_with_added_provider() -> ControllerSim:
    return vote_and_wait(reload(start_sim(EXTERNAL_PROVIDER), EXTERNAL_PROVIDER, INTERNAL_PROVIDER))


def test_zone_that_starts_with_two_providers_qualifies_every_name() -> None:
    assert lb_names_by_provider(start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)) == {
        "out": f"{WWW}@out",
        "in": f"{WWW}@in",
    }


@each_transition
@pytest.mark.parametrize(
    "providers",
    [(EXTERNAL_PROVIDER, INTERNAL_PROVIDER), (INTERNAL_PROVIDER, EXTERNAL_PROVIDER)],
    ids=["behind", "in front"],
)
def test_added_provider_leaves_the_state_of_the_existing_one_unchanged(
    change: Transition, providers: tuple[ProviderSettings, ...]
) -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.publish(f"{WWW}@in", "198.51.100.9")
    sim = vote_and_wait(change(sim, *providers))
    assert lb_names_by_provider(sim) == {"out": WWW, "in": f"{WWW}@in"}
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ("198.51.100.9",))
    assert [c.key.name for c in sim.status.changes if c.state == "held"] == [f"{WWW}@in"]


@each_transition
@pytest.mark.parametrize(
    "make_sim",
    [sim_with_added_provider, lambda: start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)],
    ids=["grown", "both"],
)
@pytest.mark.parametrize(
    "providers",
    [
        (INTERNAL_PROVIDER, EXTERNAL_PROVIDER),
        (INTERNAL_PROVIDER,),
        (EXTERNAL_PROVIDER,),
        (NEW_PROVIDER, EXTERNAL_PROVIDER, INTERNAL_PROVIDER),
        (NEW_PROVIDER, INTERNAL_PROVIDER),
    ],
    ids=lambda providers: "+".join(provider.name for provider in providers),
)
def test_drains_and_held_changes_stay_with_their_provider(
    change: Transition,
    make_sim: Callable[[], ControllerSim],
    providers: tuple[ProviderSettings, ...],
) -> None:
    sim = make_sim()
    name_by_provider = lb_names_by_provider(sim)
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    assert sim.command("drain", ALL_IPS[1], lb=f"{WWW}@in").ok
    vote_and_wait(sim, *ALL_IPS[2:])
    old_ips_by_provider = {provider: sim.dns(name) for provider, name in name_by_provider.items()}
    held_ids_by_name = {c.key.name: c.id for c in sim.status.changes if c.state == "held"}
    assert (
        ALL_IPS[0] in old_ips_by_provider["out"],
        ALL_IPS[1] in old_ips_by_provider["in"],
        len(held_ids_by_name),
    ) == (
        False,
        False,
        2,
    )
    sim = vote_and_wait(change(sim, *providers), *ALL_IPS[2:])
    kept_names_by_provider = {
        provider.name: name_by_provider[provider.name]
        for provider in providers
        if provider is not NEW_PROVIDER
    }
    assert lb_names_by_provider(sim).items() >= kept_names_by_provider.items()
    assert {
        provider: sim.dns(name) for provider, name in name_by_provider.items()
    } == old_ips_by_provider
    assert sorted(sim.held_ids()) == sorted(
        held_ids_by_name[name] for name in kept_names_by_provider.values()
    )
    removed_names = set(name_by_provider.values()) - set(kept_names_by_provider.values())
    assert set(sim.status.released_names) == removed_names
    vote_and_wait(sim)
    for provider, name in kept_names_by_provider.items():
        assert set(ALL_IPS) - set(sim.dns(name)) == {ALL_IPS[0 if provider == "out" else 1]}


@each_transition
def test_readded_provider_keeps_its_drains_and_record_ownership(change: Transition) -> None:
    sim = sim_with_added_provider()
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    sim = vote_and_wait(change(sim, INTERNAL_PROVIDER), ALL_IPS[1])
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], (ALL_IPS[0], *ALL_IPS[2:]))
    sim = vote_and_wait(change(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER), ALL_IPS[1])
    assert (sim.dns(WWW), sim.held_ids()) == (ALL_IPS[2:], [])


@each_transition
def test_a_pause_stays_with_its_provider(change: Transition) -> None:
    sim = sim_with_added_provider()
    assert sim.command("pause", f"{ZONE}@in").ok
    sim = vote_and_wait(change(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER), ALL_IPS[0])
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)
    sim = vote_and_wait(change(sim, INTERNAL_PROVIDER), ALL_IPS[0])
    assert sim.dns(f"{WWW}@in") == ALL_IPS


@pytest.mark.parametrize(
    "old_provider",
    [EXTERNAL_PROVIDER, replace(EXTERNAL_PROVIDER, name="")],
    ids=["a table", "no table"],
)
def test_state_without_a_provider_name_is_assigned_by_provider_location(
    old_provider: ProviderSettings,
) -> None:
    """Release 0.2.0 stores the state in this way."""
    sim = start_sim(old_provider)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.state = structs.replace(sim.state, zone_locations={ALL_ZONES_KEY: EXTERNAL_PROVIDER.place})
    sim = vote_and_wait(restart(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER))
    assert lb_names_by_provider(sim) == {"out": WWW, "in": f"{WWW}@in"}
    assert (sim.dns(WWW), sim.held_ids()) == (ALL_IPS[1:], [])


def test_unnamed_provider_stores_only_the_default_location() -> None:
    assert start_sim(replace(EXTERNAL_PROVIDER, name="")).state.zone_locations == {
        ALL_ZONES_KEY: EXTERNAL_PROVIDER.place
    }


@each_transition
def test_a_zone_that_moves_from_one_provider_to_another_keeps_its_names(change: Transition) -> None:
    assert lb_names_by_provider(
        vote_and_wait(change(start_sim(EXTERNAL_PROVIDER), INTERNAL_PROVIDER))
    ) == {"in": WWW}


def released_alert_subjects(sim: ControllerSim) -> list[str]:
    alerts = [alert for alert in sim.status.attention if alert.kind == "released"]
    assert all(a.severity == "warning" and "left records" in a.sentence for a in alerts)
    return [alert.subject for alert in alerts]


@pytest.mark.parametrize("change", [reload, restart])
@pytest.mark.parametrize(
    ("stages", "abandoned_name"),
    [
        ([(EXTERNAL_PROVIDER, INTERNAL_PROVIDER), (EXTERNAL_PROVIDER,)], f"{WWW}@in"),
        ([(EXTERNAL_PROVIDER,), (EXTERNAL_PROVIDER, INTERNAL_PROVIDER), (INTERNAL_PROVIDER,)], WWW),
        ([(EXTERNAL_PROVIDER,), (INTERNAL_PROVIDER,)], f"{WWW}@out"),
        ([(EXTERNAL_PROVIDER, INTERNAL_PROVIDER), (UNNAMED_INTERNAL,)], f"{WWW}@out"),
        (
            [(EXTERNAL_PROVIDER,), (EXTERNAL_PROVIDER, INTERNAL_PROVIDER), (UNNAMED_INTERNAL,)],
            f"{WWW}@out",
        ),
    ],
    ids=["second", "first", "moved", "to one provider", "first to one provider"],
)
def test_records_at_a_removed_provider_are_reported_until_they_are_released(
    change: Transition, stages: list[tuple[ProviderSettings, ...]], abandoned_name: str
) -> None:
    sim = start_sim(*stages[0])
    for providers in stages[1:]:
        sim = vote_and_wait(change(sim, *providers))
    assert released_alert_subjects(sim) == [abandoned_name]
    sim = vote_and_wait(restart(sim, *stages[-1]))
    assert released_alert_subjects(sim) == [abandoned_name]
    assert [key.name for key in sim.status.released_rrsets] == [abandoned_name]
    assert "cannot delete" in sim.command("release", abandoned_name, delete=True).sentence
    assert sim.command("release", abandoned_name).ok
    assert released_alert_subjects(vote_and_wait(sim)) == []
    assert released_alert_subjects(vote_and_wait(restart(sim, *stages[-1]))) == []


@each_transition
def test_restored_provider_ends_the_warning_about_its_records(change: Transition) -> None:
    sim = vote_and_wait(reload(start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER), EXTERNAL_PROVIDER))
    sim = vote_and_wait(change(sim, EXTERNAL_PROVIDER, INTERNAL_PROVIDER), ALL_IPS[0])
    assert (released_alert_subjects(sim), sim.dns(f"{WWW}@in")) == ([], ALL_IPS[1:])


def test_renamed_provider_abandons_nothing() -> None:
    sim = reload(start_sim(EXTERNAL_PROVIDER), replace(EXTERNAL_PROVIDER, name="new"))
    assert released_alert_subjects(vote_and_wait(sim)) == []


@each_transition
def test_added_provider_does_not_publish_a_drained_server(change: Transition) -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.applied_plans.clear()
    sim = vote_and_wait(change(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER))
    assert [c.after and c.after.values for plan in sim.applied_plans for c in plan.changes] == [
        ALL_IPS[1:]
    ]
    assert sim.command("clear", ALL_IPS[0], lb=f"{WWW}@in").ok
    sim = vote_and_wait(change(vote_and_wait(sim), EXTERNAL_PROVIDER, INTERNAL_PROVIDER))
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)


def split_view_settings(*providers: ProviderSettings) -> Settings:
    """Each server has another address inside, and one of each family there."""
    lbs = list(make_settings(*providers).loadbalancers)
    internal_endpoints = [
        replace(make_endpoint(f"tcp://{address}:80"), address=f"{prefix}{address[-1]}")
        for address in ALL_IPS
        for prefix in ("10.0.0.", "fd00::")
    ]
    lbs = [
        make_balancer(lb.name, *internal_endpoints) if lb.name.endswith("@in") else lb for lb in lbs
    ]
    return settings(*lbs, providers=providers, owner_id="owner")


@pytest.mark.parametrize("command_kind", ["drain", "force-down"])
def test_added_view_does_not_publish_its_own_addresses_of_a_drained_server(
    command_kind: str,
) -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command(command_kind, ALL_IPS[0]).ok
    sim.settings = split_view_settings(INTERNAL_PROVIDER, EXTERNAL_PROVIDER)
    sim.feed(SettingsChanged(sim.settings))
    vote_and_wait(sim)
    written_ips = {
        a for p in sim.applied_plans for c in p.changes if c.after for a in c.after.values
    }
    assert written_ips >= {"10.0.0.2", "fd00::2"}
    assert not written_ips & {"10.0.0.1", "fd00::1"}
    assert sim.command("clear", f"tcp://{ALL_IPS[0]}:80").ok
    assert "10.0.0.1" in vote_and_wait(sim).dns(f"{WWW}@in")


def test_drain_of_one_view_address_is_inherited_for_that_address_only() -> None:
    sim = start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
    sim.settings = split_view_settings(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
    sim.feed(SettingsChanged(sim.settings))
    assert vote_and_wait(sim).command("drain", "fd00::1").ok
    internal_lb = sim.settings.by_name[f"{WWW}@in"]
    lbs = (*sim.settings.loadbalancers, replace(internal_lb, name=f"{WWW}@new"))
    sim.settings = settings(
        *lbs, providers=(EXTERNAL_PROVIDER, INTERNAL_PROVIDER, NEW_PROVIDER), owner_id="owner"
    )
    sim.feed(SettingsChanged(sim.settings))
    vote_and_wait(sim)
    drained_endpoints = {
        (o.lb, o.endpoint.rpartition("=")[2]) for o in sim.state.operator.overrides.values()
    }
    assert drained_endpoints == {(f"{WWW}@in", "fd00::1"), (f"{WWW}@new", "fd00::1")}


each_removal_method = pytest.mark.parametrize("leave", [reload, restart, hand_over])


@each_removal_method
@each_transition
def test_readded_provider_inherits_drains_created_while_it_was_removed(
    leave: Transition, change: Transition
) -> None:
    sim = vote_and_wait(start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER), ALL_IPS[0])
    sim = vote_and_wait(leave(sim, EXTERNAL_PROVIDER), ALL_IPS[0])
    assert sim.command("drain", ALL_IPS[0]).ok
    vote_and_wait(sim).applied_plans.clear()
    sim = vote_and_wait(change(sim, EXTERNAL_PROVIDER, INTERNAL_PROVIDER))
    assert (sim.dns(f"{WWW}@out"), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS[1:])
    assert not sim.applied_plans
    assert {lb for lb, _ in sim.state.operator.overrides} == {f"{WWW}@out", f"{WWW}@in"}


@each_removal_method
@each_transition
def test_readded_provider_does_not_inherit_drains_that_excluded_it(
    leave: Transition, change: Transition
) -> None:
    sim = start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    sim = vote_and_wait(
        change(
            vote_and_wait(leave(vote_and_wait(sim), EXTERNAL_PROVIDER)),
            EXTERNAL_PROVIDER,
            INTERNAL_PROVIDER,
        )
    )
    assert (sim.dns(f"{WWW}@out"), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)


@each_transition
def test_newer_drain_replaces_the_force_up_of_a_provider_that_was_removed(
    change: Transition,
) -> None:
    sim = start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
    assert sim.command("force-up", ALL_IPS[0]).ok
    assert vote_and_wait(reload(sim, EXTERNAL_PROVIDER)).command("drain", ALL_IPS[0]).ok
    assert (
        vote_and_wait(change(sim, EXTERNAL_PROVIDER, INTERNAL_PROVIDER)).dns(f"{WWW}@in")
        == ALL_IPS[1:]
    )


@each_transition
def test_cleared_drain_is_not_inherited_again_before_the_first_write(change: Transition) -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.publish(f"{WWW}@in", "198.51.100.9")
    assert (
        vote_and_wait(reload(sim, EXTERNAL_PROVIDER, INTERNAL_PROVIDER))
        .command("clear", ALL_IPS[0], lb=f"{WWW}@in")
        .ok
    )
    assert [
        lb
        for lb, _ in vote_and_wait(
            change(sim, EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
        ).state.operator.overrides
    ] == [WWW]


def test_inherited_drain_can_be_cleared_before_it_is_stored() -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.commit_errors.extend(["the disk is full"])
    assert (
        reload(sim, EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
        .command("clear", ALL_IPS[0], lb=f"{WWW}@in")
        .ok
    )
    assert (vote_and_wait(sim).dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)


@pytest.mark.parametrize(
    ("providers", "internal_ips"),
    [((EXTERNAL_PROVIDER,), ALL_IPS[1:]), ((EXTERNAL_PROVIDER, INTERNAL_PROVIDER), ALL_IPS)],
)
def test_drain_of_an_older_release_extends_only_to_a_provider_absent_at_the_upgrade(
    providers: tuple[ProviderSettings, ...], internal_ips: tuple[str, ...]
) -> None:
    sim = start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    copies = [replace(copy, decided_for=()) for copy in copies_of(sim.state)]
    sim.state = with_migrated(sim.state, copies)
    sim = vote_and_wait(
        restart(vote_and_wait(restart(sim, *providers)), EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
    )
    assert sim.dns(f"{WWW}@in") == internal_ips


def test_advice_for_a_stale_override_clears_it_at_its_provider_only() -> None:
    sim = sim_with_added_provider()
    assert sim.command("force-down", ALL_IPS[0], lb=f"{WWW}@out").ok
    sim.wait(3601)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "endless-force-down"]
    assert f"--lb {WWW}@out clear" in alert.next


def test_dry_run_shows_no_drained_server_at_an_added_provider() -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0]).ok
    dry_sim = _successor_sim(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER)
    dry_sim.settings = replace(dry_sim.settings, dry_run=True)
    vote_and_wait(dry_sim.start(with_lease=False))
    assert [(c.key.name, c.after) for c in dry_sim.status.changes] == [(f"{WWW}@in", ALL_IPS[1:])]


def test_dry_run_shows_no_drained_discovered_server_at_an_added_provider() -> None:
    def discovery_settings(*providers: ProviderSettings) -> Settings:
        base_settings = make_settings(*providers)
        lbs = tuple(
            replace(discovering_balancer(), name=lb.name) for lb in base_settings.loadbalancers
        )
        return replace(base_settings, loadbalancers=lbs)

    sim = ControllerSim(discovery_settings(EXTERNAL_PROVIDER), (ZONE, f"{ZONE}@in")).start()
    discover_addresses(sim, *ALL_IPS)
    assert vote_and_wait(sim).command("drain", ALL_IPS[0]).ok
    dry_sim = _successor_sim(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER)
    dry_sim.settings = replace(
        discovery_settings(INTERNAL_PROVIDER, EXTERNAL_PROVIDER), dry_run=True
    )
    vote_and_wait(dry_sim.start(with_lease=False))
    assert [(c.key.name, c.after) for c in dry_sim.status.changes] == [(f"{WWW}@in", ALL_IPS[1:])]


def test_added_provider_inherits_the_drain_despite_store_failures() -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.commit_errors.extend(["the disk is full"] * 2)
    assert (
        vote_and_wait(reload(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER)).dns(f"{WWW}@in")
        == ALL_IPS[1:]
    )


def test_state_without_locations_grants_no_ownership_but_drains_at_both_providers() -> None:
    """Release 0.1.0 stores the state in this way."""
    sim = start_sim(replace(EXTERNAL_PROVIDER, name=""))
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.state = structs.replace(sim.state, zone_locations={})
    sim.publish(f"{WWW}@out", *ALL_IPS[1:])
    sim.publish(f"{WWW}@in", "198.51.100.9")
    sim = vote_and_wait(restart(sim, INTERNAL_PROVIDER, EXTERNAL_PROVIDER))
    assert (sim.dns(f"{WWW}@out"), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ("198.51.100.9",))


@pytest.mark.parametrize("name", ["", "renamed"])
def test_renaming_a_provider_does_not_republish_a_drained_server(name: str) -> None:
    sim = sim_with_added_provider()
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@in").ok
    now = f"@{name}" if name else ""
    sim.zones += (ZONE + now,)
    sim.publish(WWW + now, *sim.dns(f"{WWW}@in"))
    sim.markers_by_zone[ZONE + now] = sim.markers_by_zone[f"{ZONE}@in"]
    sim = vote_and_wait(restart(sim, replace(INTERNAL_PROVIDER, name=name)))
    assert (sim.dns(WWW + now), sim.held_ids()) == (ALL_IPS[1:], [])
    # Only the records at the removed provider are left behind.
    assert sim.status.released_names == (WWW if name else f"{WWW}@out",)


@pytest.mark.parametrize("only_provider", ["", "in"])
def test_command_with_an_unqualified_name_applies_to_all_its_providers(only_provider: str) -> None:
    sim = start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER, only_provider=only_provider)
    lb_names = list(lb_names_by_provider(sim).values())
    assert sim.command("drain", ALL_IPS[0], lb=WWW).ok
    assert {sim.dns(name) for name in lb_names} == {ALL_IPS[1:]}
    for scope in (WWW, ZONE):
        assert sim.command("pause", scope).ok
        vote_and_wait(sim, ALL_IPS[1])
        assert {sim.dns(name) for name in lb_names} == {ALL_IPS[1:]}
        assert sim.command("resume", f"{WWW}@in").sentence.endswith(f"dnslbctl resume {scope}")
        vote_and_wait(sim)
        assert sim.command("resume", scope).ok
        assert sim.command("sync", scope).ok
    assert sim.command("clear", ALL_IPS[0], lb=WWW).ok
    vote_and_wait(sim)
    assert {sim.dns(name) for name in lb_names} == {ALL_IPS}


def test_command_can_target_only_the_provider_with_unqualified_names() -> None:
    sim = sim_with_added_provider()
    assert sim.command("drain", ALL_IPS[0], lb=WWW).ok
    assert sim.command("clear", ALL_IPS[0], lb=f"{WWW}@out").ok
    vote_and_wait(sim)
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS, ALL_IPS[1:])
    assert sim.command("pause", f"{ZONE}@out").ok
    vote_and_wait(sim, ALL_IPS[1])
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS, ALL_IPS[2:])
    assert sim.command("resume", f"{ZONE}@out").ok
    assert vote_and_wait(sim, ALL_IPS[1]).dns(WWW) == (ALL_IPS[0], *ALL_IPS[2:])


def test_command_for_a_provider_that_lacks_the_name_is_refused() -> None:
    sim = start_sim(EXTERNAL_PROVIDER, INTERNAL_PROVIDER, only_provider="in")
    assert not sim.command("pause", f"{WWW}@out").ok
    assert not sim.command("drain", ALL_IPS[0], lb=f"{WWW}@nowhere").ok


@pytest.mark.parametrize(
    "providers",
    [(EXTERNAL_PROVIDER, INTERNAL_PROVIDER), (INTERNAL_PROVIDER,)],
    ids=["added", "replaced"],
)
@pytest.mark.parametrize("internal_ip", [ALL_IPS[0], "fd00::1"], ids=["same address", "other view"])
def test_new_provider_inherits_a_drain_whose_check_has_changed(
    providers: tuple[ProviderSettings, ...], internal_ip: str
) -> None:
    def change_check(*providers: ProviderSettings) -> None:
        def make_lb(name: str) -> LoadBalancer:
            address = internal_ip if name.endswith("@in") else ALL_IPS[0]
            return make_balancer(
                name, make_endpoint(f"tcp://{ALL_IPS[0]}:8080", address), *ALL_IPS[1:]
            )

        base_settings = make_settings(*providers)
        lbs = tuple(make_lb(old_lb.name) for old_lb in base_settings.loadbalancers)
        sim.settings = replace(base_settings, loadbalancers=lbs)
        sim.feed(SettingsChanged(sim.settings))
        vote_and_wait(sim)

    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", f"{ALL_IPS[0]}:80").ok
    change_check(EXTERNAL_PROVIDER)
    change_check(*providers)
    assert {*sim.status.loadbalancers[lb_names_by_provider(sim)["in"]].desired} == {*ALL_IPS[1:]}


def test_new_provider_inherits_a_drain_for_both_the_same_check_and_the_same_address() -> None:
    sim = start_sim(EXTERNAL_PROVIDER)
    assert sim.command("drain", f"{ALL_IPS[0]}:80").ok
    two_provider_settings = make_settings(EXTERNAL_PROVIDER, INTERNAL_PROVIDER)
    same_check_endpoint, same_address_url = (
        make_endpoint(f"tcp://{ALL_IPS[0]}:80", "fd00::1"),
        f"tcp://{ALL_IPS[0]}:443",
    )
    internal_lb = make_balancer(f"{WWW}@in", same_check_endpoint, same_address_url, *ALL_IPS[1:])
    sim.settings = replace(
        two_provider_settings, loadbalancers=(two_provider_settings.loadbalancers[0], internal_lb)
    )
    sim.feed(SettingsChanged(sim.settings))
    assert {
        *vote_and_wait(vote_and_wait(sim))
        .status.loadbalancers[lb_names_by_provider(sim)["in"]]
        .desired
    } == {*ALL_IPS[1:]}
