"""Renders the active overrides, pauses and approvals for `dnslbctl overrides`. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslbctl.output import Terminal, table, until

if TYPE_CHECKING:
    from dnslb.api import messages


def orders_page(orders: Sequence[messages.StandingOrder], at: str, terminal: Terminal) -> list[str]:
    if not orders:
        return ["nothing is overridden, paused, approved or dropped"]
    rows = [
        (
            order["kind"],
            order["subject"],
            order["lb"] or "",
            order["by"],
            until(order["expires_at"], at),
            order["reason"],
        )
        for order in orders
    ]
    return table(("ORDER", "SUBJECT", "NAME", "BY", "HOLDS", "REASON"), rows, terminal)
