"""The base class of the panes' tables, and their columns."""

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass
from typing import Any

from dnslbctl.console.rows import RowFormatter
from dnslbctl.console.widgets.column_layout import ColumnLayout
from dnslbctl.state.balancer_model import BalancerModel
from dnslbctl.text.output import Span


@dataclass(frozen=True, slots=True, kw_only=True)
class Column[Row](ColumnLayout):
    """A column's heading and size, with the function that formats its cell of a row."""

    cell: Callable[[Row], Span]
    lb_cell: Callable[[BalancerModel], Span] = lambda _: ("", "")
    """Formats its cell in the row of a load balancer, which only the Endpoints pane has."""


class Table[Row](ABC):
    """Formats the rows of a pane, with the columns that were last laid out."""

    def __init__(self, fmt: RowFormatter) -> None:
        self._fmt = fmt
        self._model = fmt.model
        self._columns: Sequence[Column[Row]] = ()

    def lay_out(self, width: int) -> Sequence[ColumnLayout]:
        """Choose and return the columns for a pane that is `width` cells wide."""
        self._columns = self._declare_columns(width)
        return self._columns

    def cells(self, key: Hashable) -> Sequence[Span]:
        """Return the cells of a row, or none if it has disappeared since it was listed."""
        row = self._find_row(key)
        if row is None:
            return ()
        return [column.cell(row) for column in self._columns]

    @abstractmethod
    def _declare_columns(self, width: int) -> Sequence[Column[Row]]:
        """Return the columns from left to right."""

    @abstractmethod
    def _find_row(self, key: Any) -> Row | None:
        """Return the data that the columns format for this key."""
