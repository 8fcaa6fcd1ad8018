"""A breadth-first search of all short histories of three voters, using the real lease code.

Clock drift and membership changes are left to `lease_model`. Here clocks are equal, time advances
in ticks, any voter may win at any time, and a message stays deliverable forever, which covers
delay, reordering, duplication and loss.

States are values. Anything that can no longer matter is pruned, so that states with the same future
compare equal.
"""

import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import NamedTuple

from msgspec.structs import replace

from dnslb.election.raft.consensus.lease import LeaseRelease, LeaseState

LEASE_S = 2.0
VOTERS = ("a", "b", "c")


class Node(NamedTuple):
    term: int
    voted: str
    votes: frozenset[str]
    lease_state: LeaseState


class Message(NamedTuple):
    """A message; ``value_s`` is what a vote or a release carries."""

    kind: str
    source: str
    target: str
    term: int
    round_number: int = 0
    value_s: float = 0.0
    sent_at: int = 0


class ClusterState(NamedTuple):
    nodes: tuple[Node, ...]
    notes: frozenset[Message]
    at: int
    crashes_left: int


@dataclass(frozen=True, slots=True)
class LeaseRules:
    """The effect of each step on a lease book. An ablation overrides one of these methods."""

    start: Callable[[str, int], LeaseState] = lambda member_id, at: LeaseState.at_startup(
        member_id, now=at, lease_s=LEASE_S, longest_s=LEASE_S
    )
    campaign: Callable[[LeaseState, int, int, LeaseRelease | None], LeaseState] = (
        lambda lease_state, term, at, release: lease_state.become_candidate(
            term, now=at, release=release
        )
    )
    vote: Callable[[LeaseState, Message, int], LeaseState] = lambda lease_state, message, at: (
        lease_state.record_vote(message.term, wait_s=message.value_s, now_boot=at)
    )
    acknowledge: Callable[[LeaseState, Message, int], LeaseState] = (
        lambda lease_state, message, at: lease_state.record_ack(
            message.source, term=message.term, round_number=message.round_number
        )
    )
    promise: Callable[[LeaseState, int], LeaseState] = lambda lease_state, at: lease_state.promise(
        now_boot=at, lease_s=LEASE_S
    )
    release: Callable[[LeaseState, int], tuple[LeaseState, LeaseRelease]] = lambda state, at: (
        state.release(now_boot=at)
    )
    allows_release: bool = True
    allows_late_release: bool = False
    on_disconnect: Callable[[LeaseState], LeaseState] | None = None


@dataclass(frozen=True, slots=True)
class SearchResult:
    state_count: int
    depth: int
    is_exhausted: bool
    violation_steps: tuple[str, ...] | None


def initial_state(crashes_max: int) -> ClusterState:
    """Return the initial state: ``b`` elected ``a``, and received its first round.

    ``a`` has no reply yet. All members have run for long enough that no startup promise remains.
    """
    state_a, state_b, state_c = (
        LeaseState(voter, LEASE_S, promised_until=-math.inf) for voter in VOTERS
    )
    leader_state = (
        state_a.become_candidate(1, now=0)
        .record_vote(1, wait_s=0.0, now_boot=0)
        .become_leader()
        .begin_heartbeat_round(now_boot=0)
    )
    nodes = (
        Node(1, "a", frozenset("ab"), leader_state),
        Node(1, "a", frozenset(), state_b.promise(now_boot=0, lease_s=LEASE_S)),
        Node(0, "", frozenset(), state_c),
    )
    return ClusterState(nodes, frozenset({Message("answer", "b", "a", 1, 1)}), 0, crashes_max)


def search_for_violation(
    rules: LeaseRules,
    *,
    states_max: int,
    ticks_max: int = 3,
    term_max: int = 3,
    crashes_max: int = 0,
) -> SearchResult:
    """Search until the first violation, and return the steps that lead to it."""
    start_state = initial_state(crashes_max)
    parent_by_state: dict[ClusterState, tuple[ClusterState, str] | None] = {start_state: None}
    frontier, depth = [start_state], 0
    while frontier:
        depth += 1
        next_frontier = []
        for state in frontier:
            for label, next_state in _next_steps(rules, state, ticks_max, term_max):
                pruned_state, known_count = _prune(next_state, state), len(parent_by_state)
                parent_by_state.setdefault(pruned_state, (state, label))  # which hashes it once
                if len(parent_by_state) == known_count:
                    continue
                if _has_two_writers(pruned_state):
                    return SearchResult(
                        len(parent_by_state), depth, False, _path_to(parent_by_state, pruned_state)
                    )
                if len(parent_by_state) >= states_max:
                    return SearchResult(len(parent_by_state), depth, False, None)
                next_frontier.append(pruned_state)
        frontier = next_frontier
    return SearchResult(len(parent_by_state), depth, True, None)


def _path_to(
    predecessor_by_state: dict[ClusterState, tuple[ClusterState, str] | None], state: ClusterState
) -> tuple[str, ...]:
    labels = []
    while (step := predecessor_by_state[state]) is not None:
        state, label = step
        labels.append(label)
    return tuple(reversed(labels))


def _has_two_writers(state: ClusterState) -> bool:
    spans = []
    for node in state.nodes:
        interval = node.lease_state.lease_interval(VOTERS)
        if interval is not None:
            begins_at = max(interval.begins_at, state.at)
            if begins_at < interval.ends_at:
                spans.append((begins_at, interval.ends_at))
    return any(max(a[0], b[0]) < min(a[1], b[1]) for i, a in enumerate(spans) for b in spans[:i])


def _next_steps(
    rules: LeaseRules, state: ClusterState, ticks_max: int, term_max: int
) -> Iterator[tuple[str, ClusterState]]:
    if state.at < ticks_max:
        yield "tick", state._replace(at=state.at + 1)
    for i, node in enumerate(state.nodes):
        yield from _node_steps(rules, state, i, node, term_max)
    for message in state.notes:
        yield from _delivery_steps(rules, state, message, term_max)


def _with_node(state: ClusterState, i: int, node: Node, *messages: Message) -> ClusterState:
    nodes = (*state.nodes[:i], node, *state.nodes[i + 1 :])
    return ClusterState(nodes, state.notes.union(messages), state.at, state.crashes_left)


def _node_steps(
    rules: LeaseRules, state: ClusterState, i: int, node: Node, term_max: int
) -> Iterator[tuple[str, ClusterState]]:
    own_id, now, lease_state = VOTERS[i], state.at, node.lease_state
    if node.term < term_max and not lease_state.leading:
        yield _campaign_step(rules, state, i, node, None)
    if lease_state.leading:
        if not any(heartbeat.sent_at == now for heartbeat in lease_state.rounds):
            state_with_round = lease_state.begin_heartbeat_round(now_boot=now)
            message = Message(
                "round", own_id, "", node.term, state_with_round.newest_round, sent_at=now
            )
            yield (
                f"{own_id} round {state_with_round.newest_round}",
                _with_node(state, i, node._replace(lease_state=state_with_round), message),
            )
        if rules.allows_release and not lease_state.released and node.term < term_max:
            released_state, release = rules.release(lease_state, now)
            for peer_id in VOTERS:
                if peer_id != own_id:
                    message = Message("release", own_id, peer_id, node.term, value_s=release.wait_s)
                    state_after_release = _with_node(
                        state, i, node._replace(lease_state=released_state), message
                    )
                    yield f"{own_id} releases to {peer_id}", state_after_release
    if state.crashes_left:
        restarted_node = node._replace(votes=frozenset(), lease_state=rules.start(own_id, now))
        next_state = _with_node(state, i, restarted_node)
        yield f"{own_id} restarts", next_state._replace(crashes_left=state.crashes_left - 1)
    if rules.on_disconnect is not None and lease_state.promised_until > now:
        yield (
            f"{own_id} sees a closed stream",
            _with_node(state, i, node._replace(lease_state=rules.on_disconnect(lease_state))),
        )


def _campaign_step(
    rules: LeaseRules, state: ClusterState, i: int, node: Node, release: LeaseRelease | None
) -> tuple[str, ClusterState]:
    own_id, term = VOTERS[i], node.term + 1
    lease_state = rules.campaign(node.lease_state, term, state.at, release)
    candidate = Node(term, own_id, frozenset({own_id}), lease_state)
    return f"{own_id} stands in {term}", _with_node(
        state, i, candidate, Message("ask", own_id, "", term)
    )


def _delivery_steps(
    rules: LeaseRules, state: ClusterState, message: Message, term_max: int
) -> Iterator[tuple[str, ClusterState]]:
    now = state.at
    for i, node in enumerate(state.nodes):
        own_id = VOTERS[i]
        if own_id == message.source or message.target not in ("", own_id):
            continue
        lease_state = node.lease_state
        match message.kind:
            case "ask" if (message.term, "") > (node.term, node.voted) and (
                message.term > node.term or not node.voted
            ):
                response = Message(
                    "vote",
                    own_id,
                    message.source,
                    message.term,
                    value_s=lease_state.promised_lease_remaining_s(now),
                )
                next_node = Node(
                    message.term, message.source, frozenset(), lease_state.become_follower()
                )
                yield (
                    f"{own_id} votes for {message.source} in {message.term}",
                    _with_node(state, i, next_node, response),
                )
            case "vote" if lease_state.campaigning and node.term == message.term:
                if message.source not in node.votes:
                    leader_state = rules.vote(lease_state, message, now).become_leader()
                    elected_node = node._replace(
                        lease_state=leader_state, votes=node.votes | {message.source}
                    )
                    yield (
                        f"{own_id} wins {message.term} by {message.source}",
                        _with_node(state, i, elected_node),
                    )
            case "round" if message.term >= node.term and not lease_state.leading:
                promised_state = rules.promise(lease_state.become_follower(), now)
                voted_for = node.voted if message.term == node.term else ""
                next_node = Node(message.term, voted_for, frozenset(), promised_state)
                response = message._replace(kind="answer", source=own_id, target=message.source)
                yield (
                    f"{own_id} hears {message.source} in {message.term}",
                    _with_node(state, i, next_node, response),
                )
            case "round" if message.term > node.term:
                next_node = Node(
                    message.term, "", frozenset(), rules.promise(lease_state.become_follower(), now)
                )
                response = message._replace(kind="answer", source=own_id, target=message.source)
                yield (
                    f"{own_id} yields to {message.source}",
                    _with_node(state, i, next_node, response),
                )
            case "answer" if lease_state.leading and node.term == message.term:
                acknowledged_node = node._replace(
                    lease_state=rules.acknowledge(lease_state, message, now)
                )
                yield (
                    f"{own_id} is heard by {message.source}",
                    _with_node(state, i, acknowledged_node),
                )
            case "release" if not lease_state.leading and node.term < term_max:
                if message.term >= node.term or rules.allows_late_release:
                    advanced_node = node._replace(term=max(node.term, message.term))
                    term = advanced_node.term if rules.allows_late_release else message.term
                    yield _campaign_step(
                        rules, state, i, advanced_node, LeaseRelease(term, message.value_s)
                    )


def _prune(state: ClusterState, previous_state: ClusterState) -> ClusterState:
    """Prune what can have no more effect: expired promises, old rounds and obsolete messages.

    ``previous_state`` has already been pruned, and most of it is unchanged.
    """
    now = state.at
    nodes = tuple(
        node if node is old_node and now == previous_state.at else _prune_node(node, now)
        for node, old_node in zip(state.nodes, previous_state.nodes, strict=True)
    )
    nodes_by_id = dict(zip(VOTERS, nodes, strict=True))
    obsolete_messages = [
        message for message in state.notes if not _can_have_effect(message, nodes_by_id, now)
    ]
    return ClusterState(nodes, state.notes.difference(obsolete_messages), now, state.crashes_left)


def _prune_node(node: Node, now: int) -> Node:
    lease_state = node.lease_state
    pruned_state = replace(
        lease_state,
        promised_until=lease_state.promised_until
        if lease_state.promised_until > now
        else -math.inf,
        waits_until=lease_state.waits_until if lease_state.waits_until > now else -math.inf,
        rounds=tuple(
            [
                heartbeat
                for heartbeat in lease_state.rounds
                if heartbeat.sent_at + heartbeat.lease_s > now
            ]
        ),
    )
    return Node(node.term, node.voted, node.votes, pruned_state)


def _can_have_effect(message: Message, nodes_by_id: dict[str, Node], now: int) -> bool:
    match message.kind:
        case "vote":
            node = nodes_by_id[message.target]
            return node.term < message.term or (
                node.term == message.term and node.lease_state.campaigning
            )
        case "round":
            leader = nodes_by_id[message.source]
            return leader.term == message.term and message.sent_at + LEASE_S > now
        case "answer":
            node = nodes_by_id[message.target]
            is_fresh = (
                message.sent_at + LEASE_S > now
                and message.source not in _acknowledging_voters(node, message.round_number)
            )
            return node.term == message.term and node.lease_state.leading and is_fresh
        case "ask":
            return any(
                node.term < message.term or not node.voted
                for node_id, node in nodes_by_id.items()
                if node_id != message.source
            )
    return True


def _acknowledging_voters(node: Node, round_number: int) -> frozenset[str]:
    return frozenset(
        voter
        for voter, newest_round in node.lease_state.acknowledged
        if newest_round >= round_number
    )
