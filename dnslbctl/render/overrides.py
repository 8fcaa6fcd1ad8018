"""Renders the active overrides, pauses and approvals for `dnslbctl overrides`. No I/O."""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from dnslb.api.server_names import (
    NO_SERVER_NAMES,
)
from dnslbctl.state.folding import fold_names
from dnslbctl.state.server_overrides import overrides_by_server
from dnslbctl.text.display_terms import no_effect_note, override_target
from dnslbctl.text.output import Terminal, format_expiry, table
lazy from dnslb.api import messages


class _Row(NamedTuple):
    type: str
    target: str
    name: str
    by: str
    expiry: str
    reason: str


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
    rows = [
        _Row(
            type=override["kind"],
            target=override_target(override) + no_effect_note(override),
            name=override["lb"] or "",
            by=override["by"],
            expiry=format_expiry(override["expires_at"], now),
            reason=override["reason"],
        )
        for override in overrides_by_server(overrides, server_by_address)
    ]
    if should_fold:
        rows = _fold_rows(rows, terminal)
    lines = table([field.upper() for field in _Row._fields], rows, terminal)
    if len(rows) < len(overrides):
        lines += ["", f"dnslbctl overrides --expand lists all {len(overrides):,} entries."]
    return lines


def _fold_rows(rows: Sequence[_Row], terminal: Terminal) -> list[_Row]:
    folded_rows = []
    for fold in fold_names(rows, lambda row: row._replace(name=""), lambda row: row.name):
        row = fold.items[0]
        if fold.is_group:
            row = row._replace(name=f"{terminal.symbol('folded')} {fold.count_text('name')}")
        folded_rows.append(row)
    return folded_rows
