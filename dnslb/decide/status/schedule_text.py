"""Words scheduled drains, for replies and for the alerts about those that did not start on time."""

import shlex
from collections.abc import Iterator

from dnslb.api.alert_key import qualified
from dnslb.api.alert_kinds import Kind
from dnslb.decide.overrides.schedule import ON_TIME_S, OVERDUE_S, startable_for_s
from dnslb.decide.state.store_client import StoreClient
from dnslb.decide.status.explanations import format_time
from dnslb.model.current_time import Now
from dnslb.model.durations import format_duration
from dnslb.model.override_records import OverrideRecord, OverrideRecords
from dnslb.model.views.status import StatusAlert
from dnslb.model.windows import Window, scheduled_drains

_LATE_ALERT_S = 600.0
"""How long the warning about a late start lasts, unless the drain ends sooner."""


def describe_scheduled_drain(window: Window) -> str:
    return (
        f"{window.by} has scheduled a drain of {_target(window)} from "
        f"{format_time(window.start_wall)} until {format_time(window.end_wall)} "
        f'(reason "{window.reason}")'
    )


def format_cancel_command(window: Window) -> str:
    return f"dnslbctl clear {_arguments(window)} --at {format_time(window.start_wall)}"


def _target(window: Window) -> str:
    return f"{window.subject} in {window.scope}" if window.scope else window.subject


def _arguments(window: Window) -> str:
    lb_option = ["--lb", window.scope] if window.scope else []
    return shlex.join([window.subject, *lb_option, "--reason", window.reason])


def schedule_alerts(store: StoreClient, now: Now) -> list[StatusAlert]:
    """Return an alert for each scheduled drain that is refused, overdue, missed or late."""
    clock_trusted_boot = store.expiry.clock_trusted_boot
    alerts = [
        _not_started_alert(window, now)
        for window in scheduled_drains(store.operator.windows)
        if window.start_wall <= now.wall
        if window.refusal or startable_for_s(window, now, clock_trusted_boot) >= OVERDUE_S
    ]
    alerts += _late_alerts(store.overrides.records, now)
    return list({alert.key: alert for alert in alerts}.values())


def next_schedule_alert_s(store: StoreClient, now: Now) -> float | None:
    """Return the seconds until `schedule_alerts` changes by itself, or None."""
    clock_trusted_boot = store.expiry.clock_trusted_boot
    records = store.overrides.records
    waits_s = [r.created_wall + _LATE_ALERT_S - now.wall for r in records if _delay_s(r)]
    for window in scheduled_drains(store.operator.windows):
        waits_s.append(OVERDUE_S - startable_for_s(window, now, clock_trusted_boot))
        waits_s.append(window.end_wall - now.wall)
    return min((wait_s for wait_s in waits_s if wait_s > 0), default=None)


def _not_started_alert(window: Window, now: Now) -> StatusAlert:
    start_text = format_time(window.start_wall)
    end_text = format_time(window.end_wall)
    cause = window.refusal or "no leader has been able to start it"
    drain_text = (
        f"the drain of {_target(window)} that {window.by} scheduled for {start_text} "
        f'(reason "{window.reason}")'
    )
    if window.has_ended(now.wall):
        text = f"{drain_text} never started, and its window ended at {end_text}: {cause}"
        next_step = (
            f"check whether {window.subject} was stopped while it had clients, and schedule the "
            f"work again. To resolve this alert, run {format_cancel_command(window)}"
        )
    else:
        text = f"{drain_text} has not started: {cause}"
        next_step = (
            f"do not stop {window.subject}. Fix the cause, and dnslb starts the drain within a "
            f"minute, until {end_text}. To cancel it, run {format_cancel_command(window)}"
        )
    subject = qualified(window.subject, start_text)
    return StatusAlert.new("critical", Kind.DRAIN_REFUSED, subject, text, next_step)


def _delay_s(record: OverrideRecord) -> int:
    """Return how late a scheduled drain has started; 0 if it was on time, or not scheduled."""
    delay_s = 0.0 if record.scheduled_wall is None else record.created_wall - record.scheduled_wall
    return round(delay_s) if delay_s > ON_TIME_S else 0


def _late_alerts(records: OverrideRecords, now: Now) -> Iterator[StatusAlert]:
    for record in records:
        if record.scheduled_wall is None or now.wall >= record.created_wall + _LATE_ALERT_S:
            continue
        if delay_s := _delay_s(record):
            server = record.selector.removesuffix(".")
            start_text = format_time(record.scheduled_wall)
            text = (
                f"the drain of {server} that {record.by} scheduled for {start_text} (reason "
                f'"{record.reason}") started {format_duration(delay_s)} late, at '
                f"{format_time(record.created_wall)}"
            )
            if record.expires_wall is not None:
                text += f"; it still expires at {format_time(record.expires_wall)}"
            next_step = f"do not stop {server} until dnslbctl servers shows that it is safe"
            subject = qualified(server, start_text)
            yield StatusAlert.new("warning", Kind.DRAIN_LATE, subject, text, next_step)
