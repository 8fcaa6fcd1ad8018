"""Members and endpoints fail at random, and a real named never returns a wrong response.

`raft_observer` defines the checks. A seed repeats the actions and their timing, as far as real
processes allow.
"""

import random
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from dnslbctl.client import Failed
from tests.patience import WAIT_TIMEOUT_S
from tests.system.faults.holding_proxy import HoldingProxy
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.harness import Cluster
from tests.system.raft.observer import DnsObserver
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
ENDPOINT_COUNT = 4
# No cooldown, or after a few failures no address would return during the test. Only a refused
# connection is a failure, so that machine load does not count as one.
LB = "up-after = 0\ninterval = 0.2\ntimeout = 5"
STEP_PAUSE_S_MAX = 0.4
OUTAGE_S_MAX = 1.5
LONG_RUN_S = 600.0


class ObservedDeployment:
    """Three members, four endpoints, and an observer of a named behind a proxy; close it."""

    def __init__(self, cluster: Cluster, dns_setup: BindSetup, proxy: HoldingProxy) -> None:
        self.cluster, self.dns_setup, self.proxy = cluster, dns_setup, proxy
        self.foreign_records = dns_setup.foreign()
        cluster.bootstrap()
        all_ips = {f"192.0.2.{i}" for i in range(1, ENDPOINT_COUNT + 1)}
        cluster.wait(lambda: dns_setup.values(WWW) == all_ips)
        self.observer = DnsObserver(dns_setup.named, WWW, ZONE, cluster.endpoints)
        self.wait(lambda: self.observer.is_settled)

    def wait(self, condition: Callable[[], bool]) -> None:
        def check_invariants_and_condition() -> bool:
            self.observer.assert_no_violations()
            return condition()

        self.cluster.wait(check_invariants_and_condition)

    def assert_converged(self, *lasting_kinds: str) -> None:
        """Check that all members run and agree, all endpoints are published, and nothing else
        changed.
        """
        for name, member_host in self.cluster.hosts_by_name.items():
            if member_host.process is None:
                self.cluster.start(name)
        self.cluster.wait_ready(*self.cluster.hosts_by_name)
        for address, endpoint_state in self.observer.states_by_ip.items():
            if not endpoint_state.is_up:
                self.wait(lambda state=endpoint_state: not state.published)  # type: ignore[misc]
                self.observer.recover_endpoint(address)
        self.wait(lambda: self.observer.is_settled)
        self.wait(lambda: self.members_agree(*lasting_kinds))
        assert self.dns_setup.foreign() == self.foreign_records

    def members_agree(self, *lasting_kinds: str) -> bool:
        """Return whether all members report one leader and term, and only these kinds of alerts."""
        try:
            statuses = [self.cluster.status(name) for name in self.cluster.hosts_by_name]
        except Failed:
            return False
        return (
            len(
                {
                    (status["leader"] and status["leader"]["id"], status["term"])
                    for status in statuses
                }
            )
            == 1
            and [status["role"] for status in statuses].count("leader") == 1
            and all(
                alert["kind"] in ("drift-restored", *lasting_kinds)
                for status in statuses
                for alert in status["attention"]
            )
        )


@pytest.fixture
def deployment(
    tmp_path: Path, start_named: StartNamed, make_cluster: Callable[..., Cluster]
) -> Iterator[ObservedDeployment]:
    dns_setup = BindSetup(tmp_path, start_named)
    proxy = HoldingProxy(dns_setup.named.address)
    toml = dns_setup.toml.replace(f":{dns_setup.named.port}", f":{proxy.port}")
    # A leader only has to be correct, so leaders may change any number of times.
    cluster = make_cluster(provider_toml=toml, endpoints=ENDPOINT_COUNT, lb=LB, profile="wan")
    harness = ObservedDeployment(cluster, dns_setup, proxy)
    yield harness
    harness.observer.close()
    proxy.close()


class FaultInjector:
    """Injects ``steps`` random faults, and undoes each one afterwards."""

    def __init__(self, deployment: ObservedDeployment, seed: int) -> None:
        self.deployment, self.cluster = deployment, deployment.cluster
        self.rng = random.Random(seed)
        self.recoveries_by_member: dict[str, tuple[float, Callable[[], object]]] = {}
        self.history: list[str] = []

    def step(self) -> None:
        self.deployment.observer.assert_no_violations()
        for name, (due_at, recover) in list(self.recoveries_by_member.items()):
            if time.monotonic() >= due_at:
                del self.recoveries_by_member[name]
                recover()
        self.rng.choice(
            (self.stop_members, self.toggle_random_endpoint, self.toggle_random_endpoint)
        )()
        time.sleep(self.rng.uniform(0, STEP_PAUSE_S_MAX))

    def recover_members(self) -> None:
        for _, recover in self.recoveries_by_member.values():
            recover()
        self.recoveries_by_member.clear()

    def toggle_random_endpoint(self) -> None:
        observer = self.deployment.observer
        address = self.rng.choice(sorted(observer.states_by_ip))
        endpoint_state = observer.states_by_ip[address]
        if observer.may_fail(address):
            self.history.append(f"{address} dies")
            observer.fail_endpoint(address)
        elif not endpoint_state.is_up and not endpoint_state.published:
            self.history.append(f"{address} rises")
            observer.recover_endpoint(address)

    def stop_members(self) -> None:
        """Stop one member, or occasionally two, so that none may write."""
        if len(self.recoveries_by_member) >= (2 if self.rng.random() < 0.2 else 1):
            return
        name = self.pick_victim()
        signum = self.rng.choice((signal.SIGKILL, signal.SIGSTOP, signal.SIGTERM))
        if signum is signal.SIGTERM and not self.is_responding(name):
            signum = signal.SIGKILL  # who is just starting has no handler yet
        self.history.append(f"{name}: {signum.name}")
        due_at = time.monotonic() + self.rng.uniform(0, OUTAGE_S_MAX)
        if signum is signal.SIGSTOP:
            self.cluster.send_signal(name, signum)
            self.recoveries_by_member[name] = (
                due_at,
                lambda: self.cluster.send_signal(name, signal.SIGCONT),
            )
        else:
            exit_code = self.cluster.stop(name, signum)
            assert exit_code == (0 if signum is signal.SIGTERM else -signum), self.cluster[
                name
            ].log[-3000:]
            self.recoveries_by_member[name] = due_at, lambda: self.cluster.start(name)

    def pick_victim(self) -> str:
        """The leader as often as any other."""
        up_members = [
            name for name in self.cluster.hosts_by_name if name not in self.recoveries_by_member
        ]
        if self.rng.random() < 0.5:
            for name in up_members:
                if self.is_responding(name, "leader"):
                    return name
        return self.rng.choice(up_members)

    def is_responding(self, name: str, role: str = "") -> bool:
        try:
            actual_role = self.cluster.status(name)["role"]
        except Failed:
            return False
        return role in ("", actual_role)


def print_stats(deployment: ObservedDeployment, injector: FaultInjector) -> None:
    """Print the figures, which pytest -rP shows."""
    stats = deployment.observer.stats
    failover_times_s, recovery_times_s = (
        sorted(stats.failover_times_s),
        sorted(stats.recovery_times_s),
    )
    print(f"{len(injector.history)} blows, {stats.response_count} answers, terms {stats.terms}")
    for label, durations_s in (
        ("dead until withdrawn", failover_times_s),
        ("risen until published", recovery_times_s),
    ):
        if durations_s:
            median = durations_s[len(durations_s) // 2]
            print(
                f"{label}: n {len(durations_s)} median {median:.2f} s max {durations_s[-1]:.2f} s"
            )


def test_dns_responses_stay_correct_under_random_failures(deployment: ObservedDeployment) -> None:
    """Finally, a leader is paused with a write in flight, which arrives under another leader."""
    injector = FaultInjector(deployment, 3)
    for _ in range(60):
        injector.step()
    check_recovery(injector)


@pytest.mark.soak
def test_dns_responses_stay_correct_under_ten_minutes_of_random_failures(
    deployment: ObservedDeployment,
) -> None:
    """Each run uses another seed, and prints it."""
    seed = time.time_ns()
    print(f"seed {seed}")
    injector, deadline = FaultInjector(deployment, seed), time.monotonic() + LONG_RUN_S
    while time.monotonic() < deadline:
        injector.step()
    check_recovery(injector, "unstable")  # Each server has failed again and again.


def check_recovery(injector: FaultInjector, *lasting_kinds: str) -> None:
    deployment = injector.deployment
    injector.recover_members()
    deployment.assert_converged(*lasting_kinds)
    check_stale_write(deployment)
    deployment.assert_converged(*lasting_kinds)
    print_stats(deployment, injector)


def own_votes(cluster: Cluster, member: str) -> set[str]:
    return {endpoint["votes"][member]["vote"] for endpoint in cluster.ctl_json(member, "endpoints")}


def check_stale_write(deployment: ObservedDeployment) -> None:
    """The write has passed its sender's last gate, so only the server can refuse it."""
    cluster, observer, dns_setup = deployment.cluster, deployment.observer, deployment.dns_setup
    leader = cluster.leader()
    old_token = observer.token
    deployment.proxy.hold_next_update()
    observer.fail_endpoint("192.0.2.1")
    assert deployment.proxy.message_held_event.wait(timeout=WAIT_TIMEOUT_S)
    cluster.send_signal(leader, signal.SIGSTOP)
    deployment.wait(lambda: not observer.states_by_ip["192.0.2.1"].published)
    assert observer.token != old_token
    observer.recover_endpoint("192.0.2.1")
    deployment.wait(lambda: observer.is_settled)
    # The stopped member wakes up with its old down vote, which must not complete a majority.
    others = [name for name in cluster.hosts_by_name if name != leader]
    deployment.wait(lambda: all(own_votes(cluster, name) == {"up"} for name in others))
    zone_version, refusal_count = (
        dns_setup.version(),
        dns_setup.named.log.count("update unsuccessful"),
    )
    deployment.proxy.release()
    deployment.wait(lambda: dns_setup.named.log.count("update unsuccessful") > refusal_count)
    cluster.send_signal(leader, signal.SIGCONT)
    cluster.wait(lambda: cluster.status(leader)["role"] == "follower")
    assert dns_setup.version() == zone_version
