"""An agent reports that ``www`` has moved only if a complete lookup shows it."""

from dataclasses import replace

import pytest
import trio

from dnslb.model.balancers.auto_checks.responses import OK_RANGES
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.dns.resolver import SystemResolver
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.moved_targets import LOOKUP_GAP_S_MAX, MovedTargets
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.scheduling.probe import Probe
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober.endpoints import run_endpoint
from tests.sources.prober.virtual_hosts import APEX, WWW, server
from tests.system.servers.named import NamedZone, StartNamed, start_named

__all__ = ["start_named"]
A, B, IPV6 = "192.0.2.1", "192.0.2.2", "2001:db8::1"
ELSEWHERE = LookupResult(("198.51.100.1",))
WEBSITE = Monitor("http", A, 80, "/", 10, 10, APEX, OK_RANGES, kind="website", usual_statuses=())
FAILURE = Reason("status", status=502, leads_to=f"http://{WWW}", redirected_to=f"http://{WWW}/")


class Agent:
    """The checks of a website on three addresses, which all fail at ``www``."""

    def __init__(self, www, apex=None, website=WEBSITE):
        self.records = {WWW: www, APEX: apex or LookupResult((A,))}
        self.lookups = []
        self.probes = [Probe(replace(website, host=host), 0, 0) for host in (A, B, IPV6)]
        for probe in self.probes:
            probe.vote.value = DOWN
            probe.siblings = [p for p in self.probes if p.is_ipv6 == probe.is_ipv6]
            probe.other_family = [p for p in self.probes if p.is_ipv6 != probe.is_ipv6]
        self._targets = MovedTargets(self._find_addresses)

    async def _find_addresses(self, name):
        self.lookups.append(name)
        await trio.sleep(0.1)
        if isinstance(result := self.records[name], LookupFailed):
            raise result
        return result

    async def causes(self, seconds=2):
        """Build a report every second, and return the causes in the last one."""
        probes = {probe.monitor: probe for probe in self.probes}
        reasons = {i: FAILURE for i, probe in enumerate(self.probes) if probe.vote.value == DOWN}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._targets.run, lambda: None)
            for _ in range(seconds):
                marked = self._targets.mark(reasons, tuple(probes), probes)
                await trio.sleep(1)
            nursery.cancel_scope.cancel()
        return {reason.cause for reason in marked.values()}


async def test_all_servers_share_one_lookup(autojump_clock):
    agent = Agent(ELSEWHERE)
    assert await agent.causes() == {"moved"}
    assert agent.lookups == [WWW, APEX]


@pytest.mark.parametrize(
    ("www", "apex"),
    [
        pytest.param(LookupResult((B, "198.51.100.1")), None, id="withdrawn address"),
        pytest.param(LookupResult((IPV6,)), None, id="other family"),
        pytest.param(LookupResult(("10.0.0.1",)), LookupResult(("10.0.0.1",)), id="split horizon"),
        pytest.param(LookupResult(()), None, id="no address"),
        pytest.param(ELSEWHERE._replace(failed_rtype="AAAA"), None, id="one query fails"),
        pytest.param(LookupFailed("timeout"), None, id="lookup fails"),
        pytest.param(ELSEWHERE, LookupFailed("timeout"), id="lookup of the name fails"),
    ],
)
async def test_target_that_may_be_hosted_here_has_not_moved(autojump_clock, www, apex):
    assert await Agent(www, apex).causes() == {None}


async def test_move_is_found_when_the_cached_addresses_expire(autojump_clock):
    agent = Agent(LookupResult((A,)))
    assert await agent.causes(60) == {None}
    agent.records[WWW] = ELSEWHERE
    assert await agent.causes(20) == {"moved"}


@pytest.mark.slow
async def test_long_outage_causes_few_lookups(autojump_clock):
    agent = Agent(LookupResult((A,)))
    await agent.causes(1500)
    agent.lookups.clear()
    await agent.causes(int(2 * LOOKUP_GAP_S_MAX))
    assert len(agent.lookups) == 2


@pytest.mark.parametrize(("status", "cause"), [(200, None), (301, "moved")])
async def test_nothing_is_looked_up_while_a_server_returns_the_page(autojump_clock, status, cause):
    agent = Agent(ELSEWHERE)
    agent.probes[2].vote.value, agent.probes[2].status = UP, status
    assert await agent.causes() == {cause}
    assert bool(agent.lookups) == bool(cause)


@pytest.mark.parametrize("changes", [{"usual_statuses": None}, {"kind": "url"}])
async def test_detection_and_url_checks_look_nothing_up(autojump_clock, changes):
    agent = Agent(ELSEWHERE, website=replace(WEBSITE, **changes))
    assert (await agent.causes(), agent.lookups) == ({None}, [])


@pytest.mark.slow
async def test_prober_reports_an_alias_for_another_platform(start_named: StartNamed):
    named = start_named(NamedZone(APEX, f"@ A {A}\nwww CNAME shops\nshops A 198.51.100.1\n"))
    resolver = SystemResolver(ResolvConf((named.address[0],), timeout_s=WAIT_TIMEOUT_S), named.port)
    async with run_endpoint(server({APEX: WWW, WWW: 502})) as port, trio.open_nursery() as nursery:
        monitors = MonitorList((replace(WEBSITE, host="127.0.0.1", port=port),), (0,))
        sender, reports = trio.open_memory_channel(0)
        nursery.start_soon(Prober("a", resolver=resolver).run, sender.send, Watchable(monitors))
        with trio.fail_after(WAIT_TIMEOUT_S):
            async for report in reports:
                if (reason := report.reasons.get(0)) and reason.cause:
                    break
        nursery.cancel_scope.cancel()
    assert (report.votes[0], reason.leads_to) == (DOWN, f"http://{WWW}:{port}")
    assert "HTTP 502: that host name resolves to other servers" in str(reason)
