"""``dnslb check``, ``dnslb plan`` and ``dnslbctl probe`` start from what the agent remembers."""

import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from dnslb.cli.check import endpoints, first_results, stored_checks
from dnslb.cli.zones import plan
from dnslb.daemon.source_factory import make_prober
from dnslb.model.balancers.auto_checks.detected import AutoCheck
from dnslb.model.balancers.auto_checks.endpoints import expand_check, template_endpoint
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.sources.prober import one_off_check
from dnslb.sources.prober.agent_memory import AgentMemory
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.scheduling.redirect_trials import RedirectTrials
from dnslb.sources.prober.scheduling.website_query import WebsiteQuery
from dnslb.sources.prober.website_store import WORKING_FILE_NAME
from tests.config.loading import ConfigLoader
from tests.scorecard.limiters import LIMITERS
from tests.sources.prober.guarded_sim import result_of

NAME, A, B = "a.example", "127.0.0.1", "127.0.0.2"
HTTPS = AutoCheck("https", 443)
FAILURE = "HTTP 502"


def page(name=NAME, check=HTTPS):
    return expand_check(template_endpoint(name, A), check)[0].monitor


def remember(stored, name=NAME, *, has_passed=True, is_admitted=True):
    query = WebsiteQuery.of(page(name), stored)
    query.is_admitted = is_admitted
    if has_passed:
        query.record_pass()
    return stored


class Servers:
    """Serve the front page from a cache, and respond to a query with ``query_status``."""

    def __init__(self):
        self.query_status = 502
        self.limiter = None
        self.request_count = self.query_count = 0

    async def check_once(self, monitor, context):
        await context.pace()
        self.request_count += 1
        self.query_count += bool(monitor.bypasses_caches)
        is_admitted = self.limiter is None or self.limiter.admits(trio.current_time())
        await trio.sleep(0.01 + self.request_count * 1e-6)  # Responses keep their order.
        status = self.query_status if monitor.bypasses_caches else 200
        return result_of(monitor, status if is_admitted else self.limiter.status)


@pytest.fixture
def servers(monkeypatch):
    servers = Servers()
    for module in (first_results, one_off_check):
        monkeypatch.setattr(module, "check_once", servers.check_once)
    monkeypatch.setattr("dnslb.cli.check.http_diagnosis.check_once", servers.check_once)
    for method in ("reload_cas", "ensure_loaded"):
        monkeypatch.setattr(TrustStore, method, AsyncMock())
    return servers


@pytest.fixture
def config(tmp_path):
    config = ConfigLoader(tmp_path).load(f'[lb]\n"{NAME}" = ["{A}", "{B}"]')
    (directory := tmp_path / "agent").mkdir()
    (directory / WORKING_FILE_NAME).write_text(json.dumps(remember({})))
    return replace(config, state_dir=directory)


@pytest.mark.parametrize(
    ("has_passed", "is_admitted", "status", "passes"),
    [
        (False, True, 502, True),
        (True, False, 403, True),
        (True, True, 502, False),
        (True, True, 200, True),
        (True, True, 404, True),
    ],
)
async def test_probe_sends_the_query_where_that_has_worked(
    servers, autojump_clock, has_passed, is_admitted, status, passes
):
    memory = AgentMemory()
    remember(memory.websites.working, has_passed=has_passed, is_admitted=is_admitted)
    servers.query_status = status
    result = await one_off_check.OneOffChecker(memory).run(page(), ())
    assert result.healthy is passes
    assert servers.query_count == (has_passed and is_admitted)


@pytest.mark.parametrize("status", [401, 403, 405])
@pytest.mark.parametrize("command", ["check", "probe"])
async def test_new_rule_against_queries_refuses_one_request_of_a_command(
    servers, autojump_clock, tmp_path, command, status
):
    names = [f"s{number}.example" for number in range(30)]
    memory = AgentMemory()
    for name in names:
        remember(memory.websites.working, name)
    servers.query_status = status
    if command == "check":
        toml = "[lb]\n" + "".join(f'"{name}" = ["{A}"]\n' for name in names)
        lbs = ConfigLoader(tmp_path).load(toml).loadbalancers
        assert (await endpoints.check_endpoints_once(lbs, memory=memory)).failures == ()
    else:
        checker = one_off_check.OneOffChecker(memory)
        async with trio.open_nursery() as nursery:
            for name in names:
                nursery.start_soon(checker.run, page(name), ())
    assert servers.query_count == 1
    assert memory.refusals.has_recent_refusal(A, trio.current_time())


def test_what_was_stored_about_options_requests_is_dropped(tmp_path):
    website = f"{A}:443 GET {NAME}/"
    kept = [f"{A}:443 GET", f"{A}:443 OPTIONS", website, f"{A}:443 OPTIONS {NAME}/app"]
    facts = ("passed", "failing", "failed 0", "refused 2")
    dropped = [f"{A}:443 GET fails OPTIONS", *(f"{website} OPTIONS {fact}" for fact in facts)]
    (tmp_path / WORKING_FILE_NAME).write_text(json.dumps(dict.fromkeys(kept + dropped, True)))
    stored = AgentMemory(tmp_path).websites.working
    assert [key for key in kept + dropped if stored.get(key)] == kept


async def test_probe_follows_a_redirect_that_the_agent_follows(
    servers, autojump_clock, monkeypatch
):
    monitor = page(check=HTTPS._replace(leads_to=f"https://www.{NAME}"))

    async def check_once(request, context):
        return result_of(request, 301 if request == monitor else 502)

    monkeypatch.setattr(one_off_check, "check_once", check_once)
    checker = one_off_check.OneOffChecker(memory := AgentMemory())
    assert (await checker.run(monitor, ())).healthy
    RedirectTrials.of(monitor, memory.websites.working).start_following()
    assert (await checker.run(monitor, ())).message == "HTTP 502"


async def test_check_uses_the_stored_files_without_a_daemon(servers, autojump_clock, config):
    memory, warnings = stored_checks.read_agent_memory(config)
    summary = await endpoints.check_endpoints_once(config.loadbalancers, memory=memory)
    assert [str(failure) for failure in summary.failures] == [f"{A}: {FAILURE}"]
    assert (summary.n_up, warnings) == (1, [])


def test_check_warns_only_about_a_state_directory_that_exists(config, monkeypatch):
    monkeypatch.setattr(stored_checks.os, "access", lambda path, mode: False)
    [warning] = stored_checks.read_agent_memory(config)[1]
    assert "run dnslb check as the daemon's user" in warning
    missing = replace(config, state_dir=config.state_dir / "missing")
    assert stored_checks.read_agent_memory(missing)[1] == []


@pytest.mark.parametrize("limiter", sorted(LIMITERS))
async def test_check_takes_no_rejection_of_the_query_for_a_failure(
    servers, autojump_clock, tmp_path, limiter
):
    names = [f"s{number}.example" for number in range(30)]
    toml = "[lb]\n" + "".join(f'"{name}" = ["{A}"]\n' for name in names)
    lbs = ConfigLoader(tmp_path).load(toml).loadbalancers
    memory = AgentMemory()
    for name in names:
        remember(memory.websites.working, name)
    servers.query_status = 200
    servers.limiter = LIMITERS[limiter]()
    assert (await endpoints.check_endpoints_once(lbs, memory=memory)).failures == ()


async def test_plan_starts_from_a_copy_of_the_memory(servers, autojump_clock, config, tmp_path):
    (directory := tmp_path / "plan").mkdir()
    prober = make_prober(plan._isolated_config(config, directory), Clock(), print, lambda: False)
    assert (await prober.run_check(page(), ())).message == FAILURE


async def test_dry_run_does_not_write_to_the_memory(config, monkeypatch, autojump_clock):
    monkeypatch.setattr(AgentMemory, "run", store := AsyncMock())
    for is_dry_run in (True, False):
        prober = make_prober(replace(config, dry_run=is_dry_run), Clock(), print, lambda: False)
        with trio.move_on_after(1):
            await prober.run(AsyncMock(), Watchable(MonitorList()))
        assert store.called is not is_dry_run
