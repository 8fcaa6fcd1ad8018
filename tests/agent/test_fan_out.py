"""In mode "all", the agent posts to every address of a name, and follows changes in DNS."""

import logging
from collections import defaultdict
from itertools import pairwise

import pytest
import trio
from trio.testing import MockClock

from dnslb.agent.agent import (
    ADDRESSES_MAX,
    LOOKUP_INTERVAL_S_MIN,
    MISSED_LOOKUPS_MAX,
    RESOLVE_INTERVAL_S,
    ResolutionError,
    UpstreamSession,
    UpstreamSessionGroup,
    resolve_host,
)
from tests.agent.scripted import (
    MONITOR_1,
    MONITOR_2,
    AgentHarness,
    ScriptedResolver,
    ScriptedUpstream,
    StartAgent,
)

IP_A, IP_B, IP_C = "10.1.0.1", "10.1.0.2", "10.1.0.3"


class UpstreamReplicas:
    """The upstreams behind one name, each created when the agent first connects to its address."""

    def __init__(self, *addresses: str) -> None:
        self.resolver = ScriptedResolver(*addresses)
        self.upstreams_by_address: dict[str, list[ScriptedUpstream]] = defaultdict(list)
        self.failing_addresses: set[str] = set()
        self.resolved_upstream = UpstreamSessionGroup(
            "https://lb/", self._open_session, resolve_host=self.resolver, get_jitter=lambda: 1.0
        )

    def _open_session(self, address: str) -> UpstreamSession:
        upstream = ScriptedUpstream("lb", MONITOR_1)
        upstream.name = f"https://lb/ at {address}"
        upstream.failure_message = (
            "connection refused" if address in self.failing_addresses else None
        )
        self.upstreams_by_address[address].append(upstream)
        return UpstreamSession(upstream, interval_s=1.0)

    def upstream_at(self, address: str) -> ScriptedUpstream:
        return self.upstreams_by_address[address][-1]


def gaps_between(timestamps: list[float]) -> list[float]:
    return [end - start for start, end in pairwise(timestamps)]


def logged_warnings(caplog: pytest.LogCaptureFixture) -> list[str]:
    return [record.getMessage() for record in caplog.records if record.levelno >= logging.WARNING]


async def test_reports_are_posted_to_every_address(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B, IP_A)
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    await agent_run.source.report_votes("U")
    await trio.sleep(1)
    await agent_run.source.report_votes("D")
    assert set(replicas.upstreams_by_address) == {IP_A, IP_B}
    assert (
        replicas.upstream_at(IP_A).posted_votes
        == replicas.upstream_at(IP_B).posted_votes
        == ["U", "D"]
    )
    assert agent_run.source.monitor_lists[-1].monitors == (MONITOR_1,)
    assert agent_run.agent.status_line() == (
        f"https://lb/ at {IP_A}: reporting on 1 health check; "
        f"https://lb/ at {IP_B}: reporting on 1 health check"
    )


async def test_new_address_gets_reports_after_next_lookup(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A)
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    await agent_run.source.report_votes("U")
    replicas.resolver.addresses = (IP_A, IP_B)
    await trio.sleep(RESOLVE_INTERVAL_S + 0.5)
    assert replicas.upstream_at(IP_B).posted_votes == ["U"]
    assert replicas.upstream_at(IP_A).posted_votes == ["U"]
    assert len(replicas.upstreams_by_address[IP_A]) == 1
    await trio.sleep(3 * RESOLVE_INTERVAL_S)
    lookup_gaps_s = set(gaps_between(replicas.resolver.lookup_times))
    assert lookup_gaps_s == {RESOLVE_INTERVAL_S}


async def test_address_removed_from_dns_stops_getting_reports(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    await agent_run.source.report_votes("U")
    replicas.resolver.addresses = (IP_A,)
    await trio.sleep((MISSED_LOOKUPS_MAX - 1) * RESOLVE_INTERVAL_S + 1)
    assert not replicas.upstream_at(IP_B).is_closed, "answers may hold a part of the addresses"
    await trio.sleep(RESOLVE_INTERVAL_S)
    assert replicas.upstream_at(IP_B).is_closed
    assert not replicas.upstream_at(IP_A).is_closed
    await agent_run.source.report_votes("D")
    assert replicas.upstream_at(IP_A).posted_votes[-1] == "D"
    assert "D" not in replicas.upstream_at(IP_B).posted_votes
    # And when it comes back, it is a new one that knows nothing.
    replicas.resolver.addresses = (IP_A, IP_B)
    await trio.sleep(RESOLVE_INTERVAL_S + 0.5)
    assert [upstream.posted_votes[-1] for upstream in replicas.upstreams_by_address[IP_B]] == [
        "U",
        "D",
    ]


async def test_address_missing_from_one_response_is_kept(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    await start_agent(groups=[replicas.resolved_upstream])
    for _ in range(4):
        for addresses in ((IP_A,), (IP_A, IP_B)):
            replicas.resolver.addresses = addresses
            await trio.sleep(RESOLVE_INTERVAL_S)
    assert {
        address: len(upstreams) for address, upstreams in replicas.upstreams_by_address.items()
    } == {IP_A: 1, IP_B: 1}


async def test_failing_address_is_dropped_after_two_responses_without_it(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    replicas.failing_addresses = {IP_B}
    await start_agent(groups=[replicas.resolved_upstream])
    replicas.resolver.addresses = (IP_A,)
    await trio.sleep(LOOKUP_INTERVAL_S_MIN - 0.1)
    assert not replicas.upstream_at(IP_B).is_closed
    await trio.sleep(2 * RESOLVE_INTERVAL_S)
    assert replicas.upstream_at(IP_B).is_closed


async def test_a_failing_resolver_keeps_the_last_addresses(
    start_agent: StartAgent, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    replicas.resolver.failure_message = "name or service not known"
    await trio.sleep(20 * RESOLVE_INTERVAL_S)
    await agent_run.source.report_votes("U")
    assert (
        replicas.upstream_at(IP_A).posted_votes[-1]
        == replicas.upstream_at(IP_B).posted_votes[-1]
        == "U"
    )
    expected_warning = (
        "https://lb/: the host name cannot be resolved (name or service not known); "
        "reporting to the previously resolved addresses meanwhile"
    )
    assert logged_warnings(caplog) == [expected_warning]
    assert agent_run.agent.status_line().startswith(expected_warning)
    replicas.resolver.failure_message = None
    await trio.sleep(RESOLVE_INTERVAL_S + 1)
    assert "resolved" not in agent_run.agent.status_line()


async def test_unresolvable_name_is_retried_until_it_resolves(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A)
    replicas.resolver.failure_message = "name or service not known"
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    assert agent_run.agent.status_line().endswith("not known); no reports are sent meanwhile")
    await trio.sleep(60)
    lookup_gaps_s = gaps_between(replicas.resolver.lookup_times)
    assert lookup_gaps_s[0] == pytest.approx(0.5)
    assert lookup_gaps_s[-1] == pytest.approx(10)
    replicas.resolver.failure_message = None
    await trio.sleep(10)
    await agent_run.source.report_votes("U")
    assert replicas.upstream_at(IP_A).posted_votes == ["U"]


async def test_failing_upstream_triggers_early_rate_limited_lookup(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    await agent_run.source.report_votes("U")
    await trio.sleep(LOOKUP_INTERVAL_S_MIN + 1)
    # A is replaced by C at another address.
    replicas.upstream_at(IP_A).failure_message = "connection refused"
    replicas.resolver.addresses = (IP_B, IP_C)
    began_at = trio.current_time()
    await agent_run.source.report_votes("D")
    await trio.sleep(0.1)
    assert replicas.resolver.lookup_times[-1] == pytest.approx(began_at)
    assert (
        replicas.upstream_at(IP_C).posted_votes
        == replicas.upstream_at(IP_B).posted_votes[1:]
        == ["D"]
    )
    await trio.sleep(300)
    lookup_times = replicas.resolver.lookup_times
    lookup_gaps_s = gaps_between(lookup_times)
    assert min(lookup_gaps_s) >= LOOKUP_INTERVAL_S_MIN
    assert replicas.upstream_at(IP_A).is_closed


async def test_each_address_has_a_back_off_of_its_own(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    replicas.failing_addresses = {IP_A}
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    await agent_run.source.report_votes("U")
    await trio.sleep(100)
    retry_gaps_s = gaps_between(replicas.upstream_at(IP_A).fetch_times)
    assert retry_gaps_s[0] == pytest.approx(0.5)
    assert retry_gaps_s[-1] == pytest.approx(10)
    assert replicas.upstream_at(IP_B).posted_votes == ["U"] * 4, (
        "posts and keep-alives, as if A were well"
    )
    assert f"https://lb/ at {IP_A}: connection refused" not in agent_run.agent.status_line()


@pytest.mark.slow
async def test_the_number_of_addresses_is_bounded(
    start_agent: StartAgent, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    addresses = [f"10.2.0.{i}" for i in range(ADDRESSES_MAX + 3)]
    replicas = UpstreamReplicas(*addresses)
    agent_run = await start_agent(groups=[replicas.resolved_upstream])
    # The same addresses in another order change nothing.
    replicas.resolver.addresses = tuple(reversed(addresses))
    await trio.sleep(5 * RESOLVE_INTERVAL_S)
    assert list(replicas.upstreams_by_address) == addresses[:ADDRESSES_MAX]
    assert {len(upstreams) for upstreams in replicas.upstreams_by_address.values()} == {1}
    assert logged_warnings(caplog) == [
        (
            "https://lb/: not reporting to 3 of this host name's addresses; the limit is 16 "
            "addresses per host name"
        )
    ]
    assert agent_run.agent.status_line().endswith(logged_warnings(caplog)[0])
    # Who leaves makes room.
    replicas.resolver.addresses = tuple(addresses[1:])
    await trio.sleep(MISSED_LOOKUPS_MAX * RESOLVE_INTERVAL_S + 1)
    assert len(replicas.upstreams_by_address) == ADDRESSES_MAX + 1


async def test_monitors_announced_only_by_removed_address_are_dropped(
    start_agent: StartAgent, autojump_clock: MockClock
) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    agent_run = await start_agent(groups=[replicas.resolved_upstream], sync_interval_s=5.0)
    replicas.upstream_at(IP_B).set_monitors(MONITOR_1, MONITOR_2)
    await trio.sleep(6)
    assert agent_run.source.monitor_lists[-1].monitors == (MONITOR_1, MONITOR_2)
    replicas.resolver.addresses = (IP_A,)
    replicas.upstream_at(IP_B).failure_message = "connection refused"
    await trio.sleep(3 * RESOLVE_INTERVAL_S)
    assert agent_run.source.monitor_lists[-1].monitors == (MONITOR_1,)


async def test_shutdown_closes_connections_to_all_addresses(autojump_clock: MockClock) -> None:
    replicas = UpstreamReplicas(IP_A, IP_B)
    agent_run = AgentHarness(groups=[replicas.resolved_upstream])
    with trio.move_on_after(5):
        await agent_run.agent.run()
    assert replicas.upstream_at(IP_A).is_closed
    assert replicas.upstream_at(IP_B).is_closed


# ------------------------------------------------------------------------- the system's resolver


async def test_ip_literals_resolve_to_themselves_and_invalid_hosts_fail() -> None:
    assert await resolve_host("127.0.0.7") == ("127.0.0.7",)
    assert await resolve_host("::1") == ("::1",)
    for host in ("", "a" * 64, "a..b"):
        with pytest.raises(ResolutionError) as exc_info:
            await resolve_host(host)
        assert str(exc_info.value)
