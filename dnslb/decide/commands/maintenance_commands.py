"""Validates the commands that start, schedule, end and cancel a name's maintenance.

A command stores one window for each of its names. A subject such as ``label:customer=acme`` stands
for the names that have those labels now. Windows never replace each other, and touch no override.

Ending maintenance removes the active windows, or only those with the command's reason. A future
window is cancelled only by its start time, so that a deploy cannot erase tonight's plan.
"""

from collections.abc import Collection, Iterable, Sequence

from dnslb.api.codec import to_time
from dnslb.api.labels import InvalidLabel, has_labels, parse_selector
from dnslb.api.text import is_or_are, join_limited, plural
from dnslb.api.window_text import format_window_time
from dnslb.decide.commands.context import CommandContext, refuse_partial_name, require_reason
from dnslb.decide.selection.overrides import find_pause
from dnslb.decide.state.store_client import AcceptedCommand
from dnslb.errors import CommandRefused, InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.current_time import Now
from dnslb.model.durations import format_duration
from dnslb.model.names import parse_qualified_name, plain_name
from dnslb.model.operator_commands import LABEL_PREFIX, Command
from dnslb.model.state.stored_state import remove_rows, update_rows
from dnslb.model.views.maintenance import maintenance_windows
from dnslb.model.windows import Window

MAINTENANCE_COMMANDS = ("maintenance", "end-maintenance")
WINDOWS_MAX = 10_000
"""The most windows that are stored, so that they cannot crowd out what a failover must store."""
_NAMES_SHOWN_MAX = 3


def start_maintenance(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Add a window to each selected name."""
    reason = require_reason(command)
    start_wall = command.start_after(now.wall)
    if (end_wall := command.expires_wall) is None or end_wall <= start_wall:
        raise CommandRefused("maintenance requires a duration, such as --for 2h")
    names = _select_names(command.subjects, context)
    windows = [
        Window("maintenance", n, "", reason, command.by, start_wall, end_wall) for n in names
    ]
    rows = {window.key: window for window in windows}
    if (count := len(rows.keys() | context.operator.windows.keys())) > WINDOWS_MAX:
        raise CommandRefused(
            f"this would store {count:,} windows, and the limit is {WINDOWS_MAX:,}; schedule it "
            "nearer the time, or cancel others (see dnslbctl overrides)"
        )
    period = _describe_period(start_wall, end_wall, now)
    others = (w for w in _windows_of(names, context, now) if w.key not in rows)
    longer = [w for w in others if w.start_wall <= end_wall < w.end_wall]
    return AcceptedCommand(
        (update_rows(windows=rows),),
        f"{_join(names)}: maintenance {period}; {_describe_failover(names, context)}",
        _load_balancers(names, context),
        notes=(_describe_remaining(longer, now),),
    )


def end_maintenance(command: Command, context: CommandContext, now: Now) -> AcceptedCommand:
    """Remove the selected names' active windows, or with ``starts_wall`` those that start then."""
    scheduled_names = context.operator.maintenance_by_name
    names = _select_names(command.subjects, context, unconfigured=scheduled_names)
    windows = _windows_of(names, context, now)
    ended = [window for window in windows if _is_selected(window, command, now)]
    ended_keys = {window.key for window in ended}
    remaining = [window for window in windows if window.key not in ended_keys]
    active = [window for window in remaining if window.is_active(now.wall)]
    if not ended and (active or command.starts_wall is not None):
        raise CommandRefused(_describe_mismatch(command, names, windows))
    notes = (_describe_remaining(active, now), _describe_future(remaining, now))
    if not ended:
        message = f"{_join(names)} {is_or_are(names)} not in maintenance"
        return AcceptedCommand((), message, notes=notes)
    ended_names = _names_of(ended)
    outcome = "maintenance ended"
    if not any(window.is_active(now.wall) for window in ended):
        outcome = f"maintenance from {format_window_time(ended[0].start_wall, now.wall)} cancelled"
    elif {window.subject for window in active}.issuperset(ended_names):
        outcome = "a maintenance window ended"
    return AcceptedCommand(
        (remove_rows(windows=sorted(ended_keys)),),
        f"{_join(ended_names)}: {outcome}",
        _load_balancers(ended_names, context),
        notes=(_describe_authors(ended), *notes),
    )


def _is_selected(window: Window, command: Command, now: Now) -> bool:
    if command.reason.strip() not in ("", window.reason):
        return False
    if command.starts_wall is None:
        return window.is_active(now.wall)
    return abs(window.start_wall - command.starts_wall) < 1.0


# -------------------------------------------------------------------------------------------- names


def _select_names(
    subjects: Sequence[str], context: CommandContext, *, unconfigured: Collection[str] = ()
) -> list[str]:
    """Return the names that ``subjects`` select, without providers. Raises `CommandRefused`.

    The names in ``unconfigured`` are accepted even if no load balancer has them.
    """
    if not subjects:
        raise CommandRefused("expected a name or a label; dnslbctl names lists them")
    configured = {plain_name(name) for name in context.balancers}
    names: set[str] = set()
    for subject in subjects:
        if subject.startswith(LABEL_PREFIX):
            names.update(_labelled_names(subject.removeprefix(LABEL_PREFIX), context))
            continue
        try:
            name = plain_name(parse_qualified_name(subject))
        except InvalidValue:
            _refuse_server(subject, context)
            raise
        if name not in configured and name not in unconfigured:
            _refuse_server(subject, context)
            refuse_partial_name(name, configured)
            raise CommandRefused(f"unknown name {name}; dnslbctl names lists them")
        names.add(name)
    return sorted(names)


def _labelled_names(selector_text: str, context: CommandContext) -> list[str]:
    try:
        selector = parse_selector(selector_text)
    except InvalidLabel as error:
        raise CommandRefused(str(error)) from error
    lbs = (balancer.lb for balancer in context.balancers.values())
    if names := [plain_name(lb.name) for lb in lbs if has_labels(lb.labels, selector)]:
        return names
    raise CommandRefused(f"no name has the label {selector_text}; dnslbctl names lists the labels")


def _refuse_server(subject: str, context: CommandContext) -> None:
    """Refuse the command if ``subject`` selects endpoints, for which there is ``drain``."""
    selector = normalize_selector(subject)
    if any(balancer.lb.select(selector) for balancer in context.balancers.values()):
        raise CommandRefused(
            f"maintenance takes a name, such as {plain_name(min(context.balancers))}; to work on "
            f"{subject}, take it out of DNS with dnslbctl drain"
        )


def _load_balancers(names: Iterable[str], context: CommandContext) -> tuple[str, ...]:
    selected = set(names)
    return tuple(lb for lb in context.balancers if plain_name(lb) in selected)


def _windows_of(names: Iterable[str], context: CommandContext, now: Now) -> list[Window]:
    return [w for name in names for w in maintenance_windows(context.operator, name, now.wall)]


def _names_of(windows: Iterable[Window]) -> list[str]:
    return sorted({window.subject for window in windows})


# ------------------------------------------------------------------------------------------ replies


def _join(names: Sequence[str]) -> str:
    return join_limited(names, _NAMES_SHOWN_MAX)


def _describe_period(start_wall: float, end_wall: float, now: Now) -> str:
    until = f"until {format_window_time(end_wall, now.wall)}"
    if start_wall <= now.wall:
        return until
    return f"from {format_window_time(start_wall, now.wall)} (in {_wait(start_wall, now)}) {until}"


def _wait(start_wall: float, now: Now) -> str:
    wait_s = max(round(start_wall - now.wall), 1)
    if wait_s >= 2 * 86400:
        return plural(round(wait_s / 86400), "day")
    return format_duration(wait_s if wait_s < 600 else round(wait_s / 60) * 60)


def _describe_failover(names: Iterable[str], context: CommandContext) -> str:
    """Return that failover continues, unless a pause has stopped it."""
    for name in _load_balancers(names, context):
        zone = context.balancers[name].zone
        provider = context.settings.provider_of(name).name
        if find_pause(context.operator.pauses, zone, name, provider):
            return "paused DNS updates stay paused"
    return "failover continues"


def _describe_authors(windows: Iterable[Window]) -> str:
    origins = dict.fromkeys(f'{window.by} (reason "{window.reason}")' for window in windows)
    return f"it was set by {_join([*origins])}"


def _describe_remaining(windows: Sequence[Window], now: Now) -> str:
    """Return a note on the other windows that keep names in maintenance, or ""."""
    if not windows:
        return ""
    last = max(windows, key=lambda window: window.end_wall)
    names = _names_of(window for window in windows if window.end_wall == last.end_wall)
    return (
        f"another window of {_join(names)} lasts until "
        f'{format_window_time(last.end_wall, now.wall)} (by {last.by}, reason "{last.reason}")'
    )


def _describe_future(windows: Iterable[Window], now: Now) -> str:
    """Return a note on the first window that has not started, or ""."""
    future = (window for window in windows if window.start_wall > now.wall)
    if (first := min(future, key=lambda window: window.start_wall, default=None)) is None:
        return ""
    return (
        f"a later window stays; to cancel it, run dnslbctl maintenance {first.subject} --end "
        f"--at {to_time(first.start_wall // 1)}"
    )


def _describe_mismatch(command: Command, names: Sequence[str], windows: Iterable[Window]) -> str:
    """Return the error for a start time or a reason that none of the names' windows has."""
    conditions = []
    if command.starts_wall is not None:
        conditions.append(f"starts at {to_time(command.starts_wall)}")
    if reason := command.reason.strip():
        conditions.append(f'has the reason "{reason}"')
    kind = "active maintenance" if command.starts_wall is None else "maintenance"
    problem = f"no {kind} of {_join(names)} {' and '.join(conditions)}"
    starts = dict.fromkeys(f'{to_time(w.start_wall // 1)} (reason "{w.reason}")' for w in windows)
    if not starts:
        return f"{problem}; none is active or scheduled"
    return f"{problem}; there is maintenance from {_join([*starts])}"
