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
from tests.decide.auto_check_servers import visited
from tests.decide.world import World, balancer, settings

ONE = balancer("www.example.org", "192.0.2.1", "192.0.2.2")
TWO = balancer("api.example.org", "192.0.2.3")


def keeping(*names: object, **more: object) -> Settings:
    return replace(settings(*names, **more), keeps_monitor_list=True)  # type: ignore[arg-type]


def said(intents: list[Action]) -> list[PublishMonitorList]:
    return [intent for intent in intents if isinstance(intent, PublishMonitorList)]


def test_monitor_list_is_maintained_only_while_holding_the_lease() -> None:
    world = World(keeping(ONE))
    assert said(world.feed(SettingsChanged(world.settings))) == []
    lease = world.lease()
    assert said(world.feed(LeaseChanged(lease))) == [
        PublishMonitorList(world.settings.monitors, lease.token)
    ]
    prolonged = replace(lease, good_until_boot=5000.0)
    assert said(world.feed(LeaseChanged(prolonged))) == []
    assert said(world.feed(LeaseChanged(None))) == [
        PublishMonitorList(world.settings.monitors, None)
    ]


def test_reload_updates_the_stored_monitor_list() -> None:
    world = World(keeping(ONE)).start()
    newer = keeping(ONE, TWO)
    assert said(world.feed(SettingsChanged(newer))) == [
        PublishMonitorList(newer.monitors, world.lease().token)
    ]


def test_no_monitor_list_action_is_emitted_without_a_store() -> None:
    world = World(settings(ONE))
    assert said(world.feed(SettingsChanged(world.settings))) == []
    assert said(world.feed(LeaseChanged(world.lease()))) == []


def test_agents_get_the_slowed_checks_of_a_server_with_many_names_at_first_start() -> None:
    names = [visited("192.0.2.1", name=f"site{i}.example.org") for i in range(11)]
    world = World(settings(*names)).start()
    pages = [one for one in world.checked.monitors if one.protocol != "tcp"]
    assert {one.interval_s for one in pages} == {20.0}
    assert world.checked is world.status.monitors
