"""Renders the active overrides, pauses and approvals for `dnslbctl overrides`. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslbctl.text.display_terms import override_target, unmatched_note
from dnslbctl.text.output import Terminal, format_expiry, table

if TYPE_CHECKING:
    from dnslb.api import messages


def overrides_page(
    overrides: Sequence[messages.StandingOrder], now: str, terminal: Terminal
) -> list[str]:
    if not overrides:
        return ["no active overrides, pauses or approvals"]
    rows = [
        (
            override["kind"],
            override_target(override) + unmatched_note(override),
            override["lb"] or "",
            override["by"],
            format_expiry(override["expires_at"], now),
            override["reason"],
        )
        for override in overrides
    ]
    return table(("TYPE", "TARGET", "NAME", "BY", "EXPIRY", "REASON"), rows, terminal)
