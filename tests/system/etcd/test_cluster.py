"""A three-member etcd in which one member fails, then the majority, and then all recover."""

import pytest
import trio

from dnslb.sources.etcd import client
from tests.system.etcd.harness import ADDR_A, ADDR_B, fast_retries, running_source
from tests.system.ports import free_port
from tests.system.servers.etcd import EtcdStore, StartEtcd

__all__ = ["fast_retries"]
pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("fast_retries")]


@pytest.mark.parametrize("api", ["v2", "v3"])
async def test_one_member_may_fail_but_no_reports_are_accepted_without_quorum(
    start_etcd: StartEtcd, monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    monkeypatch.setattr(client, "HEAD_S_MAX", 1.0)
    peer_ports = [free_port() for _ in range(3)]
    members = [start_etcd(v2=api == "v2", peer_ports=peer_ports, index=i) for i in range(3)]
    for member in members:
        await trio.to_thread.run_sync(member.wait_ready)
    stores = [EtcdStore(member, api) for member in members]
    async with running_source(*(member.url for member in members)) as harness:
        await harness.wait_connected()
        await harness.put_monitor_list()
        # Written at one member, seen at another.
        stores[1].put_report("ams", {ADDR_A: True, ADDR_B: True})
        await harness.wait_votes("ams", "up up")
        await trio.to_thread.run_sync(members[0].stop)
        await trio.to_thread.run_sync(members[1].wait_ready)
        stores[1].put_report("ams", {ADDR_A: True, ADDR_B: False})
        await harness.wait_votes("ams", "up down")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
        report_count = len(harness.reports)
        active_member = next(
            member for member in members[1:] if member.url == harness.source._http.url
        )
        other_member = next(member for member in members[1:] if member is not active_member)
        # The endpoint in use keeps running, and would never report anything.
        await trio.to_thread.run_sync(other_member.stop)
        await harness.wait_alert("etcd")
        assert len(harness.reports) == report_count
        await trio.to_thread.run_sync(other_member.start)
        await trio.to_thread.run_sync(active_member.wait_ready)
        EtcdStore(active_member, api).put_report("ams", {ADDR_A: False, ADDR_B: False})
        await harness.wait_votes("ams", "down down")
        await harness.wait_until(lambda: harness.alert_texts_by_kind == {})
