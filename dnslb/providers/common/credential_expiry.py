"""Raises `password-expiry` before a provider's password or token expires.

The check never blocks a DNS change. If it fails, the alert is left unchanged.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.errors import ProviderError, ProviderTemporary
from dnslb.model.views.status import Severity
from dnslb.net.clock import Clock
from dnslb.net.system.file_io_timeouts import SecretFile
from dnslb.net.system.systemd_credentials import RESTART_COMMAND, is_credential
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts

EXPIRY_WARNING_DAYS = 30
EXPIRY_CRITICAL_DAYS = 7
FIRST_CHECK_DELAY_S = 60.0
"""Keeps crash loops and short-lived processes from creating login sessions."""
CHECK_INTERVAL_S = 86_400.0
CHECK_RETRY_S = 3600.0
"""The delay before the check is retried after a temporary failure."""
_DAY_S = 86_400.0


@dataclass(frozen=True, slots=True)
class CredentialExpiry:
    """The expiry status of a password or token."""

    expires_wall: float | None
    """The expiry as Unix time, or None if the service reports no date."""
    is_expired: bool = False
    """Whether the service reports it as already expired."""

    def severity(self, now_wall: float) -> Severity | None:
        """Return the alert severity at time ``now_wall``, or None if no alert is due."""
        days_left = self._days_left(now_wall)
        if days_left is None or days_left > EXPIRY_WARNING_DAYS:
            return None
        return "critical" if days_left <= EXPIRY_CRITICAL_DAYS else "warning"

    def message(self, now_wall: float, service: str, noun: str) -> str:
        days_left = self._days_left(now_wall)
        if days_left is None:
            return f"the expiry date of the {service} {noun} is unknown"
        if days_left <= 0:
            return f"the {service} {noun} has expired: {service} may reject all DNS updates"
        whole_days = int(days_left)
        eta = "in less than a day" if not whole_days else f"in {plural(whole_days, 'day')}"
        return (
            f"the {service} {noun} expires {eta}; after that, {service} will reject all DNS updates"
        )

    def _days_left(self, now_wall: float) -> float | None:
        """Return the days left until the expiry, or None if that is unknown."""
        if self.is_expired:
            return 0.0
        return None if self.expires_wall is None else (self.expires_wall - now_wall) / _DAY_S


@dataclass(kw_only=True)
class ExpiryMonitor:
    """A background task that checks a credential's expiry regularly, and after each reload."""

    service: str
    """The service's name. In lower case, it is the alert's subject."""
    noun: str
    """What the service calls the credential."""
    setting: str
    fetch_expiry: Callable[[], Awaitable[CredentialExpiry]]
    """Raises `ProviderError`."""
    get_file: Callable[[], SecretFile | None]
    """Returns the file that holds the credential, if any."""
    reload_signal: Watchable[None]
    alerts: Alerts
    clock: Clock
    log: logging.Logger
    interval_s: float = CHECK_INTERVAL_S
    """The delay after a successful check."""
    _has_read_expiry: bool = False

    async def run(self) -> None:
        """Keep the alert up to date until cancelled."""
        while True:
            await trio.sleep(FIRST_CHECK_DELAY_S)
            revision = self.reload_signal.revision
            wait_s = await self._check()
            with trio.move_on_after(wait_s):
                await self.reload_signal.wait_changed(revision)

    async def _check(self) -> float:
        """Check the expiry, update the alert, and return the delay to the next check."""
        try:
            expiry = await self.fetch_expiry()
        except ProviderError as error:
            self.log.warning(
                "could not check when the %s %s expires: %s", self.service, self.noun, error
            )
            if not isinstance(error, ProviderTemporary):
                return CHECK_INTERVAL_S
            if not self._has_read_expiry:
                self._continue_reported_expiry()
            return CHECK_RETRY_S
        self._has_read_expiry = True
        now_wall = self.clock.now().wall
        if severity := expiry.severity(now_wall):
            self._raise_alert(severity, expiry.message(now_wall, self.service, self.noun))
        else:
            self.alerts.clear(Kind.PASSWORD_EXPIRY)
        return self.interval_s

    def _continue_reported_expiry(self) -> None:
        """Keep an earlier process's alert firing, because a failed check is no renewal."""
        if reported := self.alerts.in_open_incidents(Kind.PASSWORD_EXPIRY).get(
            self.service.lower()
        ):
            message = (
                f"the {self.service} {self.noun} was close to or past its expiry at the last "
                "check, and dnslb has not been able to check it again"
            )
            self._raise_alert(reported.severity, message)

    def _raise_alert(self, severity: Severity, message: str) -> None:
        next_step = (
            f"set a new {self.noun} at {self.service} and in {self.setting}, then "
            f"{self._load_step()}"
        )
        self.alerts.put(severity, Kind.PASSWORD_EXPIRY, self.service.lower(), message, next_step)

    def _load_step(self) -> str:
        """Return what makes this process use a new credential."""
        if (file := self.get_file()) is None:
            return "reload (SIGHUP), or restart dnslb if it comes from an environment variable"
        return f"run {RESTART_COMMAND}" if is_credential(file.path) else "reload (SIGHUP)"
