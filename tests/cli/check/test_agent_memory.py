"""``dnslb check``, ``dnslb plan`` and ``dnslbctl probe`` start from what the agent remembers."""

import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest
import trio

from dnslb.cli.check import endpoints, first_results, stored_checks
from dnslb.cli.zones import plan
from dnslb.daemon.source_factory import make_prober
from dnslb.model.balancers.auto_checks import AutoCheck, expand_check, template_endpoint
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.net.clock import Clock
from dnslb.net.watchable import Watchable
from dnslb.sources.prober import one_off_check
from dnslb.sources.prober.agent_memory import AgentMemory
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.scheduling.options_requests import WebsiteOptions
from dnslb.sources.prober.scheduling.redirect_trials import RedirectTrials
from dnslb.sources.prober.website_store import WORKING_FILE_NAME
from tests.config.loading import ConfigLoader
from tests.scorecard.limiters import LIMITERS
from tests.sources.prober.guarded_sim import result_of

NAME, A, B = "a.example", "127.0.0.1", "127.0.0.2"
HTTPS = AutoCheck("https", 443)
FAILURE = "HTTP 502 for OPTIONS /"


def page(name=NAME, check=HTTPS):
    return expand_check(template_endpoint(name, A), check)[0].monitor


def remember(stored, *answers, name=NAME):
    for answer in answers:
        WebsiteOptions.of(page(name), stored).record_answer(answer, 0.0)
    return stored


class Servers:
    """Serve the front page from a cache, and respond to OPTIONS with ``options_status``."""

    def __init__(self):
        self.options_status = 502
        self.limiter = None
        self.methods = []

    async def check_once(self, monitor, context):
        await context.pace()
        self.methods.append(method := monitor.http.method if monitor.http else "GET")
        is_admitted = self.limiter is None or self.limiter.admits(trio.current_time())
        await trio.sleep(0.01 + len(self.methods) * 1e-6)  # Responses keep their order.
        status = self.options_status if method == "OPTIONS" else 200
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
    (directory / WORKING_FILE_NAME).write_text(json.dumps(remember({}, "pass", "failure")))
    return replace(config, state_dir=directory)


@pytest.mark.parametrize(
    ("answers", "status", "passes"),
    [
        ((), 502, True),
        (("pass",), 502, False),
        (("pass", "failure"), 502, False),
        (("pass", "failure"), 200, True),
        (("pass", "failure"), 405, True),
    ],
)
async def test_probe_sends_options_where_that_has_passed(
    servers, autojump_clock, answers, status, passes
):
    memory = AgentMemory()
    remember(memory.websites.working, *answers)
    servers.options_status = status
    result = await one_off_check.OneOffChecker(memory).run(page(), ())
    assert result.healthy is passes
    assert ("OPTIONS" in servers.methods) is bool(answers)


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
async def test_check_takes_no_rejection_of_options_for_a_failure(
    servers, autojump_clock, tmp_path, limiter
):
    names = [f"s{number}.example" for number in range(30)]
    toml = "[lb]\n" + "".join(f'"{name}" = ["{A}"]\n' for name in names)
    lbs = ConfigLoader(tmp_path).load(toml).loadbalancers
    memory = AgentMemory()
    for name in names:
        remember(memory.websites.working, "pass", name=name)
    servers.options_status = 200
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
