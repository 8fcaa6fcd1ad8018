"""A disturbance that recurs while servers fail and recover.

It strikes only between steps, and rests while the operator acts. Each kind reports what it really
costs: a blind spot, a lapse of the lease or a new leader. None restarts a time limit.
"""

import random
from collections import Counter

import trio

from tests.generated.blind_spots import Cause
from tests.generated.declarations import entries_by_kind
from tests.generated.expectations import FAILURE_STORE_INTERVAL_S, REPORT_MAX_AGE_S, SOURCE_LAG_S
from tests.generated.ground_truth import LONG_AGO, NEVER, Balancer
from tests.generated.obstacles import Obstacle
from tests.generated.scenario import HTTP_CHECKS, Step
from tests.generated.unconfirmed_hangs import note_agents_stop
lazy from tests.generated.runner import ScenarioRunner

DURATION_S = 110
"""How long a disturbance recurs: longer than any time limit for a failure at its start."""
LONG_STALL_S = 2
"""After such a stall, withdrawals wait for new checks. Row: "the first round of checks"."""
CLOCK_STEP_S = 5
"""Enough to end a lease, and too little to make the agents' reports stale."""
OUTAGE_S = 2
"""How long an object is missing, or the checks are inconclusive."""
_OUTSIDE_ACTIONS = frozenset(
    ("wait", "fail", "fail_others", "recover", "break", "glitch", "refuse", "freeze", "repair")
) | {"receiver", "agent_fault", "agents_recover", "drop_requests", "overload"}
"""The steps that happen to dnslb. In all others, somebody acts on it or on its configuration."""


class Disturbances:
    """Performs the step ``disturb``. The method ``_strike_KIND`` causes one disturbance."""

    def __init__(self, runner: ScenarioRunner) -> None:
        self._runner = runner
        self._truth = runner.truth
        self._oracle = runner.oracle
        self._expectations = runner.oracle.expectations
        self._step = Step("disturb")
        self._ends_at = LONG_AGO
        self._has_struck = False
        self._is_disk_full = False
        self._step_counts_by_member = Counter[str]()
        self._random = random.Random(f"disturbances {self._truth.scenario.seed}")
        self.next_at = NEVER
        """When to call `strike_if_due`."""

    async def disturb(self, step: Step) -> None:
        """Cause the disturbance ``step.how`` after each ``step.period`` seconds without it."""
        self._step = step
        self.next_at = self._truth.now()
        self._ends_at = self.next_at + DURATION_S

    async def before_step(self, step: Step) -> None:
        """Let dnslb recover before somebody acts on it, as an operator would."""
        if step.action in _OUTSIDE_ACTIONS or not self._has_struck:
            return
        self._has_struck = False
        self._set_disk(is_full=False)
        balancers = self._truth.balancers_by_name.values()
        calm_from = max((balancer.blind_spots.all.end for balancer in balancers), default=LONG_AGO)
        while self._truth.now() < max(calm_from, self._oracle.lease_lapsed_until):
            await self._runner.tick()
        await self._runner.wait_until_ready()

    def end(self) -> None:
        self.next_at = NEVER
        self._set_disk(is_full=False)

    async def strike_if_due(self) -> None:
        if self._is_disk_full and self._truth.scenario.members > 1:
            # The Raft log grows into the reserved space, which cannot be replenished.
            self._oracle.obstacle_tracker.record_obstacle_for_all(Obstacle.FULL_DISK)
        if self._truth.now() < self.next_at:
            return
        if self._truth.now() > self._ends_at:
            self.end()
            return
        if self._may_strike():
            self._runner.log(f"DISTURBANCE {self._step.how}")
            self._has_struck = True
            await getattr(self, f"_strike_{self._step.how}")()
            self._runner.check_records()
        self.next_at = self._truth.now() + self._step.period
        intervals = map(self._expectations.check_interval_s, self._truth.balancers_by_name.values())
        if self._step.how == "agents" and any(interval_s > OUTAGE_S for interval_s in intervals):
            # In step with an interval, every check of some address would be inconclusive.
            # Row: "no majority, or inconclusive checks".
            self.next_at += self._random.randint(0, OUTAGE_S)

    def _may_strike(self) -> bool:
        """Return False during the steps whose expectations depend on who leads."""
        truth = self._truth
        return self._runner.member_steps.are_all_running and not (
            truth.outdated_member
            or self._runner.drain_steps.oracle.waits
            or any(faults.link_fault for faults in truth.faults_by_provider.values())
        )

    # ------------------------------------------------------------------------------------ members

    async def _strike_pause(self) -> None:
        """Stop the leader for slightly longer than its lease, so that it usually gets it back."""
        scenario = self._truth.scenario
        if scenario.lease_s:
            await self._pause_leader(scenario.renew_deadline_s + 0.1)
        else:
            await self._pause_leader(0.45 if scenario.raft_profile == "lan" else 1.2)

    async def _strike_stall(self) -> None:
        await self._pause_leader(LONG_STALL_S + 1)

    async def _pause_leader(self, duration_s: float) -> None:
        if (leader := await self._runner.member_steps.find_leader()) is None:
            return
        now = self._truth.now()
        for balancer in self._truth.balancers_by_name.values():
            if duration_s >= LONG_STALL_S:
                self._expectations.on_checks_restart(balancer, now, now + duration_s, "stall")
            else:
                balancer.blind_spots.add(now, now + duration_s, "stall")
        if duration_s >= LONG_STALL_S:
            self._expectations.long_stalls.add(now, now + duration_s)
        self._note_lease_lapse(duration_s)
        await self._runner.installation.pause(leader, duration_s)

    async def _strike_clock(self) -> None:
        """Set the leader's wall clock forward, and back the next time."""
        if (leader := await self._runner.member_steps.find_leader()) is None:
            return
        sign = (-1) ** self._step_counts_by_member[leader]
        self._step_counts_by_member[leader] += 1
        self._note_lease_lapse(1)
        self._runner.installation.step_clock(leader, sign * CLOCK_STEP_S)

    def _note_lease_lapse(self, duration_s: float) -> None:
        if self._truth.scenario.members > 1:
            self._oracle.on_lease_lapse(duration_s)
            self._oracle.obstacle_tracker.record_obstacle_for_all(Obstacle.NO_LEADER)
            self._runner.member_steps.may_hand_over = True
            self._runner.member_steps.expect_leader_change()

    async def _strike_transfer(self) -> None:
        await self._runner.member_steps.transfer(Step("transfer", how="at-once"))

    async def _strike_kill(self) -> None:
        member_steps = self._runner.member_steps
        await member_steps.stop_at_once(Step("stop", how="kill"))
        await member_steps.start(Step("start"))
        now = self._truth.now()
        # The member that was killed before may not have a vote again yet.
        blind_from = now - FAILURE_STORE_INTERVAL_S
        cause: Cause = "replica" if self._truth.scenario.lease_s else "restart"
        for balancer in self._truth.balancers_by_name.values():
            self._expectations.on_checks_restart(balancer, blind_from, now, cause)

    async def _strike_agents(self) -> None:
        """Take all agents' routes away, so that no check has a result."""
        now = self._truth.now()
        for balancer in self._truth.balancers_by_name.values():
            lost_s = OUTAGE_S + self._expectations.check_interval_s(balancer)
            self._expectations.on_checks_restart(balancer, now, now + lost_s, "inconclusive")
        self._truth.are_agents_lost = True
        await trio.sleep(OUTAGE_S)
        self._truth.are_agents_lost = False

    async def _strike_reports(self) -> None:
        """Restart all standalone agents, at once or after their reports have expired."""
        truth = self._truth
        lost_s = self._random.choice([OUTAGE_S, REPORT_MAX_AGE_S + 5])
        back_at = truth.now() + lost_s
        note_agents_stop(truth)
        truth.are_agents_restarting = True
        await self._runner.installation.apply_truth()
        while truth.now() < back_at:
            self._expectations.on_agents_reconnect("inconclusive")
            if lost_s > REPORT_MAX_AGE_S:
                self._oracle.obstacle_tracker.record_obstacle_for_all(Obstacle.FEW_AGENTS)
            await self._runner.tick()
        truth.are_agents_restarting = False
        truth.agents_restarted_at = truth.now()
        await self._runner.installation.apply_truth()
        self._expectations.on_agents_reconnect("inconclusive")

    async def _strike_disk(self) -> None:
        """Fill the disk again after a cleanup. dnslb has had the time to reserve what it needs."""
        was_full = self._is_disk_full
        self._set_disk(is_full=False)
        if was_full or self._oracle.is_settled:
            # The first leader may still discover endpoints, and space is reserved every second.
            ready_at = max(self._truth.now(), self._expectations.ready_from)
            await trio.sleep_until(ready_at + OUTAGE_S + 0.5)
            self._set_disk(is_full=True)

    def _set_disk(self, *, is_full: bool) -> None:
        if is_full != self._is_disk_full:
            self._is_disk_full = is_full
            self._runner.installation.set_disk(is_full=is_full)

    # ---------------------------------------------------------------- configuration and discovery

    def _readable_balancer(self) -> Balancer | None:
        """Return the step's name, unless dnslb could not see a change of its declaration."""
        truth = self._truth
        balancer = truth.balancers_by_name.get(self._step.target)
        if balancer is None or balancer.declaration_error:
            return None
        return None if truth.source_faults or truth.forbidden_ingresses_by_domain else balancer

    async def _strike_check(self) -> None:
        """Change all checks of a name, including those of its healthy addresses."""
        if (balancer := self._readable_balancer()) is None:
            return
        if balancer.name.source in ("ingress", "route") and balancer.name.check in HTTP_CHECKS:
            self._runner.name_steps.change_path(balancer)
            await self._runner.installation.apply_truth()
        else:
            await self._runner.drain_steps.edit_checks(balancer, balancer.listed_entries)

    async def _strike_port(self) -> None:
        """Change the check of one server, like a container that restarts on another port."""
        if (balancer := self._readable_balancer()) is not None:
            entries = [e for e in balancer.listed_entries if e.server == self._step.server]
            await self._runner.drain_steps.edit_checks(balancer, entries)

    async def _strike_site(self) -> None:
        """Rename all sites."""
        truth = self._truth
        if self._readable_balancer() is None or not self._runner.drain_steps.may_rename_sites():
            return
        truth.rename_sites()
        for balancer in truth.balancers_by_name.values():
            lag_s = SOURCE_LAG_S.get(balancer.name.source, 0)
            balancer.blind_spots.add(truth.now(), truth.now() + lag_s, "checks")
        await self._runner.reload()

    async def _strike_recreate(self) -> None:
        """Delete the object that declares a name, and create it again."""
        balancer = self._readable_balancer()
        if balancer is None or len(entries_by_kind(balancer)) != 1:
            return
        now = self._truth.now()
        back_at = now + OUTAGE_S + SOURCE_LAG_S[balancer.name.source]
        self._expectations.on_new_checks(balancer, now, back_at, "restart")
        balancer.is_declared = False
        await self._runner.installation.apply_truth()
        await trio.sleep(OUTAGE_S)
        balancer.is_declared = True
        await self._runner.installation.apply_truth()
