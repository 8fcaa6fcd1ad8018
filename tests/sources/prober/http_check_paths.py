"""Runs an http check in both ways: on its own, and on the prober's fast path without a task."""

from __future__ import annotations

from collections.abc import Collection

import trio

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.check_runner import CheckRunner
from dnslb.sources.prober.checks.web import http
from dnslb.sources.prober.checks.web.http import TrustStore
from dnslb.sources.prober.result import CheckResult
from tests.patience import PATIENCE_S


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
    found: list[CheckResult] = []
    async with trio.open_nursery() as nursery:
        nap = trio.CancelScope()
        with CheckRunner[str](nursery, trust or TrustStore(), lambda: nap.cancel()) as checker:
            for monitor in monitors:
                started = checker.start(monitor.url, monitor, names)
                if isinstance(started, CheckResult):
                    found.append(started)
            with trio.fail_after(PATIENCE_S):
                while len(found) < len(monitors):
                    found += [told for _, told in checker.collect() if told is not None]
                    with trio.CancelScope() as nap:
                        if len(found) < len(monitors):
                            await checker.wait()
    return found
