"""Real daemons and a real named: a leader that loses its route to the name server hands over to
the one member that still has it. `tests/sim/test_handover.py` covers the timing."""

from contextlib import closing

import pytest

from tests.system.faults.holding_proxy import HOST, HoldingProxy
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


def proxy_flags(proxy):
    return "-bind-server", f"{HOST}:{proxy.port}"


def wait_for_leader(members):
    return members.leader() if isinstance(members, Cluster) else members.wait_for_holder()


def alert_keys(status):
    return {(alert["kind"], alert["subject"]) for alert in status["attention"]}


def fail_over_without_the_leader(members, dns_setup, proxy, leader, successor):
    members.wait(lambda: dns_setup.values(WWW) == {IP_A, IP_B})
    assert wait_for_leader(members) == leader
    proxy.drop_all()
    members.endpoints[1].down()
    members.wait(lambda: dns_setup.values(WWW) == {IP_A})
    assert wait_for_leader(members) == successor
    members.wait(lambda: ("provider-unreachable", leader) in alert_keys(members.status(leader)))
    assert f"{leader} handed the leadership over to {successor}" in members[leader].log


def test_raft_leader_hands_over_to_the_member_that_reaches_bind(
    start_named, tmp_path, make_cluster
):
    dns_setup = BindSetup(tmp_path, start_named)
    cluster = make_cluster(provider_toml=dns_setup.toml, endpoints=2)
    with closing(HoldingProxy((HOST, dns_setup.named.port))) as proxy:
        cluster.start("m1", "-raft-bootstrap", *proxy_flags(proxy))
        cluster.start("m2", *proxy_flags(proxy))
        cluster.start("m3")
        cluster.wait_ready(*cluster.hosts_by_name)
        for name in ("m2", "m3"):
            cluster.raft("m1", "add_voter", name, cluster[name].address, "0")
        fail_over_without_the_leader(cluster, dns_setup, proxy, "m1", "m3")
        cluster.wait(lambda: ("provider-unreachable", "m1") in alert_keys(cluster.status("m3")))
        assert "m2 handed the leadership" not in cluster["m2"].log, "m2 is cut off too"


def test_lease_holder_hands_over_to_the_replica_that_reaches_bind(
    start_named, tmp_path, make_fleet, kube_namespace
):
    dns_setup = BindSetup(tmp_path, start_named)
    fleet = make_fleet(publisher=dns_setup.toml, size=3)
    with closing(HoldingProxy((HOST, dns_setup.named.port))) as proxy:
        fleet.start("r1", flags=proxy_flags(proxy))
        assert wait_for_leader(fleet) == "r1"
        fleet.start("r2", flags=proxy_flags(proxy))
        fleet.start("r3")
        fail_over_without_the_leader(fleet, dns_setup, proxy, "r1", "r3")
    lease = kube_namespace.get("Lease", "dnslb")
    assert lease["spec"]["leaseTransitions"] == 2, "r2 never held it"
    assert not lease["metadata"].get("annotations")
