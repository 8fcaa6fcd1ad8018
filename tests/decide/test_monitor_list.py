"""When an instance maintains the monitor list, and when it leaves that to the leader."""

from dataclasses import replace

from dnslb.decide.events_and_actions import (
    Action,
    LeaseChanged,
    PublishMonitorList,
    SettingsChanged,
)
from dnslb.model.state.decision_settings import Settings
from tests.decide.auto_check_servers import auto_checked_balancer
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW_LB = make_balancer("www.example.org", "192.0.2.1", "192.0.2.2")
API_LB = make_balancer("api.example.org", "192.0.2.3")


def monitor_list_settings(*lbs: object, **options: object) -> Settings:
    return replace(settings(*lbs, **options), keeps_monitor_list=True)  # type: ignore[arg-type]


def monitor_list_updates(actions: list[Action]) -> list[PublishMonitorList]:
    return [action for action in actions if isinstance(action, PublishMonitorList)]


def test_monitor_list_is_maintained_only_while_holding_the_lease() -> None:
    sim = ControllerSim(monitor_list_settings(WWW_LB))
    assert monitor_list_updates(sim.feed(SettingsChanged(sim.settings))) == []
    lease = sim.make_lease()
    assert monitor_list_updates(sim.feed(LeaseChanged(lease))) == [
        PublishMonitorList(sim.settings.monitors, lease.token)
    ]
    extended_lease = replace(lease, good_until_boot=5000.0)
    assert monitor_list_updates(sim.feed(LeaseChanged(extended_lease))) == []
    assert monitor_list_updates(sim.feed(LeaseChanged(None))) == [
        PublishMonitorList(sim.settings.monitors, None)
    ]


def test_reload_updates_the_stored_monitor_list() -> None:
    sim = ControllerSim(monitor_list_settings(WWW_LB)).start()
    new_settings = monitor_list_settings(WWW_LB, API_LB)
    assert monitor_list_updates(sim.feed(SettingsChanged(new_settings))) == [
        PublishMonitorList(new_settings.monitors, sim.make_lease().token)
    ]


def test_no_monitor_list_action_is_emitted_without_a_store() -> None:
    sim = ControllerSim(settings(WWW_LB))
    assert monitor_list_updates(sim.feed(SettingsChanged(sim.settings))) == []
    assert monitor_list_updates(sim.feed(LeaseChanged(sim.make_lease()))) == []


def test_agents_get_the_slowed_checks_of_a_server_with_many_names_at_first_start() -> None:
    lbs = [auto_checked_balancer("192.0.2.1", name=f"site{i}.example.org") for i in range(11)]
    sim = ControllerSim(settings(*lbs)).start()
    http_monitors = [
        monitor for monitor in sim.checked_monitors.monitors if monitor.protocol != "tcp"
    ]
    assert {monitor.interval_s for monitor in http_monitors} == {20.0}
    assert sim.checked_monitors is sim.status.monitors
