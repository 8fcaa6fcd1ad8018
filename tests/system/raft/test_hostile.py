"""Arbitrary bytes on the Raft port neither stop a member nor increase its memory.

These tests use no certificates; `test_raft_tls` covers what TLS rejects.
"""

import contextlib
import random
import socket
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from dnslb.election.raft.network.handshake import (
    PROTOCOL_MAGIC,
    Hello,
    encode_frame,
    encode_handshake_frame,
)
from dnslbctl.client import Failed
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system.raft.harness import Cluster

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]
FLOOD_BYTES = 4 * 1024 * 1024
RSS_GROWTH_KB_MAX = 16 * 1024
TLS_HANDSHAKE_PREFIX = b"\x16\x03\x01\x40\x00\x01\x00\x3f\xfc\x03\x03"
FOREIGN_HELLO = encode_handshake_frame(Hello("zz", "m1", "c0ffee", "ab", 1))
type Attack = Callable[[str, random.Random], None]


@contextlib.contextmanager
def connect(address: str) -> Iterator[socket.socket]:
    host, _, port = address.rpartition(":")
    try:
        with socket.create_connection((host, int(port)), timeout=2) as sock:
            yield sock
    except OSError:
        return  # it hung up on us, as it may


def make_send_attack(*parts: bytes, flood_chunk: bytes = b"") -> Attack:
    def attack(address: str, rng: random.Random) -> None:
        with connect(address) as sock:
            for part in parts:
                sock.sendall(part)
            sent_bytes = 0
            while flood_chunk and sent_bytes < FLOOD_BYTES:
                sock.sendall(flood_chunk)
                sent_bytes += len(flood_chunk)
            while sock.recv(65_536):
                pass

    return attack


def make_truncation_attack(*parts: bytes) -> Attack:
    """Close the connection at a random point in the middle of a message."""

    def attack(address: str, rng: random.Random) -> None:
        message = b"".join(parts)
        for _ in range(20):
            with connect(address) as sock:
                sock.sendall(message[: rng.randrange(1, len(message))])

    return attack


def make_slow_attack(data: bytes) -> Attack:
    """Send a byte now and then, until the server closes the connection."""

    def attack(address: str, rng: random.Random) -> None:
        with connect(address) as sock:
            for byte in data:
                sock.sendall(bytes([byte]))
                time.sleep(0.03)

    return attack


def send_noise(address: str, rng: random.Random) -> None:
    for _ in range(20):
        make_send_attack(rng.randbytes(rng.randrange(1, 5000)))(address, rng)


def exhaust_slots(address: str, rng: random.Random) -> None:
    """Open more connections than there are slots, which send nothing or a false identity."""
    with contextlib.ExitStack() as stack:
        for i in range(100):
            with contextlib.suppress(OSError):
                sock = stack.enter_context(
                    socket.create_connection(_split_address(address), timeout=5)
                )
                sock.sendall(PROTOCOL_MAGIC[: i % (len(PROTOCOL_MAGIC) + 1)])
        time.sleep(1.0)


def _split_address(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


ATTACKS: dict[str, Attack] = {
    "a huge length": make_send_attack(
        PROTOCOL_MAGIC, b"\xff\xff\xff\xff", flood_chunk=bytes(65_536)
    ),
    "no length": make_send_attack(PROTOCOL_MAGIC, bytes(4), flood_chunk=bytes(65_536)),
    "a greeting of garbage": make_send_attack(PROTOCOL_MAGIC, encode_frame(b"\xc1" * 2000)),
    "a greeting nested deeply": make_send_attack(PROTOCOL_MAGIC, encode_frame(b"\x91" * 2000)),
    "a stranger that goes on": make_send_attack(
        PROTOCOL_MAGIC, FOREIGN_HELLO, flood_chunk=encode_frame(bytes(60_000))
    ),
    "half a greeting": make_truncation_attack(PROTOCOL_MAGIC, FOREIGN_HELLO),
    "a dripping greeting": make_slow_attack(PROTOCOL_MAGIC + FOREIGN_HELLO),
    "a dripping request": make_slow_attack(
        b"GET /v1/status HTTP/1.1\r\nHost: x\r\nA: " + b"y" * 30
    ),
    "a request without end": make_send_attack(
        b"GET /v1/status HTTP/1.1\r\n", flood_chunk=b"A: " + b"x" * 60_000
    ),
    "headers without end": make_send_attack(b"GET / HTTP/1.1\r\n", flood_chunk=b"A: b\r\n" * 1000),
    "a body without end": make_send_attack(
        b"POST /v1/raft HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999\r\n\r\n",
        flood_chunk=bytes(65_536),
    ),
    "half a request": make_truncation_attack(
        b"POST /v1/raft HTTP/1.1\r\nHost: x\r\nContent-Length: 30\r\n\r\n{"
    ),
    "a handshake without TLS": make_send_attack(TLS_HANDSHAKE_PREFIX, flood_chunk=bytes(65_536)),
    "noise": send_noise,
    "silence": exhaust_slots,
}


def resident_kb(cluster: Cluster, name: str) -> int:
    process = cluster[name].process
    assert process is not None
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0])


def run_attacks(cluster: Cluster, name: str) -> None:
    """Run all of these twice while decisions are made; the first pass warms the member up.

    The member need not lead throughout, because a busy machine can also depose it.
    """
    stop_event, drain_results = threading.Event(), list[bool]()

    def send_drains() -> None:
        body = {"kind": "drain", "subjects": ["192.0.2.1"], "reason": "a siege"}
        while not stop_event.wait(0.02):
            with contextlib.suppress(Failed):
                drain_results.append(cluster.client(name).post("/commands", body).value["ok"])

    rss_samples_kb = []
    with ThreadPoolExecutor(len(ATTACKS) + 1) as pool:
        drain_future = pool.submit(send_drains)
        try:
            # A busy machine needs more than two rounds for enough commands.
            for seed, has_time_left in enumerate(poll_attempts(), 1):
                if seed > 2 and (len(drain_results) > 10 or not has_time_left):
                    break
                attack_futures = [
                    pool.submit(attack, cluster[name].address, random.Random(seed))
                    for attack in ATTACKS.values()
                ]
                for attack_future in attack_futures:
                    attack_future.result(timeout=WAIT_TIMEOUT_S)
                rss_samples_kb.append(resident_kb(cluster, name))
        finally:
            stop_event.set()
        drain_future.result()
    assert len(drain_results) > 10
    assert all(drain_results)
    assert rss_samples_kb[1] - rss_samples_kb[0] < RSS_GROWTH_KB_MAX


@pytest.mark.skipif(not Path("/proc/self/status").exists(), reason="/proc not found: run on Linux")
def test_leader_flooded_with_garbage_keeps_working_with_bounded_resources(
    make_cluster: MakeCluster,
) -> None:
    cluster = make_cluster(endpoints=2)
    cluster.bootstrap()
    leader = cluster.leader()
    # Until one of the two is known to be healthy, a drain of the other is refused.
    cluster.wait(lambda: cluster.status(leader)["loadbalancers"]["healthy"] == 1)
    run_attacks(cluster, leader)
    cluster.wait(lambda: all(cluster.status(name)["leader"] for name in cluster.hosts_by_name))
    for name in cluster.hosts_by_name:
        assert cluster.stop(name) == 0
        assert "Traceback" not in cluster[name].log
