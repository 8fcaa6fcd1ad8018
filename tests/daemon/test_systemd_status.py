"""The status line for `systemctl status`, worst problem first, and the readiness notification."""

import socket
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon import reload as reloading
from dnslb.daemon.reload import summarize_status
from dnslb.net.system.sdnotify import SystemdNotifier
from tests.doubles.operations import ep, make_alert, make_lb_view, make_status

HEALTHY_STATUS = make_status(make_lb_view("a.example.org", ep("tcp://192.0.2.1:80")), attention=())


def test_status_line_shows_write_authority_and_health_counts() -> None:
    assert summarize_status(HEALTHY_STATUS) == "DNS writes enabled; 1 load balancer, 1 healthy"
    assert summarize_status(replace(HEALTHY_STATUS, lease=None)).startswith(
        "DNS writes disabled (no lease); "
    )
    assert summarize_status(replace(HEALTHY_STATUS, dry_run=True)).startswith("dry run; ")


def test_status_line_names_closed_write_gate() -> None:
    assert summarize_status(replace(HEALTHY_STATUS, gate="cold start")).endswith(
        "; nothing is written yet: cold start"
    )


def test_status_line_shows_most_severe_alert_and_omits_info() -> None:
    info_alert, warning_alert, critical_alert = (
        make_alert("info"),
        make_alert("warning"),
        make_alert(),
    )
    assert summarize_status(replace(HEALTHY_STATUS, attention=(info_alert,))) == summarize_status(
        HEALTHY_STATUS
    )
    mixed_severity_line = summarize_status(
        replace(HEALTHY_STATUS, attention=(info_alert, warning_alert, critical_alert))
    )
    assert mixed_severity_line.endswith(f"; 1 critical: {critical_alert.sentence}")
    two_warnings_line = summarize_status(
        replace(HEALTHY_STATUS, attention=(warning_alert, warning_alert))
    )
    assert two_warnings_line.endswith(f"; 2 warning: {warning_alert.sentence}")


@pytest.mark.parametrize("is_started", [False, True])
async def test_reload_during_startup_does_not_signal_ready(
    is_started: bool,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    autojump_clock: MockClock,
) -> None:
    """A READY=1 after the reload would be mistaken for the end of startup."""

    async def reload(*_: object) -> None:
        await trio.lowlevel.checkpoint()

    monkeypatch.setattr(reloading, "reload", reload)
    monkeypatch.setattr(reloading, "supervisor_status", lambda _: "as ever")
    instance: Any = SimpleNamespace(ready=trio.Event())
    if is_started:
        instance.ready.set()
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify_socket:
        notify_socket.bind(str(tmp_path / "notify"))
        notify_socket.setblocking(False)
        load_config: Any = None
        reloader = reloading.Reloader(load_config, SystemdNotifier(str(tmp_path / "notify")))
        reloader.request()
        with trio.move_on_after(10):
            await reloader.run(instance)
        if is_started:
            assert notify_socket.recv(1000).startswith(b"RELOADING=1\nMONOTONIC_USEC=")
            assert notify_socket.recv(1000) == b"READY=1\nSTATUS=as ever"
        with pytest.raises(BlockingIOError):
            notify_socket.recv(1000)
