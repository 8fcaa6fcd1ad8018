"""Bootstrapping a cluster with known members, and the effect of losing directories later."""

import random
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import permutations
from pathlib import Path

import pytest
import trio
import trio.testing

from dnslb.election.raft.consensus.core import RaftMember
from dnslb.election.raft.consensus.lease import WAN_TIMINGS
from dnslb.election.raft.consensus.log import RaftServer
from tests.election.raft.daemons import RaftCluster, RaftDaemon, raft_cluster

pytestmark = pytest.mark.slow

type Clock = trio.testing.MockClock
WAITING_ALERT_KIND = "raft-waiting"


@asynccontextmanager
async def unstarted_cluster(directory: Path, member_ids: str = "abc") -> AsyncIterator[RaftCluster]:
    async with trio.open_nursery() as nursery:
        yield RaftCluster(
            directory,
            nursery,
            initial_members={member_id: f"{member_id}:1" for member_id in member_ids},
        )
        nursery.cancel_scope.cancel()


async def kill_and_wipe_member(cluster: RaftCluster, name: str) -> None:
    """Its disk is lost, and it starts again with the same configuration."""
    await cluster.kill(cluster.daemons_by_name[name])
    shutil.rmtree(cluster.directory / name)
    cluster.daemons_by_name[name].leases.clear()


def lease_holders(cluster: RaftCluster) -> set[str]:
    return {daemon.name for daemon in cluster.daemons_by_name.values() if any(daemon.leases)}


@pytest.mark.parametrize("start_order", list(permutations("abc")))
async def test_bootstrap_waits_until_all_members_are_reachable(
    autojump_clock: Clock, tmp_path: Path, start_order: tuple[str, ...]
) -> None:
    async with unstarted_cluster(tmp_path) as cluster:
        for name in start_order[:2]:
            await cluster.open(name)
            await trio.sleep(10)
            assert not lease_holders(cluster)
        first_name, last_name = start_order[0], start_order[2]
        alert_text = cluster.daemons_by_name[first_name].alerts_by_key[
            WAITING_ALERT_KIND, first_name
        ]
        assert alert_text.startswith(f"bootstrap is waiting for {last_name},")
        assert "connection refused" in alert_text
        await cluster.open(last_name)
        started_at = trio.current_time()
        leader = await cluster.wait_for_lease_holder()
        assert trio.current_time() - started_at < 5
        assert {lease.token.epoch for lease in leader.leases if lease} == {
            int(leader.clock.now().wall)
        }
        await trio.sleep(3)
        for daemon in cluster.daemons_by_name.values():
            assert daemon.member.node.member.configuration.voters == set("abc")
            assert (WAITING_ALERT_KIND, daemon.name) not in daemon.alerts_by_key
        # From now on two are enough, also after a start.
        for name in start_order:
            await cluster.kill(cluster.daemons_by_name[name])
            cluster.daemons_by_name[name].leases.clear()
        for name in start_order[1:]:
            await cluster.open(name)
        await cluster.wait_for_lease_holder()


async def test_the_first_lease_begins_after_any_of_an_older_cluster(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Rule 5.3: members may have lost directories in which they had just acknowledged a lease."""
    async with unstarted_cluster(tmp_path) as cluster:
        for name in "abc":
            await cluster.open(name)
        bootstrap_member = cluster.daemons_by_name["a"].member.node.member
        while bootstrap_member.configuration.voters != set("abc"):  # noqa: ASYNC110 (mock)
            await trio.sleep(0.01)
        completed_at = trio.current_time()
        await cluster.wait_for_lease_holder()
        assert trio.current_time() > completed_at + WAN_TIMINGS.lease_s


@pytest.mark.parametrize(("member_ids", "name"), [("a", "a"), ("abc", "a"), ("abc", "c")])
async def test_no_lease_begins_while_a_member_has_overrides_to_hand_over(
    autojump_clock: Clock, tmp_path: Path, member_ids: str, name: str
) -> None:
    """Rule 5.3."""
    async with unstarted_cluster(tmp_path, member_ids) as cluster:
        cluster.daemons_by_name[name] = RaftDaemon(name, tmp_path / name, has_pending_handover=True)
        for member_id in member_ids:
            await cluster.open(member_id)
        await trio.sleep(20)
        assert not lease_holders(cluster)
        daemon = cluster.daemons_by_name[name]
        assert daemon.member.node.member.leader == "a"
        daemon.has_pending_handover = False
        await cluster.wait_for_lease_holder()


async def test_member_that_lost_its_disk_waits_to_be_added(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """This includes the bootstrap member, which would create a cluster if the others were new."""
    async with unstarted_cluster(tmp_path) as harness:
        for name in "abc":
            await harness.open(name)
        await harness.wait_for_lease_holder()
        await trio.sleep(2)
        cluster = harness.daemons_by_name["b"].member.view().cluster_id
        await kill_and_wipe_member(harness, "a")
        await harness.open("a")
        await trio.sleep(30)
        daemon_a = harness.daemons_by_name["a"]
        assert daemon_a.member.view().leader is None
        assert (
            f"the cluster {cluster}, to which b already belongs"
            in daemon_a.alerts_by_key[WAITING_ALERT_KIND, "a"]
        )
        assert (
            "remove-server a; then dnslbctl raft add-voter a a:1"
            in daemon_a.advice[WAITING_ALERT_KIND, "a"]
        )
        leader = await harness.wait_for_lease_holder(excluded_name="a")
        # One of three, and a knows nothing any more.
        follower_name = "c" if leader.name == "b" else "b"
        await harness.kill(harness.daemons_by_name[follower_name])
        leader.leases.clear()
        await trio.sleep(30)
        assert not lease_holders(harness) - {follower_name}
        await harness.open(follower_name)
        leader = await harness.wait_for_lease_holder()
        await leader.run_raft_command("remove_server", "a", "0")
        await leader.run_raft_command("add_voter", "a", "a:1", "0")
        await trio.sleep(2)
        assert daemon_a.member.view().cluster_id == cluster
        assert (WAITING_ALERT_KIND, "a") not in daemon_a.alerts_by_key


@pytest.mark.parametrize("waits_for_bootstrap", [True, False])
async def test_at_most_one_of_two_duplicate_bootstrap_members_writes(
    autojump_clock: Clock,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    waits_for_bootstrap: bool,
) -> None:
    """The same configuration runs on two machines, and both find the others new. Without the wait
    for all votes, both would write."""
    if not waits_for_bootstrap:
        monkeypatch.setattr(RaftMember, "is_bootstrapped", True)
    async with unstarted_cluster(tmp_path) as cluster:
        cluster.daemons_by_name["copy"] = RaftDaemon(
            "a", tmp_path / "elsewhere" / "a", place="copy"
        )
        for name in ("b", "c"):
            await cluster.open(name)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.open, "a")
            nursery.start_soon(cluster.open, "copy")
        await trio.sleep(10)
        bootstrap_members = [cluster.daemons_by_name[member_id] for member_id in ("a", "copy")]
        assert len({daemon.member.view().cluster_id for daemon in bootstrap_members}) == 2
        lease_holders = [daemon for daemon in bootstrap_members if any(daemon.leases)]
        assert len(lease_holders) <= 1 if waits_for_bootstrap else len(lease_holders) == 2


async def test_host_that_fails_during_bootstrap_can_be_left_out(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with unstarted_cluster(tmp_path) as cluster:
        for name in "bca":
            await cluster.open(name)
        daemon_a = cluster.daemons_by_name["a"]
        while not daemon_a.member.view().cluster_id:
            await daemon_a.member.node.wait_event()
        cluster.isolate(cluster.daemons_by_name["c"])
        await trio.sleep(10)
        assert not lease_holders(cluster)
        assert daemon_a.alerts_by_key[WAITING_ALERT_KIND, "a"].startswith(
            "bootstrap is waiting for c to catch up with the leader"
        )
        leader = next(
            daemon
            for daemon in cluster.daemons_by_name.values()
            if daemon.member.view().role == "leader"
        )
        await leader.run_raft_command("remove_server", "c", "0")
        assert (await cluster.wait_for_lease_holder()).name in {"a", "b"}


async def test_bootstrap_after_losing_all_disks_creates_a_new_epoch(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """The first cluster's markers therefore refuse the second one (`leadership.md` 5.3)."""
    async with unstarted_cluster(tmp_path) as cluster:
        epochs = set()
        for _ in range(2):
            for name in "abc":
                await cluster.open(name)
            lease = (await cluster.wait_for_lease_holder()).lease
            assert lease is not None
            epochs.add(lease.token.epoch)
            await trio.sleep(5)
            for name in "abc":
                await kill_and_wipe_member(cluster, name)
        assert len(epochs) == 2


# -------------------------------------------------------------------------------- seeded faults


class FaultInjector:
    """Hosts start late, crash, are cut off and lose their disks, but never all of them."""

    def __init__(self, cluster: RaftCluster, seed: int) -> None:
        self.cluster = cluster
        self.rng = random.Random(seed)
        self.names = sorted(cluster.initial_members)
        self.wiped_hosts: set[str] = set()
        self.wiped_hosts_max = self.rng.randrange(len(self.names))
        self.writer_cluster_ids: set[str] = set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            for name in (*self.names, *(self.cluster.daemons_by_name.keys() - set(self.names))):
                nursery.start_soon(self._run_host, name)
            with trio.move_on_after(25):
                await self._check_single_writer()
            nursery.cancel_scope.cancel()

    async def _run_host(self, name: str) -> None:
        cluster, rng = self.cluster, self.rng
        while True:
            await trio.sleep(rng.uniform(0.05, 4))
            daemon = await cluster.open(name)
            await trio.sleep(rng.expovariate(1 / 4))
            fault = rng.choice(("crash", "lose", "cut"))
            if fault == "cut":
                cluster.isolate(daemon)
                await trio.sleep(rng.uniform(0.3, 4))
                cluster.isolated_names.discard(daemon.name)
            await cluster.kill(daemon)
            daemon.leases.clear()
            may_lose_disk = (
                name in self.names and len(self.wiped_hosts | {name}) <= self.wiped_hosts_max
            )
            if fault == "lose" and may_lose_disk:
                self.wiped_hosts.add(name)
                shutil.rmtree(daemon.directory)

    async def _check_single_writer(self) -> None:
        """Check that at most one member may write at any moment."""
        while True:
            writing_clusters = []
            for daemon in self.cluster.daemons_by_name.values():
                lease = daemon.lease
                if (
                    daemon.running_member is not None
                    and lease
                    and lease.is_valid_at(daemon.clock.now().boot)
                ):
                    log = daemon.member.node.member.log
                    writing_clusters.append(log.hard_state.cluster_id)
            assert len(writing_clusters) <= 1
            self.writer_cluster_ids |= set(writing_clusters)
            await trio.sleep(0.02)


async def bootstrap_with_faults(directory: Path, seed: int) -> None:
    async with unstarted_cluster(directory, "abcde"[: 2 + seed % 4]) as cluster:
        has_copy = seed % 3 == 2
        if has_copy:
            cluster.daemons_by_name["copy"] = RaftDaemon(
                "a", directory / "elsewhere" / "a", place="copy"
            )
        injector = FaultInjector(cluster, seed)
        await injector.run()
        # While one directory is left, no second cluster begins; but a copy is nobody's neighbour.
        assert has_copy or len(injector.writer_cluster_ids) <= 1


@pytest.mark.parametrize(
    "seed", [2, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(3, 100))]
)
async def test_bootstrap_under_random_faults_yields_one_writer(
    autojump_clock: Clock, tmp_path: Path, seed: int
) -> None:
    await bootstrap_with_faults(tmp_path, seed)


async def test_member_closes_connections_to_other_clusters_after_joining_one(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    """Two clusters add the same host. Its vote and its log are those of one of them only."""
    async with raft_cluster(tmp_path) as (cluster, daemon_a):
        for name in "xy":
            cluster.daemons_by_name[name] = RaftDaemon(name, tmp_path / "elsewhere" / name)
        daemon_x = await cluster.open("x", should_bootstrap=True)
        daemon_y = await cluster.open("y")
        await daemon_x.run_raft_command("add_voter", "y", "y:1", "0")
        daemon_b = await cluster.open("b")
        # Of the other cluster, only the follower reaches b.
        cluster.isolated_names.add("x")
        node, local_identity = daemon_x.member.node, daemon_b.member.node.identity()
        new_server = RaftServer("b", daemon_b.address, "nonvoter", local_identity.incarnation)
        await node.propose_configuration(node.member.configuration.with_member(new_server))
        while "b" not in daemon_y.member.node.transport.peers:
            await daemon_y.member.node.wait_event()
        await daemon_a.run_raft_command("add_voter", "b", "b:1", "0")
        await trio.sleep(3)
        assert daemon_b.member.node.transport.peers == {"a"}
        assert "b" not in daemon_y.member.node.transport.peers


async def test_bootstrap_alert_gives_the_step_for_the_actual_failure(
    autojump_clock: Clock, tmp_path: Path
) -> None:
    async with trio.open_nursery() as nursery:
        cluster = RaftCluster(tmp_path, nursery, initial_members={"a": "a:1", "b": "c:1"})
        await cluster.open("c")
        daemon_a = await cluster.open("a")
        await trio.sleep(5)
        assert (
            "a expected member b, but reached member c"
            in daemon_a.alerts_by_key[WAITING_ALERT_KIND, "a"]
        )
        assert daemon_a.advice[WAITING_ALERT_KIND, "a"] == "check the id and address given for b"
        nursery.cancel_scope.cancel()
