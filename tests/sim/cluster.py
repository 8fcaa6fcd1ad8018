"""A whole cluster in one thread: real members on simulated disks, clocks and streams.

`chaos` injects faults, `oracle` checks invariants, and `test_cluster` runs seeds. All randomness
comes from one seed, so a run repeats exactly. Messages pass through the real wire codec.

As in TCP, a stream's bytes arrive in order, but may be late or cut short, and a partition loses
them. `Links.fault_rate` deliberately goes further: it drops and duplicates single messages.
"""

import heapq
import random
from collections.abc import Callable
from dataclasses import dataclass, field

from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.election.raft.consensus.core import Effects, RaftMember
from dnslb.election.raft.consensus.lease import CLOCK_DRIFT_MAX, LAN_TIMINGS, RaftTimings
from dnslb.election.raft.consensus.log import (
    AcceptedRun,
    RaftConfiguration,
    RaftLog,
    RaftServer,
    bootstrap_entry,
)
from dnslb.election.raft.consensus.messages import decode_message, encode_message
from dnslb.election.raft.network.handshake import LocalIdentity, refusal_reason
from dnslb.errors import StoreError
from dnslb.model.current_time import Now
from tests.election.raft.memory_store import MemoryStore, PowerLost
from tests.sim.oracle import RaftInvariantChecker

CLUSTER_ID = "c1"
TICK_DELAY_S = 0.002


class NumberStateMachine:
    """The replicated state: all numbers ever proposed, in order."""

    def __init__(self) -> None:
        self.numbers: list[int] = []

    can_save = True

    def apply(self, index: int, version: int, data: bytes) -> object:
        self.numbers.append(int(data))
        return len(self.numbers)

    def save(self) -> Callable[[], bytes]:
        state = b",".join(b"%d" % number for number in self.numbers)
        return lambda: state

    def load(self, state: bytes) -> None:
        self.numbers = [int(number) for number in state.split(b",") if number]


@dataclass(eq=False)
class Node:
    """A machine with persistent parts (disk, clock), and parts that each start creates.

    ``is_rejected_as_clone`` means that the others know that this process runs on a clone of the
    member's disk.
    """

    id: str
    clock_rate: float
    clock_offset_s: float
    store: MemoryStore
    rng: random.Random
    timings: RaftTimings
    suspended_s: float = 0.0
    member: RaftMember | None = None
    state_machine: NumberStateMachine = field(default_factory=NumberStateMachine)
    paused_until: float = 0.0
    deferred_events: list[Callable[[RaftMember, Now], Effects]] = field(default_factory=list)
    start_count: int = 0
    is_rejected_as_clone: bool = False

    def now(self, true_s: float) -> Now:
        local_s = self.clock_offset_s + self.clock_rate * true_s
        return Now(mono=local_s - self.suspended_s, boot=local_s + 1000, wall=true_s)

    def boot_to_true_s(self, boot_s: float) -> float:
        return (boot_s - 1000 - self.clock_offset_s) / self.clock_rate


@dataclass
class NetworkState:
    """The network's state.

    ``cut_pairs`` has the pairs (from, to) whose messages are dropped. Their streams eventually
    close, except for the partition in ``persistent_cut_pairs``.
    """

    cut_pairs: set[tuple[str, str]] = field(default_factory=set)
    persistent_cut_pairs: set[tuple[str, str]] = field(default_factory=set)
    slow_until_by_link: dict[tuple[str, str], float] = field(default_factory=dict)
    fault_rate: float = 0.0


class SimulatedRaftCluster:
    """A simulated cluster, whose first member was bootstrapped with ``voter_count``.

    Ablations set ``member_class``, ``log``, ``unsynced_max``, ``reuses_incarnations`` (a lost
    directory keeps its old incarnation) and ``accepts_clones`` (a cloned disk counts as the
    member).
    """

    def __init__(
        self,
        seed: int,
        node_count: int,
        voter_count: int,
        *,
        timings: RaftTimings = LAN_TIMINGS,
        compact_every: int = 40,
        member_class: type[RaftMember] = RaftMember,
        log: type[RaftLog] = RaftLog,
        unsynced_max: int = 0,
        reuses_incarnations: bool = False,
        accepts_clones: bool = False,
    ) -> None:
        self.rng = random.Random(seed)
        self.true_time_s = 0.0
        self.compact_every = compact_every
        self.make_member = member_class
        self.open_log = log
        self.reuses_incarnations = reuses_incarnations
        self.accepts_clones = accepts_clones
        self.network = NetworkState()
        self.nodes_by_id: dict[str, Node] = {}
        self.stream_id_by_link: dict[tuple[str, str], int] = {}
        self.last_arrival_by_link: dict[tuple[str, str], float] = {}
        self.oracle = RaftInvariantChecker()
        self.handshake_refusals: set[str] = set()
        self.trace: list[str] = []
        self._scheduled_actions: list[tuple[float, int, Callable[[], None]]] = []
        self._sequence_number = 0
        self._stream = 0
        node_ids = [f"n{i}" for i in range(node_count)]
        for node_id in node_ids:
            store = MemoryStore(f"{len(self.nodes_by_id):04x}")
            store.unsynced_max = unsynced_max
            rng = random.Random(self.rng.random())
            clock_rate = self.rng.choice(
                [1.0, 1 + CLOCK_DRIFT_MAX, 1 + CLOCK_DRIFT_MAX * self.rng.random()]
            )
            clock_offset_s = self.rng.uniform(0, 99)
            self.nodes_by_id[node_id] = Node(
                node_id, clock_rate, clock_offset_s, store, rng, timings
            )
        voter_servers = tuple(
            self.raft_server(node_id, "voter") for node_id in node_ids[:voter_count]
        )
        self.initial_config = RaftConfiguration(CLUSTER_ID, 7, voter_servers)
        for node_id in node_ids[:voter_count]:
            bootstrap_log = RaftLog(self.nodes_by_id[node_id].store)
            bootstrap_log.append(bootstrap_entry(self.initial_config))
            bootstrap_log.sync()
        for node_id in node_ids:
            self.start(node_id)
        self._connect_missing()

    def raft_server(self, node_id: str, suffrage: str) -> RaftServer:
        port = 1000 + int(node_id[1:])
        incarnation = self.nodes_by_id[node_id].store.durable_state.incarnation
        return RaftServer(node_id, f"host:{port}", suffrage, incarnation)  # type: ignore[arg-type]

    # ----------------------------------------------------------------------------------- time

    def call_at(self, true_s: float, action: Callable[[], None]) -> None:
        self._sequence_number += 1
        heapq.heappush(self._scheduled_actions, (true_s, self._sequence_number, action))

    def call_later(self, seconds: float, action: Callable[[], None]) -> None:
        self.call_at(self.true_time_s + seconds, action)

    def run(self, seconds: float) -> None:
        deadline = self.true_time_s + seconds
        while self._scheduled_actions and self._scheduled_actions[0][0] <= deadline:
            self.true_time_s, _, action = heapq.heappop(self._scheduled_actions)
            action()
        self.true_time_s = deadline

    def run_until(self, condition: Callable[[], bool], *, timeout_s: float) -> bool:
        deadline = self.true_time_s + timeout_s
        while not condition():
            if not self._scheduled_actions or self._scheduled_actions[0][0] > deadline:
                return False
            self.true_time_s, _, action = heapq.heappop(self._scheduled_actions)
            action()
        return True

    def add_trace(self, message: str) -> None:
        self.trace.append(f"{self.true_time_s:.3f} {message}")

    # ------------------------------------------------------------------------------- machines

    def start(self, node_id: str) -> None:
        node = self.nodes_by_id[node_id]
        if node.member is not None:
            return
        node.start_count += 1
        node.store = node.store.reopen_after_power_loss() if node.start_count > 1 else node.store
        node.state_machine = NumberStateMachine()
        node.paused_until = 0.0
        node.is_rejected_as_clone = False
        rng = random.Random(node.rng.random())
        settings = RaftSettings(node.timings, compact_after=self.compact_every, keep_entries=8)
        try:
            log, now = self.open_log(node.store), node.now(self.true_time_s)
            self._sequence_number += 1
            log.begin_run(f"{self._sequence_number:016x}")
            node.member = self.make_member(node_id, log, node.state_machine, settings, rng, now)
        except PowerLost, StoreError:
            self.call_later(0.1, lambda: self.start(node_id))
            return
        self.oracle.record_start(node, node.member)
        self._schedule_tick(node, node.start_count)

    def crash_node(self, node_id: str, down_s: float) -> None:
        node = self.nodes_by_id[node_id]
        if node.member is None:
            return
        self.add_trace(f"{node_id} crashes for {down_s:.2f}")
        node.member = None
        node.deferred_events.clear()
        self.oracle.record_stop(node_id)
        for source, target in [link for link in self.stream_id_by_link if node_id in link]:
            if source == node_id:
                self.break_stream(source, target)
        self.call_later(down_s, lambda: self.start(node_id))

    def pause_node(self, node_id: str, seconds: float) -> None:
        self.add_trace(f"{node_id} pauses for {seconds:.2f}")
        node = self.nodes_by_id[node_id]
        node.paused_until = max(node.paused_until, self.true_time_s + seconds)

    def suspend_node(self, node_id: str, seconds: float) -> None:
        """Like `pause_node`, but trio's clock also stops, while the boot clock keeps running."""
        self.add_trace(f"{node_id} sleeps")
        self.pause_node(node_id, seconds)
        node = self.nodes_by_id[node_id]
        node.suspended_s += node.clock_rate * seconds

    def dispatch_event(self, node_id: str, action: Callable[[RaftMember, Now], Effects]) -> None:
        """Run an event at a member, now or after its pause. The member may crash during it."""
        node = self.nodes_by_id[node_id]
        member = node.member
        if member is None:
            return
        if node.paused_until > self.true_time_s or node.deferred_events:
            if not node.deferred_events:
                self.call_at(node.paused_until, lambda: self._resume(node))
            node.deferred_events.append(action)
            return
        self._run_event(node, member, action)

    def _resume(self, node: Node) -> None:
        """Deliver everything that arrived during the pause, in order."""
        if node.paused_until > self.true_time_s:
            self.call_at(node.paused_until, lambda: self._resume(node))
            return
        events, node.deferred_events = node.deferred_events, []
        member = node.member
        for action in events:
            if member is not None and node.member is member:
                self._run_event(node, member, action)

    def _run_event(
        self, node: Node, member: RaftMember, action: Callable[[RaftMember, Now], Effects]
    ) -> None:
        node_id = node.id
        try:
            effects = action(member, node.now(self.true_time_s))
        except PowerLost, StoreError:
            # A full disk ends a member like a lost machine does: nothing of the event gets out.
            self.crash_node(node_id, self.rng.uniform(0.05, 2))
            return
        # By peer: pysyncobj requests votes in the order of a set, which no seed repeats.
        for peer, message in sorted(
            effects.messages, key=lambda peer_and_message: peer_and_message[0]
        ):
            self._send(node_id, peer, encode_message(message))
        self.oracle.check_event(self, node, member, effects)

    def _schedule_tick(self, node: Node, start_count: int) -> None:
        """Tick the member at its next deadline."""
        member = node.member
        if member is None or node.start_count != start_count:
            return
        self.dispatch_event(node.id, lambda member, now: member.tick(now))
        if node.member is None:
            return
        local_delay_s = min(max(member.next_tick() - node.now(self.true_time_s).mono, 0.0), 0.2)
        self.call_later(
            local_delay_s / node.clock_rate + TICK_DELAY_S + self.rng.random() * 0.005,
            lambda: self._schedule_tick(node, start_count),
        )

    # -------------------------------------------------------------------------------- streams

    def _send(self, source: str, target: str, data: bytes) -> None:
        stream = self.stream_id_by_link.get((source, target))
        if stream is None:
            return
        rng, network = self.rng, self.network
        delay_s = rng.uniform(0.0002, 0.004)
        if rng.random() < 0.01:
            delay_s += rng.uniform(0, 0.3)
        arrival_s = self.true_time_s + delay_s
        if rng.random() < network.fault_rate:
            random_value = rng.random()
            if random_value < 0.4:
                return
            if random_value < 0.8:
                self.call_at(
                    arrival_s + rng.uniform(0, 0.5), lambda: self._deliver(source, target, data, 0)
                )
        arrival_s = max(
            arrival_s,
            network.slow_until_by_link.get((source, target), 0),
            self.last_arrival_by_link.get((source, target), 0),
        )
        self.last_arrival_by_link[source, target] = arrival_s
        self.call_at(arrival_s, lambda: self._deliver(source, target, data, stream))

    def _deliver(self, source: str, target: str, data: bytes, stream: int) -> None:
        """Deliver a message. With ``stream`` 0, a faulty network injects it into any current
        stream.
        """
        if (source, target) in self.network.cut_pairs or self.stream_id_by_link.get(
            (source, target)
        ) is None:
            return
        if stream and self.stream_id_by_link[source, target] != stream:
            return
        message = decode_message(data)

        def receive(member: RaftMember, now: Now) -> Effects:
            if stream and self.stream_id_by_link.get((source, target)) != stream:
                return Effects()
            return member.receive(source, message, now)

        self.dispatch_event(target, receive)

    def break_stream(self, node_a: str, node_b: str) -> None:
        if (node_a, node_b) not in self.stream_id_by_link:
            return
        for source, target in ((node_a, node_b), (node_b, node_a)):
            self.stream_id_by_link.pop((source, target), None)
            self.last_arrival_by_link.pop((source, target), None)
        for node_id, peer in ((node_a, node_b), (node_b, node_a)):
            self._notify_disconnected(node_id, peer)

    def _run_of(self, node_id: str) -> AcceptedRun:
        member = self.nodes_by_id[node_id].member
        assert member is not None
        return AcceptedRun(member.log.incarnation, member.log.run)

    def _notify_connected(self, node_id: str, peer: str, run: AcceptedRun) -> None:
        self.dispatch_event(node_id, lambda member, now: member.on_connected(peer, now, run=run))

    def _notify_disconnected(self, node_id: str, peer: str) -> None:
        self.dispatch_event(node_id, lambda member, now: member.on_disconnected(peer, now))

    def _connect_missing(self) -> None:
        """Reconnect members as soon as possible, and eventually close streams across a
        partition.
        """
        node_ids = list(self.nodes_by_id)
        for i, node_a in enumerate(node_ids):
            for node_b in node_ids[i + 1 :]:
                network = self.network
                is_cut = (node_a, node_b) in network.cut_pairs or (
                    node_b,
                    node_a,
                ) in network.cut_pairs
                if (node_a, node_b) in self.stream_id_by_link:
                    if (
                        is_cut
                        and network.cut_pairs is not network.persistent_cut_pairs
                        and self.rng.random() < 0.15
                    ):
                        self.break_stream(node_a, node_b)
                elif not is_cut and self._try_handshake(node_a, node_b) and self.rng.random() < 0.5:
                    self._stream += 1
                    self.stream_id_by_link[node_a, node_b] = self.stream_id_by_link[
                        node_b, node_a
                    ] = self._stream
                    runs = self._run_of(node_a), self._run_of(node_b)
                    self._notify_connected(node_a, node_b, runs[1])
                    self._notify_connected(node_b, node_a, runs[0])
        self.call_later(0.05, self._connect_missing)

    def _try_handshake(self, node_a: str, node_b: str) -> bool:
        """Return whether both members are running, and either knows the other."""
        member_a, member_b = self.nodes_by_id[node_a].member, self.nodes_by_id[node_b].member
        if member_a is None or member_b is None:
            return False
        if (
            member_a.configuration.member(node_b) is None
            and member_b.configuration.member(node_a) is None
        ):
            return False
        identity_a, identity_b = self._identity(member_a), self._identity(member_b)
        refusals = (
            refusal_reason(identity_b, identity_a.build_hello(node_b)),
            refusal_reason(identity_a, identity_b.build_hello(node_a)),
        )
        self.handshake_refusals.update(filter(None, refusals))
        if refusals != (None, None):
            return False
        return self.accepts_clones or (
            self._passes_clone_check(member_a, member_b)
            and self._passes_clone_check(member_b, member_a)
        )

    def _passes_clone_check(self, member: RaftMember, peer: RaftMember) -> bool:
        """Return whether the peer accepts this process. A refused process is excluded
        everywhere.
        """
        node, known_run = self.nodes_by_id[member.id], peer.log.accepted_run_id(member.id)
        if known_run and not member.log.has_run_id(known_run) and not node.is_rejected_as_clone:
            self.add_trace(f"{member.id} is refused as a copy")
            node.is_rejected_as_clone = True
            for source, target in [link for link in self.stream_id_by_link if link[0] == member.id]:
                self.break_stream(source, target)
        return not node.is_rejected_as_clone

    def swap_disk(self, node_id: str, store: MemoryStore, down_s: float) -> MemoryStore:
        """Its process ends, and the next one runs on this disk. Returns the one that it had."""
        node = self.nodes_by_id[node_id]
        old_store, node.store = node.store, store
        if node.member is None:
            return old_store
        self.crash_node(node_id, down_s)
        return old_store

    def _identity(self, member: RaftMember) -> LocalIdentity:
        log = member.log
        return LocalIdentity(
            member.id,
            log.incarnation,
            log.hard_state.cluster_id,
            1,
            member.configuration,
            is_leader=member.role == "leader",
        )

    def wipe_disk(self, node_id: str) -> None:
        """Lose the member's directory, so that it restarts as a new incarnation with the
        same name.
        """
        self.add_trace(f"{node_id} loses its directory")
        node = self.nodes_by_id[node_id]
        self.crash_node(node_id, 0.5)
        name = node.store.durable_state.incarnation
        if not self.reuses_incarnations:
            name = f"{self.rng.randrange(2**32):08x}"
        node.store = MemoryStore(name)

    # ------------------------------------------------------------------------------ questions

    def leaders(self) -> list[RaftMember]:
        members = [node.member for node in self.nodes_by_id.values() if node.member is not None]
        return [member for member in members if member.role == "leader"]

    def leader(self) -> RaftMember | None:
        return max(self.leaders(), key=lambda member: member.term, default=None)
