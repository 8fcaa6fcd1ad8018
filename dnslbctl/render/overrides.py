"""Renders the overrides, pauses, approvals and windows for `dnslbctl overrides`. No I/O."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from dnslb.api.codec import from_time
from dnslb.api.server_names import (
    NO_SERVER_NAMES,
)
from dnslb.api.window_text import format_window_time
from dnslbctl.state.folding import fold_names
from dnslbctl.state.server_overrides import overrides_by_server
from dnslbctl.text.display_terms import no_effect_note, override_target
from dnslbctl.text.output import Terminal, duration_text, format_expiry, table
lazy from dnslb.api import messages


class OverrideRow(NamedTuple):
    type: str
    target: str
    name: str
    by: str
    expiry: str
    reason: str

    def load_balancer(self) -> str:
        return self.target if self.type == "maintenance" else self.name

    def with_load_balancer(self, text: str) -> OverrideRow:
        return (
            self._replace(target=text) if self.type == "maintenance" else self._replace(name=text)
        )


def overrides_page(
    overrides: Sequence[messages.StandingOrder],
    now: str,
    terminal: Terminal,
    *,
    should_fold: bool = False,
    server_by_address: Mapping[str, str] = NO_SERVER_NAMES,
) -> list[str]:
    """Render the table. With `should_fold`, rows that differ only in their name become one.

    Each server in `server_by_address` has one row for each command.
    """
    if not overrides:
        return ["no active overrides, pauses or approvals"]
    rows = override_rows(overrides, now, server_by_address)
    if should_fold:
        rows = fold_rows(rows, terminal)
    lines = table([field.upper() for field in OverrideRow._fields], rows, terminal)
    if len(rows) < len(overrides):
        lines += ["", f"dnslbctl overrides --expand lists all {len(overrides):,} entries."]
    return lines


def override_rows(
    overrides: Sequence[messages.StandingOrder], now: str, server_by_address: Mapping[str, str]
) -> list[OverrideRow]:
    return [
        OverrideRow(
            type=override["kind"],
            target=override_target(override) + no_effect_note(override),
            name=override["lb"] or "",
            by=override["by"],
            expiry=_describe_period(override, now),
            reason=override["reason"],
        )
        for override in overrides_by_server(overrides, server_by_address)
    ]


def _describe_period(entry: messages.StandingOrder, now: str) -> str:
    """Describe when an entry expires or, if it is a window that has yet to start, when it does."""
    if "starts_at" not in entry or entry["expires_at"] is None:
        return format_expiry(entry["expires_at"], now)
    start_s, end_s, now_s = map(from_time, (entry["starts_at"], entry["expires_at"], now))
    start = format_window_time(start_s, now_s)
    if start_s > now_s:
        return f"starts {start} for {duration_text(end_s - start_s)}"
    if entry["kind"] == "scheduled-drain":
        return f"{'missed' if end_s <= now_s else 'not started'}, was due {start}"
    return format_expiry(entry["expires_at"], now)


def fold_rows(rows: Sequence[OverrideRow], terminal: Terminal) -> list[OverrideRow]:
    folded_rows = []
    for fold in fold_names(rows, lambda row: row.with_load_balancer(""), OverrideRow.load_balancer):
        row = fold.items[0]
        if fold.is_group:
            row = row.with_load_balancer(f"{terminal.symbol('folded')} {fold.count_text('name')}")
        folded_rows.append(row)
    return folded_rows
