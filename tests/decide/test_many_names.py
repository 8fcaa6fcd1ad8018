"""With thousands of names, urgent work goes first and unchanged names cost nothing."""

from __future__ import annotations

from collections import deque
from dataclasses import replace

from dnslb.decide.events_and_actions import (
    CommandReceived,
    DeadlineReached,
    Event,
    PublishStatus,
    ReportArrived,
    SettingsChanged,
)
from dnslb.decide.status.change_history import DONE_MAX
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Command
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.world import World, balancer, settings
from tests.decide.zones.test_quarantine import Picky

OLD, A, B = "www.old.example", "192.0.2.1", "192.0.2.2"
COUNT = 300


def own(i: int) -> str:
    return f"10.0.{i // 250}.{i % 250 + 1}"


def others(zone: str = "example.org", count: int = COUNT) -> list:
    return [balancer(f"n{i}.{zone}", own(i)) for i in range(count)]


def started(*more, kind: type[World] = World, **options) -> World:
    lbs = (balancer(OLD, A, B), *more)
    world = kind(settings(*lbs, agents=("a1",), **options), zones=("old.example", "example.org"))
    world.start().vote_all("up")
    world.wait(5)
    return world


def configure(world: World, lbs, **options) -> None:
    world.settings = replace(world.settings, loadbalancers=tuple(lbs), **options)
    world.feed(SettingsChanged(world.settings))


def report(world: World, *dead: str) -> ReportArrived:
    monitors, now = world.settings.monitors, world.now
    votes = bytes(DOWN if m.host in dead else UP for m in monitors.monitors)
    return ReportArrived(Report("a1", monitors, votes, now.mono, now.wall))


def passes_until(world: World, event: Event, is_done) -> int:
    waiting, count = deque([event]), 0
    while not is_done():
        count += 1
        assert count < 100
        for action in world.controller.step(
            waiting.popleft() if waiting else DeadlineReached(), world.now
        ):
            waiting.extend(world._carry_out(action))
    return count


def test_failover_does_not_wait_for_new_names() -> None:
    world = started()
    configure(world, [balancer(OLD, A, B), *others(count=1000)])
    # One report has the first votes on all new names, and the failure.
    assert passes_until(world, report(world, A), lambda: world.dns(OLD) == (B,)) == 2


def test_simultaneous_failures_are_evaluated_together_despite_queued_new_names() -> None:
    """Of two failed addresses one may be withdrawn: that of the name which keeps a healthy one."""
    lone = balancer("lone.example.org", "192.0.2.3", when_all_down="none", min_published=0)
    world = started(lone, guard=GuardSettings(max_withdraw_total=0.3, total_from=1))
    configure(world, [balancer(OLD, A, B), lone, *others("old.example")])
    world.feed(report(world, A, "192.0.2.3"))
    assert (world.dns(OLD), world.dns(lone.name)) == ((B,), ("192.0.2.3",))


def test_failover_does_not_wait_while_a_rejected_name_is_isolated() -> None:
    world = started(kind=Picky)
    world.bad, world.slow = ("n7.old.example",), True
    configure(world, [balancer(OLD, A, B), *others("old.example")])
    world.vote_all("up")
    world.wait(4)
    world.finish_writes()
    world.vote_all({A: "down"})
    for _ in range(3):
        world.wait(1)
        world.finish_writes()
    assert world.dns(OLD) == (B,)
    world.slow = False
    world.finish_writes()
    world.wait(30)
    assert len(world.records) == COUNT
    assert world.status.zones["old.example"].refused == world.bad


def test_reload_does_not_reevaluate_unchanged_healthy_names() -> None:
    world = started(*others())
    before = world.status.loadbalancers
    configure(world, [balancer(OLD, A, "192.0.2.9"), *others()])
    world.wait(1)
    after = world.status.loadbalancers
    assert [name for name in after if after[name] is not before[name]] == [OLD]


def test_reload_updates_the_monitor_index_of_every_endpoint() -> None:
    world = started(*others(count=3))
    configure(world, [balancer(OLD, A, B, "192.0.2.9"), *others(count=3)])
    for view in world.status.loadbalancers.values():
        for one in view.endpoints:
            assert world.status.monitors.monitors[one.monitor_index] == one.endpoint.monitor


def test_zone_read_does_not_reevaluate_unchanged_healthy_names() -> None:
    world = started(*others())
    before, read_wall = world.status.loadbalancers, world.status.zones["example.org"].last_read_wall
    world.records[RRsetKey(OLD, "A")] = (60, ("198.51.100.1",))
    world.wait(310)
    after = world.status.loadbalancers
    assert world.status.zones["example.org"].last_read_wall > read_wall
    assert [name for name in after if after[name] is not before[name]] == [OLD]
    assert world.dns(OLD) == (A, B)


def test_status_updates_are_throttled_except_after_a_command() -> None:
    world = started(*others())

    def is_shown(event: Event) -> bool:
        actions = world.controller.step(event, world.now)
        return any(isinstance(action, PublishStatus) for action in actions)

    world.now = world.now.later(1)
    assert is_shown(DeadlineReached())
    assert not is_shown(report(world, own(0)))
    assert world.controller.deadline() <= world.now.mono + 0.2
    assert is_shown(CommandReceived(1, Command("sync", (), "kim")))
    assert world.status.loadbalancers["n0.example.org"].state == "down"


def test_a_single_write_is_shown_while_it_is_under_way() -> None:
    world = started(*others())
    world.vote_all({A: "down"})
    world.wait(1)
    world.slow = True
    world.vote_all({A: "up"})
    assert [c.key.name for c in world.status.changes if c.state == "applying"] == [OLD]


def test_each_change_of_a_large_write_is_listed_as_applied_once() -> None:
    """The journal knows changes from the status."""
    world = started()
    configure(world, [balancer(OLD, A, B), *others()])
    world.vote_all("up")
    world.wait(4)
    applied = {c.key.name for c in world.status.changes if c.state == "applied"}
    assert len(applied - {OLD}) == COUNT > DONE_MAX
    world.vote_all({A: "down"})
    world.wait(1)
    assert len(world.status.changes) == DONE_MAX
