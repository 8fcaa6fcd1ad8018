"""Validates ``drain --at`` and ``clear --at``, and the start of a scheduled drain.

A drain is validated twice by the ordinary rules: when it is scheduled, and when it is due. The
first time, ``--yes`` confirms the names that need it. The second time, any other name that needs
it refuses the drain, because nobody has accepted that risk.

The start is also refused if the argument matches nothing. If the server already has a drain with
the same reason, the later expiry applies. A drain that is due, but has not started, is cancelled by
a plain ``clear``, and replaced by a ``drain`` with the same reason.
"""

import math
from collections.abc import Iterable
from dataclasses import replace

from dnslb.api.text import join_limited, plural
from dnslb.decide.commands.context import CommandContext, require_one_argument
from dnslb.decide.commands.drain_safety import (
    check_endpoint_drain,
    check_site_drain,
    find_single_server_names,
)
from dnslb.decide.commands.kept_overrides import is_already_out
from dnslb.decide.commands.override_commands import clear_overrides, set_overrides
from dnslb.decide.selection.balancer import Balancer
from dnslb.decide.selection.overrides import find_pause
from dnslb.decide.state.store_client import AcceptedCommand
from dnslb.decide.status.explanations import describe_pause, format_time
from dnslb.decide.status.schedule_text import describe_scheduled_drain, format_cancel_command
from dnslb.errors import CommandRefused, ConfirmationRequired
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.balancers.single_server import describe_single_server_names
from dnslb.model.balancers.site_names import site_in
from dnslb.model.current_time import Now
from dnslb.model.durations import format_duration
from dnslb.model.grouping import group_pairs
from dnslb.model.names import parse_qualified_name
from dnslb.model.operator_commands import Command
from dnslb.model.state.stored_state import remove_rows, update_rows
from dnslb.model.windows import Window, scheduled_drains

_SCHEDULED_MAX = 1000
_SHOWN_MAX = 3


def accept_drain(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Accept a drain for now or for later, or raise `CommandRefused`."""
    if command.starts_wall is not None and command.expires_wall is None:
        raise CommandRefused("a drain with --at requires --for, such as --for 2h")
    if command.start_after(now.wall) > now.wall:
        return _schedule(command, context, now)
    accepted = set_overrides(command, "drain", context, now)
    warning = _describe_overlaps(command, accepted, context, now)
    # The operator has taken over, so a refused drain of the same job needs no further attempt.
    due = [w for w in _own_windows(command, context) if w.start_wall <= now.wall]
    return replace(_without_windows(accepted, due), warning=warning)


def accept_clear(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Accept a clear, or raise `CommandRefused`. Only ``--at`` cancels a future drain."""
    windows = _own_windows(command, context)
    if command.starts_wall is not None:
        return _cancel(command, command.starts_wall, windows, context)
    accepted = clear_overrides(command, context)
    due = [window for window in windows if window.start_wall <= now.wall]
    notes = [*map(_describe_cancellation, due)]
    if future := [window for window in windows if window not in due]:
        notes.append(
            f"the drain that is scheduled for {format_time(future[0].start_wall)} stays; to cancel "
            f"it, run {format_cancel_command(future[0])}"
        )
    return replace(_without_windows(accepted, due), notes=(*accepted.notes, *notes))


def _subject_of(command: Command) -> str:
    selector = normalize_selector(require_one_argument(command, "exactly one endpoint"))
    return selector.removesuffix(".")


def _scope_of(command: Command) -> str:
    return "" if command.lb is None else parse_qualified_name(command.lb)


def _own_windows(command: Command, context: CommandContext) -> list[Window]:
    """Return the scheduled drains that have a command's argument, and its ``--lb`` and reason."""
    return [
        window
        for window in scheduled_drains(context.operator.windows)
        if _subject_of(command) in (window.subject, *window.former_subjects)
        if command.lb is None or window.scope == _scope_of(command)
        if not command.keep_others or window.reason == command.reason.strip()
    ]


def _without_windows(accepted: AcceptedCommand, windows: Iterable[Window]) -> AcceptedCommand:
    if not (keys := [window.key for window in windows]):
        return accepted
    return replace(accepted, changes=(*accepted.changes, remove_rows(windows=keys)))


# ------------------------------------------------------------------------------ schedule and cancel


def _schedule(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    assert command.expires_wall is not None
    if len(scheduled_drains(context.operator.windows)) >= _SCHEDULED_MAX:
        raise CommandRefused(f"too many scheduled drains (limit {_SCHEDULED_MAX}); cancel some")
    drain = set_overrides(command, "drain", context, now)
    risks = _risks_by_name(command, _checked_addresses(command, drain, context), context)
    window = Window(
        "drain",
        _subject_of(command),
        _scope_of(command),
        command.reason.strip(),
        command.by,
        command.start_after(now.wall),
        command.expires_wall,
        addresses=drain.addresses,
        confirmed_names=tuple(sorted(risks)),
    )
    identity = (window.scope, window.reason, window.start_wall)
    earlier = (
        w for w in _own_windows(command, context) if (w.scope, w.reason, w.start_wall) == identity
    )
    rows = {**dict.fromkeys(w.key for w in earlier), window.key: window}
    lead_s = math.ceil(window.start_wall - now.wall)
    lead_text = format_duration(lead_s if lead_s < 60 else 60 * round(lead_s / 60))
    names_text = join_limited(drain.lbs) if len(drain.lbs) <= 2 else plural(len(drain.lbs), "name")
    message = (
        f"{window.subject} in {names_text} will be drained from {format_time(window.start_wall)} "
        f"(in {lead_text}) until {format_time(window.end_wall)}"
    )
    return AcceptedCommand(
        (update_rows(windows=rows),),
        message,
        drain.lbs,
        drain.addresses,
        selected=drain.selected,
        notes=(_describe_confirmed(risks) if risks else "",),
        warning=_describe_overlaps(command, drain, context, now),
        planned_edit=drain.override_edit,
    )


def _describe_confirmed(risks: dict[str, str]) -> str:
    names = sorted(risks)
    return f"--yes applies only to {join_limited(names, _SHOWN_MAX)} ({risks[names[0]]})"


def _cancel(
    command: Command, start_wall: float, windows: list[Window], context: CommandContext
) -> AcceptedCommand:
    """Cancel the drains that start in the given second. An override that is in effect stays."""
    if matches := [window for window in windows if int(window.start_wall) == int(start_wall)]:
        message = "; ".join(map(_describe_cancellation, matches))
        return _without_windows(AcceptedCommand((), message), matches)
    subject = _subject_of(command)
    advice = "dnslbctl overrides lists the scheduled drains"
    if windows := windows or _windows_of_server(subject, context):
        advice = (
            f"{describe_scheduled_drain(windows[0])}. To cancel that, run "
            f"{format_cancel_command(windows[0])}"
        )
    elif any(record.answers_to(normalize_selector(subject)) for record in context.override_records):
        advice = "to end a drain that has started, omit --at"
    raise CommandRefused(
        f"no scheduled drain matches {subject} at {format_time(start_wall)}; {advice}"
    )


def _windows_of_server(subject: str, context: CommandContext) -> list[Window]:
    """Return the scheduled drains that cover an address or a server, however they name it."""
    servers = context.settings.server_by_address
    return [
        window
        for window in scheduled_drains(context.operator.windows)
        if subject in (window.subject, *window.addresses, *map(servers.get, window.addresses))
    ]


def _describe_cancellation(window: Window) -> str:
    return (
        f"this cancels the drain of {window.subject} that {window.by} scheduled for "
        f'{format_time(window.start_wall)} (reason "{window.reason}")'
    )


# -------------------------------------------------------------------------------------------- start


def drain_command(window: Window, context: CommandContext) -> Command:
    """Return the command that starts a scheduled drain. `check_start` limits its confirmation."""
    # The drain replaces the one with the same reason, and must not end that any earlier.
    selector = normalize_selector(window.subject)
    expiries = (
        record.expires_wall or math.inf
        for record in context.override_records
        if record.answers_to(selector) and record.reason == window.reason
        if record.kind != "force-up"
    )
    expires_wall = max((window.end_wall, *expiries))
    return Command(
        "drain",
        (window.subject,),
        window.by,
        window.reason,
        lb=window.scope or None,
        expires_wall=None if expires_wall == math.inf else expires_wall,
        is_confirmed=True,
        keep_others=True,
    )


def check_start(
    window: Window, command: Command, drain: AcceptedCommand, context: CommandContext
) -> AcceptedCommand:
    """Return the accepted ``drain`` as the start of ``window``, or raise `CommandRefused`."""
    risks = _risks_by_name(command, _checked_addresses(command, drain, context), context)
    if names := sorted(risks.keys() - window.confirmed_names):
        others_text = f"; {plural(len(names), 'name')} are at risk" if names[1:] else ""
        raise CommandRefused(f"{risks[names[0]]}{others_text}")
    # Nobody would see the reply that says that the server stays in DNS.
    for name in drain.lbs:
        provider = context.settings.provider_of(name).name
        zone = context.balancers[name].zone
        if pause := find_pause(context.operator.pauses, zone, name, provider):
            raise CommandRefused(f"DNS updates for {name} are {describe_pause(pause)}")
    edit = drain.override_edit
    assert edit is not None
    assert edit.record is not None
    former = {*edit.record.former_selectors, *map(normalize_selector, window.former_subjects)}
    record = replace(
        edit.record, scheduled_wall=window.start_wall, former_selectors=tuple(sorted(former))
    )
    edit = replace(edit, record=record)
    outcome = f"{drain.outcome}, as scheduled for {format_time(window.start_wall)}"
    return _without_windows(replace(drain, outcome=outcome, override_edit=edit), [window])


# -------------------------------------------------------------------------------------------- risks


def _checked_addresses(
    command: Command, drain: AcceptedCommand, context: CommandContext
) -> dict[str, set[str]]:
    """Return the addresses that a drain's safety check covers, by name."""
    pairs = drain.selected
    if site_in(_subject_of(command)) is None:
        edit = drain.override_edit
        skipped = edit.record.exempt if edit is not None and edit.record is not None else ()
        pairs = tuple(
            (name, address)
            for name, address in (*pairs, *skipped)
            if not is_already_out(command, context.operator, context.balancers[name], address)
        )
    return {name: set(addresses) for name, addresses in group_pairs(pairs).items()}


def _risks_by_name(
    command: Command, addresses_by_name: dict[str, set[str]], context: CommandContext
) -> dict[str, str]:
    """Return why each name would refuse a drain of these addresses without ``--yes``."""
    risks = {
        name: _describe_risk(_subject_of(command), context.balancers[name], addresses, context)
        for name, addresses in addresses_by_name.items()
    }
    return {name: risk for name, risk in risks.items() if risk}


def _describe_risk(
    subject: str, balancer: Balancer, addresses: set[str], context: CommandContext
) -> str:
    drains = [(balancer, addresses)]
    try:
        if site_in(subject) is not None:
            check_site_drain(drains)
        elif names := find_single_server_names(drains):
            return describe_single_server_names(names, subject)
        else:
            check_endpoint_drain(drains, context.settings, is_confirmed=False)
    except ConfirmationRequired as refusal:
        return refusal.risk
    except CommandRefused as refusal:
        return str(refusal)
    return ""


def _describe_overlaps(
    command: Command, drain: AcceptedCommand, context: CommandContext, now: Now
) -> str:
    """Name the scheduled drains of other servers of the same names that overlap with a drain."""
    start_wall = command.start_after(now.wall)
    end_wall = command.expires_wall or math.inf
    own = {name: set(addresses) for name, addresses in group_pairs(drain.selected).items()}
    clauses = []
    for window in scheduled_drains(context.operator.windows):
        if window.end_wall <= start_wall or end_wall <= window.start_wall:
            continue
        if together := _drained_together(window, own, context):
            clause = describe_scheduled_drain(window)
            if names := _names_at_risk(window, together, context):
                clause += (
                    f", and {join_limited(names, _SHOWN_MAX)} cannot spare both, so the later "
                    "drain may be refused"
                )
            clauses.append(clause)
    if len(clauses) > _SHOWN_MAX:
        clauses[_SHOWN_MAX:] = [f"and {plural(len(clauses) - _SHOWN_MAX, 'more scheduled drain')}"]
    return "; ".join(clauses)


def _drained_together(
    window: Window, own: dict[str, set[str]], context: CommandContext
) -> dict[str, set[str]]:
    """Return the addresses of both drains, in each name where ``window`` adds to the ``own``."""
    selector = normalize_selector(window.subject)
    together = {}
    for name in context.resolve_names(window.scope, own) if window.scope else own:
        addresses = {endpoint.address for endpoint in context.balancers[name].lb.select(selector)}
        if addresses - own[name]:
            together[name] = addresses | own[name]
    return together


def _names_at_risk(
    window: Window, together: dict[str, set[str]], context: CommandContext
) -> list[str]:
    return sorted(
        name
        for name, addresses in together.items()
        if _describe_risk(window.subject, context.balancers[name], addresses, context)
    )
