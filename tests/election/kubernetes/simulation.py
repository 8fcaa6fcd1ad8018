"""A seeded simulation of instances that compete for one Lease under faults.

It uses one event queue instead of trio and an API server, so that hundreds of runs take seconds and
repeat exactly. Clock rates differ by up to a tenth. Requests are refused, lost, interrupted or
executed late, and responses arrive late or never. Instances are partitioned, paused, killed and
restarted, and operators delete and edit the Lease.
"""

import heapq
import math
import random
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

from dnslb.election.kubernetes.api_codec import KubernetesObject, ObjectKind, Payload
from dnslb.election.kubernetes.lease import LeaseElection, LeaseTiming, ReadLease, Wait, WriteLease
from dnslb.model.current_time import Now

WALL_JUMP_S_MAX = 1.0
SHORT_TIMING = LeaseTiming(15, 10.0, 2.0)
LONG_TIMING = LeaseTiming(30, 15.0, 5.0)


class ConflictError(Exception):
    """409, or 404 where the object is gone."""


@dataclass
class LeaseServer:
    """The server's copy of the Lease."""

    lease: KubernetesObject | None = None
    version: int = 0
    creation_count: int = 0
    older_payloads: list[Payload] = field(default_factory=list)

    def apply_write(
        self, base_lease: KubernetesObject | None, payload: Payload
    ) -> KubernetesObject:
        if base_lease is None:
            if self.lease is not None:
                raise ConflictError
            self.creation_count += 1
            return self._store(f"uid-{self.creation_count}", payload)
        current_lease = self.lease
        expected_version = (base_lease.uid, base_lease.resource_version)
        if (
            current_lease is None
            or (current_lease.uid, current_lease.resource_version) != expected_version
        ):
            raise ConflictError
        return self._store(current_lease.uid, payload)

    def _store(self, uid: str, payload: Payload) -> KubernetesObject:
        self.version += 1
        if self.lease is not None:
            self.older_payloads = [*self.older_payloads[-5:], self.lease.payload]
        version = str(self.version)
        self.lease = KubernetesObject(ObjectKind.LEASE, "dnslb", uid, version, dict(payload))
        return self.lease

    def edit(self, fields: Payload) -> None:
        """Change the Lease as `kubectl edit` would."""
        if self.lease is not None:
            self._store(self.lease.uid, {**self.lease.payload, **fields})


@dataclass
class MachineClocks:
    """One machine's clocks: their rate and their initial values."""

    rate: float
    initial_boot: float
    initial_wall: float

    def now(self, true_s: float) -> Now:
        elapsed_s = true_s * self.rate
        return Now(elapsed_s, self.initial_boot + elapsed_s, self.initial_wall + elapsed_s)

    def boot_to_true_s(self, boot_s: float) -> float:
        return (boot_s - self.initial_boot) / self.rate


@dataclass
class SimPlan:
    seed: int
    machine_count: int = 3
    has_client_go: bool = False
    timing: LeaseTiming = SHORT_TIMING
    fault_phase_s: float = 75.0
    recovery_phase_s: float = 75.0
    has_manual_edits: bool = True


class LeaseSim:
    election_class: type[LeaseElection] = LeaseElection

    def __init__(self, plan: SimPlan) -> None:
        self.plan = plan
        self.rng = random.Random(plan.seed)
        self.server = LeaseServer()
        self.true_s = 0.0
        self._event_queue: list[tuple[float, int, Callable[[], None]]] = []
        self._event_seq = 0
        self.trace: list[str] = []
        self.machines = [self.make_machine(index) for index in range(plan.machine_count)]
        self.tenures: set[tuple[str, str]] = set()
        self.faults_stopped = False

    def make_machine(self, index: int) -> SimulatedMachine:
        from tests.election.kubernetes.client_go_model import ClientGoMachine

        machine_class = (
            ClientGoMachine if self.plan.has_client_go and index == 0 else SimulatedMachine
        )
        return machine_class(self, index)

    # --------------------------------------------------------------------------- its course

    def call_at(self, true_s: float, callback: Callable[[], None]) -> None:
        self._event_seq += 1
        heapq.heappush(self._event_queue, (max(true_s, self.true_s), self._event_seq, callback))

    def call_after(self, delay_s: float, callback: Callable[[], None]) -> None:
        self.call_at(self.true_s + delay_s, callback)

    def run(self) -> None:
        from tests.election.kubernetes.faults import FaultInjector

        for machine in self.machines:
            self.call_after(self.rng.uniform(0, 3), machine.start)
        injector = FaultInjector(self)
        injector.begin()
        self.call_at(self.plan.fault_phase_s, injector.end)
        end_s = self.plan.fault_phase_s + self.plan.recovery_phase_s
        while self._event_queue and self._event_queue[0][0] <= end_s:
            self.true_s, _, callback = heapq.heappop(self._event_queue)
            callback()
            self.check_invariants()
        self.true_s = end_s
        self.check_invariants()

    def add_trace(self, text: str) -> None:
        self.trace.append(f"{self.true_s:.3f} {text}")

    def holders(self) -> list[str]:
        """Return the instances that may write at this instant."""
        return [
            machine.identity for machine in self.machines if machine.lease_expiry_s() > self.true_s
        ]

    def check_invariants(self) -> None:
        holders = self.holders()
        assert len(holders) <= 1, f"two may write at once: {holders}"
        for machine in self.machines:
            is_backing_off = machine.clocks.now(self.true_s).boot < machine.backoff_until
            assert not (is_backing_off and machine.identity in holders), (
                f"{machine.identity} may write again"
            )
        for identity in holders:
            stored_lease = self.server.lease
            self.tenures.add(("" if stored_lease is None else stored_lease.uid, identity))

    def notify_watchers(self) -> None:
        stored_lease = self.server.lease
        for machine in self.machines:
            if machine.is_running and not machine.is_cut_off:
                delay_s = self.rng.choice((0.002, 0.01, 0.05, 1.5))
                machine.call_later(delay_s, partial(machine.on_watch_event, stored_lease))


class SimulatedMachine:
    """One machine and the instance on it, dnslb's or another."""

    def __init__(self, sim: LeaseSim, index: int) -> None:
        self.sim, self.index = sim, index
        rng = sim.rng
        initial_wall = 1_767_225_600 + rng.uniform(-300, 300)
        self.clocks = MachineClocks(rng.uniform(0.955, 1.045), rng.uniform(100, 9999), initial_wall)
        self.is_running = self.is_cut_off = self.is_paused = False
        self.run = 0
        self.has_request_in_flight = False
        self.backoff_until = -math.inf
        self.identity = ""
        self.election: LeaseElection | None = None
        self._last_now: Now | None = None
        self._deferred_calls: list[Callable[[], None]] = []

    # ------------------------------------------------------------------------------ its life

    def start(self) -> None:
        if self.is_running:
            return
        self.run += 1
        self.is_running, self.is_paused, self.has_request_in_flight = True, False, False
        self._deferred_calls = []
        self._last_now = None
        self.backoff_until = -math.inf
        self.identity = f"dnslb-{self.index}_{self.run}"
        self.start_election()
        self.sim.add_trace(f"{self.identity} starts")
        stored_lease = self.sim.server.lease
        self.call_later(0.02, lambda: self.on_watch_event(stored_lease))
        self.step()

    def start_election(self) -> None:
        rng = self.sim.rng
        self.election = self.sim.election_class(self.identity, self.sim.plan.timing, rng.random)

    def kill(self) -> None:
        self.is_running = self.is_paused = False
        self.election, self._deferred_calls = None, []
        self.sim.add_trace(f"{self.identity} is killed")

    def call_later(self, delay_s: float, callback: Callable[[], None]) -> None:
        """Schedule a call for this run of the instance, delayed while it is paused."""
        incarnation = self.run

        def run_or_defer() -> None:
            if self.run != incarnation or not self.is_running:
                return
            if self.is_paused:
                self._deferred_calls.append(callback)
            else:
                callback()

        self.sim.call_after(delay_s, run_or_defer)

    def resume(self) -> None:
        self.is_paused = False
        deferred_calls, self._deferred_calls = self._deferred_calls, []
        self.sim.rng.shuffle(deferred_calls)
        for callback in deferred_calls:
            if self.is_running:
                callback()

    def now(self) -> Now:
        """Return the time as the elector reads it; a wall clock jump drops the lease."""
        now, last_now = self.clocks.now(self.sim.true_s), self._last_now
        if last_now is not None and self.election is not None:
            jump_s = (now.wall - last_now.wall) - (now.boot - last_now.boot)
            if abs(jump_s) > WALL_JUMP_S_MAX:
                self.election.invalidate_tenure(now)
        self._last_now = now
        return now

    def lease_expiry_s(self) -> float:
        if self.election is None:
            return -math.inf
        tenure = self.election.tenure_at(self.clocks.now(self.sim.true_s).boot)
        return -math.inf if tenure is None else self.clocks.boot_to_true_s(tenure.valid_until_boot)

    # ----------------------------------------------------------------------------- its doing

    def on_watch_event(self, found: KubernetesObject | None) -> None:
        assert self.election is not None
        self.election.on_watch_event(found, self.now())
        self.step()

    def step(self) -> None:
        if self.has_request_in_flight or self.is_paused or self.election is None:
            return
        now = self.now()
        next_call = self.election.next_call(now)
        if isinstance(next_call, Wait):
            if next_call.until_boot < math.inf:
                # A clock that goes on in steps: never a hair too early.
                self.call_later(
                    (next_call.until_boot - now.boot) / self.clocks.rate + 1e-6, self.step
                )
            return
        self.has_request_in_flight = True
        InFlightRequest(self, next_call).begin(now)

    def resign(self, calm_s: float) -> None:
        """Give up the lease; writes in flight finish a little later."""
        if self.election is not None:
            self.backoff_until = self.now().boot + calm_s
            self.election.give_up_tenure(self.backoff_until)
            self.sim.add_trace(f"{self.identity} resigns")
            self.call_later(self.sim.rng.uniform(0, 2), self._on_quiesced)

    def _on_quiesced(self) -> None:
        assert self.election is not None
        self.election.allow_release()
        self.step()


class InFlightRequest:
    """One request in flight, its fate, and the result that its sender sees."""

    def __init__(self, machine: SimulatedMachine, next_call: ReadLease | WriteLease) -> None:
        self.machine, self.lease_call, self.sim = machine, next_call, machine.sim
        self.run = machine.run
        self.is_finished = False

    def begin(self, now: Now) -> None:
        machine, rng = self.machine, self.sim.rng
        assert machine.election is not None
        if isinstance(self.lease_call, WriteLease):
            machine.election.on_write_sent(self.lease_call, now)
        machine.call_later(self.lease_call.within_s / machine.clocks.rate, self.on_timeout)
        fault_roll = rng.random() if not self.sim.faults_stopped else 1.0
        if machine.is_cut_off or fault_roll < 0.03:
            return
        if fault_roll < 0.08:
            machine.call_later(0.005, lambda: self.fail(retry_after_s=rng.choice((0.0, 1.0, 7.0))))
            return
        request_delay_s = rng.choice((0.002, 0.01, 0.03))
        if fault_roll < 0.16 and not self.sim.plan.has_client_go:
            request_delay_s = rng.uniform(0.5, 20.0)
        response_delay_s = rng.choice((0.002, 0.01, 0.03))
        if 0.16 < fault_roll < 0.24:
            response_delay_s = rng.uniform(0.1, 0.9 if self.sim.plan.has_client_go else 12.0)
        is_response_lost = 0.24 < fault_roll < 0.30
        self.sim.call_after(
            request_delay_s,
            lambda: self.execute(response_delay_s, is_response_lost=is_response_lost),
        )

    def execute(self, response_delay_s: float, *, is_response_lost: bool) -> None:
        """Execute the request at the server, whether or not its sender is still waiting."""
        server = self.sim.server
        if isinstance(self.lease_call, ReadLease):
            lease_object = server.lease
            self._respond(response_delay_s, is_response_lost, lambda: self.on_read(lease_object))
            return
        try:
            stored_lease = server.apply_write(self.lease_call.base_lease, self.lease_call.payload)
        except ConflictError:
            self._respond(response_delay_s, is_response_lost, self.on_conflict)
            return
        self.sim.add_trace(f"{self.machine.identity} did {self.lease_call.op}")
        self.sim.notify_watchers()
        self._respond(response_delay_s, is_response_lost, lambda: self.on_written(stored_lease))

    def _respond(
        self, delay_s: float, is_response_lost: bool, callback: Callable[[], None]
    ) -> None:
        # A response to a killed process must not reach the one that replaced it.
        if not is_response_lost and not self.machine.is_cut_off and self.machine.run == self.run:
            self.machine.call_later(delay_s, callback)

    def _finish(self) -> LeaseElection | None:
        if self.is_finished:
            return None
        self.is_finished, self.machine.has_request_in_flight = True, False
        return self.machine.election

    def on_read(self, lease_object: KubernetesObject | None) -> None:
        if (election := self._finish()) is not None:
            election.on_read(lease_object, self.machine.now())
            self.machine.step()

    def on_written(self, stored_lease: KubernetesObject) -> None:
        if (election := self._finish()) is not None:
            election.on_write_succeeded(stored_lease, self.machine.now())
            self.machine.step()

    def on_conflict(self) -> None:
        if (election := self._finish()) is not None:
            election.on_conflict(self.machine.now())
            self.machine.step()

    def fail(self, *, retry_after_s: float = 0.0) -> None:
        if (election := self._finish()) is not None:
            election.on_failure(self.machine.now(), retry_after_s=retry_after_s)
            self.machine.step()

    def on_timeout(self) -> None:
        if (election := self._finish()) is not None:
            election.on_failure(self.machine.now(), unknown=True)
            self.machine.step()
