"""When statuses that are indexed by position can be assumed to refer to our monitor list."""

import trio
from trio.testing import MockClock

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.sources.etcd.codec import KeyVersion
from dnslb.sources.etcd.source import LIST_PROPAGATION_S, EtcdMonitorListStore
from tests.fake_clock import FakeClock
from tests.sources.etcd.sample_data import OWN_MONITORS, monitor_list

MONITORS_BODY = b'["http://192.0.2.1:80","tcp://192.0.2.1:80"]'
REORDERED_BODY = b'["tcp://192.0.2.1:80","http://192.0.2.1:80"]'


async def make_etcd_list() -> EtcdMonitorListStore:
    clock = FakeClock()
    etcd_list = EtcdMonitorListStore(
        clock, ActiveAlerts(lambda: clock.now().wall, lambda: None), "warning"
    )
    await etcd_list.set_desired(OWN_MONITORS)
    return etcd_list


async def test_positions_are_trusted_after_list_is_stable_for_settle_time(
    autojump_clock: MockClock,
) -> None:
    etcd_list = await make_etcd_list()
    await trio.sleep(LIST_PROPAGATION_S * 2)
    assert not etcd_list.wire_monitors()[1], "nobody has seen yet what stands there"
    etcd_list.set_stored_version(KeyVersion("monitors", MONITORS_BODY, 1))
    await trio.sleep(LIST_PROPAGATION_S - 1)
    etcd_list.set_stored_version(KeyVersion("monitors", MONITORS_BODY, 1))
    assert not etcd_list.wire_monitors()[1]
    await trio.sleep(1)
    assert etcd_list.wire_monitors()[1]


async def test_intervening_list_restarts_settle_time(autojump_clock: MockClock) -> None:
    etcd_list = await make_etcd_list()
    etcd_list.set_stored_version(KeyVersion("monitors", MONITORS_BODY, 1))
    await trio.sleep(LIST_PROPAGATION_S)
    assert etcd_list.wire_monitors()[1]
    etcd_list.set_stored_version(KeyVersion("monitors", REORDERED_BODY, 2))
    assert not etcd_list.wire_monitors()[1]
    etcd_list.set_stored_version(KeyVersion("monitors", MONITORS_BODY, 3))
    await trio.sleep(LIST_PROPAGATION_S - 1)
    assert not etcd_list.wire_monitors()[1]
    await trio.sleep(1)
    assert etcd_list.wire_monitors()[1]


async def test_reload_restarts_settle_time(autojump_clock: MockClock) -> None:
    etcd_list = await make_etcd_list()
    etcd_list.set_stored_version(KeyVersion("monitors", MONITORS_BODY, 1))
    await trio.sleep(LIST_PROPAGATION_S)
    new_monitors = monitor_list("http://192.0.2.2:80", "tcp://192.0.2.2:80")
    await etcd_list.set_desired(new_monitors)
    wire_monitors, is_trusted = etcd_list.wire_monitors()
    assert wire_monitors.monitors == new_monitors
    assert not is_trusted
