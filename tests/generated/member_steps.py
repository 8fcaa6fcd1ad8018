"""The steps that start and stop members, and move the leadership."""

from typing import Any

from tests.generated.ground_truth import ProviderFaults
from tests.generated.obstacles import Obstacle
from tests.generated.oracle import Violation
from tests.generated.scenario import Step
lazy from tests.generated.runner import ScenarioRunner

FAST_POLL_S = 8
"""How long the status is read every second after the leader may have changed."""


class MemberSteps:
    """Each public method that takes a `Step` performs the action with its name."""

    def __init__(self, runner: ScenarioRunner) -> None:
        self._runner = runner
        self._truth = runner.truth
        self._oracle = runner.oracle
        self._installation = runner.installation
        self._running_members = runner.running_members
        self._isolated_members: set[str] = set()
        self._term = 0
        self._awaits_election = False
        self._fast_poll_until = 0.0
        self.may_hand_over = False
        """Whether dnslb has had a reason to change its leader by itself."""

    # ----------------------------------------------------------------------------- who is leading

    @property
    def is_leader_changing(self) -> bool:
        return self._truth.now() < self._fast_poll_until or self._awaits_election

    def expect_leader_change(self) -> None:
        self._fast_poll_until = self._truth.now() + FAST_POLL_S

    async def fetch_statuses(self) -> list[Any]:
        """Return the statuses of the running members, and note what they say about the leader."""
        statuses = [
            (await self._installation.request(member, "status"))[1]
            for member in self._running_members
        ]
        term = max((status["term"] or 0 for status in statuses), default=self._term)
        if term != self._term and self.may_hand_over:
            self._oracle.on_handover()
        self._term = term
        if leaders := _leaders_of(statuses):
            self._note_leader(leaders[0])
        return statuses

    def _note_leader(self, leader: str) -> None:
        truth = self._truth
        is_outdated = leader == truth.outdated_member
        if truth.scenario.lease_s:
            self._running_members.sort(key=leader.__eq__)
            self._oracle.is_leader_outdated = is_outdated
        if self._awaits_election and is_outdated:
            # It lacks names until it has handed over.
            for copy in truth.copies_by_key.values():
                if copy.name.later and copy.name.fqdn in truth.outdated_names:
                    self._oracle.obstacle_tracker.record_obstacle(Obstacle.LACKS_NAME, copy)
        self._awaits_election = False

    async def find_leader(self) -> str | None:
        if len(self._installation.members) == 1:
            return next(iter(self._running_members), None)
        return next(iter(_leaders_of(await self.fetch_statuses())), None)

    @property
    def are_all_running(self) -> bool:
        return len(self._running_members) == len(self._installation.members)

    # -------------------------------------------------------------------------------------- steps

    async def start(self, step: Step) -> None:
        was_running = bool(self._running_members)
        for member in self._installation.members:
            if member not in self._running_members:
                if member in self._isolated_members:  # It still has the alerts of its isolation.
                    self._isolated_members.remove(member)
                    self._oracle.obstacle_tracker.record_obstacle_for_all(Obstacle.NO_LEADER)
                self._truth.crash_loops.on_start(member)
                await self._installation.start(member)
                self._running_members.append(member)
                self._truth.stopped_agents.discard(member)
                self._oracle.expectations.member_started_at = self._truth.now()
                self._oracle.expectations.on_agents_reconnect()
        if not was_running:
            self._oracle.on_start()
        self.expect_leader_change()

    async def stop(self, step: Step) -> None:
        """Stop one member, or isolate it from the others. A cluster keeps its quorum."""
        if len(self._installation.members) > 1:
            await self._runner.wait_until_ready()
        await self.stop_at_once(step)

    async def stop_at_once(self, step: Step) -> None:
        leader = await self.find_leader()
        if leader is None or not self.are_all_running:
            return
        followers = [member for member in self._running_members if member != leader]
        member = step.target if step.target in self._running_members else leader
        if followers and step.target == "follower":
            member = followers[0]
        self._running_members.remove(member)
        self._oracle.expectations.on_agents_reconnect()
        if followers:
            self._note_member_loss(member, step.how, is_leader=member == leader)
        else:
            self._oracle.on_stop()
        if step.how == "isolate":
            self._isolated_members.add(member)
        else:
            keeps_files = not self._truth.scenario.lease_s  # A replica gets a new pod.
            is_killed = step.how == "kill"
            self._truth.crash_loops.on_stop(member, is_killed=is_killed, keeps_files=keeps_files)
        await self._installation.stop(member, step.how)
        self.expect_leader_change()

    def _note_member_loss(self, member: str, how: str, *, is_leader: bool) -> None:
        truth = self._truth
        oracle = self._oracle
        if not truth.scenario.lease_s:  # A replica has a vote only for itself.
            truth.stopped_agents.add(member)
        if is_leader:
            # A leader whose write may still be in flight lets its Lease expire.
            has_faults = any(f != ProviderFaults() for f in truth.faults_by_provider.values())
            oracle.on_leader_change(is_released=how == "term" and not has_faults)
            oracle.leader_replaced_at = oracle.expectations.ready_from
        if how == "term" and not truth.scenario.lease_s:
            # "Ranking of successors": one that has handed over ranks below the outdated one.
            self._awaits_election = is_leader and self.may_hand_over and bool(truth.outdated_member)
            return
        if how == "isolate" or (is_leader and how == "kill"):
            oracle.obstacle_tracker.record_obstacle_for_all(Obstacle.NO_LEADER)
        oracle.providers_needing_handover = {
            provider for provider, faults in truth.faults_by_provider.items() if faults.link_fault
        }
        # An election may choose the outdated member, which then hands over.
        self.may_hand_over |= bool(truth.outdated_member)
        self._awaits_election = is_leader and bool(truth.outdated_member)

    async def transfer(self, step: Step) -> None:
        """Transfer leadership: to the outdated member if that is the target, or else to any."""
        is_ready = step.how == "at-once" or await self._runner.wait_until_ready()
        if len(self._running_members) < 2 or not is_ready:
            return
        if self._truth.scenario.lease_s:  # The operator deletes the leader's pod.
            await self.stop_at_once(Step("stop", how="term"))
            await self.start(step)
            return
        outdated_member = self._truth.outdated_member
        is_to_outdated = step.target == "outdated" and outdated_member in self._running_members
        body = {"command": "leadership_transfer", "arguments": []}
        if is_to_outdated:
            arguments = [outdated_member, f"127.0.0.{outdated_member[1]}:7000"]
            body = {"command": "leadership_transfer_to_server", "arguments": arguments}
        self._oracle.on_leader_change()
        status, reply = await self._installation.request(self._running_members[0], "raft", body)
        self._runner.log(f"transfer: {status} {reply}")
        if is_to_outdated and status != 200 and await self.find_leader() != outdated_member:
            raise Violation("command", f"the transfer returned {status}: {reply}")
        self._oracle.is_leader_outdated = is_to_outdated
        self.expect_leader_change()

    async def hold_back(self, step: Step) -> None:
        """Leave a follower's file unchanged until the step ``roll_out``."""
        if self.are_all_running and self._running_members[1:] and not self._truth.outdated_member:
            await self._runner.wait_until_ready()
            leader = await self.find_leader()
            followers = [member for member in self._running_members if member != leader]
            self._truth.outdated_member = followers[step.server % len(followers)] if leader else ""

    async def roll_out(self, step: Step) -> None:
        truth = self._truth
        if not truth.outdated_member:
            return
        if self._oracle.is_leader_outdated:
            for fqdn in truth.outdated_names:
                self._oracle.expectations.leader_load_times[fqdn] = truth.now()
        truth.outdated_member = ""
        truth.outdated_names = set()
        self._oracle.is_leader_outdated = False
        self._oracle.expectations.on_agents_reconnect()
        await self._runner.reload()

    async def cut(self, step: Step) -> None:
        """Cut the leader off from a provider."""
        provider = self._runner.provider_of(step)
        if provider.kind == "file" or not (self.are_all_running and self._running_members[1:]):
            return
        await self._runner.wait_until_ready()
        if (leader := await self.find_leader()) is not None:
            faults = self._truth.faults_by_provider[provider]
            faults.link_fault = step.how
            faults.link_fault_member = leader
            self._oracle.providers_needing_handover.add(provider)
            self.may_hand_over = True


def _leaders_of(statuses: list[Any]) -> list[str]:
    """Return the members that consider themselves the leader, the one of the latest term first."""
    latest_first = sorted(statuses, key=lambda status: -(status["term"] or 0))
    return [status["instance_id"] for status in latest_first if status["role"] == "leader"]
