"""Stored state for a shared zone stays with its provider when providers are added, removed or
reordered (`safety.md` 3.8).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged, StateLoaded
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.balancers.provider_suffix_rules import ALL_ZONES_KEY
from dnslb.model.dns.records import Capabilities
from dnslb.model.state.decision_settings import ProviderSettings, Settings
from tests.decide.controller_sim import ControllerSim, balancer, endpoint, settings
from tests.decide.state.discovery_setup import discover, discovering_balancer

ZONE, WWW = "example.org", "www.example.org"
ALL_IPS = ("192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4")
WITH_FENCING = Capabilities(fenced=True, marked=True, shared=True)
EXTERNAL, INTERNAL, NEW_PROVIDER = (
    ProviderSettings("bind", n, (), WITH_FENCING, place=n * 2) for n in ("out", "in", "new")
)


def make_settings(*providers: ProviderSettings, only_at: str = "") -> Settings:
    """Build the settings as they are read from a file, without consulting the state."""
    at = [f"{WWW}@{one.name}" for one in providers if only_at in ("", one.name)]
    lbs = (balancer(name, *ALL_IPS, max_withdraw=0.25) for name in (at if providers[1:] else [WWW]))
    return settings(*lbs, providers=providers, owner_id="owner")


def start_sim(*providers: ProviderSettings, only_at: str = "") -> ControllerSim:
    zones = (ZONE, *(f"{ZONE}@{name}" for name in ("out", "in", "new")))
    return run(ControllerSim(make_settings(*providers, only_at=only_at), zones=zones).start())


def run(sim: ControllerSim, *down: str) -> ControllerSim:
    sim.vote_all({address: "down" if address in down else "up" for address in ALL_IPS})
    sim.wait(5)
    return sim


def reload(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    sim.settings = make_settings(*providers)
    sim.feed(SettingsChanged(sim.settings))
    return sim


def _successor_sim(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    records, markers = dict(sim.records), dict(sim.markers)
    return ControllerSim(
        make_settings(*providers), sim.zones, records, state=sim.state, markers=markers
    )


def restart(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    new_sim = _successor_sim(sim, *providers).start(lease=False)
    new_sim.feed(LeaseChanged(new_sim.lease(term=sim.token.term + 1, nonce="n2")))
    return new_sim


def hand_over(sim: ControllerSim, *providers: ProviderSettings) -> ControllerSim:
    """Hand over to a member that has followed from the start, and has its own keys."""
    member = _successor_sim(sim, *(replace(one, place=f"{one.place}'") for one in providers))
    member.feed(SettingsChanged(member.settings))
    member.feed(StateLoaded(type(sim.state)(), 0.0))
    member.feed(StateLoaded(sim.state, 0.0))
    member.feed(LeaseChanged(member.lease(term=sim.token.term + 1, nonce="n3", clean=False)))
    return member


Change = Callable[..., ControllerSim]
each_change = pytest.mark.parametrize("change", [reload, restart, hand_over])


def names(sim: ControllerSim) -> dict[str, str]:
    """Return what the name is called at each provider."""
    zones = sim.status.zones
    return {zones[lb.zone or ""].provider: name for name, lb in sim.status.loadbalancers.items()}


def sim_with_added_provider() -> ControllerSim:
    return run(reload(start_sim(EXTERNAL), EXTERNAL, INTERNAL))


def test_zone_that_starts_with_two_providers_qualifies_every_name() -> None:
    assert names(start_sim(EXTERNAL, INTERNAL)) == {"out": f"{WWW}@out", "in": f"{WWW}@in"}


@each_change
@pytest.mark.parametrize(
    "tables", [(EXTERNAL, INTERNAL), (INTERNAL, EXTERNAL)], ids=["behind", "in front"]
)
def test_added_provider_leaves_the_state_of_the_existing_one_unchanged(
    change: Change, tables: tuple[ProviderSettings, ...]
) -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.publish(f"{WWW}@in", "198.51.100.9")
    sim = run(change(sim, *tables))
    assert names(sim) == {"out": WWW, "in": f"{WWW}@in"}
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ("198.51.100.9",))
    assert [c.key.name for c in sim.status.changes if c.state == "held"] == [f"{WWW}@in"]


@each_change
@pytest.mark.parametrize(
    "begin", [sim_with_added_provider, lambda: start_sim(EXTERNAL, INTERNAL)], ids=["grown", "both"]
)
@pytest.mark.parametrize(
    "tables",
    [
        (INTERNAL, EXTERNAL),
        (INTERNAL,),
        (EXTERNAL,),
        (NEW_PROVIDER, EXTERNAL, INTERNAL),
        (NEW_PROVIDER, INTERNAL),
    ],
    ids=lambda tables: "+".join(one.name for one in tables),
)
def test_drains_and_held_changes_stay_with_their_provider(
    change: Change, begin: Callable[[], ControllerSim], tables: tuple[ProviderSettings, ...]
) -> None:
    sim = begin()
    lb_names = names(sim)
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    assert sim.command("drain", ALL_IPS[1], lb=f"{WWW}@in").ok
    run(sim, *ALL_IPS[2:])
    before = {provider: sim.dns(name) for provider, name in lb_names.items()}
    held_ids = {c.key.name: c.id for c in sim.status.changes if c.state == "held"}
    assert (ALL_IPS[0] in before["out"], ALL_IPS[1] in before["in"], len(held_ids)) == (
        False,
        False,
        2,
    )
    sim = run(change(sim, *tables), *ALL_IPS[2:])
    staying = {one.name: lb_names[one.name] for one in tables if one is not NEW_PROVIDER}
    assert names(sim).items() >= staying.items()
    assert {provider: sim.dns(name) for provider, name in lb_names.items()} == before
    assert sorted(sim.held_ids()) == sorted(held_ids[name] for name in staying.values())
    assert not sim.status.released
    run(sim)
    for provider, name in staying.items():
        assert set(ALL_IPS) - set(sim.dns(name)) == {ALL_IPS[0 if provider == "out" else 1]}


@each_change
def test_readded_provider_keeps_its_drains_and_record_ownership(change: Change) -> None:
    sim = sim_with_added_provider()
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    sim = run(change(sim, INTERNAL), ALL_IPS[1])
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], (ALL_IPS[0], *ALL_IPS[2:]))
    sim = run(change(sim, INTERNAL, EXTERNAL), ALL_IPS[1])
    assert (sim.dns(WWW), sim.held_ids()) == (ALL_IPS[2:], [])


@each_change
def test_a_pause_stays_with_its_provider(change: Change) -> None:
    sim = sim_with_added_provider()
    assert sim.command("pause", f"{ZONE}@in").ok
    sim = run(change(sim, INTERNAL, EXTERNAL), ALL_IPS[0])
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)
    sim = run(change(sim, INTERNAL), ALL_IPS[0])
    assert sim.dns(f"{WWW}@in") == ALL_IPS


@pytest.mark.parametrize(
    "before", [EXTERNAL, replace(EXTERNAL, name="")], ids=["a table", "no table"]
)
def test_state_without_a_provider_name_is_assigned_by_provider_location(
    before: ProviderSettings,
) -> None:
    """Release 0.2.0 stores the state in this way."""
    sim = start_sim(before)
    assert sim.command("drain", ALL_IPS[0]).ok
    checkpoint = replace(sim.state.checkpoint, places={ALL_ZONES_KEY: EXTERNAL.place})
    sim.state = replace(sim.state, checkpoint=checkpoint)
    sim = run(restart(sim, INTERNAL, EXTERNAL))
    assert names(sim) == {"out": WWW, "in": f"{WWW}@in"}
    assert (sim.dns(WWW), sim.held_ids()) == (ALL_IPS[1:], [])


def test_unnamed_provider_stores_only_the_default_location() -> None:
    assert start_sim(replace(EXTERNAL, name="")).state.checkpoint.places == {
        ALL_ZONES_KEY: EXTERNAL.place
    }


@each_change
def test_a_zone_that_moves_from_one_provider_to_another_keeps_its_names(change: Change) -> None:
    assert names(run(change(start_sim(EXTERNAL), INTERNAL))) == {"in": WWW}


@each_change
def test_added_provider_does_not_publish_a_drained_server(change: Change) -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.applied_plans.clear()
    sim = run(change(sim, INTERNAL, EXTERNAL))
    assert [c.after and c.after.values for plan in sim.applied_plans for c in plan.changes] == [
        ALL_IPS[1:]
    ]
    assert sim.command("clear", ALL_IPS[0], lb=f"{WWW}@in").ok
    sim = run(change(run(sim), EXTERNAL, INTERNAL))
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)


def split_view_settings(*providers: ProviderSettings) -> Settings:
    """Each server has another address inside, and one of each family there."""
    lbs = list(make_settings(*providers).loadbalancers)
    inside = [
        replace(endpoint(f"tcp://{address}:80"), address=f"{net}{address[-1]}")
        for address in ALL_IPS
        for net in ("10.0.0.", "fd00::")
    ]
    lbs = [balancer(lb.name, *inside) if lb.name.endswith("@in") else lb for lb in lbs]
    return settings(*lbs, providers=providers, owner_id="owner")


@pytest.mark.parametrize("kind", ["drain", "force-down"])
def test_added_view_does_not_publish_its_own_addresses_of_a_drained_server(
    kind: str,
) -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command(kind, ALL_IPS[0]).ok
    sim.settings = split_view_settings(INTERNAL, EXTERNAL)
    sim.feed(SettingsChanged(sim.settings))
    run(sim)
    written = {a for p in sim.applied_plans for c in p.changes if c.after for a in c.after.values}
    assert written >= {"10.0.0.2", "fd00::2"}
    assert not written & {"10.0.0.1", "fd00::1"}
    assert sim.command("clear", f"tcp://{ALL_IPS[0]}:80").ok
    assert "10.0.0.1" in run(sim).dns(f"{WWW}@in")


def test_drain_of_one_view_address_is_inherited_for_that_address_only() -> None:
    sim = start_sim(EXTERNAL, INTERNAL)
    sim.settings = split_view_settings(EXTERNAL, INTERNAL)
    sim.feed(SettingsChanged(sim.settings))
    assert run(sim).command("drain", "fd00::1").ok
    inside = sim.settings.by_name[f"{WWW}@in"]
    lbs = (*sim.settings.loadbalancers, replace(inside, name=f"{WWW}@new"))
    sim.settings = settings(*lbs, providers=(EXTERNAL, INTERNAL, NEW_PROVIDER), owner_id="owner")
    sim.feed(SettingsChanged(sim.settings))
    run(sim)
    drained = {(o.lb, o.endpoint.rpartition("=")[2]) for o in sim.state.operator.overrides.values()}
    assert drained == {(f"{WWW}@in", "fd00::1"), (f"{WWW}@new", "fd00::1")}


each_removal_method = pytest.mark.parametrize("leave", [reload, restart, hand_over])


@each_removal_method
@each_change
def test_readded_provider_inherits_drains_created_while_it_was_removed(
    leave: Change, change: Change
) -> None:
    sim = run(start_sim(EXTERNAL, INTERNAL), ALL_IPS[0])
    sim = run(leave(sim, EXTERNAL), ALL_IPS[0])
    assert sim.command("drain", ALL_IPS[0]).ok
    run(sim).applied_plans.clear()
    sim = run(change(sim, EXTERNAL, INTERNAL))
    assert (sim.dns(f"{WWW}@out"), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS[1:])
    assert not sim.applied_plans
    assert {lb for lb, _ in sim.state.operator.overrides} == {f"{WWW}@out", f"{WWW}@in"}


@each_removal_method
@each_change
def test_readded_provider_does_not_inherit_drains_that_excluded_it(
    leave: Change, change: Change
) -> None:
    sim = start_sim(EXTERNAL, INTERNAL)
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    sim = run(change(run(leave(run(sim), EXTERNAL)), EXTERNAL, INTERNAL))
    assert (sim.dns(f"{WWW}@out"), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)


@each_change
def test_newer_drain_replaces_the_force_up_of_a_provider_that_was_removed(change: Change) -> None:
    sim = start_sim(EXTERNAL, INTERNAL)
    assert sim.command("force-up", ALL_IPS[0]).ok
    assert run(reload(sim, EXTERNAL)).command("drain", ALL_IPS[0]).ok
    assert run(change(sim, EXTERNAL, INTERNAL)).dns(f"{WWW}@in") == ALL_IPS[1:]


@each_change
def test_cleared_drain_is_not_inherited_again_before_the_first_write(change: Change) -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.publish(f"{WWW}@in", "198.51.100.9")
    assert run(reload(sim, EXTERNAL, INTERNAL)).command("clear", ALL_IPS[0], lb=f"{WWW}@in").ok
    assert [lb for lb, _ in run(change(sim, EXTERNAL, INTERNAL)).state.operator.overrides] == [WWW]


def test_inherited_drain_can_be_cleared_before_it_is_stored() -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.commit_errors.extend(["the disk is full"])
    assert reload(sim, EXTERNAL, INTERNAL).command("clear", ALL_IPS[0], lb=f"{WWW}@in").ok
    assert (run(sim).dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ALL_IPS)


@pytest.mark.parametrize(
    ("tables", "inside"), [((EXTERNAL,), ALL_IPS[1:]), ((EXTERNAL, INTERNAL), ALL_IPS)]
)
def test_drain_of_an_older_release_extends_only_to_a_provider_absent_at_the_upgrade(
    tables: tuple[ProviderSettings, ...], inside: tuple[str, ...]
) -> None:
    sim = start_sim(EXTERNAL, INTERNAL)
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@out").ok
    operator = sim.state.operator
    overrides = {key: replace(one, decided_for=()) for key, one in operator.overrides.items()}
    sim.state = replace(sim.state, operator=replace(operator, overrides=overrides))
    sim = run(restart(run(restart(sim, *tables)), EXTERNAL, INTERNAL))
    assert sim.dns(f"{WWW}@in") == inside


def test_advice_for_a_stale_override_clears_it_at_its_provider_only() -> None:
    sim = sim_with_added_provider()
    assert sim.command("force-down", ALL_IPS[0], lb=f"{WWW}@out").ok
    sim.wait(3601)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "endless-force-down"]
    assert f"--lb {WWW}@out clear" in alert.next


def test_dry_run_shows_no_drained_server_at_an_added_provider() -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command("drain", ALL_IPS[0]).ok
    dry_sim = _successor_sim(sim, INTERNAL, EXTERNAL)
    dry_sim.settings = replace(dry_sim.settings, dry_run=True)
    run(dry_sim.start(lease=False))
    assert [(c.key.name, c.after) for c in dry_sim.status.changes] == [(f"{WWW}@in", ALL_IPS[1:])]


def test_dry_run_shows_no_drained_discovered_server_at_an_added_provider() -> None:
    def finding(*providers: ProviderSettings) -> Settings:
        config = make_settings(*providers)
        lbs = tuple(replace(discovering_balancer(), name=lb.name) for lb in config.loadbalancers)
        return replace(config, loadbalancers=lbs)

    sim = ControllerSim(finding(EXTERNAL), (ZONE, f"{ZONE}@in")).start()
    discover(sim, *ALL_IPS)
    assert run(sim).command("drain", ALL_IPS[0]).ok
    dry_sim = _successor_sim(sim, INTERNAL, EXTERNAL)
    dry_sim.settings = replace(finding(INTERNAL, EXTERNAL), dry_run=True)
    run(dry_sim.start(lease=False))
    assert [(c.key.name, c.after) for c in dry_sim.status.changes] == [(f"{WWW}@in", ALL_IPS[1:])]


def test_added_provider_inherits_the_drain_despite_store_failures() -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.commit_errors.extend(["the disk is full"] * 2)
    assert run(reload(sim, INTERNAL, EXTERNAL)).dns(f"{WWW}@in") == ALL_IPS[1:]


def test_state_without_locations_grants_no_ownership_but_drains_at_both_providers() -> None:
    """Release 0.1.0 stores the state in this way."""
    sim = start_sim(replace(EXTERNAL, name=""))
    assert sim.command("drain", ALL_IPS[0]).ok
    sim.state = replace(sim.state, checkpoint=replace(sim.state.checkpoint, places={}))
    sim.publish(f"{WWW}@out", *ALL_IPS[1:])
    sim.publish(f"{WWW}@in", "198.51.100.9")
    sim = run(restart(sim, INTERNAL, EXTERNAL))
    assert (sim.dns(f"{WWW}@out"), sim.dns(f"{WWW}@in")) == (ALL_IPS[1:], ("198.51.100.9",))


@pytest.mark.parametrize("name", ["", "renamed"])
def test_renaming_a_provider_does_not_republish_a_drained_server(name: str) -> None:
    sim = sim_with_added_provider()
    assert sim.command("drain", ALL_IPS[0], lb=f"{WWW}@in").ok
    now = f"@{name}" if name else ""
    sim.zones += (ZONE + now,)
    sim.publish(WWW + now, *sim.dns(f"{WWW}@in"))
    sim.markers[ZONE + now] = sim.markers[f"{ZONE}@in"]
    sim = run(restart(sim, replace(INTERNAL, name=name)))
    assert (sim.dns(WWW + now), sim.held_ids()) == (ALL_IPS[1:], [])
    assert not sim.status.released


@pytest.mark.parametrize("only_at", ["", "in"])
def test_command_with_an_unqualified_name_applies_to_all_its_providers(only_at: str) -> None:
    sim = start_sim(EXTERNAL, INTERNAL, only_at=only_at)
    lb_names = list(names(sim).values())
    assert sim.command("drain", ALL_IPS[0], lb=WWW).ok
    assert {sim.dns(name) for name in lb_names} == {ALL_IPS[1:]}
    for scope in (WWW, ZONE):
        assert sim.command("pause", scope).ok
        run(sim, ALL_IPS[1])
        assert {sim.dns(name) for name in lb_names} == {ALL_IPS[1:]}
        assert sim.command("resume", f"{WWW}@in").sentence.endswith(f"dnslbctl resume {scope}")
        run(sim)
        assert sim.command("resume", scope).ok
        assert sim.command("sync", scope).ok
    assert sim.command("clear", ALL_IPS[0], lb=WWW).ok
    run(sim)
    assert {sim.dns(name) for name in lb_names} == {ALL_IPS}


def test_command_can_target_only_the_provider_with_unqualified_names() -> None:
    sim = sim_with_added_provider()
    assert sim.command("drain", ALL_IPS[0], lb=WWW).ok
    assert sim.command("clear", ALL_IPS[0], lb=f"{WWW}@out").ok
    run(sim)
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS, ALL_IPS[1:])
    assert sim.command("pause", f"{ZONE}@out").ok
    run(sim, ALL_IPS[1])
    assert (sim.dns(WWW), sim.dns(f"{WWW}@in")) == (ALL_IPS, ALL_IPS[2:])
    assert sim.command("resume", f"{ZONE}@out").ok
    assert run(sim, ALL_IPS[1]).dns(WWW) == (ALL_IPS[0], *ALL_IPS[2:])


def test_command_for_a_provider_that_lacks_the_name_is_refused() -> None:
    sim = start_sim(EXTERNAL, INTERNAL, only_at="in")
    assert not sim.command("pause", f"{WWW}@out").ok
    assert not sim.command("drain", ALL_IPS[0], lb=f"{WWW}@nowhere").ok


@pytest.mark.parametrize("tables", [(EXTERNAL, INTERNAL), (INTERNAL,)], ids=["added", "replaced"])
@pytest.mark.parametrize("inside", [ALL_IPS[0], "fd00::1"], ids=["same address", "other view"])
def test_new_provider_inherits_a_drain_whose_check_has_changed(
    tables: tuple[ProviderSettings, ...], inside: str
) -> None:
    def change_check(*providers: ProviderSettings) -> None:
        def lb(name: str) -> LoadBalancer:
            address = inside if name.endswith("@in") else ALL_IPS[0]
            return balancer(name, endpoint(f"tcp://{ALL_IPS[0]}:8080", address), *ALL_IPS[1:])

        config = make_settings(*providers)
        lbs = tuple(lb(one.name) for one in config.loadbalancers)
        sim.settings = replace(config, loadbalancers=lbs)
        sim.feed(SettingsChanged(sim.settings))
        run(sim)

    sim = start_sim(EXTERNAL)
    assert sim.command("drain", f"{ALL_IPS[0]}:80").ok
    change_check(EXTERNAL)
    change_check(*tables)
    assert {*sim.status.loadbalancers[names(sim)["in"]].desired} == {*ALL_IPS[1:]}


def test_new_provider_inherits_a_drain_for_both_the_same_check_and_the_same_address() -> None:
    sim = start_sim(EXTERNAL)
    assert sim.command("drain", f"{ALL_IPS[0]}:80").ok
    both = make_settings(EXTERNAL, INTERNAL)
    same_check, same_address = (
        endpoint(f"tcp://{ALL_IPS[0]}:80", "fd00::1"),
        f"tcp://{ALL_IPS[0]}:443",
    )
    inside = balancer(f"{WWW}@in", same_check, same_address, *ALL_IPS[1:])
    sim.settings = replace(both, loadbalancers=(both.loadbalancers[0], inside))
    sim.feed(SettingsChanged(sim.settings))
    assert {*run(run(sim)).status.loadbalancers[names(sim)["in"]].desired} == {*ALL_IPS[1:]}
