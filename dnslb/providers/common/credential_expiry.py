"""Raises `password-expiry` before a provider's password or token expires.

The check never blocks a DNS change. If it fails, the alert is left unchanged.

A tool may replace a short-lived token long after the usual 30 and 7 days, so the alert also waits
for the last part of a token's lifetime. Cloudflare does not report when that began. It counts from
the last change of the token's file, or from when this process saw the expiry change. Without
either, as with an environment variable, the warning does not wait, and the page counts from the
first check.
"""

import logging
import math
import os
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import plural
from dnslb.errors import ProviderError, ProviderTemporary
from dnslb.model.views.status import Severity
from dnslb.net.clock import Clock
from dnslb.net.system.file_io_timeouts import SecretFile, call_with_timeout
from dnslb.net.system.systemd_credentials import RESTART_COMMAND, is_credential
from dnslb.net.watchable import Watchable
from dnslb.ports import Alerts

EXPIRY_WARNING_DAYS = 30
EXPIRY_CRITICAL_DAYS = 7
WARNING_SHARE = 1 / 12
"""The last part of a token's lifetime, by which a tool should have replaced it."""
CRITICAL_SHARE = 1 / 24
FIRST_CHECK_DELAY_S = 60.0
"""Keeps crash loops and short-lived processes from creating login sessions."""
CHECK_INTERVAL_S = 86_400.0
CHECK_RETRY_S = 3600.0
"""The delay before the check is retried after a temporary failure."""
_DAY_S = 86_400.0


@dataclass(frozen=True, slots=True)
class Notice:
    """The time before the expiry at which each severity begins."""

    warning_s: float
    critical_s: float

    def next_check_s(self, left_s: float) -> float:
        """Return the longest delay after which a check still raises each severity in time."""
        return max(left_s - self.warning_s, self.critical_s / 4)


FULL_NOTICE = Notice(EXPIRY_WARNING_DAYS * _DAY_S, EXPIRY_CRITICAL_DAYS * _DAY_S)


@dataclass(frozen=True, slots=True)
class CredentialExpiry:
    """The expiry status of a password or token."""

    expires_wall: float | None
    """The expiry as Unix time, or None if the service reports no date."""
    is_expired: bool = False
    """Whether the service reports it as already expired."""

    def severity(self, now_wall: float, notice: Notice = FULL_NOTICE) -> Severity | None:
        """Return the alert severity at time ``now_wall``, or None if no alert is due."""
        days_left = self._days_left(now_wall)
        if days_left is None or days_left > notice.warning_s / _DAY_S:
            return None
        return "critical" if days_left <= notice.critical_s / _DAY_S else "warning"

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


class TokenAge:
    """Estimates when the present token was issued or extended."""

    def __init__(self) -> None:
        self._expires_wall: float | None = None
        self._first_seen_wall: float | None = None
        self._changed_wall = -math.inf

    def notice(self, expires_wall: float | None, written_wall: float, now_wall: float) -> Notice:
        """Record a check's result, and return the notice that suits the token's lifetime."""
        if self._first_seen_wall is None:
            self._first_seen_wall = now_wall
        elif expires_wall != self._expires_wall:
            self._changed_wall = now_wall
        self._expires_wall = expires_wall
        if expires_wall is None:
            return FULL_NOTICE
        issued_wall = min(max(written_wall, self._changed_wall), now_wall)
        lifetime_s = max(expires_wall - issued_wall, 0.0)
        warning_s = min(FULL_NOTICE.warning_s, lifetime_s * WARNING_SHARE)
        if issued_wall == -math.inf:
            lifetime_s = max(expires_wall - self._first_seen_wall, 0.0)
        return Notice(warning_s, min(FULL_NOTICE.critical_s, lifetime_s * CRITICAL_SHARE))


def _written_wall(file: SecretFile | None) -> float:
    """Return when a token's file was last changed; minus infinity if unknown. Uses blocking I/O."""
    # The copy of a systemd credential has the time at which the service started.
    if file is not None and not is_credential(file.path):
        with suppress(OSError):
            return call_with_timeout(lambda: os.stat(file.path).st_mtime)
    return -math.inf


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
    token_age: TokenAge | None = None
    """Present if a tool may rotate the credential."""
    _has_read_expiry: bool = False
    _delay_s_max: float = math.inf
    """Limits the delay to the next check, also after a failed one, if the expiry is near."""

    async def run(self) -> None:
        """Keep the alert up to date until cancelled."""
        while True:
            await trio.sleep(FIRST_CHECK_DELAY_S)
            revision = self.reload_signal.revision
            wait_s = min(await self._check(), self._delay_s_max)
            with trio.move_on_after(wait_s):
                await self.reload_signal.wait_changed(revision)

    async def _check(self) -> float:
        """Check the expiry, update the alert, and return the delay to the next check."""
        try:
            expiry = await self.fetch_expiry()
            if await self._load_replacement(expiry):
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
        notice = FULL_NOTICE
        if self.token_age is not None:
            written_wall = await trio.to_thread.run_sync(_written_wall, self.get_file())
            notice = self.token_age.notice(expiry.expires_wall, written_wall, now_wall)
            self._delay_s_max = notice.next_check_s((expiry.expires_wall or math.inf) - now_wall)
        if severity := expiry.severity(now_wall, notice):
            self._raise_alert(severity, expiry.message(now_wall, self.service, self.noun))
        else:
            self.alerts.clear(Kind.PASSWORD_EXPIRY)
        return self.interval_s

    async def _load_replacement(self, expiry: CredentialExpiry) -> bool:
        """Read the file of a token that expires soon, and return whether it has a new one."""
        file = self.get_file()
        if self.token_age is None or file is None or not expiry.severity(self.clock.now().wall):
            return False
        return await trio.to_thread.run_sync(file.renew, abandon_on_cancel=True)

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
