"""Applies random events to a controller, and checks its invariants after each one.

The oracle counts votes itself, and shares no code with the controller.
"""

import random
from collections.abc import Callable, Mapping

from dnslb.decide.events_and_actions import Event, LeaseChanged, LoopStalled, ReportArrived
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import Failure, FailureKind, Plan, RRsetChange, RRsetKey
from dnslb.model.names import most_specific_zone
from dnslb.model.operator_commands import CommandKind
from dnslb.model.votes.health import DOWN, UNKNOWN, UP
from tests.decide.deferred_sim import AGENTS, FOREIGN_RECORDS, ZONES, DeferredControllerSim

VOTE_CHOICES = (UP, UP, UP, DOWN, DOWN, UNKNOWN)


class RandomWalk(DeferredControllerSim):
    """One event sequence, determined by its seed."""

    def __init__(self, seed: int, should_compare: bool = True, is_fenced: bool = False) -> None:
        self.rng = random.Random(seed)
        self.trace: list[str] = []
        self.ever_published_ips: set[str] = set()
        self.ips_failed_after_publication: set[str] = set()
        # For each name and address that a reload has removed, the address that it added instead.
        self.successor_by_removed: dict[tuple[str, str], str] = {}
        # Those whose successor has been healthy.
        self.replaced_addresses: set[tuple[str, str]] = set()
        super().__init__(should_compare, is_fenced)
        # A name keeps its records while it is not configured.
        self.last_lb_by_name = dict(self.settings.by_name)

    # ---------------------------------------------------------------------------- the oracle

    def health_state(self, lb: LoadBalancer, address: str) -> str:
        """Return the health state: a majority of all agents, from reports at most 45
        seconds old.
        """
        states = []
        for endpoint in lb.endpoints:
            if endpoint.address != address:
                continue
            votes = []
            for report in self.reports_by_agent.values():
                monitor_index = report.monitors.index_of.get(endpoint.monitor)
                if self.now.mono < report.arrived_mono + 45 and monitor_index is not None:
                    votes.append(report.votes[monitor_index])
            is_up, is_down = votes.count(UP) * 2 > len(AGENTS), votes.count(DOWN) * 2 > len(AGENTS)
            states.append("up" if is_up else "down" if is_down else "unknown")
        return "down" if "down" in states else "unknown" if "unknown" in states else "up"

    def on_plan(self, plan: Plan) -> None:
        """Check a plan's invariants when it is dispatched."""
        assert self.lease is not None, "a plan without the lease"
        assert plan.term == self.lease.term
        assert len(self.agents_with_full_round) >= 2, "a plan before a full round from a quorum"
        assert not self.is_paused(plan), "a plan in spite of a pause"
        for change in plan.changes:
            assert change.key not in FOREIGN_RECORDS, f"touches {change.key}"
            assert change.key.name in self.all_names, f"touches {change.key}"
            assert most_specific_zone(change.key.name, ZONES) == plan.zone
            lb = self.settings.by_name.get(change.key.name)
            if lb is None:
                assert change.key.name in self.state.operator.deletions
                assert change.after is None
                continue
            self.check_change(lb, change, plan)

    def check_change(self, lb: LoadBalancer, change: RRsetChange, plan: Plan) -> None:
        overrides_by_key = self.state.operator.overrides
        health_by_ip = {a: self.health_state(lb, a) for a in lb.addresses}
        priority_by_ip = {e.address: e.priority for e in lb.endpoints}
        override_kind_by_ip = {
            endpoint.address: override.kind
            for endpoint in lb.endpoints
            if (override := overrides_by_key.get((lb.name, endpoint.id)))
        }
        up_addresses = {a for a in lb.addresses if override_kind_by_ip.get(a, "") == "force-up"}
        up_addresses |= {
            address
            for address in lb.addresses
            if address not in override_kind_by_ip and health_by_ip[address] == "up"
        }
        for address in change.withdrawals:
            if address not in lb.addresses or override_kind_by_ip.get(address) in (
                "drain",
                "force-down",
            ):
                continue
            is_stalled = (
                self.reporters_since_stall is not None and len(self.reporters_since_stall) < 2
            )
            assert not is_stalled or self.state.operator.approvals, "withdraws after a stall"
            preferred_ips = {a for a in up_addresses if priority_by_ip[a] < priority_by_ip[address]}
            if override_kind_by_ip.get(address) == "force-up" or health_by_ip[address] != "down":
                assert preferred_ips, (
                    f"withdraws {address} of {lb.name}, which is {health_by_ip[address]}"
                )
        if change.after is None:
            other_rtype = "A" if change.key.rtype == "AAAA" else "AAAA"
            other_change = next(
                (c for c in plan.changes if c.key == RRsetKey(lb.name, other_rtype)), None
            )
            # Judged by the last read: a manual edit is invisible until the next one.
            known_rrsets_by_key = self.controller._zones.by_name[plan.zone].records.rrsets
            other_rrset_stays = (
                other_change.after is not None
                if other_change
                else RRsetKey(lb.name, other_rtype) in known_rrsets_by_key
            )
            assert other_rrset_stays or lb.policy.when_all_down == "none", f"empties {change.key}"
        self.check_withdrawals_counted(lb, change, override_kind_by_ip)

    def check_withdrawals_counted(
        self, lb: LoadBalancer, change: RRsetChange, override_kind_by_ip: Mapping[str, str]
    ) -> None:
        """Check that health-based withdrawals are durably charged to the guard before dispatch."""
        window = self.state.guard.window
        charged_withdrawals = window.withdrawn if window else frozenset()
        for address in change.withdrawals:
            if (
                override_kind_by_ip.get(address) in ("drain", "force-down")
                or self.state.operator.approvals
            ):
                continue
            if self.is_failback(lb, change, address):
                continue
            assert (lb.name, address) in charged_withdrawals, f"{address} leaves uncharged"

    def is_failback(self, lb: LoadBalancer, change: RRsetChange, address: str) -> bool:
        """Return whether a healthy standby leaves for a recovered address (`guard.md` 4.4)."""
        priority_by_address = {
            endpoint.address: endpoint.priority
            for endpoint in lb.endpoints
            if self.health_state(lb, endpoint.address) == "up"
        }
        new_values = change.after.values if change.after else ()
        recovered_addresses = self.ips_failed_after_publication.intersection(
            priority_by_address, new_values
        )
        return address in priority_by_address and any(
            priority_by_address[recovered_ip] < priority_by_address[address]
            for recovered_ip in recovered_addresses
        )

    def step(self, event: Event) -> None:
        if isinstance(event, ReportArrived):
            self.record_failures()
        super().step(event)
        self.record_replacements()

    def reload(self, lbs: tuple[LoadBalancer, ...]) -> None:
        for lb in lbs:
            old_lb = self.last_lb_by_name.get(lb.name, lb)
            self.last_lb_by_name[lb.name] = lb
            listed_ips = {*lb.addresses, *lb.policy.fallback}
            for address in listed_ips:
                self.successor_by_removed.pop((lb.name, address), None)
            removed_ips = sorted({*old_lb.addresses, *old_lb.policy.fallback} - listed_ips)
            added_ips = sorted(set(lb.addresses).difference(old_lb.addresses))
            for removed_ip, added_ip in zip(removed_ips, added_ips, strict=False):
                self.successor_by_removed[lb.name, removed_ip] = added_ip
        super().reload(lbs)

    def record_replacements(self) -> None:
        for (name, address), successor in self.successor_by_removed.items():
            lb = self.settings.by_name.get(name)
            if lb and successor in lb.addresses and self.health_state(lb, successor) == "up":
                self.replaced_addresses.add((name, address))

    def record_failures(self) -> None:
        self.ever_published_ips.update(*(record_ips for _, record_ips in self.records.values()))
        for lb in self.settings.by_name.values():
            # A failback ends when the address is in DNS without a standby beside it.
            _, published_ips = self.records.get(RRsetKey(lb.name, "A"), (0, ()))
            if len({e.priority for e in lb.endpoints if e.address in published_ips}) == 1:
                self.ips_failed_after_publication.difference_update(
                    ip
                    for ip in published_ips
                    if ip in lb.addresses and self.health_state(lb, ip) == "up"
                )
            addresses = self.ever_published_ips.intersection(lb.addresses)
            self.ips_failed_after_publication |= {
                ip for ip in addresses if self.health_state(lb, ip) == "down"
            }

    def on_commit(self) -> None:
        """Check that stored budgets are shares of what was published when the window opened.

        The global limit omits "a removed address whose place a new one has taken" (`guard.md` 4.4,
        and "Guard" in `docs/reference/configuration.md`). The name's own limit counts it.
        """
        window = self.state.guard.window
        withdrawn = window.withdrawn if window else frozenset()
        # An address that is listed again counts from its next withdrawal.
        self.replaced_addresses &= withdrawn.union(self.successor_by_removed)
        if window is None:
            return
        published_total = sum(window.base.values())
        if published_total >= 6:
            limited = withdrawn - self.replaced_addresses
            assert len(limited) <= -(-published_total // 2), "more than half of all"
        # Its share is the same in all configurations.
        base_count = window.base.get("api.example.org", 0)
        withdrawn_count = sum(lb == "api.example.org" for lb, _ in window.withdrawn)
        assert not base_count or withdrawn_count <= -(-base_count // 2), (
            "more than half of api.example.org"
        )

    def held_addresses(self) -> set[tuple[RRsetKey, str]]:
        episodes_by_key = self.controller._store.decisions.guard.episodes
        return {(key, a) for key, episode in episodes_by_key.items() for a in episode.addresses}

    def check_invariants(self) -> None:
        """Check the invariants that hold after every step."""
        for key, record in FOREIGN_RECORDS.items():
            assert self.records.get(key) == record, f"{key} was touched"
        for zone in self.controller._zones.by_name.values():
            assert len(zone.writes.plans_in_flight) <= 2
        history = self.controller._history
        assert len(history._created_wall) <= 100
        assert len(history.failures_by_id) <= 100
        assert {key.name for key in self.state.owned} <= self.all_names

    # ------------------------------------------------------------------------------ the walk

    def run_events(self, step_count: int) -> None:
        """Apply random events, and record them in the trail for debugging."""
        actions = [
            (name, action)
            for name, weight, action in self._weighted_actions()
            for _ in range(weight)
        ]
        for _ in range(step_count):
            name, action = self.rng.choice(actions)
            previously_held = self.held_addresses()
            self.trace.append(name)
            action()
            if name == "wait":
                self.check_holds_do_not_expire(previously_held)
            self.check_invariants()

    def check_holds_do_not_expire(self, previously_held: set[tuple[RRsetKey, str]]) -> None:
        """Check that no latch was released by time alone."""
        for key, address in previously_held - self.held_addresses():
            _, published_ips = self.records.get(key, (0, ()))
            lb = self.settings.by_name.get(key.name)
            has_recovered = (
                lb and address in lb.addresses and self.health_state(lb, address) == "up"
            )
            is_overridden = any(name == key.name for name, _ in self.state.operator.overrides)
            assert (
                address not in published_ips
                or has_recovered
                or is_overridden
                or self.state.operator.approvals
            )

    def _weighted_actions(self) -> list[tuple[str, int, Callable[[], object]]]:
        rng = self.rng
        return [
            ("flip", 14, self._flip_monitor),
            ("agent", 4, lambda: self._vote(rng.choice(AGENTS), rng.choice(VOTE_CHOICES))),
            ("agents", 2, self._vote_all),
            ("silence", 1, lambda: self.muted_agents.add(rng.choice(AGENTS))),
            ("wait", 12, lambda: self.wait(rng.choice((0.1, 1.0, 4.0, 15.0, 61.0, 400.0)))),
            ("work", 16, lambda: self.run_next_job(rng.choice(ZONES))),
            ("fault", 4, self._fail_next_job),
            ("commit", 12, self.finish_commit),
            ("full", 1, lambda: self.finish_commit("no space left on device")),
            ("find", 3, self.finish_lookup),
            ("drain", 6, self.drain_queues),
            ("lease", 2, self._toggle_lease),
            ("renewed", 1, lambda: self.step(LeaseChanged(self.lease))),
            ("restart", 1, self.start_process),
            ("reload", 2, lambda: self.reload(rng.choice(self.configurations))),
            ("steer", 5, self._send_random_command),
            ("edit", 2, self._edit_externally),
            ("stall", 1, self._stall_event_loop),
            ("rival", 1, lambda: self.steal_marker(rng.choice(ZONES))),
        ]

    def _vote(self, agent: str, vote: int) -> None:
        self.report(agent, bytes([vote]) * len(self.settings.monitors))

    def _vote_all(self) -> None:
        for agent in AGENTS:
            self._vote(agent, self.rng.choice((UP, UP, DOWN)))

    def _flip_monitor(self) -> None:
        """Flip one monitor's state for most agents."""
        monitors = self.settings.monitors
        monitor_index, vote = self.rng.randrange(len(monitors)), self.rng.choice(VOTE_CHOICES)
        for agent in self.rng.sample(AGENTS, self.rng.choice((1, 2, 3, 3))):
            votes = bytearray(self.last_votes(agent))
            votes[monitor_index] = vote
            self.report(agent, bytes(votes))

    def _fail_next_job(self) -> None:
        failure_kinds: tuple[FailureKind, ...] = (
            "temporary",
            "refused",
            "conflict",
            "unknown",
            "gated",
        )
        kind = self.rng.choice(failure_kinds)
        was_applied = kind == "unknown" and self.rng.random() < 0.5
        self.run_next_job(self.rng.choice(ZONES), Failure(kind, "the provider is ill"), was_applied)

    def _toggle_lease(self) -> None:
        if self.lease is None:
            self.gain_lease()
        else:
            self.lease = None
            self.step(LeaseChanged(None))

    def _send_random_command(self) -> None:
        rng, lb = self.rng, self.rng.choice(self.settings.loadbalancers)
        address, expires_wall = rng.choice(lb.addresses), rng.choice((None, self.now.wall + 30))
        command_kind: CommandKind = rng.choice(
            ("drain", "force-up", "force-down", "clear", "clear")
        )
        held_ids = [c.id for c in self.status.changes if c.state == "held"]
        match rng.randrange(6):
            case 0:
                self.command("pause", *rng.choice(((), (lb.name,))), expires_wall=expires_wall)
            case 1:
                self.command("resume")
            case 2 if held_ids:
                self.command(rng.choice(("approve", "approve", "drop")), rng.choice(held_ids))
            case 3:
                self.command("sync")
            case 4 if self.status.released_names:
                name = rng.choice(self.status.released_names)
                self.command("release", name, delete=rng.random() < 0.5)
            case _:
                is_confirmed = rng.random() < 0.5
                self.command(
                    command_kind,
                    address,
                    lb=lb.name,
                    expires_wall=expires_wall,
                    is_confirmed=is_confirmed,
                )

    def _edit_externally(self) -> None:
        """Edit one of our names externally."""
        lb = self.rng.choice(self.settings.loadbalancers)
        key = RRsetKey(lb.name, "A")
        ipv4s = [a for a in lb.addresses if ":" not in a] + ["203.0.113.99"]
        new_ips = tuple(sorted(self.rng.sample(ipv4s, self.rng.randrange(len(ipv4s)))))
        if new_ips:
            self.records[key] = (60, new_ips)
        else:
            self.records.pop(key, None)

    def _stall_event_loop(self) -> None:
        self.step(LoopStalled(0.5))  # too short to make any report stale
        self.reporters_since_stall = set()
        self.step(LoopStalled(5.0))

    def end_faults_and_check_convergence(self) -> None:
        """End all faults and overrides, and check that the controller converges.

        Everything that can be published must be, with no pending work and no stale state.
        """
        self.drain_queues()
        if self.lease is None:
            self.gain_lease()
        self.command("resume")
        self.drain_queues()
        for name, endpoint_id in list(self.state.operator.overrides):
            # A rival may hold the marker of a zone: the first write there costs the lease, and only
            # an instance that has it takes commands.
            if self.lease is None:
                self.gain_lease()
            self.command("clear", endpoint_id, lb=name)
            self.drain_queues()
        self.reload(self.configurations[0])
        for agent in AGENTS:
            self._vote(agent, UP)
        for _ in range(65):  # minutes: some alerts last for an hour
            self.drain_queues()
            if self.lease is None:
                self.gain_lease()
            self.wait(60, interval_s=30.0)
            self.drain_queues()
            for change in self.status.changes:
                if change.state == "held":
                    self.command("approve", change.id)
                    self.drain_queues()
        for lb in self.settings.loadbalancers:
            best_priority = min(e.priority for e in lb.endpoints)
            expected_ips = {e.address for e in lb.endpoints if e.priority == best_priority}
            keys = (RRsetKey(lb.name, "A"), RRsetKey(lb.name, "AAAA"))
            published_ips = {a for key in keys if key in self.records for a in self.records[key][1]}
            assert published_ips == expected_ips, (
                f"{lb.name}: {self.status.loadbalancers[lb.name].sentence}"
            )
        assert not [c for c in self.status.changes if c.state in ("pending", "held", "applying")]
        assert {alert.kind for alert in self.status.attention} <= {"released"}
        assert not self.state.operator.approvals
        assert not self.state.operator.rejections
        assert not self.pending_command_tickets
        writer, store = self.controller._writer, self.controller._store
        assert not writer.in_flight.approvals
        assert not store._pending_commands
        assert not store._consumed_ids
        assert not self.held_addresses()
