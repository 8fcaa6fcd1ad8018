"""What ``dnslb check`` reports for health paths."""

from collections.abc import Callable
from pathlib import Path

import pytest
import trio
import trustme

from dnslb.cli.check import endpoints, first_results
from dnslb.model.balancers.auto_checks.kinds import is_options_check
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks.web.request_target import server_name
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.config.loading import ConfigLoader
from tests.sources.prober.endpoints import make_responder, make_server_tls_context, run_endpoint

SET_HOST_HEADER_ADVICE = 'set host-header = "www.example.org"'
type RunCheck = Callable[[str, Callable[[Monitor], Reason | None]], list[str]]


@pytest.fixture
def run_check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> RunCheck:
    def get_failures(
        table_toml: str, get_failure_reason: Callable[[Monitor], Reason | None]
    ) -> list[str]:
        async def check_once(monitor: Monitor, context: object) -> CheckResult:
            return (
                CheckResult(False, reason)
                if (reason := get_failure_reason(monitor))
                else PASS_RESULT
            )

        monkeypatch.setattr(endpoints, "check_once", check_once)
        monkeypatch.setattr(first_results, "check_once", check_once)
        config = ConfigLoader(tmp_path).load(f'[lb."www.example.org"]\n{table_toml}')
        return list(
            map(str, trio.run(endpoints.check_endpoints_once, config.loadbalancers).failures)
        )

    return get_failures


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cert_name", "extra_toml", "advice"),
    [
        ("www.example.org", "", None),
        ("www.example.org", 'host-header = ""', SET_HOST_HEADER_ADVICE),
        ("other.example.org", "", ""),
        ("www.example.org", 'host-header = "a.example.org"', ""),
    ],
)
async def test_host_header_is_advised_only_if_the_certificate_is_for_the_published_name(
    tmp_path: Path, cert_name: str, extra_toml: str, advice: str | None
) -> None:
    authority = trustme.CA()
    authority.cert_pem.write_to_path(tmp_path / "ca.pem")
    handler = make_responder(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n")
    async with run_endpoint(
        handler, make_server_tls_context(authority.issue_cert(cert_name))
    ) as port:
        url = f"https://127.0.0.1:{port}/health"
        table_toml = f'endpoints = ["{url}"]\nca = "{tmp_path}/ca.pem"\n{extra_toml}'
        config = ConfigLoader(tmp_path).load(f'[lb."www.example.org"]\n{table_toml}')
        failures = (await endpoints.check_endpoints_once(config.loadbalancers)).failures
    advices = [failure.sentence.partition("; ")[2] for failure in failures]
    assert advices == ([] if advice is None else [advice])


def test_server_name_is_advised_for_a_tls_check(run_check: RunCheck) -> None:
    def get_failure_reason(monitor: Monitor) -> Reason | None:
        return None if server_name(monitor) == "www.example.org" else Reason("certificate")

    table_toml = 'endpoints = ["tls://127.0.0.1:465"]\n'
    (failure,) = run_check(table_toml, get_failure_reason)
    advice = failure.rpartition("; set ")[2]
    assert advice == 'server-name = "www.example.org"'
    assert run_check(table_toml + advice, get_failure_reason) == []


def test_failed_service_check_is_shown_with_its_scheme(run_check: RunCheck) -> None:
    failures = run_check('endpoints = ["smtps://127.0.0.1"]', lambda _: Reason("refused"))
    assert failures == ["smtps://127.0.0.1:465: connection refused"]


def test_options_request_is_tried_over_the_detected_protocol(run_check: RunCheck) -> None:
    def get_failure_reason(monitor: Monitor) -> Reason | None:
        if monitor.protocol == "https":
            return Reason("refused")
        should_fail = is_options_check(monitor) and monitor.host == "127.0.0.2"
        return Reason("status", status=502) if should_fail else None

    table_toml = 'endpoints = ["127.0.0.1", "127.0.0.2"]\noptions-path = "/api/x"'
    assert run_check(table_toml, get_failure_reason) == [
        f"127.0.0.2: OPTIONS /api/x: {Reason('status', status=502)}"
    ]
