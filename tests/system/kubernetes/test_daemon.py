"""Real replicas with a real API server and named: which replica writes, and the effect on DNS.

The tests share one fleet, because starting processes is slow. The observer validates every DNS
response, and checks that the marker never decreases.
"""

import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from dnslb.model.election.lease import FencingToken
from dnslb.providers.common import marker
from tests.system.harness import read_metric
from tests.system.kubernetes.harness import RENEW_DEADLINE_S, Fleet
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.observer import DnsObserver
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
LEFTOVER_EPOCH = 4_102_444_800
IP_A, IP_B = "192.0.2.1", "192.0.2.2"


class ReplicaDeployment:
    def __init__(self, fleet: Fleet, dns_setup: BindSetup) -> None:
        self.fleet, self.dns_setup = fleet, dns_setup
        self.foreign_records = dns_setup.foreign()
        fleet.start(*fleet.replicas_by_name)
        self.wait_for_addresses(IP_A, IP_B)
        self._observer: DnsObserver | None = None

    @property
    def observer(self) -> DnsObserver:
        """The observer of all responses since this was first used."""
        if self._observer is None:
            self._observer = DnsObserver(self.dns_setup.named, WWW, ZONE, self.fleet.endpoints)
        return self._observer

    def wait_for_addresses(self, *values: str) -> None:
        self.fleet.wait(lambda: self.dns_setup.values(WWW) == set(values))

    def fail_endpoint(self, address: str) -> None:
        self.fleet.wait(lambda: self.observer.may_fail(address))
        self.observer.fail_endpoint(address)

    def recover_endpoint(self, address: str) -> None:
        self.fleet.wait(lambda: not self.observer.states_by_ip[address].published)
        self.observer.recover_endpoint(address)
        self.wait_for_addresses(IP_A, IP_B)
        self.fleet.wait(lambda: self.observer.is_settled)

    def marker_token(self) -> FencingToken:
        (text,) = self.dns_setup.markers()
        return marker.parse_marker(text)

    def other_replica(self, name: str) -> str:
        (other_name,) = self.fleet.replicas_by_name.keys() - {name}
        return other_name

    def serial(self) -> object:
        return self.dns_setup.version()


def test_dns_stays_correct_while_the_lease_changes_holders(
    start_named: StartNamed, tmp_path: Path, make_fleet: Callable[..., Fleet]
) -> None:
    dns_setup = BindSetup(tmp_path, start_named, members=("r1", "r2"))
    # As a singleton whose clock was decades ahead left it.
    dns_setup.set_marker(f"dnslb owner=tests epoch={LEFTOVER_EPOCH} term=0 nonce=ab")
    deployment = ReplicaDeployment(make_fleet(publisher=dns_setup.toml), dns_setup)
    try:
        check_status_output(deployment)
        kill_holder(deployment)
        terminate_holder(deployment)
        suspend_holder(deployment)
        pause_api_server(deployment)
        deployment.observer.assert_no_violations()
        assert dns_setup.foreign() == deployment.foreign_records
    finally:
        if deployment._observer is not None:
            deployment._observer.close()


def check_status_output(deployment: ReplicaDeployment) -> None:
    fleet = deployment.fleet
    holder = fleet.wait_for_holder()
    follower = deployment.other_replica(holder)
    assert deployment.marker_token()[1:3] == (LEFTOVER_EPOCH + 1, 1)
    status = fleet.status(follower)
    assert (status["role"], status["leader"], status["term"]) == (
        "follower",
        {"id": holder, "address": ""},
        deployment.marker_token().term,
    )
    assert "relies only on its own health checks" in fleet.alert_text(follower, "decides-alone")
    assert fleet.server.lease()["holderIdentity"] == f"{holder}_{deployment.marker_token().nonce}"
    port = fleet.status(holder)["port"]
    fleet.wait(
        lambda: 0 < (read_metric(port, "dnslb_lease_remaining_seconds") or 0) <= RENEW_DEADLINE_S
    )
    assert read_metric(status["port"], "dnslb_lease_remaining_seconds") is None
    replica_names = {holder, follower}
    fleet.wait(lambda: replica_names <= set(fleet.ctl(follower, "members").stdout.split()))
    result = fleet.ctl(follower, "drain", IP_A, "--reason", "a new disk")
    assert result.returncode == 1
    assert f"kubectl exec -n {fleet.server.namespace} {holder} -- dnslbctl" in result.stderr
    for args in (["leadership_transfer"], ["add_voter", "x", "localhost:1", "0"]):
        result = fleet.ctl(follower, "raft", *args)
        assert (result.returncode, result.stdout) == (1, "")
        assert "needs --election raft" in result.stderr
    result = fleet.ctl(holder, "drain", IP_A, "--reason", "a new disk")
    assert result.returncode == 0, result.stderr
    assert deployment.dns_setup.values(WWW) == {IP_B}


def kill_holder(deployment: ReplicaDeployment) -> None:
    """Another replica takes the marker, and the overrides set at the killed one stay in effect."""
    fleet = deployment.fleet
    holder, old_token = fleet.wait_for_holder(), deployment.marker_token()
    successor = deployment.other_replica(holder)
    fleet.stop(holder, signal.SIGKILL)
    assert fleet.wait_for_holder() == successor
    fleet.wait(lambda: deployment.marker_token().term > old_token.term)
    assert deployment.marker_token()[:2] == old_token[:2]
    assert deployment.dns_setup.values(WWW) == {IP_B}
    result = fleet.ctl(successor, "clear", IP_A)
    assert result.returncode == 0, result.stderr
    deployment.wait_for_addresses(IP_A, IP_B)
    fleet.start(holder)
    fleet.wait(lambda: fleet.status(holder)["role"] == "follower")


def terminate_holder(deployment: ReplicaDeployment) -> None:
    """A released Lease is taken over without a wait."""
    fleet = deployment.fleet
    holder, term = fleet.wait_for_holder(), deployment.marker_token().term
    assert fleet.stop(holder) == 0
    assert "released the Lease" in fleet[holder].log
    assert fleet.wait_for_holder() == deployment.other_replica(holder)
    deployment.fail_endpoint(IP_A)
    deployment.wait_for_addresses(IP_B)
    assert deployment.marker_token().term > term
    fleet.start(holder)
    deployment.recover_endpoint(IP_A)


def suspend_holder(deployment: ReplicaDeployment) -> None:
    """A holder that resumes after a pause, still believing that it may write, writes nothing."""
    fleet = deployment.fleet
    holder = fleet.wait_for_holder()
    fleet.send_signal(holder, signal.SIGSTOP)
    successor = fleet.wait_for_holder(exclude=holder)
    deployment.fail_endpoint(IP_A)
    deployment.wait_for_addresses(IP_B)
    token, serial = deployment.marker_token(), deployment.serial()
    fleet.send_signal(holder, signal.SIGCONT)
    fleet.wait(lambda: (fleet.status(holder)["leader"] or {}).get("id") == successor)
    assert fleet.status(holder)["role"] == "follower"
    assert (deployment.marker_token(), deployment.serial()) == (token, serial)
    deployment.recover_endpoint(IP_A)
    assert deployment.marker_token() == token


def pause_api_server(deployment: ReplicaDeployment) -> None:
    """No replica writes and DNS stays unchanged, and everything resumes when the server is back."""
    fleet = deployment.fleet
    fleet.server.pause()
    names = list(fleet.replicas_by_name)
    fleet.wait(lambda: all(fleet.status(name)["role"] != "leader" for name in names))
    serial = deployment.serial()
    deployment.fail_endpoint(IP_A)
    fleet.wait(lambda: any(fleet.alert_text(name, "kubernetes") for name in names))
    fleet.wait(lambda: fleet.ctl(names[0], "status", "--check").returncode == 4)
    fleet.wait(lambda: "health check failed" in fleet.ctl(names[0], "events").stdout)
    assert deployment.serial() == serial
    fleet.server.resume()
    deployment.wait_for_addresses(IP_B)
    fleet.wait(lambda: not any(fleet.alert_text(name, "kubernetes") for name in names))
    deployment.recover_endpoint(IP_A)


def test_dry_run_writes_neither_lease_nor_dns(
    start_named: StartNamed, tmp_path: Path, make_fleet: Callable[..., Fleet]
) -> None:
    dns_setup = BindSetup(tmp_path, start_named)
    serial = dns_setup.version()
    fleet = make_fleet(publisher=dns_setup.toml, size=1)
    fleet.start("r1", flags=("-dry-run",))
    fleet.wait(lambda: fleet.status("r1")["loadbalancers"]["unknown"] == 0)
    assert fleet.status("r1")["role"] == "standby"
    assert fleet.server.lease() is None
    assert fleet.stop("r1") == 0
    assert dns_setup.version() == serial
