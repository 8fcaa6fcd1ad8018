"""``dnslb check`` judges a bare address as the daemon does."""

from types import SimpleNamespace

import pytest

from dnslb.cli.check import endpoints, first_results, stored_checks
from dnslb.cli.framework.control_client import ControlResponse, DaemonNotRunning, UnknownToDaemon
from dnslb.control.serializers import detected_check_messages
from dnslb.errors import LocalError
from dnslb.model.balancers.auto_checks.detected import UNDETECTED, AutoCheck, StoredAutoCheck
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.config.loading import ConfigLoader
from tests.decide.auto_check_servers import auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, settings
from tests.decide.state.detection_setup import A, B, only_https

NAME = "a.example"
HTTPS = AutoCheck("https", 443)
REFUSED = CheckResult(False, Reason("refused"))
NOT_FOUND = CheckResult(False, Reason("status", status=404))
WWW = f"https://www.{NAME}"
WWW_FAILS = CheckResult(False, Reason("status", status=502, leads_to=WWW, redirected_to=f"{WWW}/"))


@pytest.fixture
def config(tmp_path):
    return ConfigLoader(tmp_path).load(f'[lb]\n"{NAME}" = ["127.0.0.1", "127.0.0.2"]')


@pytest.fixture
def run(config, monkeypatch):
    """Return a function that checks servers with the given results."""

    async def run(https, http, stored=None, *, is_trusted=True, down=(), https_by_host=()):
        async def check_once(monitor, context):
            if monitor.protocol == "http":
                return http
            if is_trusted or monitor.unverified:
                return dict(https_by_host).get(monitor.host, https)
            return CheckResult(False, Reason("certificate", "it is self-signed"))

        async def keep_result(monitor, result, context):
            return result

        async def no_response(monitor, result, context):
            return None

        monkeypatch.setattr(first_results, "check_once", check_once)
        monkeypatch.setattr(endpoints, "diagnose", keep_result)
        monkeypatch.setattr(endpoints, "fetch_accepted_response", no_response)
        checks = {NAME: stored} if stored else {}
        return await endpoints.check_endpoints_once(config.loadbalancers, checks, dict(down))

    return run


@pytest.mark.parametrize(
    ("stored", "n_up"), [(None, 2), (AutoCheck("https", 443, 404), 2), (HTTPS, 0)]
)
async def test_404_passes_only_if_the_stored_check_accepts_it(run, stored, n_up):
    summary = await run(NOT_FOUND, REFUSED, stored)
    assert summary.n_up == n_up
    advice = f"https 404; if that response is now correct, run dnslbctl learn {NAME}"
    assert [failure.sentence for failure in summary.failures] == [advice] * (2 - n_up)


async def test_http_does_not_replace_the_stored_https(run):
    assert (await run(REFUSED, PASS_RESULT, HTTPS)).n_up == 0


@pytest.mark.parametrize("stored", [None, HTTPS._replace(unverified="own-name")])
@pytest.mark.parametrize(("status", "n_up"), [(200, 2), (502, 0)])
async def test_rejected_certificate_is_checked_unverified_with_a_warning(run, stored, status, n_up):
    result = PASS_RESULT if status == 200 else CheckResult(False, Reason("status", status=status))
    summary = await run(result, REFUSED, stored, is_trusted=False)
    assert summary.n_up == n_up
    [warning] = summary.notices
    assert "without verifying the certificate of 127.0.0.1, 127.0.0.2" in warning.sentence


@pytest.mark.parametrize("stored", [None, AutoCheck("http", 80, unverified="own-name")])
async def test_unverified_https_beside_a_page_over_http_gets_the_daemons_warning(run, stored):
    summary = await run(PASS_RESULT, PASS_RESULT, stored, is_trusted=False)
    assert summary.n_up == 2
    [warning] = summary.notices
    assert "write the endpoints as http://ADDRESS/" in warning.sentence


@pytest.mark.parametrize(("https", "http"), [(PASS_RESULT, NOT_FOUND), (NOT_FOUND, PASS_RESULT)])
async def test_check_with_both_protocols_fails_with_either(run, https, http):
    stored = AutoCheck("http", 80, unverified="own-name")
    assert (await run(https, http, stored, is_trusted=False)).n_up == 0


async def test_verified_check_fails_on_a_rejected_certificate(run):
    assert (await run(PASS_RESULT, PASS_RESULT, HTTPS, is_trusted=False)).n_up == 0


async def test_address_that_the_daemon_has_down_does_not_pass(run):
    down = {(NAME, "127.0.0.1"): "HTTP 502"}
    summary = await run(PASS_RESULT, REFUSED, HTTPS, down=down)
    assert summary.n_up == 1
    [failure] = summary.failures
    assert str(failure) == (
        "127.0.0.1: the running daemon has it down (HTTP 502), although it has "
        f"passed a single check here; run dnslbctl why {NAME}"
    )
    assert len((await run(REFUSED, REFUSED, HTTPS, down=down)).failures) == 2


async def test_failure_behind_a_redirect_is_shown_without_advice_to_learn(run):
    summary = await run(WWW_FAILS, REFUSED, HTTPS)
    sentence = f"https redirected to {WWW}/: HTTP 502"
    assert [failure.sentence for failure in summary.failures] == [sentence] * 2


async def test_failure_behind_an_accepted_redirect_counts_once_another_server_has_www(run):
    stored = HTTPS._replace(leads_to=WWW)
    elsewhere = await run(WWW_FAILS, REFUSED, stored)
    assert (elsewhere.n_up, elsewhere.notices) == (2, ())
    served = await run(PASS_RESULT, REFUSED, stored, https_by_host={"127.0.0.1": WWW_FAILS})
    assert [failure.endpoint for failure in served.failures] == ["127.0.0.1"]
    assert served.notices == ()


async def fetch(config, monkeypatch, tmp_path, respond):
    async def call_control_api(socket, path):
        return ControlResponse(respond(), {})

    monkeypatch.setattr(stored_checks, "find_socket", lambda config: tmp_path)
    monkeypatch.setattr(stored_checks, "call_control_api", call_control_api)
    return await stored_checks.fetch_stored_checks(config)


@pytest.mark.parametrize(
    ("check", "is_used"),
    [
        (AutoCheck("https", 443, 404, "https://login.example", "any"), True),
        (AutoCheck("tcp", 443), False),
        (UNDETECTED, False),
    ],
)
async def test_website_check_is_fetched_from_the_daemon(
    config, monkeypatch, tmp_path, check, is_used
):
    checks = dict.fromkeys([NAME, "b.example"], StoredAutoCheck(check))
    status = SimpleNamespace(auto_checks=checks, loadbalancers={})
    fetched = await fetch(config, monkeypatch, tmp_path, lambda: [*detected_check_messages(status)])
    assert fetched == ({NAME: check} if is_used else {}, {}, [])


async def test_failed_addresses_are_fetched_from_the_daemon(config, monkeypatch, tmp_path):
    sim = ControllerSim(settings(auto_checked_balancer(A, B, name=NAME))).start()
    for response in ("200", "502"):
        for _ in range(5):
            report_responses(sim, {A: only_https(response), B: only_https("200")})
    messages = [*detected_check_messages(sim.status)]
    _, failures, _ = await fetch(config, monkeypatch, tmp_path, lambda: messages)
    assert failures == {(NAME, A): "HTTP 502"}


@pytest.mark.parametrize(
    ("error", "warning_count"), [(DaemonNotRunning, 0), (UnknownToDaemon, 0), (LocalError, 1)]
)
async def test_daemon_that_cannot_be_queried_causes_a_warning(
    config, monkeypatch, tmp_path, error, warning_count
):
    def fail():
        raise error("permission denied")

    checks, failures, warnings = await fetch(config, monkeypatch, tmp_path, fail)
    assert (checks, failures, len(warnings)) == ({}, {}, warning_count)
