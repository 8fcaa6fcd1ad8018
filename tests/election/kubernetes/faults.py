"""Faults for the simulation: pauses, partitions, kills, clock changes and kubectl edits."""

from collections.abc import Callable

from dnslb.election.kubernetes.api_codec import JsonValue
lazy from tests.election.kubernetes.simulation import LeaseSim, SimulatedMachine


class FaultInjector:
    def __init__(self, sim: LeaseSim) -> None:
        self.sim = sim
        self.fault_actions: list[Callable[[SimulatedMachine], None]] = [
            self._isolate,
            self._kill,
            self._resign,
            self._stop,
            self._set_wall_clock,
            self._annotate_lease,
        ]
        if not sim.plan.has_client_go:
            self.fault_actions.append(self._pause_machine)
        if sim.plan.has_manual_edits and not sim.plan.has_client_go:
            self.fault_actions += [
                self._delete_lease,
                self._clear_holder,
                self._shorten_duration,
                self._reset_transitions,
            ]
            self.fault_actions += [self._restore_old_lease, self._set_holder]

    def begin(self) -> None:
        self.sim.call_after(self.sim.rng.expovariate(1 / 5), self._inject_fault)

    def _inject_fault(self) -> None:
        sim = self.sim
        if sim.faults_stopped:
            return
        machine = sim.rng.choice(sim.machines)
        sim.rng.choice(self.fault_actions)(machine)
        sim.call_after(sim.rng.expovariate(1 / 5), self._inject_fault)

    def end(self) -> None:
        sim = self.sim
        sim.faults_stopped = True
        sim.add_trace("all is well again")
        for machine in sim.machines:
            machine.is_cut_off = False
            if machine.is_paused:
                machine.resume()
            machine.start()

    # ------------------------------------------------------------------------- to an instance

    def _undo_after(self, seconds: float, undo: Callable[[], None]) -> None:
        self.sim.call_after(seconds, undo)

    def _isolate(self, machine: SimulatedMachine) -> None:
        machine.is_cut_off = True
        self.sim.add_trace(f"{machine.identity} is cut off")

        def undo() -> None:
            machine.is_cut_off = False

        self._undo_after(self.sim.rng.uniform(1, 30), undo)

    def _pause_machine(self, machine: SimulatedMachine) -> None:
        if machine.is_running and not machine.is_paused:
            machine.is_paused = True
            self.sim.add_trace(f"{machine.identity} stands still")
            self._undo_after(self.sim.rng.uniform(0.5, 25), machine.resume)

    def _kill(self, machine: SimulatedMachine) -> None:
        if machine.is_running:
            machine.kill()
            self._undo_after(self.sim.rng.uniform(0.2, 20), machine.start)

    def _resign(self, machine: SimulatedMachine) -> None:
        if machine.is_running and not machine.is_paused:
            machine.resign(10.0)

    def _stop(self, machine: SimulatedMachine) -> None:
        """Stop the instance, as on SIGTERM."""
        if machine.is_running and not machine.is_paused:
            machine.resign(9999.0)
            machine.call_later(2.5, machine.kill)
            self._undo_after(self.sim.rng.uniform(3, 20), machine.start)

    def _set_wall_clock(self, machine: SimulatedMachine) -> None:
        machine.clocks.initial_wall += self.sim.rng.choice((-3600, -5, 5, 86400))

    # ------------------------------------------------------------------------- to the Lease

    def _annotate_lease(self, machine: SimulatedMachine) -> None:
        self.sim.server.edit({})
        self.sim.notify_watchers()

    def _edit_lease(self, **fields: JsonValue) -> None:
        self.sim.add_trace(f"a person sets {fields}")
        self.sim.server.edit(fields)
        self.sim.notify_watchers()

    def _delete_lease(self, machine: SimulatedMachine) -> None:
        self.sim.add_trace("a person deletes the Lease")
        self.sim.server.lease = None
        self.sim.notify_watchers()

    def _clear_holder(self, machine: SimulatedMachine) -> None:
        self._edit_lease(holderIdentity=self.sim.rng.choice(("", None)))

    def _shorten_duration(self, machine: SimulatedMachine) -> None:
        self._edit_lease(leaseDurationSeconds=1)

    def _reset_transitions(self, machine: SimulatedMachine) -> None:
        self._edit_lease(leaseTransitions=self.sim.rng.choice((0, None)))

    def _set_holder(self, machine: SimulatedMachine) -> None:
        self._edit_lease(holderIdentity=machine.identity)

    def _restore_old_lease(self, machine: SimulatedMachine) -> None:
        older_payloads = self.sim.server.older_payloads
        if older_payloads:
            self._edit_lease(**self.sim.rng.choice(older_payloads))
