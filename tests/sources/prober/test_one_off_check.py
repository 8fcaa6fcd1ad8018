"""One-off checks share the CA certificates for a short time."""

import ssl

import pytest
import trio
from trio.testing import MockClock

from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober import one_off_check
from dnslb.sources.prober.checks.registry import CheckContext
from dnslb.sources.prober.result import PASS_RESULT, CheckResult


async def test_checks_share_the_ca_certificates_and_a_later_one_reloads_them(
    mock_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    loaded_contexts = []

    def load_cas(_store: object) -> ssl.SSLContext:
        loaded_contexts.append(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))
        return loaded_contexts[-1]

    async def check_once(monitor: Monitor, context: CheckContext) -> CheckResult:
        return PASS_RESULT

    monkeypatch.setattr(one_off_check.TrustStore, "_build_context", load_cas)
    monkeypatch.setattr(one_off_check, "check_once", check_once)
    checker = one_off_check.OneOffChecker()
    for load_count in (1, 2):
        async with trio.open_nursery() as nursery:
            for _ in range(8):
                nursery.start_soon(checker.run, Monitor.from_url("https://192.0.2.1:443/"), ())
        assert len(loaded_contexts) == load_count
        mock_clock.jump(10)
