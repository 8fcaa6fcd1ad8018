"""Runs an http check in both ways: on its own, and on the prober's fast path without a task."""

from __future__ import annotations

from collections.abc import Collection

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.http import TrustStore
from dnslb.sources.prober.result import CheckResult
from tests.patience import WAIT_TIMEOUT_S


async def check(
    monitor: Monitor, trust: TrustStore | None = None, names: Collection[str] = ()
) -> CheckResult:
    """Run the check in both ways, and return their common result."""
    result = await http.check(monitor, trust, names)
    assert await check_without_task(monitor, trust, names) == result
    return result


async def check_without_task(
    monitor: Monitor, trust: TrustStore | None = None, names: Collection[str] = ()
) -> CheckResult:
    (result,) = await check_all([monitor], trust, names)
    return result


async def check_all(
    monitors: Collection[Monitor], trust: TrustStore | None = None, names: Collection[str] = ()
) -> list[CheckResult]:
    """Run the checks concurrently, as the prober does."""
    results: list[CheckResult] = []
    async with trio.open_nursery() as nursery:
        wait_scope = trio.CancelScope()
        with CheckRunner[str](
            nursery, trust or TrustStore(), lambda: wait_scope.cancel()
        ) as checker:
            for monitor in monitors:
                started = checker.start(monitor.url, monitor, names)
                if isinstance(started, CheckResult):
                    results.append(started)
            with trio.fail_after(WAIT_TIMEOUT_S):
                while len(results) < len(monitors):
                    results += [result for _, result in checker.collect() if result is not None]
                    with trio.CancelScope() as wait_scope:
                        if len(results) < len(monitors):
                            await checker.wait()
    return results
