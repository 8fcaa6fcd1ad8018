"""The daily check of the password's expiry."""

from datetime import UTC, datetime
from typing import Any

import pytest

from dnslb.errors import ProviderError
from dnslb.providers.autodns.account_alerts import fetch_password_expiry
from dnslb.providers.common.credential_expiry import CredentialExpiry
from tests.doubles.autodns.server import ACCOUNT_CONTEXT, PASSWORD, USER
from tests.providers.autodns.harness import WWW, ZONE, AutoDnsHarness

DAY_S = 86_400.0


async def test_password_check_logs_in_reads_expiry_and_logs_out(
    autodns_harness: AutoDnsHarness,
) -> None:
    autodns_harness.api.login_data = {
        "passwordExpires": "2027-01-31T12:00:00.000+0100",
        "passwordExpired": False,
    }
    expiry = await fetch_password_expiry(autodns_harness.provider.http)
    assert expiry.expires_wall == datetime(2027, 1, 31, 11, tzinfo=UTC).timestamp()
    assert not expiry.is_expired
    login_request, logout_request = autodns_harness.api.requests
    assert (login_request.method, login_request.path) == ("POST", "/login")
    assert login_request.body == {"user": USER, "password": PASSWORD, "context": ACCOUNT_CONTEXT}
    assert (logout_request.method, logout_request.path) == ("DELETE", "/logout")
    assert "authorization" not in login_request.headers | logout_request.headers
    assert autodns_harness.api.open_session_count == 0


@pytest.mark.parametrize(
    ("login_data", "expiry"),
    [
        ({}, CredentialExpiry(None)),
        ({"passwordExpires": None}, CredentialExpiry(None)),
        ({"passwordExpires": "soon"}, CredentialExpiry(None)),
        ({"passwordExpires": 7}, CredentialExpiry(None)),
        ({"passwordExpired": True}, CredentialExpiry(None, is_expired=True)),
        ({"passwordExpires": "1970-01-02T00:00:00"}, CredentialExpiry(DAY_S)),
    ],
)
async def test_missing_expiry_fields_are_treated_as_unknown(
    autodns_harness: AutoDnsHarness, login_data: dict[str, Any], expiry: CredentialExpiry
) -> None:
    autodns_harness.api.login_data = login_data
    assert await fetch_password_expiry(autodns_harness.provider.http) == expiry


async def test_no_logout_is_sent_without_a_session(autodns_harness: AutoDnsHarness) -> None:
    autodns_harness.api.sends_session_id = False
    await fetch_password_expiry(autodns_harness.provider.http)
    assert [request.path for request in autodns_harness.api.requests] == ["/login"]


async def test_failed_logout_is_only_logged(
    autodns_harness: AutoDnsHarness, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", logger="dnslb")
    autodns_harness.api.fail_next(status=502, method="DELETE")
    await fetch_password_expiry(autodns_harness.provider.http)
    assert "could not log out" in caplog.text


@pytest.mark.parametrize("status", [401, 403])
async def test_a_refused_login_stops_no_other_call(
    autodns_harness: AutoDnsHarness, status: int
) -> None:
    autodns_harness.api.login_status = status
    with pytest.raises(ProviderError, match="DNS updates are not affected"):
        await fetch_password_expiry(autodns_harness.provider.http)
    assert autodns_harness.provider.http.credentials_error.value is None
    assert (await autodns_harness.provider.read(ZONE, frozenset({WWW}))).rrsets


@pytest.mark.parametrize(
    ("expiry", "severity", "message"),
    [
        (CredentialExpiry(None), None, "is unknown"),
        (CredentialExpiry(30.1 * DAY_S), None, "expires in 30 days;"),
        (CredentialExpiry(30 * DAY_S), "warning", "expires in 30 days;"),
        (CredentialExpiry(7.1 * DAY_S), "warning", "expires in 7 days;"),
        (CredentialExpiry(7 * DAY_S), "critical", "expires in 7 days;"),
        (CredentialExpiry(1.5 * DAY_S), "critical", "expires in 1 day;"),
        (CredentialExpiry(0.5 * DAY_S), "critical", "in less than a day;"),
        (CredentialExpiry(0.0), "critical", "has expired"),
        (CredentialExpiry(None, is_expired=True), "critical", "has expired"),
    ],
)
def test_severity_and_message_depend_on_time_to_expiry(
    expiry: CredentialExpiry, severity: str | None, message: str
) -> None:
    assert expiry.severity(0.0) == severity
    assert message in expiry.message(0.0, "AutoDNS", "password")
