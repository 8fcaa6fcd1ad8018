"""What ``dnslb check`` reports for health paths, given the results of the individual checks."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
import trio

from dnslb.cli.check import endpoints
from dnslb.model.auto_checks import is_options_check
from dnslb.model.monitor import Monitor
from dnslb.model.reason import Reason
from dnslb.sources.prober.result import SUCCESS, CheckResult
from tests.config.loading import Loader

SET_HOST = 'set host-header = "www.example.org"'
Check = Callable[[str, Callable[[Monitor], Reason | None]], list[str]]


@pytest.fixture
def check(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Check:
    def check(table: str, failure_of: Callable[[Monitor], Reason | None]) -> list[str]:
        async def check_once(monitor: Monitor, context: object) -> CheckResult:
            return CheckResult(False, why) if (why := failure_of(monitor)) else SUCCESS

        monkeypatch.setattr(endpoints, "check_once", check_once)
        config = Loader(tmp_path).load(f'[lb."www.example.org"]\n{table}')
        return list(map(str, trio.run(endpoints.check_endpoints_once, config.loadbalancers).failed))

    return check


@pytest.mark.parametrize(
    ("table", "advice"),
    [
        (
            'endpoints = ["https://127.0.0.1/health"]',
            f'write the endpoint as "127.0.0.1" and set path = "/health", or {SET_HOST}',
        ),
        ('endpoints = ["https://127.0.0.1:8443/health"]', SET_HOST),
        ('endpoints = ["https://127.0.0.1/health"]\nhost-header = "a.example.org"', ""),
    ],
)
def test_certificate_for_another_name_than_the_address_names_the_keys_to_set(
    check: Check, table: str, advice: str
) -> None:
    (failure,) = check(table, lambda _: Reason("certificate-name"))
    assert failure.partition("; ")[2] == advice


def test_options_request_is_tried_over_the_detected_protocol(check: Check) -> None:
    def failure_of(monitor: Monitor) -> Reason | None:
        if monitor.protocol == "https":
            return Reason("refused")
        fails = is_options_check(monitor) and monitor.host == "127.0.0.2"
        return Reason("status", status=502) if fails else None

    table = 'endpoints = ["127.0.0.1", "127.0.0.2"]\noptions-path = "/api/x"'
    assert check(table, failure_of) == [
        f"127.0.0.2: OPTIONS /api/x: {Reason('status', status=502)}"
    ]
