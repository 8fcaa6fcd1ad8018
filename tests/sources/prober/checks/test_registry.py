"""A check type's entry in the registry alone decides how its endpoints are checked."""

from dataclasses import replace

import pytest
import trio

from dnslb.cli.check import endpoints as endpoint_trial
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.registry import CHECK_TYPES, CheckContext
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult
from dnslb.sources.receiver.reason_text import decode_reason
from tests.sources.prober import endpoints, http_check_paths

FAILED_RESULT = CheckResult(False, decode_reason("SERVFAIL"))


@pytest.fixture
def checked_monitors(monkeypatch: pytest.MonkeyPatch) -> list[Monitor]:
    """Register a check under the name ``tcp`` that fails; return the monitors that it gets."""
    monitors = []

    async def record_and_fail(monitor: Monitor, _: CheckContext) -> CheckResult:
        monitors.append(monitor)
        return FAILED_RESULT

    monkeypatch.setitem(
        CHECK_TYPES, "tcp", replace(CHECK_TYPES["tcp"], run=record_and_fail, runner_kind="task")
    )
    return monitors


async def test_prober_runs_the_registered_check(checked_monitors: list[Monitor]) -> None:
    async with endpoints.run_endpoint(endpoints.hang) as port:
        monitor = Monitor("tcp", "127.0.0.1", port)
        assert await http_check_paths.check_without_task(monitor) == FAILED_RESULT
    assert checked_monitors == [monitor]


async def test_dnslb_check_runs_the_registered_check(checked_monitors: list[Monitor]) -> None:
    async with endpoints.run_endpoint(endpoints.hang) as port:
        monitor = Monitor("tcp", "127.0.0.1", port)
        lb = LoadBalancer("ns.example.org", (EndpointSpec(monitor, monitor.host),))
        summary = await endpoint_trial.check_endpoints_once([lb])
    assert [failure.sentence for failure in summary.failures] == [FAILED_RESULT.message]
    assert checked_monitors == [monitor]


async def test_type_without_a_diagnosis_gets_no_http_diagnosis() -> None:
    async with endpoints.run_endpoint(endpoints.hang) as port, trio.open_nursery() as nursery:
        with CheckRunner[str](nursery, TrustStore(), lambda: None) as runner:
            monitor = Monitor("tcp", "127.0.0.1", port)
            assert await runner.explain(monitor, (), FAILED_RESULT.reason, has_passed=True) == ""
