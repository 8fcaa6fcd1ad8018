"""Raises alerts for AutoDNS account problems: rejected credentials and an expiring password.

These checks never block a DNS change. If a check fails, its alert is left unchanged.
"""

import logging
from datetime import UTC, datetime

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.errors import ProviderError
from dnslb.model.views.status import AlertFacts
from dnslb.net.clock import Clock
from dnslb.net.system.file_io_timeouts import new_password_advice
from dnslb.ports import Alerts
from dnslb.providers.autodns.http import CONTEXT_HEADER, SESSION_HEADER, AutoDnsHttp, AutoDnsRequest
from dnslb.providers.autodns.rate_limit import RequestPriority
from dnslb.providers.autodns.responses import AutoDnsResponse
from dnslb.providers.common.credential_expiry import CredentialExpiry, ExpiryMonitor

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.providers.autodns.account")


async def fetch_password_expiry(http: AutoDnsHttp) -> CredentialExpiry:
    """Log in to AutoDNS to find out when the password expires; no other request reveals it.

    AutoDNS requires a new password at least every twelve months. This takes two API calls, login
    and logout. A `ProviderError` here does not mean that other calls fail: a login may require a
    second factor, which they do not need.
    """
    body = {"user": http.username, "password": http.get_password(), "context": http.context}
    login_request = AutoDnsRequest(
        "POST", "/login", "checking the password expiry", body, is_auth_call=True, headers={}
    )
    async with http.connection() as connection:
        response = await connection.request(login_request, RequestPriority.ROUTINE)
        if session_id := response.headers.get(SESSION_HEADER.lower()):
            headers = {SESSION_HEADER: session_id, CONTEXT_HEADER: str(http.context)}
            logout_request = AutoDnsRequest(
                "DELETE", "/logout", "logging out", is_auth_call=True, headers=headers
            )
            try:
                await connection.request(logout_request, RequestPriority.ROUTINE)
            except ProviderError as error:
                # A failed logout is only logged, because the session expires by itself after ten
                # minutes.
                log.info(
                    "could not log out of AutoDNS after checking the password expiry: %s", error
                )
    return _parse_expiry(response)


def _parse_expiry(response: AutoDnsResponse) -> CredentialExpiry:
    user = response.data[0] if response.data and isinstance(response.data[0], dict) else {}
    text = user.get("passwordExpires")
    expires_wall = None
    if isinstance(text, str):
        try:
            expiry = datetime.fromisoformat(text)
        except ValueError:
            log.warning("AutoDNS returned an invalid password expiry date: %.40r", text)
        else:
            expires_wall = (expiry if expiry.tzinfo else expiry.replace(tzinfo=UTC)).timestamp()
    return CredentialExpiry(expires_wall, user.get("passwordExpired") is True)


REJECTED_KIND = Kind.CREDENTIALS_REJECTED
SUBJECT = "autodns"


class AccountMonitor:
    """Alerts on rejected credentials and checks the password expiry daily."""

    def __init__(self, http: AutoDnsHttp, alerts: Alerts, clock: Clock) -> None:
        self._http = http
        self._alerts = alerts
        self._clock = clock

    async def run(self) -> None:
        """Keep the account alerts up to date until cancelled."""
        expiry_monitor = ExpiryMonitor(
            service="AutoDNS",
            noun="password",
            setting="autodns-password",
            fetch_expiry=lambda: fetch_password_expiry(self._http),
            get_file=lambda: self._http.password_file,
            reload_signal=self._http.reload_signal,
            alerts=self._alerts,
            clock=self._clock,
            log=log,
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._alert_on_rejected_credentials)
            nursery.start_soon(expiry_monitor.run)

    async def _alert_on_rejected_credentials(self) -> None:
        rejection = self._http.credentials_error
        while True:
            revision = rejection.revision
            if rejection.value is None:
                self._alerts.clear(REJECTED_KIND)
            else:
                next_step = await self._build_credentials_advice()
                error = str(rejection.value)
                facts = AlertFacts(provider_error=error)
                self._alerts.put("critical", REJECTED_KIND, SUBJECT, error, next_step, facts)
            await rejection.wait_changed(revision)

    async def _build_credentials_advice(self) -> str:
        next_step = (
            "fix the credentials, then reload (SIGHUP); changing the user or context requires "
            "a restart"
        )
        if self._http.password_file is None:
            return next_step
        advice = await trio.to_thread.run_sync(new_password_advice, self._http.password_file.path)
        return f"{next_step}; {advice}"
