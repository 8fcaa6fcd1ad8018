"""A model of client-go's leader election, as a competitor for the Lease.

It follows the documentation and the order of steps of tools/leaderelection. While it leads, a fast
path replaces the record that it last saw. Otherwise it reads, compares, waits for the recorded
duration since it last saw a change, and replaces. It leads until renewal has failed for the renew
deadline, counted from the start of that renewal, which is `retry` after the previous response.
"""

import math
from collections.abc import Callable

from dnslb.election.kubernetes.api_codec import KubernetesObject
from dnslb.election.kubernetes.lease import (
    LeaseRecord,
    format_micro_time,
    parse_lease_spec,
    to_spec,
)
from tests.election.kubernetes.simulation import ConflictError, SimulatedMachine


class ClientGoMachine(SimulatedMachine):
    def start_election(self) -> None:
        self.identity = f"go-{self.index}_{self.run}"
        self.election = None
        self._observed_lease: KubernetesObject | None = None
        self._record = LeaseRecord()
        self._observed_at = -math.inf
        self._leads_until = -math.inf
        self._attempt_number = 0

    def kill(self) -> None:
        super().kill()
        self._leads_until = -math.inf

    def on_watch_event(self, found: KubernetesObject | None) -> None:
        """Ignore the event, because client-go does not watch."""

    def lease_expiry_s(self) -> float:
        return self.clocks.boot_to_true_s(self._leads_until) if self.is_running else -math.inf

    def resign(self, calm_s: float) -> None:
        if self._leads_until < self._boot_time():
            return
        self.sim.add_trace(f"{self.identity} resigns")
        self._leads_until = -math.inf
        timestamp = format_micro_time(self.now().wall)
        self._write_lease(
            LeaseRecord("", 1, timestamp, timestamp, self._record.transitions),
            lambda stored_lease: None,
        )
        self.call_later(calm_s, self.step)

    def _boot_time(self) -> float:
        return self.clocks.now(self.sim.true_s).boot

    def _is_holder(self) -> bool:
        return self._record.holder == self.identity

    def _is_lease_valid(self) -> bool:
        return self._observed_at + self._record.duration_s > self._boot_time()

    def step(self) -> None:
        self._attempt_number += 1
        if self._leads_until > self._boot_time() and self._is_holder() and self._is_lease_valid():
            self._renew(self._attempt_number)
        else:
            self._read_lease(self._attempt_number)

    def _schedule_retry(self, attempt_number: int) -> None:
        if attempt_number != self._attempt_number:
            return
        retry_s, rng = self.sim.plan.timing.retry_s, self.sim.rng
        if not self._is_holder():
            retry_s *= 1 + 1.2 * rng.random()
        self.call_later(retry_s / self.clocks.rate, self.step)

    def _sample_latencies(self) -> tuple[float, float] | None:
        rng = self.sim.rng
        if self.is_cut_off or (not self.sim.faults_stopped and rng.random() < 0.08):
            return None
        return rng.choice((0.002, 0.03)), rng.choice((0.002, 0.03, 0.8))

    def _read_lease(self, attempt_number: int) -> None:
        # A read's response and the next step happen in one turn, which only loses time.
        latencies = self._sample_latencies()
        self._schedule_retry(attempt_number)
        if latencies is not None:
            lease_object = self.sim.server.lease
            self.call_later(sum(latencies), lambda: self._on_read(lease_object))

    def _on_read(self, lease_object: KubernetesObject | None) -> None:
        timestamp, duration_s = format_micro_time(self.now().wall), self.sim.plan.timing.duration_s
        own_record = LeaseRecord(self.identity, duration_s, timestamp, timestamp, 0)
        if lease_object is None:
            self._observed_lease = None
            self._write_lease(own_record, self._on_write_succeeded)
            return
        record = parse_lease_spec(lease_object.payload)
        assert record.acquire_time, "client-go before 0.17 ends with a panic"
        assert record.renew_time, "client-go before 0.17 ends with a panic"
        if record != self._record:
            self._record, self._observed_at = record, self._boot_time()
        self._observed_lease = lease_object
        if record.holder and self._is_lease_valid() and not self._is_holder():
            return
        if self._is_holder():
            own_record = LeaseRecord(
                self.identity, duration_s, record.acquire_time, timestamp, record.transitions
            )
        else:
            own_record = LeaseRecord(
                self.identity, duration_s, timestamp, timestamp, record.transitions + 1
            )
        self._write_lease(own_record, self._on_write_succeeded)

    def _renew(self, attempt_number: int) -> None:
        record = self._record
        timestamp = format_micro_time(self.now().wall)
        duration_s = self.sim.plan.timing.duration_s
        own_record = LeaseRecord(
            self.identity, duration_s, record.acquire_time, timestamp, record.transitions
        )
        self._schedule_retry(attempt_number)
        self._write_lease(
            own_record, self._on_write_succeeded, on_failure=lambda: self._read_lease(0)
        )

    def _write_lease(
        self,
        record: LeaseRecord,
        on_success: Callable[[KubernetesObject], None],
        on_failure: Callable[[], None] = lambda: None,
    ) -> None:
        latencies, observed_lease = self._sample_latencies(), self._observed_lease
        if latencies is None:
            return
        payload = to_spec(record, {} if observed_lease is None else observed_lease.payload)

        def apply_write() -> None:
            try:
                stored_lease = self.sim.server.apply_write(observed_lease, payload)
            except ConflictError:
                self.call_later(latencies[1], on_failure)
                return
            self.sim.add_trace(f"{self.identity} wrote {record.holder!r}")
            self.sim.notify_watchers()
            self.call_later(latencies[1], lambda: on_success(stored_lease))

        self.sim.call_after(latencies[0], apply_write)

    def _on_write_succeeded(self, stored_lease: KubernetesObject) -> None:
        timing = self.sim.plan.timing
        self._observed_lease, self._record, self._observed_at = (
            stored_lease,
            parse_lease_spec(stored_lease.payload),
            self._boot_time(),
        )
        if self._record.holder == self.identity:
            self._leads_until = self._boot_time() + timing.retry_s + timing.renew_deadline_s
