"""Which upstream the agent posts to, and how often it retries, when upstreams fail or are slow."""

import logging

import pytest
import trio
from trio.testing import MockClock

from dnslb.agent.agent import BACKOFF, FAILBACK_INTERVAL_S
from tests.agent.scripted import IPV6_MONITOR, MONITOR_1, MONITOR_2, ScriptedUpstream, StartAgent


async def test_upstream_unreachable_at_startup_is_retried_until_it_responds(
    start_agent: StartAgent, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    upstream = ScriptedUpstream("a", MONITOR_1)
    upstream.failure_message = "connection refused"
    agent_run = await start_agent(upstream)
    await trio.sleep(120)
    retry_gaps_s = [
        b - a for a, b in zip(upstream.fetch_times, upstream.fetch_times[1:], strict=False)
    ]
    assert retry_gaps_s[0] == pytest.approx(BACKOFF.initial_s)
    assert retry_gaps_s[-1] == pytest.approx(BACKOFF.max_s)
    assert retry_gaps_s == sorted(retry_gaps_s)
    upstream.failure_message = None
    await trio.sleep(BACKOFF.max_s)
    await agent_run.source.report_votes("U")
    assert upstream.posted_votes == ["U"]
    messages = [record.getMessage() for record in caplog.records]
    failure_message = "cannot fetch the health checks from https://a/: connection refused; retrying"
    assert messages.count(failure_message) == 1
    assert messages.count("recovered; now able to fetch the health checks from https://a/") == 1


async def test_failed_post_is_retried_with_latest_results(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream = ScriptedUpstream("a", MONITOR_1)
    agent_run = await start_agent(upstream)
    await agent_run.source.report_votes("U")
    upstream.post_failure_message = "answers 500: store trouble"
    await trio.sleep(1)
    await agent_run.source.report_votes("D")
    await agent_run.source.report_votes("U")
    await agent_run.source.report_votes("D")
    upstream.post_failure_message = None
    await trio.sleep(BACKOFF.initial_s + 0.1)
    assert upstream.posted_votes == ["U", "D"]


async def test_rejected_posts_are_retried_with_backoff(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    """Fetching succeeds throughout, so only an accepted post ends the backoff."""
    upstream = ScriptedUpstream("a", MONITOR_1)
    upstream.post_failure_message = "answers 400"
    attempt_times: list[float] = []
    original_post = upstream.post_statuses

    async def recording_post(body: bytes, *, rich: bool) -> None:
        attempt_times.append(trio.current_time())
        await original_post(body, rich=rich)

    upstream.post_statuses = recording_post  # type: ignore[method-assign]
    agent_run = await start_agent(upstream)
    await agent_run.source.report_votes("U")
    await trio.sleep(100)
    assert 10 <= len(attempt_times) <= 20


# -------------------------------------------------------------------------- several upstreams


async def test_the_next_upstream_takes_over_at_once(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    primary, secondary = ScriptedUpstream("a", MONITOR_1), ScriptedUpstream("b", MONITOR_1)
    agent_run = await start_agent(primary, secondary)
    await agent_run.source.report_votes("U")
    assert (primary.posted_votes, secondary.posted_votes) == (["U"], [])
    primary.failure_message = "connection refused"
    await trio.sleep(1)
    start_time = trio.current_time()
    await agent_run.source.report_votes("D")
    assert (primary.posted_votes, secondary.posted_votes) == (["U"], ["D"])
    assert secondary.posts[0][0] == start_time
    assert [monitor_list.monitors for monitor_list in agent_run.source.monitor_lists] == [
        (),
        (MONITOR_1,),
    ]


async def test_agent_fails_back_to_first_upstream(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    primary, secondary = ScriptedUpstream("a", MONITOR_1), ScriptedUpstream("b", MONITOR_1)
    primary.failure_message = "connection refused"
    agent_run = await start_agent(primary, secondary)
    await agent_run.source.report_votes("U")
    assert secondary.posted_votes == ["U"]
    primary.failure_message = None
    await trio.sleep(FAILBACK_INTERVAL_S + 1)
    assert primary.posted_votes == ["U"]
    await agent_run.source.report_votes("D")
    assert (primary.posted_votes, secondary.posted_votes) == (["U", "D"], ["U"])


async def test_retries_back_off_while_all_upstreams_are_unreachable(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstreams = [ScriptedUpstream(name, MONITOR_1) for name in "abc"]
    for upstream in upstreams:
        upstream.failure_message = "connection refused"
    await start_agent(*upstreams)
    await trio.sleep(100)
    for upstream in upstreams:
        assert 8 <= len(upstream.fetch_times) <= 20


async def test_report_format_follows_current_upstream(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    """An upstream that supports the rich format fails, and the next one is a Go healthd."""
    primary = ScriptedUpstream("a", MONITOR_1, IPV6_MONITOR, is_rich=True)
    secondary = ScriptedUpstream("b", MONITOR_1)
    agent_run = await start_agent(primary, secondary)
    await agent_run.source.report_votes("UD")
    primary.failure_message = "connection refused"
    await trio.sleep(1)
    await agent_run.source.report_votes("DD")
    await trio.sleep(1)
    await agent_run.source.report_votes("D")
    assert (primary.is_rich_per_post, secondary.is_rich_per_post) == ([True], [False])
    assert secondary.posted_votes == ["D"]


async def test_in_mode_all_a_slow_upstream_delays_no_other(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    slow_upstream, fast_upstream = (
        ScriptedUpstream("slow", MONITOR_1),
        ScriptedUpstream("quick", MONITOR_1),
    )
    agent_run = await start_agent(slow_upstream, fast_upstream, mode="all")
    slow_upstream.post_delay_s = 2.9
    for vote_letters in "UDUDUD":
        await agent_run.source.report_votes(vote_letters)
        await trio.sleep(0.5)
    await trio.sleep(10)
    assert fast_upstream.posted_votes == list("UDUDUD")
    assert slow_upstream.posted_votes == ["U", "D"]


async def test_in_mode_all_failed_upstream_does_not_block_others(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    down_upstream, up_upstream = (
        ScriptedUpstream("dead", MONITOR_1),
        ScriptedUpstream("living", MONITOR_1),
    )
    down_upstream.failure_message = "connection refused"
    agent_run = await start_agent(down_upstream, up_upstream, mode="all")
    await agent_run.source.report_votes("U")
    assert up_upstream.posted_votes == ["U"]
    down_upstream.failure_message = None
    await trio.sleep(BACKOFF.max_s)
    assert down_upstream.posted_votes == ["U"]


async def test_in_mode_all_each_upstream_gets_results_for_its_own_monitors(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    upstream_a = ScriptedUpstream("a", MONITOR_1, MONITOR_2)
    upstream_b = ScriptedUpstream("b", IPV6_MONITOR, MONITOR_2, is_rich=True)
    agent_run = await start_agent(upstream_a, upstream_b, mode="all")
    assert agent_run.source.monitor_lists[-1].monitors == (MONITOR_1, MONITOR_2, IPV6_MONITOR)
    await agent_run.source.report_votes("UDU", {1: "refused"})
    assert (upstream_a.posted_votes, upstream_b.posted_votes) == (["UD"], ["UD"])
    results = upstream_b.posts[0][1]["results"]
    assert results[1]["reason"][:2] == ["other", "refused"]
    assert [result["id"] for result in results] == [IPV6_MONITOR.id, MONITOR_2.id]
