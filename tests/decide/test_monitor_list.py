"""When an instance maintains the monitor list, and when it leaves that to the leader."""

from __future__ import annotations

from dataclasses import replace

from dnslb.decide.events_and_actions import (
    Action,
    LeaseChanged,
    PublishMonitorList,
    SettingsChanged,
)
from dnslb.model.state.decision_settings import Settings
from tests.decide.auto_check_servers import auto_checked_balancer
from tests.decide.controller_sim import ControllerSim, balancer, settings

WWW_LB = balancer("www.example.org", "192.0.2.1", "192.0.2.2")
API_LB = balancer("api.example.org", "192.0.2.3")


def list_settings(*names: object, **options: object) -> Settings:
    return replace(settings(*names, **options), keeps_monitor_list=True)  # type: ignore[arg-type]


def list_updates(actions: list[Action]) -> list[PublishMonitorList]:
    return [action for action in actions if isinstance(action, PublishMonitorList)]


def test_monitor_list_is_maintained_only_while_holding_the_lease() -> None:
    sim = ControllerSim(list_settings(WWW_LB))
    assert list_updates(sim.feed(SettingsChanged(sim.settings))) == []
    lease = sim.lease()
    assert list_updates(sim.feed(LeaseChanged(lease))) == [
        PublishMonitorList(sim.settings.monitors, lease.token)
    ]
    prolonged = replace(lease, good_until_boot=5000.0)
    assert list_updates(sim.feed(LeaseChanged(prolonged))) == []
    assert list_updates(sim.feed(LeaseChanged(None))) == [
        PublishMonitorList(sim.settings.monitors, None)
    ]


def test_reload_updates_the_stored_monitor_list() -> None:
    sim = ControllerSim(list_settings(WWW_LB)).start()
    newer = list_settings(WWW_LB, API_LB)
    assert list_updates(sim.feed(SettingsChanged(newer))) == [
        PublishMonitorList(newer.monitors, sim.lease().token)
    ]


def test_no_monitor_list_action_is_emitted_without_a_store() -> None:
    sim = ControllerSim(settings(WWW_LB))
    assert list_updates(sim.feed(SettingsChanged(sim.settings))) == []
    assert list_updates(sim.feed(LeaseChanged(sim.lease()))) == []


def test_agents_get_the_slowed_checks_of_a_server_with_many_names_at_first_start() -> None:
    names = [auto_checked_balancer("192.0.2.1", name=f"site{i}.example.org") for i in range(11)]
    sim = ControllerSim(settings(*names)).start()
    pages = [one for one in sim.checked_monitors.monitors if one.protocol != "tcp"]
    assert {one.interval_s for one in pages} == {20.0}
    assert sim.checked_monitors is sim.status.monitors
