"""The controller learns when another instance begins or ceases to lead."""

from types import SimpleNamespace

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.leader_watch import LeaderWatch
from dnslb.decide.events_and_actions import LeaderChanged
from dnslb.model.election.cluster import ClusterView, MemberView
from tests.fake_clock import FakeClock


def view_of(role, term, leader_silent_s=None) -> ClusterView:
    members = [MemberView("me", "", "voter", role, True, "")]
    if leader_silent_s is not None:
        members.append(MemberView("other", "", "voter", "leader", False, "", "", leader_silent_s))
    return ClusterView(role, term, None, tuple(members))


async def test_each_change_is_posted_once_with_the_former_leaders_silence(
    autojump_clock: MockClock,
) -> None:
    cluster = SimpleNamespace(view=None)
    events: list[LeaderChanged] = []
    watch = LeaderWatch(lambda: cluster.view, FakeClock(), events.append)
    for cluster.view in (
        view_of("follower", 4, leader_silent_s=0.0),
        view_of("follower", 4, leader_silent_s=14.0),
        view_of("candidate", 4),
        view_of("leader", 5),
        view_of("follower", 6, leader_silent_s=0.0),
        view_of("follower", 7, leader_silent_s=0.0),
    ):
        watch.poll()
        await trio.sleep(1)
    assert [(event.term, round(event.silent_s)) for event in events] == [
        (4, 0),
        (None, 15),
        (6, 0),
        (7, 1),
    ]


@pytest.mark.parametrize(
    ("view", "silent_s"),
    [(view_of("follower", 4, 3), 3), (view_of("leader", 4), 0)],
)
async def test_time_of_the_last_leader_is_kept(view, silent_s, autojump_clock: MockClock) -> None:
    clock = FakeClock()
    views = iter((view_of("candidate", 3), view, view_of("candidate", 5)))
    watch = LeaderWatch(lambda: next(views), clock, lambda event: None)
    watch.poll()
    assert watch.leader_seen_wall is None
    watch.poll()
    expected_wall = clock.now().wall - silent_s
    await trio.sleep(60)
    watch.poll()
    assert watch.leader_seen_wall == expected_wall


@pytest.mark.parametrize(("role", "term"), [("candidate", None), ("waiting", 0), ("removed", 0)])
async def test_only_a_member_of_the_cluster_misses_a_leader(role, term) -> None:
    events: list[LeaderChanged] = []
    LeaderWatch(lambda: view_of(role, 3), FakeClock(), events.append).poll()
    assert events == [LeaderChanged(term)]
