"""Renders the active overrides, pauses and approvals for `dnslbctl overrides`. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslbctl.text.display_terms import match_note, override_target
from dnslbctl.text.output import Terminal, format_expiry, table

if TYPE_CHECKING:
    from dnslb.api import messages


def overrides_page(
    orders: Sequence[messages.StandingOrder], at: str, terminal: Terminal
) -> list[str]:
    if not orders:
        return ["no active overrides, pauses or approvals"]
    rows = [
        (
            order["kind"],
            override_target(order) + match_note(order),
            order["lb"] or "",
            order["by"],
            format_expiry(order["expires_at"], at),
            order["reason"],
        )
        for order in orders
    ]
    return table(("TYPE", "TARGET", "NAME", "BY", "EXPIRY", "REASON"), rows, terminal)
