"""Runs an http check in both ways: on its own, and on the prober's fast path without a task."""

from collections.abc import Collection

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.result import CheckResult
from tests.patience import WAIT_TIMEOUT_S


async def check_with_and_without_task(
    monitor: Monitor, trust_store: TrustStore | None = None, published_names: Collection[str] = ()
) -> CheckResult:
    """Run the check in both ways, and return their common result."""
    result = await http.check(monitor, trust_store, published_names)
    assert await check_without_task(monitor, trust_store, published_names) == result
    return result


async def check_without_task(
    monitor: Monitor, trust_store: TrustStore | None = None, published_names: Collection[str] = ()
) -> CheckResult:
    (result,) = await check_all([monitor], trust_store, published_names)
    return result


async def check_all(
    monitors: Collection[Monitor],
    trust_store: TrustStore | None = None,
    published_names: Collection[str] = (),
) -> list[CheckResult]:
    """Run the checks concurrently, as the prober does."""
    results: list[CheckResult] = []
    async with trio.open_nursery() as nursery:
        wait_scope = trio.CancelScope()
        with CheckRunner[str](
            nursery, trust_store or TrustStore(), lambda: wait_scope.cancel()
        ) as runner:
            for monitor in monitors:
                handle_or_result = runner.start(monitor.url, monitor, published_names)
                if isinstance(handle_or_result, CheckResult):
                    results.append(handle_or_result)
            with trio.fail_after(WAIT_TIMEOUT_S):
                while len(results) < len(monitors):
                    results += [result for _, result in runner.collect() if result is not None]
                    with trio.CancelScope() as wait_scope:
                        if len(results) < len(monitors):
                            await runner.wait()
    return results
