"""The ping check, against the kernel of hosts in network namespaces."""

import subprocess

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks import ping
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import PASS_RESULT, CheckResult, timed_out
from tests.system.faults.network import MakeNetwork, Network, make_network

pytestmark = pytest.mark.slow

__all__ = ["make_network"]
ROUTE = ("agent", "server")


def allow_ping(test_network: Network, group_range: str) -> None:
    script = f"echo {group_range} >/proc/sys/net/ipv4/ping_group_range"
    subprocess.run([*test_network.hosts["agent"].command, "sh", "-c", script], check=True)


@pytest.fixture
def host_network(make_network: MakeNetwork) -> Network:
    test_network = make_network(*ROUTE)
    allow_ping(test_network, "0 0")
    return test_network


def check_from_agent(
    test_network: Network, url: str, clock: MockClock | None = None
) -> CheckResult:
    """Run one check from the agent's host. By default, time stands still."""
    with test_network.hosts["agent"].inside():
        context = CheckContext(TrustStore())
        return trio.run(check_once, Monitor.from_url(url), context, clock=clock or MockClock())


@pytest.mark.parametrize("url", ["ping://10.0.2.2", "ping://[::1]"])
def test_host_that_replies_is_healthy(host_network: Network, url: str) -> None:
    assert check_from_agent(host_network, url) == PASS_RESULT


def test_unreachable_host_times_out(host_network: Network) -> None:
    host_network.partition(ROUTE)
    assert check_from_agent(
        host_network, "ping://10.0.2.2", MockClock(autojump_threshold=0.01)
    ) == timed_out(1)


def test_lost_packet_is_repeated_within_the_timeout(host_network: Network) -> None:
    clock, results = MockClock(), []

    async def run_check() -> None:
        monitor = Monitor.from_url("ping://10.0.2.2")
        results.append(await check_once(monitor, CheckContext(TrustStore())))

    async def drop_first_ping() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(run_check)
            await wait_all_tasks_blocked(0.05)
            assert results == []
            host_network.heal(ROUTE)
            clock.jump(0.5)

    host_network.partition(ROUTE)
    with host_network.hosts["agent"].inside():
        trio.run(drop_first_ping, clock=clock)
    assert results == [PASS_RESULT]


@pytest.mark.parametrize("url", ["ping://10.0.2.2", "ping://[::1]"])
def test_forbidden_ping_gives_no_vote_and_names_the_sysctl(host_network: Network, url: str) -> None:
    allow_ping(host_network, "1 0")
    result = check_from_agent(host_network, url)
    assert result == ping.PING_NOT_ALLOWED_RESULT
    assert result.healthy is None
    assert "net.ipv4.ping_group_range" in result.message


def test_missing_route_on_the_agent_gives_no_vote(host_network: Network) -> None:
    assert check_from_agent(host_network, "ping://[2001:db8::1]").healthy is None
