"""``dnslb notify test``: sends a test alert and a heartbeat to the targets in ``[notify]``."""

import os
import shlex
import sys
from collections.abc import Sequence
from dataclasses import replace

lazy import trio

from dnslb.advice.heartbeat import NO_HEARTBEAT_NOTE
from dnslb.api.alert_kinds import Kind
from dnslb.api.labels import InvalidLabel, has_labels, parse_selector
from dnslb.api.text import join_limited, plural
from dnslb.cli.framework.arguments import parse_arguments
from dnslb.cli.framework.help_pages import NOTIFY_TEST_PAGE
from dnslb.cli.framework.options import RECEIVER_LABEL_FLAG
from dnslb.cli.framework.provider_access import load_required_config
from dnslb.config.config import Config
from dnslb.config.syntax.errors import describe_value
from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from dnslb.errors import DnslbError
lazy from dnslb.cli.framework.async_runner import run_async
lazy from dnslb.daemon.notify.delivery import Sender, WebhookClient
lazy from dnslb.incidents.labels import label_of
lazy from dnslb.incidents.notification import Notification
lazy from dnslb.model.state.notified_incidents import Incident
lazy from dnslb.model.views.status import StatusAlert
lazy from dnslb.net.clock import wall_s

USAGE = NOTIFY_TEST_PAGE.usage


def run(argv: Sequence[str]) -> int:
    """Run ``dnslb notify test``, and return 0. Raises `DnslbError` if a delivery fails."""
    subcommand, *arguments = argv or [""]
    if subcommand != "test":
        raise DnslbError(f"expected notify test, {describe_value(subcommand)}\nusage: {USAGE}")
    parsed = parse_arguments(arguments, (RECEIVER_LABEL_FLAG,), USAGE, defer_errors=True)
    parsed.reject_unknown_flags()
    config = load_required_config(parsed.daemon_flags, os.environ)
    notify_config = config.notify
    if notify_config is None:
        raise DnslbError(
            "notify test: the configuration has no [notify] table, so no alerts are sent"
        )
    for warning in notify_config.warnings:
        print(f"dnslb: warning: {warning}", file=sys.stderr)

    label_text = ",".join(parsed[RECEIVER_LABEL_FLAG])
    if label_text:
        receivers = _receivers_for_labels(notify_config, label_text)
    else:
        receivers = [receiver for receiver in notify_config.receivers if not receiver.match]
    failures = []
    for receiver, reason in run_async(lambda: _test_receivers(config, receivers)).items():
        if reason is None:
            print(f"{receiver.description} accepted a test alert and its resolution", flush=True)
        else:
            failures.append(reason)
    if not label_text:
        failures += _test_heartbeat(config, notify_config)
        _note_untested_receivers(notify_config)
    if failures:
        for reason in failures[:-1]:
            print(f"dnslb: notify test: {reason}", file=sys.stderr)
        raise DnslbError(f"notify test: {failures[-1]}")
    return 0


def _receivers_for_labels(config: NotifyConfig, text: str) -> list[Receiver]:
    """Return the receivers whose ``match`` the labels satisfy. Raises `DnslbError` if none does."""
    try:
        labels = parse_selector(text)
    except InvalidLabel as error:
        raise DnslbError(f"--label: {error}") from None
    matched = [receiver for receiver in config.receivers if receiver.match]
    if receivers := [r for r in matched if has_labels(labels.items(), parse_selector(r.match))]:
        return receivers
    matches = [*dict.fromkeys(receiver.match for receiver in matched)]
    known_text = f"; the matches are {join_limited(matches, 5)}" if matches else ""
    raise DnslbError(f"notify test: no receiver has a match for {text}{known_text}")


def _note_untested_receivers(config: NotifyConfig) -> None:
    if matches := [receiver.match for receiver in config.receivers if receiver.match]:
        print(
            f"dnslb: note: skipped {plural(len(matches), 'receiver')} with match; to test one, add "
            f"its labels, such as --label {shlex.quote(matches[0])}",
            file=sys.stderr,
        )


def _test_heartbeat(config: Config, notify_config: NotifyConfig) -> list[str]:
    """Send a heartbeat if one is configured, and return its failure, if any."""
    if notify_config.heartbeat is None:
        if config.election == "singleton":
            print(f"dnslb: note: {NO_HEARTBEAT_NOTE}", file=sys.stderr)
        return []
    url = notify_config.heartbeat.reveal()
    if (reason := run_async(lambda: _send_heartbeat(url))) is not None:
        return [f"{notify_config.heartbeat_description} {reason}"]
    print(
        f"heartbeat sent to {notify_config.heartbeat_description}, which now expects "
        "regular heartbeats; keep dnslb running, or it may raise an alert"
    )
    return []


async def _send_heartbeat(url: str) -> str | None:
    failure = await WebhookClient(url).send("GET", wall_s())
    return None if failure is None else failure.reason


async def _test_receivers(
    config: Config, receivers: Sequence[Receiver]
) -> dict[Receiver, str | None]:
    """Test all receivers at once, whatever their severity; return why each failed, if it did."""
    reasons: dict[Receiver, str | None] = dict.fromkeys(receivers)

    async def test(receiver: Receiver) -> None:
        reasons[receiver] = await _send_test_alert(config, receiver)

    async with trio.open_nursery() as nursery:
        for receiver in receivers:
            nursery.start_soon(test, receiver)
    return reasons


async def _send_test_alert(config: Config, receiver: Receiver) -> str | None:
    """Send a test alert and then its resolution, so that no incident stays open at the receiver."""
    assert config.notify is not None
    notify_cfg = replace(config.notify, installation=config.notify.installation or config.owner_id)
    sender = Sender(notify_cfg, receiver, config.instance_id)
    now_wall = wall_s()
    summary = f"test alert from {config.instance_id}: nothing is wrong"
    next_step = "no action is needed"
    alert = StatusAlert("warning", Kind.TEST, config.instance_id, now_wall, summary, next_step)
    incident_id = f"test-{int(now_wall)}"
    incident = Incident(
        id=incident_id,
        severity="warning",
        since_wall=now_wall,
        summary=summary,
        problems=(),
        title=label_of(alert),
        kind=Kind.TEST,
    )
    resolution = Notification(incident, "resolved")
    for notification in (Notification(incident, "firing", (alert,)), resolution):
        if (failure := await sender.deliver(notification, now_wall)) is not None:
            return failure.reason
    return None
