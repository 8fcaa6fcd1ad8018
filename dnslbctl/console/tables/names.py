"""The table of the Endpoints pane while it has one row for each name."""

from collections.abc import Sequence
from functools import partial

from dnslb.api import messages
from dnslb.api.labels import format_labels
from dnslb.api.server_names import group_by_server
from dnslbctl.console.tables.table import Column, Table
from dnslbctl.render.names import (
    certificate_cell,
    label_values,
    note_cell,
    servers_cell,
    state_cell,
)
from dnslbctl.text.output import Span, display_width, sanitize

_GAP = 2
_STATE_WIDTH = 10
_CERTIFICATE_WIDTH_MIN = len("! 13d")
_SERVERS_WIDTH_MIN = len("10 servers")


class NameTable(Table[messages.Name]):
    """A row for each name."""

    def _declare_columns(self, width: int) -> Sequence[Column[messages.Name]]:
        name_width = min(max(map(len, ("name", *self._model.lbs))), max(width // 2 - 4, 12))
        servers_width = max(min(self._servers_width(), width // 4), _SERVERS_WIDTH_MIN)
        columns: list[Column[messages.Name]] = [
            Column("name", name_width, cell=lambda row: (sanitize(row["name"]), "bold")),
            Column("state", _STATE_WIDTH, cell=lambda row: state_cell(row, self._fmt.terminal)),
            Column("in DNS", servers_width, cell=lambda row: servers_cell(row, servers_width)),
            *self._certificate_columns(),
        ]
        room = width - _GAP - sum(column.width + _GAP for column in columns)
        note = Column("note", cell=partial(self._note, room=room), drop_rank=2, min_width=8)
        return [*columns, note]

    def _servers_width(self) -> int:
        """Return the width that any name needs for all its servers, so that it does not vary."""
        server_by_address = self._model.servers.server_by_address
        address_lists = {tuple(lb.address_counts) for lb in self._model.lbs.values()}
        servers = (group_by_server(addresses, server_by_address) for addresses in address_lists)
        return max((len(" ".join(labels)) for labels in servers), default=0)

    def _certificate_columns(self) -> list[Column[messages.Name]]:
        """Return the certificate column, if any name has one."""
        if not any(self._model.names.certificates.values()):
            return []
        width = max((len(self._certificate(row)[0]) for row in self._model.names.all()), default=0)
        width = max(width, _CERTIFICATE_WIDTH_MIN)
        return [Column("cert", width, cell=self._certificate, drop_rank=1)]

    def _find_row(self, key: str) -> messages.Name | None:
        return self._model.names.find(key)

    def _certificate(self, row: messages.Name) -> Span:
        return certificate_cell(row, self._fmt.now_s, self._fmt.terminal)

    def _note(self, row: messages.Name, room: int) -> Span:
        """Return the note, or else the labels, because a narrow pane has no room for both."""
        if row["note"]:
            return note_cell(row)
        text = format_labels(row["labels"])
        return sanitize(text if display_width(text) <= room else label_values(row)), "dim"
