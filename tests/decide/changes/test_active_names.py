"""With a Lease, a leader whose file lacks an active name raises a page (`leadership.md` 3.5)."""

from dataclasses import replace

import pytest
from msgspec import structs

from dnslb.decide.changes.active_names import ROLLOUT_S_MAX, ActiveNameTracker
from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged, StateLoaded
from dnslb.model.state.decision_settings import Settings
from dnslb.model.state.stored_state import State
from tests.decide.auto_check_servers import auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.state.discovery_setup import discover_addresses, discovering_balancer

WWW, API, SHOP = "www.example.org", "api.example.org", "shop.example.org"
LACKS_NAME, RELEASED = ("critical", "leader-lacks-name"), ("warning", "released")


def file_with(*names: str) -> Settings:
    return settings(*(make_balancer(name, "192.0.2.1") for name in names), has_replicas=True)


def start_leader(*names: str) -> ControllerSim:
    sim = ControllerSim(file_with(*names)).start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def start_follower(leader: ControllerSim, *names: str) -> ControllerSim:
    sim = ControllerSim(file_with(*names), records=leader.records, state=leader.state)
    return sim.start(with_lease=False)


def take_over(follower: ControllerSim, leader: ControllerSim) -> ControllerSim:
    follower.state = leader.state
    follower.feed(StateLoaded(leader.state, 0.0))
    follower.feed(LeaseChanged(follower.make_lease(term=leader.token.term + 1)))
    follower.vote_all("up")
    follower.wait(5)
    return follower


def reload(sim: ControllerSim, *names: str) -> ControllerSim:
    sim.settings = file_with(*names)
    sim.feed(SettingsChanged(sim.settings))
    sim.vote_all("up")
    sim.wait(5)
    return sim


def alerts(sim: ControllerSim) -> list[tuple[str, str]]:
    return [(alert.severity, alert.kind) for alert in sim.status.attention]


def leader_with_old_file() -> ControllerSim:
    first_leader = start_leader(WWW)
    follower = start_follower(first_leader, WWW)
    return take_over(follower, reload(first_leader, WWW, API))


def test_replica_that_ran_before_a_name_was_added_raises_a_critical_alert() -> None:
    sim = leader_with_old_file()
    assert alerts(sim) == [LACKS_NAME]
    assert alerts(reload(sim, WWW, SHOP)) == [LACKS_NAME]
    assert alerts(reload(sim, WWW, SHOP, API)) == []


def test_release_confirms_the_removal() -> None:
    sim = leader_with_old_file()
    assert sim.command("release", API).ok
    sim.wait(5)
    assert alerts(sim) == []
    assert sim.state.active_names.keys() == {WWW}


@pytest.mark.slow
def test_missing_names_keep_their_checks_and_endpoints_until_they_are_released() -> None:
    leader = start_leader(SHOP)
    follower = start_follower(leader, SHOP)
    new_lbs = (discovering_balancer(), auto_checked_balancer("192.0.2.1", name=API))
    leader.settings = settings(*leader.settings.loadbalancers, *new_lbs, has_replicas=True)
    leader.feed(SettingsChanged(leader.settings))
    discover_addresses(leader, "192.0.2.1")
    report_responses(leader, {"192.0.2.1": ("200", "200")})
    leader.wait(5)
    stored = leader.state
    assert stored.auto_checks
    assert stored.discovered_endpoints

    sim = take_over(follower, leader)
    assert sim.state.auto_checks == stored.auto_checks
    assert sim.state.discovered_endpoints == stored.discovered_endpoints

    assert sim.command("release", API).ok
    assert sim.command("release", WWW).ok
    sim.wait(5)
    assert not sim.state.auto_checks
    assert not sim.state.discovered_endpoints


@pytest.mark.parametrize(("age_s", "alert"), [(0.0, LACKS_NAME), (ROLLOUT_S_MAX + 60, RELEASED)])
def test_restart_with_the_previous_names_counts_as_an_old_file_only_during_a_rollout(
    age_s: float, alert: tuple[str, str]
) -> None:
    leader = reload(start_leader(WWW), WWW, API)
    rows = leader.state.active_names
    aged_rows = {n: replace(row, since_wall=row.since_wall - age_s) for n, row in rows.items()}
    leader.state = structs.replace(leader.state, active_names=aged_rows)
    assert alerts(take_over(start_follower(leader, WWW), leader)) == [alert]


def test_name_that_a_rollout_removes_is_released() -> None:
    leader = start_leader(WWW, API)
    sim = take_over(start_follower(leader, WWW), leader)
    assert alerts(sim) == [RELEASED]
    assert sim.state.active_names.keys() == {WWW}


def test_name_that_a_reload_removes_is_released() -> None:
    leader = reload(start_leader(WWW), WWW, API)
    follower = reload(start_follower(leader, WWW, API), WWW)
    assert alerts(take_over(follower, leader)) == [RELEASED]
    assert alerts(reload(leader, WWW)) == [RELEASED]


def test_names_are_stored_after_a_failed_commit() -> None:
    sim = start_leader(WWW)
    sim.commit_errors.append("the API server is slow")
    reload(sim, WWW, API)
    assert sim.dns(API) == ("192.0.2.1",)
    assert sim.state.active_names.keys() == {WWW, API}


def test_single_instance_stores_no_names() -> None:
    sim = ControllerSim(replace(file_with(WWW), has_replicas=False)).start()
    sim.vote_all("up")
    assert sim.state == State()


def test_names_that_reloads_removed_are_forgotten_once_that_is_stored() -> None:
    sim = start_leader(WWW)
    tracker = ActiveNameTracker()
    for name in (API, SHOP, WWW):
        tracker.configure(reload(sim, name).settings)
        tracker.use_stored(sim.state, sim.now)
    assert tracker._reloaded_rows.keys() == {SHOP}
