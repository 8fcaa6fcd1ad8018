"""The table of the Events pane."""

from collections.abc import Sequence
from dataclasses import dataclass

from dnslbctl.console.folded_rows import FoldKey
from dnslbctl.console.tables.table import Column, Table
from dnslbctl.render.events import event_message, fold_message
from dnslbctl.state.folding import Event
from dnslbctl.text.display_terms import event_label
from dnslbctl.text.output import Span, sanitize

_ERROR_EVENTS = frozenset({"frozen", "write-failed", "zone-error", "state-store", "resigned"})
_WARNING_EVENTS = frozenset({"held", "notice", "config-refused", "config-problem"})


@dataclass(slots=True)
class _EventRow:
    """An event, or the first event of a folded row."""

    event: Event
    message: str


class EventTable(Table[_EventRow]):
    """A row for each event, with similar events folded into one."""

    def _declare_columns(self, width: int) -> Sequence[Column[_EventRow]]:
        return (
            Column("time UTC", 8, cell=self._time),
            Column("kind", 11, cell=self._kind, drop_rank=1),
            Column("event", cell=self._message, is_prose=True),
        )

    def _find_row(self, key: int | FoldKey) -> _EventRow | None:
        folds = self._fmt.event_folds
        if fold := folds.find(key):
            message = f"{self._fmt.fold_symbol(folds, key)} {fold_message(fold)}"
            return _EventRow(fold.items[0], message)
        if isinstance(key, int) and (event := self._fmt.find_event(key)) is not None:
            message = event_message(event)
            # Names can share an endpoint, and each has its own event about it.
            if event.get("lb") and (event.get("kind") == "verdict" or folds.is_nested(key)):
                message = f"{sanitize(event['lb'])}: {message}"
            return _EventRow(event, message)
        return None

    def _time(self, row: _EventRow) -> Span:
        return sanitize(str(row.event.get("at", ""))[11:19]), "dim"

    def _kind(self, row: _EventRow) -> Span:
        return sanitize(event_label(row.event)), _tone(row.event) or "dim"

    def _message(self, row: _EventRow) -> Span:
        return row.message, _tone(row.event)


def _tone(event: Event) -> str:
    kind = str(event.get("kind", ""))
    if kind in _ERROR_EVENTS:
        return "bad"
    if kind == "stall":
        return "warn" if event.get("delays_withdrawals") else "dim"
    return "warn" if kind in _WARNING_EVENTS else ""
