"""Commands to real members take effect in order, despite member failures (`drains.md` 5.9)."""

import random
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from dnslbctl.client import Client, Failed, Refused
from dnslbctl.connection.issued_command import IssuedCommand
from tests.patience import WAIT_TIMEOUT_S
from tests.system.raft.harness import Cluster
from tests.system.raft_admin.command_history import CommandRecord, Outcome, find_violations

pytestmark = pytest.mark.slow

type MakeCluster = Callable[..., Cluster]
WWW, SPARE_NAME = "www.example.org", "spare.example.org"
ADDRESSES = [f"192.0.2.{i}" for i in range(1, 4)]
SUBJECTS = [*ADDRESSES, WWW]
BARRIER_IP = "192.0.2.9"
LB_TABLES = f"""[lb]
"{WWW}" = {[f"none://{ip}:80" for ip in (*ADDRESSES, "192.0.2.8")]}
"{SPARE_NAME}" = ["none://{BARRIER_IP}:80"]
"""
FAULTS = ("stall follower", "transfer", "kill leader", "stall leader", "kill follower")
FAULT_SCHEDULE = (*FAULTS, *3 * ("stall follower", "transfer"), "none")
"""The fault of each round, repeated. Those that need an election or a restart are slow."""


def start_cluster(make_cluster: MakeCluster, profile: str) -> Cluster:
    cluster = make_cluster(lb_toml=LB_TABLES, profile=profile)
    cluster.bootstrap()
    settle_and_read_reasons(cluster, "formed")
    return cluster


def send_random_command(
    client: Client, rng: random.Random, subject: str, reason: str
) -> CommandRecord:
    """Send a random command, and record how it ended."""
    kinds = ("pause", "resume") if subject == WWW else ("drain", "force-up", "clear", "clear")
    kind = rng.choice(kinds)
    request = {"kind": kind, "subjects": [subject], "reason": reason, "insist": True}
    request["keep_others"] = False  # The history is checked as that of one register.
    outcome: Outcome = "acknowledged"
    began_at, note = time.monotonic(), f"{kind} at {Path(client.path).stem}"
    try:
        if rng.random() < 0.5:
            IssuedCommand().post(client, request, 0.0)
        else:
            client.post("/commands", request)  # as older clients and scripts do
    except Failed as error:
        outcome, note = "unknown", f"{note}: {error}"
        if isinstance(error, Refused) and "may or may not" not in note:
            outcome = "superseded" if "superseded" in note else "refused"
            outcome = "unordered" if "across a leader change" in note else outcome
    stored_reason = None if kind in ("clear", "resume") else reason
    return CommandRecord(subject, stored_reason, began_at, time.monotonic(), outcome, note)


def send_commands(cluster: Cluster, subject: str, victim: str, seed: str) -> list[CommandRecord]:
    """Send commands with little patience, and then one to a healthy member until it responds."""
    rng, names = random.Random(seed), sorted(cluster.hosts_by_name)
    clients = [
        cluster.client(rng.choice([victim, *names]), rng.choice((0.005, 0.02, 0.06, 0.15)))
        for _ in range(rng.randint(1, 2))
    ]
    clients.append(cluster.client(rng.choice([n for n in names if n != victim]), WAIT_TIMEOUT_S))
    return [
        send_random_command(client, rng, subject, f"{seed} #{i}")
        for i, client in enumerate(clients)
    ]


def try_transfer(cluster: Cluster, name: str) -> bool:
    with suppress(Failed):
        cluster.client(name).post("/raft", {"command": "leadership_transfer"})
        return True
    return False


@contextmanager
def injected_fault(cluster: Cluster, kind: str, victim: str, rng: random.Random) -> Iterator[None]:
    """Inject a fault, and repair it when the clients are done."""
    time.sleep(rng.uniform(0, 0.03))
    if kind == "transfer":
        try_transfer(cluster, victim)
    elif kind.startswith("kill"):
        cluster.stop(victim, signal.SIGKILL)
        cluster.start(victim)
    elif kind.startswith("stall"):
        cluster.send_signal(victim, signal.SIGSTOP)
    try:
        yield
    finally:
        if kind.startswith("stall"):
            cluster.send_signal(victim, signal.SIGCONT)
    cluster.wait_ready(victim)


def settle_and_read_reasons(cluster: Cluster, barrier_reason: str) -> dict[str, str]:
    """Let delayed commands arrive, and return each subject's reason."""

    def try_command(name: str, **request: object) -> bool:
        with suppress(Failed):
            cluster.client(name).post("/commands", request, WAIT_TIMEOUT_S)
            return True
        return False

    # A clear checks its endpoint first, so it does not overtake earlier commands.
    with ThreadPoolExecutor(len(cluster.hosts_by_name)) as pool:
        clear_callbacks = (
            partial(try_command, name, kind="clear", subjects=[BARRIER_IP])
            for name in cluster.hosts_by_name
        )
        [*pool.map(cluster.wait, clear_callbacks)]
    cluster.wait(
        lambda: try_command("m1", kind="pause", subjects=[SPARE_NAME], reason=barrier_reason)
    )
    reasons_by_subject: dict[str, str] = {}

    def try_refresh_reasons() -> bool:
        reasons_by_subject.clear()
        for override in cluster.ctl_json(cluster.leader(), "overrides"):
            if override.get("suspended"):
                continue  # A later force-up is in effect instead of this drain.
            reasons_by_subject[override["subject"].removeprefix("none://").partition(":")[0]] = (
                override["reason"]
            )
        return reasons_by_subject.get(SPARE_NAME) == barrier_reason

    cluster.wait(try_refresh_reasons)
    return reasons_by_subject


LONG_ROUND_COUNT_PARAM = pytest.param(300, marks=[pytest.mark.long, pytest.mark.timeout(2400)])


@pytest.mark.parametrize("round_count", [len(FAULTS), LONG_ROUND_COUNT_PARAM])
def test_some_order_of_the_commands_explains_the_final_state(
    make_cluster: MakeCluster, round_count: int
) -> None:
    cluster = start_cluster(make_cluster, "lan")
    rng, outcome_counts = random.Random(round_count), Counter[str]()
    reasons_by_subject: dict[str, str] = {}
    for round_no in range(round_count):
        fault_kind, leader = FAULT_SCHEDULE[round_no % len(FAULT_SCHEDULE)], cluster.leader()
        followers = sorted(cluster.hosts_by_name.keys() - {leader})
        victim = rng.choice(followers) if fault_kind.endswith("follower") else leader
        # Some subjects have two clients, whose commands overlap.
        subjects = [*SUBJECTS, *rng.sample(SUBJECTS, 2)]
        records = [
            CommandRecord(subject, reasons_by_subject.get(subject), 0.0, 0.0, "acknowledged")
            for subject in SUBJECTS
        ]
        with ThreadPoolExecutor(len(subjects)) as pool:
            futures = [
                pool.submit(send_commands, cluster, subject, victim, f"round {round_no} client {i}")
                for i, subject in enumerate(subjects)
            ]
            with injected_fault(cluster, fault_kind, victim, rng):
                records += [record for future in futures for record in future.result()]
        reasons_by_subject = settle_and_read_reasons(cluster, f"after round {round_no}")
        for subject in SUBJECTS:
            subject_records = sorted(
                (record for record in records if record.subject == subject),
                key=lambda c: c.began_at,
            )
            errors = [
                *find_violations(
                    subject_records,
                    reasons_by_subject.get(subject),
                    is_leader_lost=fault_kind.endswith("leader"),
                )
            ]
            assert not errors, "\n".join(
                map(str, (f"round {round_no}, {fault_kind}", *errors, *subject_records))
            )
        outcome_counts.update(record.outcome for record in records[len(SUBJECTS) :])
    print(f"{round_count} rounds: {dict(outcome_counts)}")
    assert outcome_counts["acknowledged"] >= round_count * len(SUBJECTS)
    assert outcome_counts["unknown"], "no client gave up"


@pytest.mark.parametrize("drain_count", [5, pytest.param(200, marks=pytest.mark.long)])
def test_no_command_fails_during_planned_transfers(
    make_cluster: MakeCluster, drain_count: int
) -> None:
    """Each clear also goes to another member than its drain, which may not have applied it yet."""
    cluster, rng, transfer_count = (
        start_cluster(make_cluster, "steady"),
        random.Random(drain_count),
        0,
    )

    def drain_and_clear(names: list[str], delay_s: float) -> None:
        time.sleep(delay_s)
        for kind, name in zip(("drain", "clear"), names, strict=True):
            request = {"kind": kind, "subjects": ADDRESSES[:1], "reason": "deploy"}
            IssuedCommand().post(cluster.client(name, WAIT_TIMEOUT_S), request, WAIT_TIMEOUT_S)

    with ThreadPoolExecutor(1) as pool:
        for _ in range(drain_count):
            future = pool.submit(
                drain_and_clear, rng.sample([*cluster.hosts_by_name], 2), rng.uniform(0, 0.03)
            )
            time.sleep(rng.uniform(0, 0.03))
            transfer_count += try_transfer(cluster, "m1")
            future.result()
    print(f"{drain_count} drains and clears during {transfer_count} transfers")
    assert transfer_count > drain_count / 2
    assert ADDRESSES[0] not in settle_and_read_reasons(cluster, "done")
