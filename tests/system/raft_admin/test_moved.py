"""Every member of a real cluster gets a new address while all are stopped."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest

from tests.system.ports import free_port
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

ALERT_KIND = "raft-address"


def address_advice(cluster: Cluster, name: str) -> str:
    """Return this member's advice about its address, or "" if there is none."""
    alerts: list[Any] = cluster.status(name)["attention"]
    return next(
        (str(r["next"]) for r in alerts if (r["kind"], r["subject"]) == (ALERT_KIND, name)), ""
    )


def try_record_address(cluster: Cluster, name: str) -> bool:
    """Follow this member's advice, and return whether the cluster has its new address.

    The advice may be slightly stale, from before a change of leader.
    """
    for command in filter(
        None, address_advice(cluster, name).removeprefix("run ").split("; then ")
    ):
        cluster.ctl(name, *command.split()[1:])
    configuration = cluster.ctl(name, "raft", "get_configuration").stdout
    return f'id: "{name}" address: "{cluster[name].address}"' in configuration


def test_members_that_all_moved_find_each_other(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster()
    cluster.bootstrap()
    moves_by_member = {}
    for name, member_host in cluster.hosts_by_name.items():
        cluster.stop(name)
        old_address, member_host.address = (
            member_host.address,
            f"{member_host.place.host}:{free_port()}",
        )
        moves_by_member[name] = f"{old_address}={member_host.address}"

    cluster.start("m1")
    cluster.wait_ready("m1")
    cluster.wait(
        lambda: f'raft-moved = ["{moves_by_member["m1"]}", ...]' in address_advice(cluster, "m1")
    )
    cluster.stop("m1")

    for name in cluster.hosts_by_name:
        cluster.start(name, *(f"-raft-moved={move}" for move in moves_by_member.values()))
    cluster.wait_ready(*cluster.hosts_by_name)
    cluster.leader()
    for name in cluster.hosts_by_name:
        cluster.wait(partial(try_record_address, cluster, name))

    for name in cluster.hosts_by_name:
        cluster.stop(name)
    for name in cluster.hosts_by_name:
        cluster.start(name)
    cluster.wait_ready(*cluster.hosts_by_name)
    assert cluster.leader(), "they find each other without -raft-moved"
