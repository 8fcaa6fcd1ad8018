"""The table of the Endpoints pane while it lists servers."""

from collections.abc import Sequence

from dnslb.api import messages
from dnslb.api.servers import shown_state
from dnslbctl.console.tables.table import Column, Table
from dnslbctl.render.servers import cause_cell, dns_cell, server_cell, state_cell
from dnslbctl.state.server_index import ServerKey
from dnslbctl.text.output import Span, display_width, sanitize

_SERVER_WIDTH_MAX = 39
"""The length of the longest IPv6 address."""
_SITE_WIDTH_MAX = 12


class ServerTable(Table[messages.Server]):
    """A row for each server."""

    def _declare_columns(self, width: int) -> Sequence[Column[messages.Server]]:
        servers = self._model.servers.rows()
        label_width = max((display_width(server_cell(server)) for server in servers), default=0)
        dns_width = 2 * len(f"{len(self._model.lbs):,}") + 4
        return (
            Column("server", min(max(label_width, 7), _SERVER_WIDTH_MAX), cell=self._label),
            *self._site_columns(servers),
            Column("state", 13, cell=self._state),
            Column("age", 4, cell=self._age, drop_rank=2, aligns_right=True),
            Column("in DNS", dns_width, cell=dns_cell, aligns_right=True),
            # Any narrower, and "safe to stop in 51s" could be cut to "safe to stop".
            Column("cause", cell=cause_cell, drop_rank=1, min_width=20, is_prose=True),
        )

    def _site_columns(self, servers: Sequence[messages.Server]) -> list[Column[messages.Server]]:
        """Return the site column, if any server has a site."""
        width = max((len(",".join(server["sites"])) for server in servers), default=0)
        if not width:
            return []
        return [Column("site", min(max(width, 4), _SITE_WIDTH_MAX), cell=self._sites, drop_rank=3)]

    def _find_row(self, key: ServerKey) -> messages.Server | None:
        return self._model.servers.find(key.server)

    def _label(self, server: messages.Server) -> Span:
        return server_cell(server), "dim" if shown_state(server) == "removed" else "bold"

    def _sites(self, server: messages.Server) -> Span:
        return sanitize(",".join(server["sites"])), ""

    def _state(self, server: messages.Server) -> Span:
        return state_cell(server, self._fmt.terminal)

    def _age(self, server: messages.Server) -> Span:
        return self._fmt.age_of(server["since"]), "dim"
