"""Sends readiness, status and watchdog notifications to systemd (sd_notify(3)), if it is present.

Only the event loop pings the watchdog, never a thread, so systemd restarts the process if the loop
hangs. Sending never raises or blocks; the methods return False if a message could not be sent.
"""

import os
import socket
from collections.abc import Callable, Mapping

import trio

from dnslb.model.sanitize_text import truncate
from dnslb.net.clock import monotonic_usec

STATUS_CHARACTERS_MAX = 400
"""Maximum length of a status. systemd drops messages larger than one page (NOTIFY_BUFFER_MAX)."""
STATUS_POLL_S = 1.0
"""How often `SystemdNotifier.run` checks whether the status has changed."""
RETRY_S = 0.05
SEND_ATTEMPTS_MAX = 20


class SystemdNotifier:
    """A client for systemd's notification socket. It does nothing if ``address`` is None."""

    def __init__(self, address: str | None, watchdog_s: float | None = None) -> None:
        # A leading @ stands for the NUL byte of an abstract socket address (unix(7)).
        self._address = f"\0{address[1:]}" if address and address[0] == "@" else address
        self.watchdog_s = watchdog_s
        """The watchdog timeout in seconds, or None if the watchdog is disabled."""

    @classmethod
    def from_environment(cls, environ: Mapping[str, str] = os.environ) -> SystemdNotifier:
        """Create a notifier from NOTIFY_SOCKET, WATCHDOG_USEC and WATCHDOG_PID
        (sd_watchdog_enabled(3)).
        """
        address = environ.get("NOTIFY_SOCKET") or None
        usec_text = environ.get("WATCHDOG_USEC", "")
        is_own_pid = environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
        if address is None or not is_own_pid or not usec_text.isdecimal() or int(usec_text) == 0:
            return cls(address)
        return cls(address, int(usec_text) / 1_000_000)

    def ready(self, status: str = "") -> bool:
        """Report that startup or a reload is complete."""
        return self._send("READY=1", status)

    def notify_reloading(self) -> bool:
        """Report that a reload has started, as Type=notify-reload requires. `ready` must follow."""
        return self._send(f"RELOADING=1\nMONOTONIC_USEC={monotonic_usec()}")

    def notify_stopping(self, status: str = "") -> bool:
        """Report that shutdown has started."""
        return self._send("STOPPING=1", status)

    def ping_watchdog(self) -> bool:
        """Ping the watchdog. Call this at least twice per `watchdog_s`."""
        return self._send("WATCHDOG=1")

    def notify_status(self, status_text: str) -> bool:
        """Set the status line that ``systemctl status`` shows."""
        return self._send("", status_text)

    async def notify_ready_with_retry(self, status: str = "") -> bool:
        """Send `ready`, retrying briefly if systemd is busy.

        If the message were lost, systemd would kill the process at its start timeout.
        """
        return await self._notify_with_retries(lambda: self.ready(status))

    async def notify_reloading_with_retry(self) -> bool:
        """Call `notify_reloading`, retrying briefly if systemd is busy.

        Without it, a Type=notify-reload unit does not accept `ready` as the end of the reload, and
        ``systemctl reload`` waits until it times out.
        """
        return await self._notify_with_retries(self.notify_reloading)

    async def _notify_with_retries(self, notify: Callable[[], bool]) -> bool:
        for _ in range(SEND_ATTEMPTS_MAX):
            if self._address is None or notify():
                return self._address is not None
            await trio.sleep(RETRY_S)
        return False

    async def run(self, describe: Callable[[], str]) -> None:
        """Ping the watchdog and send ``describe()`` whenever it changes, until cancelled.

        Returns immediately if the process does not run under systemd.
        """
        if self._address is None:
            return
        # Ping three times per watchdog period, so that losing one message is harmless.
        ping_s = STATUS_POLL_S if self.watchdog_s is None else self.watchdog_s / 3
        poll_s = min(STATUS_POLL_S, ping_s)
        since_ping_s = ping_s
        last_status = ""
        while True:
            since_ping_s += poll_s
            if self.watchdog_s is not None and since_ping_s >= ping_s and self.ping_watchdog():
                since_ping_s = 0.0
            status_text = describe()
            if status_text != last_status and self.notify_status(status_text):
                last_status = status_text
            await trio.sleep(poll_s)

    def _send(self, state: str, status: str = "") -> bool:
        """Send one notification, and return whether systemd's socket accepted it."""
        if self._address is None:
            return False
        lines = [state] if state else []
        if status:
            status_line = truncate(" ".join(status.split()), STATUS_CHARACTERS_MAX, "...")
            lines.append(f"STATUS={status_line}")
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as sock:
                sock.setblocking(False)
                sock.sendto("\n".join(lines).encode(), self._address)
        except OSError:
            return False
        return True
