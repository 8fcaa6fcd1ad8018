"""The alert before a Cloudflare token expires."""

import math
import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import trio

from dnslb.model.views.status import Severity
from dnslb.net.system.file_io_timeouts import SecretFile
from dnslb.providers.common.credential_expiry import CredentialExpiry, TokenAge
from tests.doubles.hosted.cloudflare import ACCOUNT_ID
from tests.providers.cloudflare.harness import CloudflareHarness, provider_harness

__all__ = ["provider_harness"]

HOUR_S = 3600
DAY_S = 24 * HOUR_S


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
    tmp_path: Path,
    owner: str,
    days: int,
    severity: Severity,
) -> None:
    monkeypatch.setattr("dnslb.providers.common.credential_expiry.FIRST_CHECK_DELAY_S", 0)
    api, alerts = provider_harness.api, AlertQueue()
    api.token_owner = owner
    (path := tmp_path / "token").touch()
    os.utime(path, (0, 0))
    provider_harness.provider.service.token_file = SecretFile(path, lambda: False)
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


async def test_rotated_token_is_read_from_its_file_and_raises_no_alert(
    provider_harness: CloudflareHarness,
    nursery: trio.Nursery,
    monkeypatch: pytest.MonkeyPatch,
    tmp_path: Path,
) -> None:
    def renew() -> bool:
        api.token_expires_on = (datetime.now(UTC) + timedelta(days=1)).isoformat()
        return True

    monkeypatch.setattr("dnslb.providers.common.credential_expiry.FIRST_CHECK_DELAY_S", 0)
    api, alerts = provider_harness.api, AlertQueue()
    api.token_expires_on = datetime.now(UTC).isoformat()
    (path := tmp_path / "token").touch()
    provider_harness.provider.service.token_file = SecretFile(path, renew)
    nursery.start_soon(provider_harness.provider.run, alerts)
    assert await alerts.changes.receive() is None


@pytest.mark.parametrize("lifetime_s", [HOUR_S, DAY_S, 7 * DAY_S, 90 * DAY_S])
def test_short_lived_token_pages_only_once_its_rotation_stops(lifetime_s: float) -> None:
    age, rotation_s = TokenAge(), 0.9 * lifetime_s
    last_written_wall = 5 * rotation_s
    now_wall, severity = 0.0, None
    while severity != "critical":
        written_wall = min(now_wall // rotation_s * rotation_s, last_written_wall)
        expires_wall = written_wall + lifetime_s
        notice = age.notice(expires_wall, written_wall, now_wall)
        severity = CredentialExpiry(expires_wall).severity(now_wall, notice)
        assert severity is None or written_wall == last_written_wall
        left_s = expires_wall - now_wall
        now_wall += min(notice.next_check_s(left_s), HOUR_S) + 60
    assert left_s > 0


def test_token_of_unknown_age_warns_at_once_and_pages_late() -> None:
    age, expiry = TokenAge(), CredentialExpiry(DAY_S)
    severities = [
        expiry.severity(at, age.notice(DAY_S, -math.inf, at)) for at in (0, 23.5 * HOUR_S)
    ]
    assert severities == ["warning", "critical"]
