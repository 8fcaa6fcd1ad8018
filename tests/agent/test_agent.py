"""The agent's loops with one upstream and a mock clock: when it posts, and what."""

import json
import logging

import pytest
import trio
from trio.testing import MockClock

from dnslb.agent.agent import POST_INTERVAL_S_MIN
from dnslb.model.votes.health import DOWN, PRESUMED_DOWN, UNCOMPARED
from dnslb.sources.receiver import codec
from tests.agent.scripted import (
    IPV6_MONITOR,
    MONITOR_1,
    MONITOR_2,
    AgentHarness,
    ScriptedUpstream,
    StartAgent,
    vote_letter,
)


async def test_announced_monitors_are_checked_and_results_posted(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, MONITOR_2)
    agent_run = await start_agent(upstream)
    assert agent_run.source.monitor_lists[-1].monitors == (MONITOR_1, MONITOR_2)
    await agent_run.source.report_votes("U-")
    await trio.sleep(1)
    await agent_run.source.report_votes("UD", {1: "connection refused"})
    (_, first_post), (_, second_post) = upstream.posts
    assert [vote_letter(status) for status in first_post] == ["U", "-"]
    assert second_post == [
        {"IP": "10.0.0.1", "Port": 80, "Healthy": True, "Message": "success", "DidChange": False},
        {
            "IP": "10.0.0.2",
            "Port": 80,
            "Healthy": False,
            "Message": "connection refused",
            "DidChange": True,
        },
    ]


async def test_presumed_failure_is_posted_again_once_it_is_confirmed(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, is_rich=True)
    agent_run = await start_agent(upstream)
    for message in ("presumed down", "timed out"):
        await agent_run.source.report_votes("D", {0: message})
        await trio.sleep(1)
    assert upstream.posted_votes == ["D", "D"]
    reason_kinds = [post["results"][0]["reason"][0] for _, post in upstream.posts]
    assert reason_kinds == ["presumed", "timeout"]


async def test_vote_is_posted_again_once_it_has_been_compared_with_ipv6(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, is_rich=True)
    agent_run = await start_agent(upstream)
    for messages in ({}, {0: str(UNCOMPARED)}, {}):
        await agent_run.source.report_votes("U", messages)
        await trio.sleep(1)
    assert ["reason" in post["results"][0] for _, post in upstream.posts] == [False, True, False]


@pytest.mark.parametrize("votes", ["DU", "D-"])
async def test_receiver_recognizes_a_presumed_failure_even_if_messages_are_dropped(
    start_agent: StartAgent, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch, votes: str
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, MONITOR_2, is_rich=True)
    monkeypatch.setattr(codec, "GO_HEALTHD_BODY_BYTES_MAX", 1)
    agent_run = await start_agent(upstream)
    await agent_run.source.report_votes(votes, {0: "presumed down"})
    ((_, statuses),) = upstream.posts
    monitors = codec.WireMonitors(agent_run.source.monitor_lists[-1])
    match = monitors.match(json.dumps(statuses).encode(), is_rich=True, trust_position=True)
    assert (match.votes[0], match.reasons) == (DOWN, {0: PRESUMED_DOWN})


async def test_nothing_is_posted_until_first_result_or_keep_alive(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1)
    agent_run = await start_agent(upstream)
    await agent_run.source.report_votes("-")
    assert upstream.posts == []
    await trio.sleep(31)
    assert upstream.posted_votes == ["-"]


async def test_agent_without_checks_reports_at_once(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a")
    agent_run = await start_agent(upstream)
    await agent_run.source.report_votes("")
    await trio.sleep(5)
    assert upstream.posted_votes == [""]


async def test_unchanged_report_is_reposted_after_keep_alive_interval(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1)
    agent_run = await start_agent(upstream, keep_alive_s=10.0)
    await agent_run.source.report_votes("U")
    first_post_time = upstream.posts[0][0]
    await trio.sleep(15)
    await agent_run.source.report_votes("D")
    await trio.sleep(24)
    offsets_s = [posted_at - first_post_time for posted_at, _ in upstream.posts]
    assert offsets_s == pytest.approx([0, 10, 15, 25, 35], abs=0.2)
    assert upstream.posted_votes == ["U", "U", "D", "D", "D"]
    assert [statuses[0]["DidChange"] for _, statuses in upstream.posts] == [
        False,
        False,
        True,
        False,
        False,
    ]


async def test_unchanged_report_is_not_posted(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1)
    agent_run = await start_agent(upstream)
    for _ in range(5):
        await agent_run.source.report_votes("U")
        await trio.sleep(1)
    assert upstream.posted_votes == ["U"]


async def test_changes_in_quick_succession_go_out_together(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, MONITOR_2)
    agent_run = await start_agent(upstream)
    for vote_letters in ("U-", "UU", "UD", "DD"):
        await agent_run.source.report_votes(vote_letters)
    await trio.sleep(1)
    assert upstream.posted_votes == ["U-", "DD"]
    assert upstream.posts[1][0] - upstream.posts[0][0] == pytest.approx(POST_INTERVAL_S_MIN)


async def test_the_newest_replaces_what_was_queued_behind_a_slow_post(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, MONITOR_2)
    agent_run = await start_agent(upstream)
    upstream.post_delay_s = 2.0
    for vote_letters in ("U-", "UU", "UD", "DU"):
        await agent_run.source.report_votes(vote_letters)
        await trio.sleep(0.1)
    await trio.sleep(10)
    assert upstream.posted_votes == ["U-", "DU"]


async def test_monitor_list_is_fetched_periodically(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1)
    agent_run = await start_agent(upstream, sync_interval_s=7.0)
    await trio.sleep(15)
    assert upstream.fetch_times == pytest.approx([0, 7, 14], abs=0.2)
    assert [monitor_list.monitors for monitor_list in agent_run.source.monitor_lists] == [
        (),
        (MONITOR_1,),
    ]


async def test_a_changed_list_changes_what_is_checked_and_the_order_of_posts(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, MONITOR_2)
    agent_run = await start_agent(upstream, sync_interval_s=5.0)
    await agent_run.source.report_votes("UD")
    upstream.set_monitors(MONITOR_2, MONITOR_1)
    await trio.sleep(6)
    assert agent_run.source.monitor_lists[-1].monitors == (MONITOR_2, MONITOR_1)
    # Known results are sent in the new order at once, before any new check.
    assert upstream.posted_votes == ["UD", "DU"]


async def test_a_new_monitor_is_blank_until_it_was_checked(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1)
    agent_run = await start_agent(upstream, sync_interval_s=5.0)
    await agent_run.source.report_votes("U")
    upstream.set_monitors(MONITOR_2, MONITOR_1)
    await trio.sleep(6)
    await agent_run.source.report_votes("DU")
    assert upstream.posted_votes == ["U", "-U", "DU"]


async def test_rich_format_list_gets_rich_format_report(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1, IPV6_MONITOR, is_rich=True)
    agent_run = await start_agent(upstream)
    await agent_run.source.report_votes("UD")
    assert upstream.is_rich_per_post == [True]
    assert [r["id"] for r in upstream.posts[0][1]["results"]] == [MONITOR_1.id, IPV6_MONITOR.id]


async def test_unreadable_monitor_list_keeps_previous_list(
    start_agent: StartAgent, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1)
    agent_run = await start_agent(upstream, sync_interval_s=5.0)
    await agent_run.source.report_votes("U")
    upstream.monitor_list_body = b"<html>"
    await trio.sleep(6)
    await agent_run.source.report_votes("D")
    await trio.sleep(60)
    assert agent_run.source.monitor_lists[-1].monitors == (MONITOR_1,)
    assert "D" in upstream.posted_votes
    warnings = [record for record in caplog.records if record.levelno >= logging.WARNING]
    assert (
        warnings[0]
        .getMessage()
        .startswith("cannot fetch the health checks from https://a/: the response is invalid (")
    )


async def test_unsupported_monitors_are_logged(
    start_agent: StartAgent, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    upstream = ScriptedUpstream("a")
    upstream.monitor_list_body = json.dumps(["grpc://10.0.0.9:1"] * 7 + [MONITOR_1.url]).encode()
    agent_run = await start_agent(upstream)
    await agent_run.source.report_votes("U")
    assert upstream.posted_votes == ["-------U"]
    warnings = [
        record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING
    ]
    assert len(warnings) == 6
    assert warnings[-1] == "https://a/: this agent skips 2 more health checks that it cannot run"


# ------------------------------------------------------------------------------------- the end


async def test_shutdown_closes_all_connections(autojump_clock: MockClock) -> None:
    upstreams = [ScriptedUpstream("a", MONITOR_1), ScriptedUpstream("b", MONITOR_1)]
    agent_run = AgentHarness(*upstreams, mode="all")
    with trio.move_on_after(5):
        await agent_run.agent.run()
    assert all(upstream.is_closed for upstream in upstreams)
