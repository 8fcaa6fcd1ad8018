"""The alert before a Cloudflare token expires."""

from datetime import UTC, datetime, timedelta

import pytest
import trio

from dnslb.model.views.status import Severity
from tests.doubles.hosted.cloudflare import ACCOUNT_ID
from tests.providers.cloudflare.harness import CloudflareHarness, provider_harness

__all__ = ["provider_harness"]


class AlertQueue:
    """Queues each alert that is raised, and None for each one that is cleared."""

    def __init__(self) -> None:
        self._sender, self.changes = trio.open_memory_channel[tuple[str, ...] | None](10)

    def put(self, *alert: str) -> None:
        self._sender.send_nowait(alert)

    def clear(self, kind: str) -> None:
        self._sender.send_nowait(None)


@pytest.mark.parametrize("owner", ["user", f"accounts/{ACCOUNT_ID}"])
@pytest.mark.parametrize(("days", "severity"), [(20, "warning"), (3, "critical")])
async def test_expiring_token_raises_an_alert_until_it_is_replaced(
    provider_harness: CloudflareHarness,
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    owner: str,
    days: int,
    severity: Severity,
) -> None:
    monkeypatch.setattr("dnslb.providers.common.credential_expiry.FIRST_CHECK_DELAY_S", 0)
    api, alerts = provider_harness.api, AlertQueue()
    api.token_owner = owner
    api.token_expires_on = (datetime.now(UTC) + timedelta(days=days, hours=12)).isoformat()
    nursery.start_soon(provider_harness.provider.run, alerts)
    alert = await alerts.changes.receive()
    assert alert is not None
    assert alert[:3] == (severity, "password-expiry", "cloudflare")
    assert alert[3].startswith(f"the Cloudflare token expires in {days} days;")
    assert alert[4].startswith("set a new token at Cloudflare and in cloudflare-token, then reload")

    api.token_expires_on = None
    provider_harness.provider.service.reload_signal.set(None)
    assert await alerts.changes.receive() is None
