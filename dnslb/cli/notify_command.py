"""``dnslb notify test``: sends a test alert and a heartbeat to the targets in ``[notify]``."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from dataclasses import replace

from dnslb.api.alert_kinds import Kind
from dnslb.cli.framework.help_pages import NOTIFY_TEST_PAGE
from dnslb.cli.framework.provider_access import load_required_config
from dnslb.config.config import Config
from dnslb.config.syntax.errors import describe_value
from dnslb.errors import DnslbError

USAGE = NOTIFY_TEST_PAGE.usage


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb notify test``, and return 0. Raises `DnslbError` if a delivery fails."""
    subcommand, *arguments = argv or [""]
    if subcommand != "test":
        raise DnslbError(f"expected notify test, {describe_value(subcommand)}\nusage: {USAGE}")
    config = load_required_config(arguments, os.environ)
    notify_config = config.notify
    if notify_config is None:
        raise DnslbError(
            "notify test: the configuration has no [notify] table, so no alerts are sent"
        )
    for warning in config.warnings:
        if ": notify" in warning:
            print(f"dnslb: warning: {warning}", file=sys.stderr)
    from dnslb.cli.framework.async_runner import run_async  # noqa: PLC0415 - errors come first

    if notify_config.receiver_description is not None:
        run_async(lambda: _send_test_alert(config))
        print(f"{notify_config.receiver_description} accepted a test alert and its resolution")
    if notify_config.heartbeat is not None:
        url = notify_config.heartbeat.reveal()
        run_async(lambda: _send_heartbeat(url, f"{notify_config.heartbeat_description}"))
        print(
            f"heartbeat sent to {notify_config.heartbeat_description}, which now expects regular "
            "heartbeats; keep dnslb running, or it may raise an alert"
        )
    return 0


async def _send_heartbeat(url: str, receiver: str) -> None:
    from dnslb.daemon.notify.delivery import WebhookClient  # noqa: PLC0415 - as above
    from dnslb.net.clock import wall_s  # noqa: PLC0415

    if (failure := await WebhookClient(url).send("GET", wall_s())) is not None:
        raise DnslbError(f"notify test: {receiver} {failure.reason}")


async def _send_test_alert(config: Config) -> None:
    """Send a test alert and then its resolution, so that no incident stays open at the receiver."""
    from dnslb.alerts.incidents import Notification  # noqa: PLC0415
    from dnslb.alerts.labels import label_of  # noqa: PLC0415 - as above
    from dnslb.daemon.notify.delivery import Sender  # noqa: PLC0415
    from dnslb.model.state.notified_incidents import Incident  # noqa: PLC0415
    from dnslb.model.views.status import StatusAlert  # noqa: PLC0415
    from dnslb.net.clock import wall_s  # noqa: PLC0415

    assert config.notify is not None
    notify_cfg = replace(config.notify, installation=config.notify.installation or config.owner_id)
    sender = Sender(notify_cfg, notify_cfg.receivers[0], config.instance_id)
    now_wall = wall_s()
    summary = f"test alert from {config.instance_id}: nothing is wrong"
    next_step = "no action is needed"
    alert = StatusAlert("warning", Kind.TEST, config.instance_id, now_wall, summary, next_step)
    incident_id = f"test-{int(now_wall)}"
    incident = Incident(incident_id, "warning", now_wall, summary, (), label_of(alert), Kind.TEST)
    resolution = Notification(incident, "resolved")
    for notification in (Notification(incident, "firing", (alert,)), resolution):
        if (failure := await sender.deliver(notification, now_wall)) is not None:
            raise DnslbError(f"notify test: {failure.reason}")
