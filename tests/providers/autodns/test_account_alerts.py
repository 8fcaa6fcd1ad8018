"""Account alerts: rejected credentials are reported at once, and password expiry daily."""

from datetime import UTC, datetime
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.model.state.notified_incidents import OpenAlert
from dnslb.model.views.status import NO_FACTS, AlertFacts, Severity
from dnslb.net.system.file_io_timeouts import SecretFile
from dnslb.providers.common.credential_expiry import (
    CHECK_INTERVAL_S,
    CHECK_RETRY_S,
    FIRST_CHECK_DELAY_S,
)
from tests.doubles.autodns.server import PASSWORD
from tests.fake_clock import FakeClock
from tests.providers.autodns.harness import WWW, ZONE, AutoDnsHarness

DAY_S = 86_400.0
START_WALL = 1_767_225_600.0
MANAGED_NAMES = frozenset({WWW})


class FakeAlerts:
    """Implements `dnslb.ports.Alerts`, and keeps each kind's severity, text and next step."""

    def __init__(self) -> None:
        self.alerts_by_kind: dict[str, tuple[Severity, str, str]] = {}
        self.open_alerts: dict[str, OpenAlert] = {}

    def in_open_incidents(self, kind: str) -> dict[str, OpenAlert]:
        return self.open_alerts

    def put(
        self,
        severity: Severity,
        kind: str,
        subject: str,
        sentence: str,
        next_step: str,
        facts: AlertFacts = NO_FACTS,
    ) -> None:
        assert subject == "autodns"
        self.alerts_by_kind[kind] = (severity, sentence, next_step)

    def clear(self, kind: str, subject: str | None = None) -> None:
        self.alerts_by_kind.pop(kind, None)


@pytest.fixture
async def alerts(autodns_harness: AutoDnsHarness, nursery: trio.Nursery) -> FakeAlerts:
    """The alerts of the running provider."""
    alerts = FakeAlerts()
    autodns_harness.provider = autodns_harness.make_provider(
        clock=FakeClock(wall_at=START_WALL), password=lambda: PASSWORD
    )
    nursery.start_soon(autodns_harness.provider.run, alerts)
    return alerts


def set_password_expiry(autodns_harness: AutoDnsHarness, days_left: float) -> None:
    expires_at = datetime.fromtimestamp(START_WALL + days_left * DAY_S, UTC)
    autodns_harness.api.login_data = {
        "passwordExpires": expires_at.isoformat(),
        "passwordExpired": False,
    }


def login_times(autodns_harness: AutoDnsHarness) -> list[float]:
    return [
        request.received_at for request in autodns_harness.api.requests if request.path == "/login"
    ]


@pytest.mark.slow
async def test_password_expiry_is_checked_daily_after_an_initial_delay(
    autodns_harness: AutoDnsHarness, alerts: FakeAlerts
) -> None:
    set_password_expiry(autodns_harness, 31.5)
    await trio.sleep(FIRST_CHECK_DELAY_S - 1)
    assert login_times(autodns_harness) == []
    await trio.sleep(5)
    assert alerts.alerts_by_kind == {}
    await trio.sleep(3 * (CHECK_INTERVAL_S + FIRST_CHECK_DELAY_S + 5))
    assert len(login_times(autodns_harness)) == 4
    severity, message, next_step = alerts.alerts_by_kind["password-expiry"]
    assert (severity, message.partition(";")[0]) == (
        "warning",
        "the AutoDNS password expires in 28 days",
    )
    assert "reload (SIGHUP)" in next_step
    await trio.sleep(23 * DAY_S)
    assert alerts.alerts_by_kind["password-expiry"][0] == "critical"
    assert autodns_harness.api.open_session_count == 0


async def test_reported_expiry_continues_until_a_check_succeeds(
    autodns_harness: AutoDnsHarness, alerts: FakeAlerts
) -> None:
    alerts.open_alerts = {"autodns": OpenAlert("critical", 0.0)}
    fetch = "dnslb.providers.autodns.account_alerts.fetch_password_expiry"
    with patch(fetch, side_effect=ProviderTemporary("no response")):
        await trio.sleep(FIRST_CHECK_DELAY_S + 5)
    assert alerts.alerts_by_kind["password-expiry"][0] == "critical"
    set_password_expiry(autodns_harness, 365)
    await trio.sleep(CHECK_RETRY_S + FIRST_CHECK_DELAY_S + 5)
    assert alerts.alerts_by_kind == {}


async def test_password_expiry_is_rechecked_after_reload(
    autodns_harness: AutoDnsHarness, alerts: FakeAlerts
) -> None:
    set_password_expiry(autodns_harness, 3)
    await trio.sleep(FIRST_CHECK_DELAY_S + 5)
    assert alerts.alerts_by_kind["password-expiry"][0] == "critical"
    autodns_harness.api.password = "another"
    set_password_expiry(autodns_harness, 365)
    autodns_harness.provider.reload(lambda: "another")
    await trio.sleep(FIRST_CHECK_DELAY_S + 5)
    assert alerts.alerts_by_kind == {}


@pytest.mark.parametrize(
    ("file_name", "advice"),
    [
        ("credentials/password", "then run systemctl restart dnslb"),
        ("password", "then reload (SIGHUP)"),
        (None, "then reload (SIGHUP), or restart dnslb if it comes from an environment variable"),
    ],
)
async def test_password_expiry_names_the_step_that_loads_a_new_password(
    autodns_harness: AutoDnsHarness,
    alerts: FakeAlerts,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    file_name: str | None,
    advice: str,
) -> None:
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path / "credentials"))
    password_file = SecretFile(tmp_path / file_name, lambda: False) if file_name else None
    autodns_harness.provider.reload(lambda: PASSWORD, password_file)
    set_password_expiry(autodns_harness, 3)
    await trio.sleep(FIRST_CHECK_DELAY_S + 5)
    assert alerts.alerts_by_kind["password-expiry"][2].endswith(advice)


async def test_failed_password_check_leaves_alerts_unchanged(
    autodns_harness: AutoDnsHarness, alerts: FakeAlerts, caplog: pytest.LogCaptureFixture
) -> None:
    set_password_expiry(autodns_harness, 20)
    await trio.sleep(FIRST_CHECK_DELAY_S + 5)
    old_alerts_by_kind = dict(alerts.alerts_by_kind)
    assert old_alerts_by_kind
    autodns_harness.api.fail_next(status=502)
    await trio.sleep(CHECK_INTERVAL_S + FIRST_CHECK_DELAY_S + 5)
    assert "could not check" in caplog.text
    assert alerts.alerts_by_kind == old_alerts_by_kind
    await trio.sleep(CHECK_RETRY_S + FIRST_CHECK_DELAY_S)
    assert len(login_times(autodns_harness)) == 3
    autodns_harness.api.login_status = 401
    await trio.sleep(CHECK_INTERVAL_S + FIRST_CHECK_DELAY_S + 5)
    assert len(login_times(autodns_harness)) == 4
    assert alerts.alerts_by_kind["password-expiry"][0] == "warning"
    await trio.sleep(CHECK_RETRY_S * 2)
    assert len(login_times(autodns_harness)) == 4, (
        "a refused login is not repeated soon: it may lock the account"
    )


async def test_rejected_credentials_raise_critical_alert_until_reload(
    autodns_harness: AutoDnsHarness, alerts: FakeAlerts
) -> None:
    await autodns_harness.provider.read(ZONE, MANAGED_NAMES)
    assert alerts.alerts_by_kind == {}
    autodns_harness.api.password = "changed elsewhere"
    with pytest.raises(ProviderRefusal):
        await autodns_harness.provider.read(ZONE, MANAGED_NAMES)
    await trio.testing.wait_all_tasks_blocked()
    severity, message, next_step = alerts.alerts_by_kind["credentials-rejected"]
    assert severity == "critical"
    assert "requests are suspended" in message
    assert "SIGHUP" in next_step
    request_count = len(autodns_harness.api.requests)
    await trio.sleep(3 * DAY_S)
    assert len(autodns_harness.api.requests) == request_count, "the daily look does not call either"
    autodns_harness.api.password = PASSWORD
    autodns_harness.provider.reload(None)
    await trio.testing.wait_all_tasks_blocked()
    assert alerts.alerts_by_kind == {}
    await autodns_harness.provider.read(ZONE, MANAGED_NAMES)


async def test_name_servers_come_from_the_last_read_without_extra_call(
    autodns_harness: AutoDnsHarness,
) -> None:
    name_servers = ("a.ns14.net", "b.ns14.net", "c.ns14.net", "d.ns14.net")
    assert await autodns_harness.provider.name_servers(ZONE) == name_servers
    request_count = len(autodns_harness.api.requests)
    zone = autodns_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"]
    assert await autodns_harness.provider.name_servers(ZONE) == name_servers
    assert len(autodns_harness.api.requests) == request_count
    zone["nameServers"] = [{"name": "A.ns14.net."}, {"name": "?"}, {"ttl": 5}, "x", {"name": None}]
    await autodns_harness.provider.read(ZONE, MANAGED_NAMES)
    assert await autodns_harness.provider.name_servers(ZONE) == ("a.ns14.net",)
