"""The notifications sent to systemd, and that the daemon does not depend on their delivery."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from dnslb.net.system.sdnotify import STATUS_CHARACTERS_MAX, SystemdNotifier

HANGING_SCRIPT = """
import time
import trio
from dnslb.net.system.sdnotify import SystemdNotifier

async def main():
    async with trio.open_nursery() as nursery:
        nursery.start_soon(SystemdNotifier.from_environment().run, lambda: "on its way")
        await trio.sleep(0.2)
        SystemdNotifier.from_environment().ready()
        time.sleep(60)

trio.run(main)
"""


@pytest.fixture
def notify_socket(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(str(tmp_path / "notify"))
        sock.setblocking(False)
        yield sock


def test_sends_ready_watchdog_and_stopping(notify_socket: socket.socket) -> None:
    notifier = SystemdNotifier.from_environment({"NOTIFY_SOCKET": notify_socket.getsockname()})
    assert notifier.ready("serving\ntwo zones")
    assert notify_socket.recv(100) == b"READY=1\nSTATUS=serving two zones"
    assert notifier.ping_watchdog()
    assert notify_socket.recv(100) == b"WATCHDOG=1"
    assert notifier.notify_stopping()
    assert notify_socket.recv(100) == b"STOPPING=1"


def test_reloading_includes_monotonic_timestamp(notify_socket: socket.socket) -> None:
    notifier = SystemdNotifier(notify_socket.getsockname())
    start_usec = time.monotonic_ns() // 1000
    assert notifier.notify_reloading()
    message_prefix, timestamp_usec = notify_socket.recv(100).split(b"\nMONOTONIC_USEC=")
    assert message_prefix == b"RELOADING=1"
    assert start_usec <= int(timestamp_usec) <= time.monotonic_ns() // 1000


def test_long_status_is_truncated(notify_socket: socket.socket) -> None:
    assert SystemdNotifier(notify_socket.getsockname()).notify_status("ü" * 5000)
    message = notify_socket.recv(10_000).decode()
    assert message == f"STATUS={'ü' * (STATUS_CHARACTERS_MAX - 3)}..."


def receive_all(notify_socket: socket.socket) -> list[str]:
    messages: list[str] = []
    while True:
        try:
            messages.append(notify_socket.recv(10_000).decode())
        except BlockingIOError:
            return messages


async def test_watchdog_is_pinged_and_status_is_sent_only_on_change(
    notify_socket: socket.socket, autojump_clock: MockClock
) -> None:
    status_text = "starting"
    async with trio.open_nursery() as nursery:
        notifier = SystemdNotifier(notify_socket.getsockname(), watchdog_s=30.0)
        nursery.start_soon(notifier.run, lambda: status_text)
        await trio.sleep(0.5)
        assert receive_all(notify_socket) == ["WATCHDOG=1", "STATUS=starting"]
        await trio.sleep(8)
        assert receive_all(notify_socket) == []
        status_text = "serving"
        await trio.sleep(20.1)
        assert receive_all(notify_socket) == ["STATUS=serving", "WATCHDOG=1", "WATCHDOG=1"]
        nursery.cancel_scope.cancel()


async def test_a_short_watchdog_is_fed_in_time(
    notify_socket: socket.socket, autojump_clock: MockClock
) -> None:
    with trio.move_on_after(1.9):
        await SystemdNotifier(notify_socket.getsockname(), watchdog_s=0.6).run(str)
    assert receive_all(notify_socket) == ["WATCHDOG=1"] * 10


async def test_run_returns_immediately_without_notify_socket() -> None:
    with trio.fail_after(5):
        await SystemdNotifier(None).run(str)
        assert not await SystemdNotifier(None).notify_ready_with_retry()


@pytest.mark.parametrize(
    ("notify_with_retry", "message"),
    [
        (SystemdNotifier.notify_ready_with_retry, b"READY=1"),
        (SystemdNotifier.notify_reloading_with_retry, b"RELOADING=1"),
    ],
)
async def test_notification_is_retried_until_systemd_accepts_it(
    notify_with_retry: Callable[[SystemdNotifier], Awaitable[bool]],
    message: bytes,
    tmp_path: Path,
    autojump_clock: MockClock,
) -> None:
    path = str(tmp_path / "notify")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(notify_with_retry, SystemdNotifier(path))
        await trio.sleep(0.12)
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as late_socket:
            late_socket.bind(path)
            late_socket.setblocking(False)
            await trio.sleep(0.1)
            assert late_socket.recv(100).split(b"\n")[0] == message
    with trio.fail_after(60):
        assert not await notify_with_retry(SystemdNotifier(str(tmp_path / "nobody")))


@pytest.mark.slow
def test_blocked_event_loop_stops_watchdog_pings(notify_socket: socket.socket) -> None:
    environ = {"NOTIFY_SOCKET": notify_socket.getsockname(), "WATCHDOG_USEC": "30000"}
    process = subprocess.Popen(
        [sys.executable, "-c", HANGING_SCRIPT], env={**os.environ, **environ}
    )
    try:
        notify_socket.settimeout(20)
        messages = list(iter(partial(notify_socket.recv, 100), b"READY=1"))
        assert messages.count(b"WATCHDOG=1") > 1
        notify_socket.settimeout(0.3)
        with pytest.raises(TimeoutError):
            notify_socket.recv(100)
    finally:
        process.kill()
        process.wait()


def test_abstract_socket_address_is_supported() -> None:
    name = f"dnslb-test-{os.getpid()}"
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sock:
        sock.bind(f"\0{name}")
        sock.setblocking(False)
        assert SystemdNotifier(f"@{name}").ready()
        assert sock.recv(100) == b"READY=1"


def test_notifier_is_disabled_without_notify_socket() -> None:
    notifier = SystemdNotifier.from_environment({})
    assert not notifier.ready()
    assert notifier.watchdog_s is None


def test_missing_notify_socket_does_not_raise(tmp_path: Path) -> None:
    assert not SystemdNotifier(str(tmp_path / "nobody")).ready()


@pytest.mark.parametrize(
    ("watchdog_usec", "watchdog_pid", "watchdog_s"),
    [
        ("30000000", None, 30.0),
        ("30000000", "our own", 30.0),
        ("30000000", "1", None),
        ("0", None, None),
        ("soon", None, None),
    ],
)
def test_watchdog_period_is_read_from_environment(
    watchdog_usec: str, watchdog_pid: str | None, watchdog_s: float | None
) -> None:
    environ = {"NOTIFY_SOCKET": "/run/notify", "WATCHDOG_USEC": watchdog_usec}
    if watchdog_pid is not None:
        environ["WATCHDOG_PID"] = str(os.getpid()) if watchdog_pid == "our own" else watchdog_pid
    assert SystemdNotifier.from_environment(environ).watchdog_s == watchdog_s
