"""Raises alerts for AutoDNS account problems: rejected credentials and an expiring password.

These checks never block a DNS change. If a check fails, its alert is left unchanged.
"""

import logging
from dataclasses import dataclass
from datetime import UTC, datetime

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.errors import ProviderError, ProviderTemporary
from dnslb.model.views.status import AlertFacts, Severity
from dnslb.net.clock import Clock
from dnslb.net.system.file_io_timeouts import new_password_advice
from dnslb.net.system.systemd_credentials import RESTART_COMMAND, is_credential
from dnslb.ports import Alerts
from dnslb.providers.autodns.http import CONTEXT_HEADER, SESSION_HEADER, AutoDnsHttp, AutoDnsRequest
from dnslb.providers.autodns.rate_limit import RequestPriority
from dnslb.providers.autodns.responses import AutoDnsResponse

# Keep this logger name, although it differs from the module path: JSON logs show it.
log = logging.getLogger("dnslb.providers.autodns.account")

EXPIRY_WARNING_DAYS = 30
EXPIRY_CRITICAL_DAYS = 7
_DAY_S = 86_400.0


@dataclass(frozen=True, slots=True)
class PasswordExpiry:
    """The expiry status of the AutoDNS account's password."""

    expires_wall: float | None
    """The expiry as Unix time, or None if AutoDNS reports no date."""
    is_expired: bool = False
    """Whether AutoDNS reports the password as already expired."""

    def severity(self, now_wall: float) -> Severity | None:
        """Return the alert severity at time ``now_wall``, or None if no alert is due."""
        days_left = self._days_left(now_wall)
        if days_left is None or days_left > EXPIRY_WARNING_DAYS:
            return None
        return "critical" if days_left <= EXPIRY_CRITICAL_DAYS else "warning"

    def message(self, now_wall: float) -> str:
        days_left = self._days_left(now_wall)
        if days_left is None:
            return "the expiry date of the AutoDNS password is unknown"
        if days_left <= 0:
            return "the AutoDNS password has expired: AutoDNS may reject all DNS updates"
        whole_days = int(days_left)
        eta = "in less than a day" if not whole_days else f"in {plural(whole_days, 'day')}"
        return (
            f"the AutoDNS password expires {eta}; after that, AutoDNS will reject all DNS updates"
        )

    def _days_left(self, now_wall: float) -> float | None:
        """Return the days left until the password expires, or None if that is unknown."""
        if self.is_expired:
            return 0.0
        return None if self.expires_wall is None else (self.expires_wall - now_wall) / _DAY_S


async def fetch_password_expiry(http: AutoDnsHttp) -> PasswordExpiry:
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


def _parse_expiry(response: AutoDnsResponse) -> PasswordExpiry:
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
    return PasswordExpiry(expires_wall, user.get("passwordExpired") is True)


REJECTED_KIND = Kind.CREDENTIALS_REJECTED
PASSWORD_KIND = Kind.PASSWORD_EXPIRY
SUBJECT = "autodns"
FIRST_CHECK_DELAY_S = 60.0
CHECK_INTERVAL_S = 86_400.0
CHECK_RETRY_S = 3600.0
"""The delay before the password check is retried after a temporary failure."""


class AccountMonitor:
    """A background task that alerts on rejected credentials and checks the password expiry daily.

    The first check is delayed by a minute, so that crash loops and short-lived processes do not
    create login sessions.
    """

    def __init__(self, http: AutoDnsHttp, alerts: Alerts, clock: Clock) -> None:
        self._http = http
        self._alerts = alerts
        self._clock = clock
        self._has_read_expiry = False

    async def run(self) -> None:
        """Keep the account alerts up to date until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._alert_on_rejected_credentials)
            nursery.start_soon(self._check_password_daily)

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

    async def _check_password_daily(self) -> None:
        while True:
            await trio.sleep(FIRST_CHECK_DELAY_S)
            revision = self._http.reload_signal.revision
            wait_s = await self._check_password()
            with trio.move_on_after(wait_s):
                await self._http.reload_signal.wait_changed(revision)

    async def _check_password(self) -> float:
        """Check the password expiry, update its alert, and return the delay to the next check."""
        try:
            expiry = await fetch_password_expiry(self._http)
        except ProviderError as error:
            log.warning("could not check when the AutoDNS password expires: %s", error)
            if not isinstance(error, ProviderTemporary):
                return CHECK_INTERVAL_S
            if not self._has_read_expiry:
                self._continue_reported_expiry()
            return CHECK_RETRY_S
        self._has_read_expiry = True
        self._update_expiry_alert(expiry)
        return CHECK_INTERVAL_S

    def _continue_reported_expiry(self) -> None:
        """Keep an earlier process's alert firing, because a failed check is no renewal."""
        if reported := self._alerts.in_open_incidents(PASSWORD_KIND).get(SUBJECT):
            message = (
                "the AutoDNS password was close to or past its expiry at the last check, and dnslb "
                "has not been able to check it again"
            )
            self._raise_expiry_alert(reported.severity, message)

    def _update_expiry_alert(self, expiry: PasswordExpiry) -> None:
        now_wall = self._clock.now().wall
        severity = expiry.severity(now_wall)
        if severity is None:
            self._alerts.clear(PASSWORD_KIND)
            return
        self._raise_expiry_alert(severity, expiry.message(now_wall))

    def _raise_expiry_alert(self, severity: Severity, message: str) -> None:
        next_step = (
            f"set a new password at AutoDNS and in autodns-password, then {self._load_step()}"
        )
        self._alerts.put(severity, PASSWORD_KIND, SUBJECT, message, next_step)

    def _load_step(self) -> str:
        """Return what makes this process use a new password."""
        if (password_file := self._http.password_file) is None:
            return "reload (SIGHUP), or restart dnslb if it comes from an environment variable"
        return f"run {RESTART_COMMAND}" if is_credential(password_file.path) else "reload (SIGHUP)"
