"""No acknowledged decision is lost when members are killed, restart or run out of disk space.

A decision is acknowledged when dnslbctl reports success. Any other may or may not take effect.
"""

import random
import signal
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import Any

import pytest

from dnslbctl.client import Failed
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]
LB = "www.example.org"
# A client gets a response within this time, or the outcome is unknown.
RESPONSE_TIMEOUT_S = 8.0


@dataclass
class Operator:
    """Repeatedly drains and clears one endpoint, each time with another reason.

    ``valid_reasons`` has the reasons that may be in effect: the last acknowledged one, and any sent
    since.
    """

    cluster: Cluster
    address: str
    rng: random.Random
    sent_count: int = 0
    ack_count: int = 0
    valid_reasons: set[str | None] = field(default_factory=lambda: {None})

    def send_command(self) -> None:
        self.sent_count += 1
        reason = None if self.sent_count % 3 == 0 else f"n{self.sent_count}"
        command_fields = (
            {"kind": "clear"}
            if reason is None
            else {"kind": "drain", "reason": reason, "keep_others": False}
        )
        self.valid_reasons.add(reason)
        member_host = self.rng.choice(sorted(self.cluster.hosts_by_name))
        try:
            post_command(self.cluster, member_host, self.address, **command_fields)
        except Failed:
            return
        self.ack_count += 1
        self.valid_reasons = {reason}

    def send_until(self, stop_event: threading.Event) -> None:
        while not stop_event.wait(self.rng.uniform(0, 0.01)):
            self.send_command()


def post_command(cluster: Cluster, name: str, address: str, **fields: object) -> None:
    client = cluster.client(name, RESPONSE_TIMEOUT_S)
    client.post("/commands", {"subjects": [address], "lb": LB, **fields})


def endpoints_by_address(cluster: Cluster, name: str) -> dict[str, Any]:
    """Return the endpoints by address. Raises `Failed`."""
    return {
        endpoint["address"]: endpoint for endpoint in cluster.client(name).get("/endpoints").value
    }


def override_reasons(cluster: Cluster, name: str) -> dict[str, str | None]:
    by_address = endpoints_by_address(cluster, name)
    return {a: (endpoint["override"] or {}).get("reason") for a, endpoint in by_address.items()}


@pytest.fixture
def cluster(make_cluster: MakeCluster) -> Cluster:
    new_cluster = make_cluster(endpoints=4)
    new_cluster.bootstrap()
    for name in new_cluster.hosts_by_name:
        new_cluster.wait(lambda name=name: are_all_up(new_cluster, name))  # type: ignore[misc]
    return new_cluster


def are_all_up(cluster: Cluster, name: str) -> bool:
    try:
        return all(
            endpoint["state"] == "up" for endpoint in endpoints_by_address(cluster, name).values()
        )
    except Failed:
        return False


def wait_for_agreed_reasons(cluster: Cluster) -> dict[str, str | None]:
    """Return the reasons that all members report, once each of them knows a final override.

    Before that, they may agree on something older than what was acknowledged.
    """
    barrier_reason = f"the last order at {time.monotonic_ns()}"

    def try_pause() -> bool:
        try:
            command = {"kind": "pause", "reason": barrier_reason}
            cluster.client("m1", RESPONSE_TIMEOUT_S).post("/commands", command)
        except Failed:
            return False
        return True

    def has_pause(name: str) -> bool:
        try:
            return barrier_reason in [pause["reason"] for pause in cluster.status(name)["pauses"]]
        except Failed:
            return False

    cluster.wait(try_pause)
    cluster.wait(lambda: all(map(has_pause, cluster.hosts_by_name)))
    reasons_per_member = [override_reasons(cluster, name) for name in cluster.hosts_by_name]
    assert all(reasons == reasons_per_member[0] for reasons in reasons_per_member), (
        reasons_per_member
    )
    return reasons_per_member[0]


# ----------------------------------------------------------------------------- kill -9, at work


def _have_reached_ack_counts(operators: list[Operator], target_counts: list[int]) -> bool:
    return all(
        operator.ack_count >= target_count
        for operator, target_count in zip(operators, target_counts, strict=True)
    )


@pytest.mark.parametrize(
    "round_count",
    [5, pytest.param(30, marks=pytest.mark.long), pytest.param(300, marks=pytest.mark.soak)],
)
def test_acknowledged_commands_survive_kill_9(cluster: Cluster, round_count: int) -> None:
    """The leader is killed, then a follower, and then all members at once."""
    rng = random.Random(round_count)
    operators = [
        Operator(cluster, f"192.0.2.{i}", random.Random(round_count * i)) for i in range(1, 4)
    ]
    for i in range(round_count):
        names = sorted(cluster.hosts_by_name)
        leader = cluster.leader()
        victims = ([leader], names, [rng.choice([n for n in names if n != leader])])[i % 3]
        stop_event = threading.Event()
        with ThreadPoolExecutor(len(operators)) as pool:
            futures = [pool.submit(operator.send_until, stop_event) for operator in operators]
            try:
                # On a busy machine a fixed time would pass without a decision.
                target_counts = [operator.ack_count + 2 for operator in operators]
                cluster.wait(
                    lambda ack_targets=target_counts: _have_reached_ack_counts(
                        operators, ack_targets
                    )
                )
                time.sleep(rng.uniform(0, 0.05))
                for name in victims:
                    process = cluster[name].process
                    assert process is not None
                    process.kill()
                for name in victims:
                    cluster.stop(name, signal.SIGKILL)
                time.sleep(rng.uniform(0, 0.3))
                for name in victims:
                    cluster.start(name)
                cluster.wait_ready(*victims)
            finally:
                stop_event.set()
            for future in futures:
                future.result()
        final_reason_by_subject = wait_for_agreed_reasons(cluster)
        for operator in operators:
            assert final_reason_by_subject[operator.address] in operator.valid_reasons, (
                f"{operator}: {final_reason_by_subject}"
            )
    print(f"{round_count} rounds, {sum(operator.ack_count for operator in operators)} acknowledged")
    assert all(operator.ack_count > round_count for operator in operators)
