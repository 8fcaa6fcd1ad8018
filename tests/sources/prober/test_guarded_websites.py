"""Website checks do no harm to a real Apache under fail2ban, or to an nginx with a method rule."""

import contextlib
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.watchable import Watchable
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.prober import Prober
from dnslb.sources.prober.website_store import WORKING_FILE_NAME
from tests.doubles.nginx import free_ports, running_nginx
from tests.patience import WAIT_TIMEOUT_S
from tests.system.ports import HOST
from tests.system.servers.apache import METHOD_RULE, running_apache
from tests.system.servers.fail2ban import Jail

pytestmark = pytest.mark.slow

NAME_COUNT = 6
"""More names than the five strikes at which the jail bans."""
QUERY_RULE = """<If "-n %{QUERY_STRING}">\nRequire all denied\n</If>"""
PROXY_CONFIG = """
proxy_cache_path cache keys_zone=pages:1m;
root .;
upstream backends {{ server 127.0.0.1:{first}; server 127.0.0.1:{second}; }}
server {{
  listen 127.0.0.1:{first}; listen 127.0.0.1:{second};
  if ($request_method !~ ^(GET|HEAD|POST)$) {{ return 444; }}
  if (-f $document_root/down) {{ return 500; }}
  return 200 "page";
}}
server {{
  listen 127.0.0.1:{proxy};
  location / {{ proxy_pass http://backends; proxy_cache pages; proxy_cache_valid 200 1h; }}
}}
"""


def websites(port: int, count: int) -> list[Monitor]:
    servers = (template_endpoint(f"s{n}.example.org", HOST, interval_s=1.0) for n in range(count))
    pages = (expand_check(server, AutoCheck("http", 80))[0].monitor for server in servers)
    return [replace(page, port=port) for page in pages]


class Agent:
    def __init__(self, state_dir: Path) -> None:
        self.prober = Prober("a", state_dir=state_dir)
        self.votes: set[int] = set()
        self.was_ever_down = False

    async def deliver(self, report: Report) -> None:
        self.votes = set(report.votes)
        self.was_ever_down |= DOWN in self.votes
        await trio.lowlevel.checkpoint()

    async def wait_for(self, vote: int, passed_count: int = 0) -> None:
        with trio.fail_after(WAIT_TIMEOUT_S + passed_count):
            while self.votes != {vote} or self.prober.counts.passed_count < passed_count:  # noqa: ASYNC110
                await trio.sleep(0.05)


@contextlib.asynccontextmanager
async def running_agent(monitors: Sequence[Monitor], state_dir: Path) -> AsyncIterator[Agent]:
    agent = Agent(state_dir)
    async with trio.open_nursery() as nursery:
        monitor_list = Watchable(MonitorList(tuple(monitors), ()))
        nursery.start_soon(agent.prober.run, agent.deliver, monitor_list)
        yield agent
        nursery.cancel_scope.cancel()


async def test_method_rule_gives_fail2ban_nothing_to_count(tmp_path):
    with running_apache(METHOD_RULE) as apache:
        async with running_agent(websites(apache.port, NAME_COUNT), tmp_path) as agent:
            await agent.wait_for(UP, passed_count=2 * NAME_COUNT)
        assert Jail("apache-auth", apache.error_log).strikes() == 0
        assert all(" GET /index.html?dnslb-unique=" in line for line in apache.requests())
    assert not agent.was_ever_down


async def test_rule_against_queries_gives_fail2ban_one_strike_despite_a_restart(tmp_path):
    with running_apache(QUERY_RULE) as apache:
        for _ in range(2):
            async with running_agent(websites(apache.port, NAME_COUNT), tmp_path) as agent:
                await agent.wait_for(UP, passed_count=2 * NAME_COUNT)
            assert not agent.was_ever_down
            assert (tmp_path / WORKING_FILE_NAME).exists()
        assert Jail("apache-auth", apache.error_log).strikes() == 1


async def test_check_passes_a_cache_without_making_the_proxy_give_up_its_backends(tmp_path):
    ports = dict(zip(("proxy", "first", "second"), free_ports(3), strict=True))
    monitors = websites(ports["proxy"], 2)
    with running_nginx(tmp_path, PROXY_CONFIG.format(**ports)):
        async with running_agent(monitors, tmp_path) as agent:
            await agent.wait_for(UP, passed_count=6)
            assert not agent.was_ever_down
            assert "upstream" not in (tmp_path / "error.log").read_text()
            assert (await http.check(monitors[0])).healthy  # A client's request fills the cache.
            (tmp_path / "down").touch()
            await agent.wait_for(DOWN)
            assert (await http.check(monitors[0])).healthy
