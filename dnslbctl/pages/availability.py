"""Renders the availability of names and endpoints as a table or CSV. No I/O."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dnslb.api.text import endpoint_name
from dnslbctl.text.display_terms import shared_addresses
from dnslbctl.text.output import Cell, Terminal, duration_text, sanitize, table

if TYPE_CHECKING:
    from dnslb.api import messages

NO_DATA_TEXT = "the journal has no data for that period"
_TABLE_HEADER = (
    *("NAME / ENDPOINT", "AVAILABLE", "OUTAGES", "LONGEST"),
    *("DOWN", "UNKNOWN", "TIME TO WITHDRAW"),
)


def availability_page(rows: Sequence[messages.Availability], terminal: Terminal) -> list[str]:
    """Render the availability table, with each name's endpoints indented below it."""
    if not rows:
        return [NO_DATA_TEXT]
    # Auto-detection tries checks that it then discards. They never have a health state.
    known_keys = {(row["lb"], row["address"]) for row in rows if row["available"] is not None}
    rows = [
        r for r in rows if r["available"] is not None or (r["lb"], r["address"]) not in known_keys
    ]
    shared_keys = shared_addresses(rows)
    cells = (_row_cells(row, is_shared=(row["lb"], row["address"]) in shared_keys) for row in rows)
    return table(_TABLE_HEADER, cells, terminal, right=range(1, len(_TABLE_HEADER) - 1))


def _row_cells(row: messages.Availability, *, is_shared: bool) -> Sequence[Cell]:
    endpoint = row["endpoint"]
    withdrawal_s = row["withdrawal_seconds"]
    name: Cell = (sanitize(row["lb"]), "bold")
    if endpoint is not None:
        name = f"  {sanitize(endpoint_name(row['address'] or '', endpoint if is_shared else ''))}"
    outages = str(row["outages"])
    return (
        name,
        format_percentage(row["available"]),
        (outages, "warn") if row["outages"] else outages,
        duration_cell(row["longest_outage_seconds"]),
        duration_cell(row["down_seconds"]),
        duration_cell(row["unknown_seconds"]),
        "" if withdrawal_s is None else duration_text(withdrawal_s),
    )


def duration_cell(seconds: float) -> str:
    return duration_text(seconds) if seconds else "-"


def format_percentage(availability: float | None) -> str:
    """Format an availability such as `99.953 %`, rounded down so that 100 % means no downtime."""
    if availability is None:
        return "unknown"
    return "100 %" if availability == 1 else f"{int(availability * 100_000) / 1000:.3f} %"


def to_csv(rows: Sequence[messages.Availability | messages.ServerAvailability]) -> str:
    """Render availability rows as CSV with a header, leaving unknown values empty."""
    import csv  # noqa: PLC0415 - only here
    import io  # noqa: PLC0415 - only here

    buffer = io.StringIO()
    writer = csv.writer(buffer, lineterminator="\n")
    # A list does not fit into a cell.
    records = [
        {key: value for key, value in row.items() if key != "recent_outages"} for row in rows
    ]
    if records:
        writer.writerow(records[0])
    writer.writerows(record.values() for record in records)
    return buffer.getvalue()
