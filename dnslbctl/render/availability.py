"""Renders the availability of names and endpoints as a table or CSV. No I/O."""

from collections.abc import Sequence
lazy import csv
lazy import io

from dnslb.api.text import endpoint_name
from dnslbctl.text.display_terms import shared_addresses
from dnslbctl.text.output import Cell, Terminal, duration_text, sanitize, table
lazy from dnslb.api import messages

NO_DATA_TEXT = "the journal has no data for that period"
_IPV4_UNKNOWN_S_MIN = 10.0
"""Less is normal, because the first results of the two families do not arrive together."""
_TABLE_HEADER = (
    *("NAME / ENDPOINT", "AVAILABLE", "OUTAGES", "LONGEST"),
    *("DOWN", "MAINT.", "UNKNOWN", "TIME TO WITHDRAW"),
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
    figures = [_row_cells(r, is_shared=(r["lb"], r["address"]) in shared_keys) for r in rows]

    def render(withdrawal_label: str) -> list[str]:
        table_rows: list[Sequence[Cell]] = []
        for cells, row in zip(figures, rows, strict=True):
            table_rows.append((*cells, _withdrawal_cell(row, withdrawal_label)))
            if _needs_ipv4_row(row):
                table_rows.append(_ipv4_cells(row))
        return table(
            _TABLE_HEADER,
            table_rows,
            terminal,
            right=range(1, len(_TABLE_HEADER) - 1),
            optional_column=_TABLE_HEADER.index("MAINT."),
        )

    lines = render("")
    # A last column that does not fit loses its title, and moves below each row.
    return lines if _TABLE_HEADER[-1] in lines[0] else render("time to withdraw: ")


def _row_cells(row: messages.Availability, *, is_shared: bool) -> Sequence[Cell]:
    endpoint = row["endpoint"]
    name: Cell = (sanitize(row["lb"]), "bold")
    if endpoint is not None:
        name = f"  {sanitize(endpoint_name(row['address'] or '', endpoint if is_shared else ''))}"
    outage_count = row["in_service_outages"]
    available = row["in_service_available"]
    maintenance_s = row["maintenance_seconds"]
    return (
        name,
        availability_cell(available, maintenance_s),
        (str(outage_count), "warn" if outage_count else ""),
        duration_cell(row["in_service_longest_outage_seconds"]),
        duration_cell(row["in_service_down_seconds"]),
        duration_text(maintenance_s) if maintenance_s else "",
        duration_cell(row["in_service_unknown_seconds"]),
    )


def _needs_ipv4_row(row: messages.Availability) -> bool:
    """Return whether IPv4 has been down, or unknown for longer than the name's own row shows."""
    extra_unknown_s = (row["ipv4_unknown_seconds"] or 0.0) - row["unknown_seconds"]
    return bool(row["ipv4_outages"]) or extra_unknown_s >= _IPV4_UNKNOWN_S_MIN


def _ipv4_cells(row: messages.Availability) -> Sequence[Cell]:
    """Return the extra row with the IPv4 figures of a dual-stack name."""
    return (
        "  over IPv4",
        format_percentage(row["ipv4_available"]),
        (str(row["ipv4_outages"]), "warn" if row["ipv4_outages"] else ""),
        duration_cell(row["ipv4_longest_outage_seconds"] or 0.0),
        duration_cell(row["ipv4_down_seconds"] or 0.0),
        "",
        duration_cell(row["ipv4_unknown_seconds"] or 0.0),
        "",
    )


def _withdrawal_cell(row: messages.Availability, label: str) -> str:
    if row["withdrawal_seconds"] is None:
        return ""
    text = label + duration_text(row["withdrawal_seconds"])
    longest_s = row["withdrawal_seconds_max"]
    return text if longest_s is None else f"{text}, max {duration_text(longest_s)}"


def availability_cell(available: float | None, maintenance_s: float) -> str:
    return "-" if available is None and maintenance_s else format_percentage(available)


def duration_cell(seconds: float) -> str:
    return duration_text(seconds) if seconds else "-"


def format_percentage(availability: float | None) -> str:
    """Format an availability such as `99.953 %`, rounded down so that 100 % means no downtime."""
    if availability is None:
        return "unknown"
    return "100 %" if availability == 1 else f"{int(availability * 100_000) / 1000:.3f} %"


def to_csv(rows: Sequence[messages.Availability | messages.ServerAvailability]) -> str:
    """Render availability rows as CSV with a header, leaving unknown values empty."""
    buffer = io.StringIO()
    # A list does not fit into a cell, and only some rows may have a server name.
    columns = [*dict.fromkeys(key for row in rows for key in row if key != "recent_outages")]
    writer = csv.DictWriter(buffer, columns, extrasaction="ignore", lineterminator="\n")
    if rows:
        writer.writeheader()
    writer.writerows(rows)
    return buffer.getvalue()
