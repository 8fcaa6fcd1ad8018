"""Tells the controller whether another instance leads, in the same way for every election mode."""

from collections.abc import Callable

import trio

from dnslb.decide.events_and_actions import Event, LeaderChanged
from dnslb.model.election.cluster import ClusterView
from dnslb.net.clock import Clock, next_tick

POLL_INTERVAL_S = 1.0
_OUTSIDE_ROLES = ("waiting", "removed", "dry-run")
"""An instance in one of these roles cannot tell who leads, and does not stand in for a leader."""


class LeaderWatch:
    """Samples the cluster's status, and posts `LeaderChanged` events."""

    def __init__(
        self, get_view: Callable[[], ClusterView], clock: Clock, post_event: Callable[[Event], None]
    ) -> None:
        self._get_view = get_view
        self._clock = clock
        self._post_event = post_event
        self._has_posted = False
        self._term: int | None = None
        # When the other leader was last heard from; None if there is none.
        self._contact_mono: float | None = None
        self.leader_seen_wall: float | None = None
        """When this instance last led, or heard from a leader; None if it never has."""

    async def run(self) -> None:
        """Sample the status until cancelled."""
        while True:
            await trio.sleep_until(next_tick(POLL_INTERVAL_S))
            self.poll()

    def poll(self) -> None:
        """Sample the status now."""
        view = self._get_view()
        now = self._clock.now()
        now_mono = now.mono
        leader = next((m for m in view.members if m.role == "leader" and not m.is_self), None)
        term = view.term if leader is not None else None
        if leader is not None:
            self.leader_seen_wall = now.wall - (leader.last_contact_s or 0.0)
        elif view.role == "leader":
            self.leader_seen_wall = now.wall
        if view.role in _OUTSIDE_ROLES:
            term = 0
        if term != self._term or not self._has_posted:
            silent_s = 0.0 if self._contact_mono is None else now_mono - self._contact_mono
            self._post_event(LeaderChanged(term, silent_s))
        self._has_posted = True
        self._term = term
        self._contact_mono = None if leader is None else now_mono - (leader.last_contact_s or 0.0)
