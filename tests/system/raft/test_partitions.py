"""Network partitions between members on separate hosts, with certificates and a real named.

`raft_observer` checks every response, and named's log shows the sender of each write. All members
can reach the endpoints' host, so a partitioned agent sees the same as the others, and must not act
on it.
"""

import random
import re
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from tests.system.faults.network import MakeNetwork, routes_between
from tests.system.provider_setups import ZONE, BindSetup
from tests.system.raft.certificates import make_pki
from tests.system.raft.harness import Cluster
from tests.system.raft.observer import DnsObserver
from tests.system.servers.named import StartNamed

pytestmark = pytest.mark.slow

WWW = f"www.{ZONE}"
MEMBERS = ("m1", "m2", "m3")
DNS_HOST, WEB_HOST = "dns", "web"
# There is no recovery delay, and only a refused connection is a failure.
LB = "up-after = 0\ninterval = 0.2\ntimeout = 5"
NO_LEADER_ALERT = "raft-no-leader"
type Routes = tuple[tuple[str, str], ...]
# Every member tests its permissions with an update that cannot apply: it requires no SOA record.
_UPDATE_LOG_PATTERN = re.compile(
    rf"client \S+ (\S+)#\d+/key \S+: updating zone '{ZONE}/IN'"
    rf"(?!: update unsuccessful: {ZONE}/SOA: 'rrset does not exist')"
)


class MultiHostDeployment:
    """Three members on three hosts; close it."""

    def __init__(self, tmp_path: Path, start_named: StartNamed, make_network: MakeNetwork) -> None:
        self.network = make_network(*MEMBERS, DNS_HOST, WEB_HOST)
        netns_by_host = self.network.hosts
        self.dns_setup = BindSetup(tmp_path, start_named, netns=netns_by_host[DNS_HOST])
        directory = tmp_path / "members"
        directory.mkdir()
        self.cluster = Cluster(
            directory,
            provider_toml=self.dns_setup.toml,
            endpoints=3,
            lb=LB,
            netns_by_member={name: netns_by_host[name] for name in MEMBERS},
            web=netns_by_host[WEB_HOST],
        )
        hosts_by_member = {name: netns_by_host[name].host for name in MEMBERS}
        self.cluster.cert_paths_by_member = make_pki(tmp_path / "pki", *MEMBERS, **hosts_by_member)
        self.foreign_records = self.dns_setup.foreign()
        with ExitStack() as cleanup:
            cleanup.callback(self.cluster.close)
            self.cluster.bootstrap()
            self.cluster.wait(lambda: len(self.dns_setup.values(WWW)) == 3)
            self.observer = DnsObserver(self.dns_setup.named, WWW, ZONE, self.cluster.endpoints)
            cleanup.callback(self.observer.close)
            self.wait(lambda: self.observer.is_settled)
            self._cleanup = cleanup.pop_all()

    def close(self) -> None:
        self._cleanup.close()

    def wait(self, condition: Callable[[], bool]) -> None:
        def check_invariants_and_condition() -> bool:
            self.observer.assert_no_violations()
            return condition()

        self.cluster.wait(check_invariants_and_condition)

    def peers_of(self, name: str) -> list[str]:
        return [member for member in MEMBERS if member != name]

    def role(self, name: str) -> str:
        return str(self.cluster.status(name)["role"])

    def alert_kinds(self, name: str) -> set[str]:
        return {alert["kind"] for alert in self.cluster.status(name)["attention"]}

    def update_senders(self) -> list[str]:
        """Return the sender of each update that was meant to change the zone, in order."""
        hosts_by_address = {netns.address: name for name, netns in self.network.hosts.items()}
        return [
            hosts_by_address[address]
            for address in _UPDATE_LOG_PATTERN.findall(self.dns_setup.named.log)
        ]

    def fail_endpoint(self, address: str) -> None:
        self.observer.fail_endpoint(address)
        self.wait(lambda: not self.observer.states_by_ip[address].published)

    def recover_endpoint(self, address: str) -> None:
        self.observer.recover_endpoint(address)
        self.wait(lambda: self.observer.is_settled)

    def have_all_votes_arrived(self, address: str) -> bool:
        """Return whether every member has every agent's vote for the endpoint's current state."""
        expected_vote = "up" if self.observer.states_by_ip[address].is_up else "down"
        return all(
            self.votes_seen_by(name, address) == dict.fromkeys(MEMBERS, expected_vote)
            for name in MEMBERS
        )

    def votes_seen_by(self, name: str, address: str) -> dict[str, str]:
        endpoints = self.cluster.client(name).get("/endpoints").value
        (endpoint,) = [endpoint for endpoint in endpoints if endpoint["address"] == address]
        return {agent: vote["vote"] for agent, vote in endpoint["votes"].items()}

    def print_state(self) -> None:
        """Print the final state, to help with debugging a failure."""
        for name in MEMBERS:
            status = self.cluster.status(name)
            print(name, status["role"], status["term"], status["attention"])

    def assert_converged(self, *lasting_kinds: str) -> None:
        """Check that all members report the same leader, and no alert but ``lasting_kinds``."""

        def members_agree() -> bool:
            statuses = [self.cluster.status(name) for name in MEMBERS]
            return (
                len(
                    {
                        (status["leader"] and status["leader"]["id"], status["term"])
                        for status in statuses
                    }
                )
                == 1
                and all(
                    alert["kind"] in ("drift-restored", *lasting_kinds)
                    for status in statuses
                    for alert in status["attention"]
                )
                and self.observer.is_settled
            )

        self.wait(members_agree)
        assert self.dns_setup.foreign() == self.foreign_records


@pytest.fixture
def deployment(
    tmp_path: Path, start_named: StartNamed, make_network: MakeNetwork
) -> Iterator[MultiHostDeployment]:
    harness = MultiHostDeployment(tmp_path, start_named, make_network)
    yield harness
    harness.print_state()
    harness.close()


# --------------------------------------------------------------------- the leader and the others


def peer_routes(leader: str, peers: list[str]) -> Routes:
    return routes_between(leader, *peers)


def outbound_routes(leader: str, peers: list[str]) -> Routes:
    return tuple((leader, peer) for peer in peers)


def inbound_routes(leader: str, peers: list[str]) -> Routes:
    return tuple((peer, leader) for peer in peers)


def all_leader_routes(leader: str, peers: list[str]) -> Routes:
    return routes_between(leader, *peers, DNS_HOST, WEB_HOST)


@pytest.mark.parametrize(
    "select_routes",
    [
        peer_routes,
        *(
            pytest.param(select_routes, marks=pytest.mark.long)
            for select_routes in (outbound_routes, inbound_routes, all_leader_routes)
        ),
    ],
)
def test_a_leader_that_is_cut_off_writes_nothing_any_more(
    deployment: MultiHostDeployment, select_routes: Callable[[str, list[str]], Routes]
) -> None:
    """Another member writes instead, and continues after the partition heals."""
    old_leader = deployment.cluster.leader()
    routes = select_routes(old_leader, deployment.peers_of(old_leader))
    deployment.network.partition(*routes)
    successor = deployment.cluster.leader(exclude=old_leader)
    deployment.wait(lambda: deployment.role(old_leader) != "leader")
    deployment.fail_endpoint("192.0.2.1")
    write_count = len(deployment.update_senders())
    deployment.recover_endpoint("192.0.2.1")
    message = f"{old_leader} (this member) is no longer the leader"
    deployment.wait(lambda: message in deployment.cluster.ctl(old_leader, "events").stdout)
    deployment.wait(lambda: NO_LEADER_ALERT in deployment.alert_kinds(old_leader))
    log_line = f"error alert firing: {old_leader} cannot find a leader"
    deployment.wait(lambda: log_line in deployment.cluster[old_leader].log)
    assert deployment.update_senders()[write_count:]
    assert old_leader not in deployment.update_senders()[write_count:]
    deployment.network.heal(*routes)
    deployment.assert_converged()
    print(f"{old_leader} was cut off, {successor} led; terms {deployment.observer.stats.terms}")


@pytest.mark.long
def test_nothing_is_written_if_no_member_reaches_a_majority(
    deployment: MultiHostDeployment,
) -> None:
    """A failed address stays published, because no member knows that it may write."""
    routes = tuple((member, peer) for member in MEMBERS for peer in deployment.peers_of(member))
    deployment.network.partition(*routes)
    for name in MEMBERS:
        deployment.wait(lambda name=name: NO_LEADER_ALERT in deployment.alert_kinds(name))
    zone_version = deployment.dns_setup.version()
    deployment.observer.fail_endpoint("192.0.2.1")
    for name in MEMBERS:
        deployment.wait(lambda name=name: down(deployment, name, "192.0.2.1"))  # type: ignore[misc]
    assert deployment.dns_setup.version() == zone_version
    assert deployment.observer.states_by_ip["192.0.2.1"].published
    deployment.network.heal(*routes)
    deployment.wait(lambda: not deployment.observer.states_by_ip["192.0.2.1"].published)
    deployment.recover_endpoint("192.0.2.1")
    deployment.assert_converged()


def down(deployment: MultiHostDeployment, name: str, address: str) -> bool:
    """Return whether this member's agent reports the endpoint as down."""
    return deployment.votes_seen_by(name, address)[name] == "down"


@pytest.mark.long
def test_single_broken_link_does_not_stop_failovers(deployment: MultiHostDeployment) -> None:
    """One member cannot reach the leader, while the third reaches both.

    It must not keep deposing leaders, or the leadership would move with each election.
    """
    leader = deployment.cluster.leader()
    first_term = deployment.cluster.status(leader)["term"]
    routes = routes_between(leader, deployment.peers_of(leader)[0])
    deployment.network.partition(*routes)
    for _ in range(5):
        deployment.fail_endpoint("192.0.2.1")
        deployment.recover_endpoint("192.0.2.1")
    # One election may move the leadership to the member that reaches both others.
    assert deployment.cluster.status(leader)["term"] <= first_term + 1
    deployment.network.heal(*routes)
    deployment.assert_converged()


# ----------------------------------------------------------------------- the leader and the server


@pytest.mark.long
@pytest.mark.parametrize("direction", ["both", "answers"])
def test_leader_that_cannot_reach_the_server_hands_over(
    deployment: MultiHostDeployment, direction: str
) -> None:
    """If only responses are lost, it does not know whether its update was applied."""
    leader = deployment.cluster.leader()
    routes = routes_between(leader, DNS_HOST) if direction == "both" else ((DNS_HOST, leader),)
    deployment.network.partition(*routes)
    deployment.observer.fail_endpoint("192.0.2.1")
    deployment.wait(lambda: "provider-unreachable" in deployment.alert_kinds(leader))
    deployment.wait(lambda: deployment.role(leader) == "follower")
    deployment.wait(lambda: not deployment.observer.states_by_ip["192.0.2.1"].published)
    deployment.network.heal(*routes)
    deployment.recover_endpoint("192.0.2.1")
    deployment.assert_converged()


# ----------------------------------------------------------------------------- all of it, at random


@pytest.mark.long
def test_dns_responses_stay_correct_under_random_partitions(
    deployment: MultiHostDeployment,
) -> None:
    """Any link is cut at any time, for as short as a packet or as long as an election.

    Each run uses one seed, and prints it.
    """
    seed = time.time_ns()
    print(f"seed {seed}")
    rng, deadline = random.Random(seed), time.monotonic() + 90
    all_routes = [(a, b) for a in (*MEMBERS, DNS_HOST) for b in (*MEMBERS, DNS_HOST) if a != b]
    heal_time_by_route: dict[tuple[str, str], float] = {}
    partition_count = toggle_count = 0
    while time.monotonic() < deadline:
        deployment.observer.assert_no_violations()
        for route, heal_at in list(heal_time_by_route.items()):
            if time.monotonic() >= heal_at:
                deployment.network.heal(route)
                del heal_time_by_route[route]
        if (
            len(heal_time_by_route) < 3
            and (route := rng.choice(all_routes)) not in heal_time_by_route
        ):
            deployment.network.partition(route)
            heal_time_by_route[route] = time.monotonic() + rng.choice((0.05, 0.3, 2.0))
            partition_count += 1
        toggle_count += toggle_endpoint(deployment, rng)
        time.sleep(rng.uniform(0, 0.1))
    deployment.network.heal(*heal_time_by_route)
    for address, endpoint_state in deployment.observer.states_by_ip.items():
        if not endpoint_state.is_up:
            deployment.wait(lambda state=endpoint_state: not state.published)  # type: ignore[misc]
            deployment.wait(partial(deployment.have_all_votes_arrived, address))
            deployment.observer.recover_endpoint(address)
    deployment.assert_converged("unstable")  # Each server has failed again and again.
    stats = deployment.observer.stats
    print(f"{partition_count} partitions, {toggle_count} failures and recoveries")
    print(f"{stats.response_count} answers, terms {stats.terms}")
    assert stats.failover_times_s
    assert stats.recovery_times_s


def toggle_endpoint(deployment: MultiHostDeployment, rng: random.Random) -> bool:
    """Fail or recover a random endpoint, unless a partition still delays a vote for it.

    A delayed vote counts while it is fresh (safety rule 4.2). After another toggle, it could
    complete a majority for the endpoint's previous state, which the observer does not allow.
    """
    address = rng.choice(sorted(deployment.observer.states_by_ip))
    endpoint_state = deployment.observer.states_by_ip[address]
    if not deployment.have_all_votes_arrived(address):
        return False
    if deployment.observer.may_fail(address):
        deployment.observer.fail_endpoint(address)
        return True
    if not endpoint_state.is_up and not endpoint_state.published:
        deployment.observer.recover_endpoint(address)
        return True
    return False
