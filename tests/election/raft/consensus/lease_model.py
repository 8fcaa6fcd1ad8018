"""An idealised Raft with an adversary, which checks the real lease code against the safety rules.

The rules are `leadership.md` 1.1 to 1.6.

Unlike in the real engine, logs are tuples and storage is perfect. Messages may arrive at any later
time, twice or never; members pause for any duration; and clocks drift by the assumed maximum.

A schedule in which nothing else happens is legal, so two leases that would overlap in the future
are already a violation. Each rule that can be removed is a separate method, which an ablation
overrides (`lease_ablations`).
"""

import math
import random

from dnslb.election.raft.consensus.lease import CLOCK_DRIFT_MAX, LeaseRelease, LeaseState
from tests.election.raft.consensus.lease_members import Config, LeaseOverlapError, Member, Message

MESSAGES_MAX = 40


class LeaseModel:
    """The model. At each start, a member's lease duration is drawn from ``lease_durations_s``."""

    lease_durations_s: tuple[float, ...] = (1.0,)
    changes_membership = True
    compares_logs = True

    def __init__(self, seed: int, node_count: int = 3) -> None:
        self.rng = rng = random.Random(seed)
        self.true_time_s = 0.0
        self.messages: list[Message] = []
        self.trace: list[str] = []
        self.lease_count = 0
        ids = [chr(ord("a") + i) for i in range(node_count)]
        voter_count = (
            rng.choice([1, 2, node_count, node_count, node_count])
            if self.changes_membership
            else node_count
        )
        initial_voters = frozenset(ids[:voter_count])
        self.members_by_id: dict[str, Member] = {}
        for member_id in ids:
            clock_rate = rng.choice(
                [1.0, 1 + CLOCK_DRIFT_MAX, 1 + CLOCK_DRIFT_MAX, 1 + rng.random() * CLOCK_DRIFT_MAX]
            )
            lease_s = rng.choice(self.lease_durations_s)
            # All have been running for long: what a start owes is tried by restarts.
            lease_state = LeaseState(member_id, lease_s, promised_until=-math.inf)
            clock_offset = rng.uniform(-50, 50)
            self.members_by_id[member_id] = Member(
                member_id,
                clock_rate,
                clock_offset,
                lease_state,
                ((0, initial_voters),),
                largest_lease_s=lease_s,
            )

        if rng.random() < 0.7:
            self.elect_initial_leader()

    def elect_initial_leader(self) -> None:
        """Start with a leader whose lease a majority has acknowledged, so that there is one to
        violate.
        """
        member = self.members_by_id[min(self.members_by_id)]
        self.campaign(member)
        for kind in ("ask", "vote", "append", "answer"):
            batch, self.messages = self.messages, []
            for message in batch:
                matches_kind = message.kind == kind
                if matches_kind and self.rng.random() < 0.8:
                    self.deliver(message)
                else:
                    self.messages.append(message)
        self.true_time_s += self.rng.random() * 0.5

    # --------------------------------------------------------- what an ablation may leave out

    def startup_lease_state(self, member: Member, lease_s: float) -> LeaseState:
        now = member.clock(self.true_time_s)
        member.largest_lease_s = max(member.largest_lease_s, lease_s)
        return LeaseState.at_startup(
            member.id, now=now, lease_s=lease_s, longest_s=member.largest_lease_s
        )

    def promise(self, one: Member, lease_s: float, *, entries_only: bool) -> None:
        one.largest_lease_s = max(one.largest_lease_s, lease_s)
        one.lease_state = one.lease_state.promise(
            now_boot=one.clock(self.true_time_s), lease_s=lease_s
        )

    def candidate_lease_state(self, one: Member, release: LeaseRelease | None) -> LeaseState:
        return one.lease_state.become_candidate(
            one.term, now=one.clock(self.true_time_s), release=release
        )

    def record_vote(self, one: Member, message: Message) -> None:
        now = one.clock(self.true_time_s)
        one.lease_state = one.lease_state.record_vote(
            message.term, wait_s=message.value_s, now_boot=now
        )

    def begin_round(self, one: Member) -> None:
        one.lease_state = one.lease_state.begin_heartbeat_round(
            now_boot=one.clock(self.true_time_s)
        )

    def record_acknowledgement(self, one: Member, message: Message) -> None:
        one.lease_state = one.lease_state.record_ack(
            message.source, term=message.term, round_number=message.round_number
        )

    def lease_voters(self, member: Member) -> Config:
        return member.config()

    def become_follower(self, one: Member) -> None:
        one.lease_state = one.lease_state.become_follower()

    def release(self, one: Member) -> LeaseRelease:
        one.lease_state, release = one.lease_state.release(now_boot=one.clock(self.true_time_s))
        return release

    def may_change_membership(self, member: Member) -> bool:
        config_index = max(i for i, (_, config) in enumerate(member.log) if config is not None)
        return (
            config_index <= member.commit_index
            and member.log[member.commit_index][0] == member.term
        )

    def accepts_release(self, member: Member, message: Message) -> bool:
        """Return whether an earlier lease release may still be used."""
        return message.term >= member.term

    def lose_contact(self, member: Member) -> None:
        """Close a stream, which changes no promise."""

    # -------------------------------------------------------------------------------- oracle

    def interval(self, one: Member) -> tuple[float, float] | None:
        interval = one.lease_state.lease_interval(self.lease_voters(one))
        if interval is None:
            return None
        return max(one.to_true_s(interval.begins_at), self.true_time_s), one.to_true_s(
            interval.ends_at
        )

    def check_no_overlap(self) -> None:
        intervals = [
            (member.id, *span)
            for member in self.members_by_id.values()
            if (span := self.interval(member)) is not None and span[0] < span[1]
        ]
        self.lease_count += len(intervals)
        for i, (a, start, end) in enumerate(intervals):
            for b, other_start, other_end in intervals[:i]:
                if min(end, other_end) - max(start, other_start) > 1e-7:
                    raise LeaseOverlapError(
                        f"{a} may write {start:.3f} to {end:.3f} and {b} {other_start:.3f} to "
                        f"{other_end:.3f}, at {self.true_time_s:.3f}"
                    )

    # ------------------------------------------------------------------------------- actions

    def log(self, text: str) -> None:
        self.trace.append(f"{self.true_time_s:.3f} {text}")

    def send(self, message: Message) -> None:
        self.messages.append(message)

    def step_down(self, member: Member, term: int) -> None:
        if term > member.term:
            member.term, member.voted_for = term, None
        self.become_follower(member)
        member.votes, member.match_length_by_member = set(), {}

    def campaign(self, member: Member, release: LeaseRelease | None = None) -> None:
        if member.id not in member.config():
            return
        self.step_down(member, member.term + 1)
        member.voted_for, member.votes = member.id, {member.id}
        member.campaigned_at = member.clock(self.true_time_s)
        member.lease_state = self.candidate_lease_state(member, release)
        self.log(f"{member.id} stands in {member.term}{' by release' if release else ''}")
        log_length, last_term = len(member.log), member.log[-1][0]
        for voter in sorted(member.config() - {member.id}):
            self.send(
                Message(
                    "ask",
                    member.id,
                    voter,
                    self.true_time_s,
                    member.term,
                    log_length=log_length,
                    last_term=last_term,
                )
            )
        self.count_votes(member)

    def count_votes(self, member: Member) -> None:
        config = member.config()
        if member.lease_state.campaigning and len(member.votes & config) > len(config) // 2:
            member.lease_state = member.lease_state.become_leader()
            member.match_length_by_member = {member.id: len(member.log) + 1}
            member.commit_index = 0
            member.log = (*member.log, (member.term, None))
            self.log(f"{member.id} leads {member.term} by {sorted(member.votes)}")
            self.append(member, is_heartbeat=True)

    def append(self, member: Member, *, is_heartbeat: bool) -> None:
        if not member.lease_state.leading:
            return
        if is_heartbeat:
            self.begin_round(member)
        member.match_length_by_member[member.id] = len(member.log)
        round_number = member.lease_state.newest_round if is_heartbeat else 0
        for peer_id in self.members_by_id:
            if peer_id != member.id:
                self.send(
                    Message(
                        "append",
                        member.id,
                        peer_id,
                        self.true_time_s,
                        member.term,
                        round_number,
                        value_s=member.lease_state.lease_s,
                        log=member.log,
                    )
                )
        self.advance_commit_index(member)

    def advance_commit_index(self, member: Member) -> None:
        config = member.config()
        match_lengths = sorted(
            (member.match_length_by_member.get(voter, 0) for voter in config), reverse=True
        )
        index = match_lengths[len(config) // 2] - 1
        if index > member.commit_index and member.log[index][0] == member.term:
            member.commit_index = index

    def change_membership(self, member: Member) -> None:
        if not member.lease_state.leading or not self.may_change_membership(member):
            return
        toggled_id = self.rng.choice(sorted(self.members_by_id))
        config = member.config() ^ {toggled_id}
        if config:
            member.log = (*member.log, (member.term, frozenset(config)))
            self.log(f"{member.id} changes to {sorted(config)}")
            self.append(member, is_heartbeat=self.rng.random() < 0.5)

    def transfer_leadership(self, member: Member) -> None:
        if not member.lease_state.leading or member.lease_state.released:
            return
        target = self.rng.choice(sorted(member.config() | {member.id}))
        if target != member.id:
            release = self.release(member)
            self.log(f"{member.id} releases {release.term} to {target}, owes {release.wait_s:.3f}")
            message = Message("release", member.id, target, self.true_time_s, member.term)
            self.send(message._replace(value_s=release.wait_s))

    def crash_and_restart(self, member: Member) -> None:
        self.log(f"{member.id} restarts")
        self.step_down(member, member.term)
        member.commit_index = 0
        member.lease_state = self.startup_lease_state(
            member, self.rng.choice(self.lease_durations_s)
        )

    def deliver(self, message: Message) -> None:
        member = self.members_by_id[message.target]
        if message.kind == "release":
            if member.lease_state.leading or not self.accepts_release(member, message):
                return
            self.step_down(member, max(member.term, message.term))
            self.campaign(member, LeaseRelease(message.term, message.value_s))
            return
        if message.term > member.term:
            self.step_down(member, message.term)
        match message.kind:
            case "ask":
                self.vote(member, message)
            case "vote":
                if member.lease_state.campaigning and message.term == member.term:
                    member.votes.add(message.source)
                    self.record_vote(member, message)
                    self.count_votes(member)
            case "append":
                self.handle_append(member, message)
            case "answer":
                if message.accepted:
                    self.record_acknowledgement(member, message)
                    if member.lease_state.leading and message.term == member.term:
                        match_length = max(
                            member.match_length_by_member.get(message.source, 0), message.log_length
                        )
                        member.match_length_by_member[message.source] = match_length
                        self.advance_commit_index(member)

    def vote(self, member: Member, message: Message) -> None:
        is_log_current = (message.last_term, message.log_length) >= (
            member.log[-1][0],
            len(member.log),
        )
        may_vote = member.voted_for in (None, message.source) and not member.lease_state.leading
        if message.term == member.term and may_vote and (is_log_current or not self.compares_logs):
            if member.lease_state.campaigning:
                return
            member.voted_for = message.source
            remaining_s = member.lease_state.promised_lease_remaining_s(
                member.clock(self.true_time_s)
            )
            response = Message("vote", member.id, message.source, self.true_time_s, member.term)
            self.send(response._replace(value_s=remaining_s))

    def handle_append(self, member: Member, message: Message) -> None:
        response = Message("answer", member.id, message.source, self.true_time_s, member.term)
        if message.term < member.term:
            self.send(response._replace(accepted=False))
            return
        if member.lease_state.campaigning or member.lease_state.leading:
            self.step_down(member, message.term)
        if member.log[: len(message.log)] != message.log:
            member.log = message.log
        self.promise(member, message.value_s, entries_only=not message.round_number)
        self.send(response._replace(round_number=message.round_number, log_length=len(message.log)))

    # ------------------------------------------------------------------------------ adversary

    def pass_time(self) -> None:
        rng, roll = self.rng, self.rng.random()
        if roll < 0.82:
            return
        if roll < 0.92:
            self.true_time_s += rng.random() * 0.2
        elif roll < 0.94:
            self.true_time_s += rng.random() * 1.2
        else:
            boundaries: list[float] = []
            for member in self.members_by_id.values():
                boundaries += self.interval(member) or ()
                boundaries.append(member.to_true_s(member.lease_state.promised_until))
            future_boundaries = [
                boundary for boundary in boundaries if self.true_time_s < boundary < math.inf
            ]
            if future_boundaries:
                target_s = rng.choice(future_boundaries) + rng.choice([-0.05, -0.01, 0.0001])
                self.true_time_s = max(self.true_time_s, target_s)

    def deliver_new_messages(self, start_index: int, delivery_probability: float) -> None:
        """Deliver some of the messages that were just sent, and some of their replies, at once."""
        for _ in range(2):
            new_messages = self.messages[start_index:]
            del self.messages[start_index:]
            delayed_messages = []
            for message in new_messages:
                if self.rng.random() < delivery_probability:
                    if self.rng.random() < 0.1:
                        self.true_time_s += self.rng.random() * 0.1
                    self.deliver(message)
                else:
                    delayed_messages.append(message)
            self.messages[start_index:start_index] = delayed_messages
            start_index += len(delayed_messages)

    def step(self) -> None:
        rng = self.rng
        roll, chosen_member, start_index = (
            rng.random(),
            rng.choice(list(self.members_by_id.values())),
            len(self.messages),
        )
        delivery_probability = rng.choice([0, 0.5, 0.5, 0.8, 1, 1])
        self.pass_time()
        leaders = [member for member in self.members_by_id.values() if member.lease_state.leading]
        if roll < 0.36 and self.messages:
            offset = min(int(rng.expovariate(0.35)), len(self.messages) - 1)
            index = len(self.messages) - 1 - offset
            if rng.random() < 0.4:
                index = rng.randrange(len(self.messages))
            message = self.messages[index]
            if rng.random() < 0.9:
                del self.messages[index]
            self.deliver(message)
        elif roll < 0.49:
            self.campaign(chosen_member)
        elif roll < 0.76 and leaders:
            self.append(rng.choice(leaders), is_heartbeat=rng.random() < 0.8)
        elif roll < 0.84 and leaders and self.changes_membership:
            self.change_membership(rng.choice(leaders))
        elif roll < 0.9 and leaders:
            self.transfer_leadership(rng.choice(leaders))
        elif roll < 0.95:
            self.crash_and_restart(chosen_member)
        elif roll < 0.98:
            self.lose_contact(chosen_member)
        if roll >= 0.36:
            self.deliver_new_messages(start_index, delivery_probability)
        del self.messages[:-MESSAGES_MAX]
        self.check_no_overlap()

    def run(self, steps: int) -> None:
        for _ in range(steps):
            self.step()
