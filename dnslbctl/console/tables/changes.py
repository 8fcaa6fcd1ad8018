"""The table of the Changes pane."""

from collections.abc import Sequence
from dataclasses import dataclass

from dnslb.api import messages
from dnslb.api.codec import from_time
from dnslbctl.console.folded_rows import FoldKey
from dnslbctl.console.rows import CHANGES
from dnslbctl.console.tables.table import Column, Table
from dnslbctl.render.changes import summarize_server_diff
from dnslbctl.text.output import Span, format_time_left, sanitize


@dataclass(slots=True)
class _ChangeRow:
    """A change, or the first change of a folded row."""

    change: messages.Change
    record: Span
    """The changed record, or the number of names in a folded row."""
    folded: Sequence[messages.Change] = ()
    """All changes of a folded row."""


class ChangeTable(Table[_ChangeRow]):
    """A row for each DNS change, with similar changes folded into one."""

    def _declare_columns(self, width: int) -> Sequence[Column[_ChangeRow]]:
        record_width = 0 if width >= 100 else 20
        return (
            Column("state", 12, cell=self._state),
            Column("record", record_width, cell=lambda row: row.record, weight=2),
            Column("change", cell=self._addresses, weight=3),
            Column("when", 16, cell=self._timing, drop_rank=1),
        )

    def _find_row(self, key: str | FoldKey) -> _ChangeRow | None:
        folds = self._fmt.change_folds
        if fold := folds.find(key):
            names = f"{self._fmt.fold_symbol(folds, key)} {fold.count_text('name')}"
            return _ChangeRow(fold.items[0], (names, "bold"), fold.items)
        if isinstance(key, str) and key in self._model.newest_by_id:
            change = self._model.newest_by_id[key]
            indent = "  " if folds.is_nested(key) else ""
            return _ChangeRow(change, (f"{indent}{sanitize(change['name'])} {change['type']}", ""))
        return None

    def _state(self, row: _ChangeRow) -> Span:
        symbol_name, tone = CHANGES[row.change["state"]]
        return f"{self._fmt.symbol(symbol_name)} {self._fmt.state_label(row.change)}", tone

    def _addresses(self, row: _ChangeRow) -> Span:
        _, tone = CHANGES[row.change["state"]]
        diff = summarize_server_diff(
            row.folded or [row.change], self._model.servers.server_by_address
        )
        return sanitize(diff), tone if tone != "ok" else ""

    def _timing(self, row: _ChangeRow) -> Span:
        """Show a change's remaining wait, its age, or how long it took to publish."""
        change = row.change
        match self._fmt.state_label(change):
            case "held":
                return "needs approval", "held"
            case "pending" if change["not_before"]:
                wait_s = from_time(change["not_before"]) - self._fmt.now_s
                return f"in {format_time_left(wait_s)}", ""
            case "published" if change["published_at"]:
                duration_s = from_time(change["published_at"]) - from_time(change["created_at"])
                age = self._fmt.age_of(change["published_at"])
                return f"{age} ago, in {duration_s:.1f}s", "dim"
            case "applied" if change["applied_at"]:
                return f"{self._fmt.age_of(change['applied_at'])} ago", "dim"
            case _:
                return self._fmt.age_of(change["created_at"]), "dim"
