"""Finds what the selected row refers to, such as an alert, a server or a member. No I/O."""

from collections.abc import Hashable, Sequence

from dnslb.api import messages
from dnslb.api.alert_kinds import Kind, entry_of
from dnslb.api.servers import server_id
from dnslbctl.console.panes.pane_lists import PaneManager
from dnslbctl.console.rows import RowFormatter
from dnslbctl.console.steered_rows import SteeredKey
from dnslbctl.render.events import fold_message
from dnslbctl.state.balancer_model import EndpointRow, RowKey
from dnslbctl.state.held_withdrawals import held_withdrawals
from dnslbctl.state.server_index import ServerKey


class SelectionResolver:
    """The targets of a command, looked up from the active pane's cursor and marks on each call."""

    def __init__(self, pane_manager: PaneManager, formatter: RowFormatter) -> None:
        self._pane_manager = pane_manager
        self._formatter = formatter
        self._model = formatter.model

    def row_key(self) -> Hashable | None:
        return self._pane_manager.active_rows.key

    def alert(self) -> messages.Attention | None:
        """Return the selected alert, or None if the alerts pane is not active."""
        key = self.row_key()
        if self._pane_manager.active == "now" and isinstance(key, tuple):
            return self._formatter.find_alert(key)
        return None

    def endpoint(self) -> tuple[RowKey, EndpointRow] | None:
        """Return the selected endpoint, or the endpoint that the selected alert refers to."""
        key = self.row_key()
        if self._pane_manager.active == "endpoints" and isinstance(key, tuple):
            row = self._model.find_endpoint(key)
            return None if row is None else (key, row)
        if (alert := self.alert()) is not None:
            for name in self._model.lbs:
                row = self._model.find_endpoint((name, alert["subject"]))
                if row is not None and not row.is_joined:
                    return (name, alert["subject"]), row
            site = self.site()
            return self._endpoint_under_site_override(f"site:{site}" if site else alert["subject"])
        return None

    def server(self) -> messages.Server | None:
        """Return the selected server, or the one that the selected alert is about."""
        key = self.row_key()
        if isinstance(key, ServerKey):
            return self._model.servers.find(key.server)
        alert = self.alert()
        if alert is not None and alert["kind"] == Kind.UNSTABLE:
            return self._model.servers.find(alert["subject"])
        if alert is not None and "server_name" in alert and "name" not in alert["about"]:
            return self._model.servers.find(alert["server_name"])  # Its override is for all names.
        return None

    def held_changes(self) -> list[messages.Change]:
        """Return the held changes of the marked rows, or else of the selected one."""
        if (alert := self.alert()) is not None:
            return self._model.held_changes_of_alert(alert)
        if self._pane_manager.active == "endpoints":
            servers = [key.server for key in self.targets() if isinstance(key, ServerKey)]
            addresses = {a for server in servers for a in self._model.servers.addresses_of(server)}
            withdrawals = held_withdrawals(self._model.changes, addresses)
            return [change for change in withdrawals if not change.get("rejected")]
        if self._pane_manager.active != "changes":
            return []
        marked_ids = self._pane_manager.marks["changes"].keys
        ids = marked_ids or dict.fromkeys(self._formatter.change_folds.item_keys(self.row_key()))
        return [change for change in self._model.held_changes() if change["id"] in ids]

    def targets(self) -> Sequence[RowKey | ServerKey]:
        """Return the endpoints or servers that a command applies to.

        These are the marked ones, or else the endpoints of the selected load balancer, or else the
        selected one.
        """
        if self._pane_manager.active == "endpoints":
            if marked_keys := self._pane_manager.marks["endpoints"].keys:
                return [key for key in marked_keys if isinstance(key, tuple | ServerKey)]
            if isinstance(name := self.row_key(), str):
                return self._pane_manager.endpoints_of(name)
        if (server := self.server()) is not None:
            return [ServerKey(server_id(server))]
        selection = self.endpoint()
        return [] if selection is None else [selection[0]]

    def is_whole_name(self) -> bool:
        """Return whether the `targets` come from a name's row, or are all the addresses of one."""
        if self._pane_manager.active != "endpoints":
            return False
        if not (marked_keys := self._pane_manager.marks["endpoints"].keys):
            return isinstance(self.row_key(), str)
        addresses_by_name: dict[str, set[str]] = {}
        for key in marked_keys:
            if isinstance(key, tuple) and (row := self._model.find_endpoint(key)):
                addresses_by_name.setdefault(key[0], set()).add(row.address)
        return any(
            addresses == self._model.lbs[name].address_counts.keys()
            for name, addresses in addresses_by_name.items()
        )

    def site(self) -> str:
        """Return the site that the selected alert refers to, or "" if there is none."""
        alert = self.alert()
        return alert["subject"] if alert and entry_of(alert["kind"]).scope == "site" else ""

    def _endpoint_under_site_override(self, subject: str) -> tuple[RowKey, EndpointRow] | None:
        """Return one endpoint that the site override `subject` ("site:NAME") covers.

        It does not matter which, because a form opened for it acts on the whole site.
        """
        for name, balancer in self._model.lbs.items():
            for row in balancer.rows:
                if row.override is not None and f"site:{row.override.get('site')}" == subject:
                    return (name, row.id), row
        return None

    def balancer_name(self) -> str | None:
        """Return the name of the load balancer that the selected row refers to."""
        key = self.row_key()
        match self._pane_manager.active:
            case "endpoints" if isinstance(key, SteeredKey):
                return key.pool or key.name
            case "endpoints" if isinstance(key, tuple | str):
                return str(key[0]) if isinstance(key, tuple) else str(key)
            case "changes":
                change = self._model.newest_by_id.get(str(key))
                return None if change is None else change["name"]
            case "now" if (alert := self.alert()) is not None:
                held_changes = self._model.held_changes_of_alert(alert)
                return held_changes[0]["name"] if held_changes else alert["about"].get("name")
            case "events":
                event = self._formatter.find_event(key) if isinstance(key, int) else None
                values = [str(value) for value in (event or {}).values()]
                return next((name for name in values if name in self._model.lbs), None)
            case _:
                return None

    def names(self) -> list[str]:
        """Return the load balancers of the marked endpoints, or else that of the selected row."""
        marks = self._pane_manager.marks["endpoints"]
        if self._pane_manager.active == "endpoints" and marks.keys:
            return [*dict.fromkeys(str(key[0]) for key in marks.keys if isinstance(key, tuple))]
        name = self.balancer_name()
        return [name] if name is not None and name in self._model.lbs else []

    def member(self) -> messages.Member | None:
        """Return the selected member, or the member that the selected alert refers to."""
        alert = self.alert()
        if self._pane_manager.active != "members" and alert is None:
            return None
        member_id = self.row_key() if alert is None else alert["subject"]
        return self._model.member(member_id)

    def text_to_copy(self) -> str | None:
        """Return the text that the copy key takes from the selected row."""
        if (selection := self.endpoint()) is not None:
            return selection[1].address
        if (server := self.server()) is not None:
            return server_id(server).removesuffix(".")
        if (member := self.member()) is not None:
            return member["address"] or member["id"]
        key = self.row_key()
        if isinstance(key, SteeredKey):
            return key.pool or key.name
        if event_fold := self._formatter.event_folds.find(key):
            return fold_message(event_fold)
        key = self._formatter.change_folds.item_keys(key)[0]
        alert = self.alert()
        if self._pane_manager.active == "events" and isinstance(key, int):
            return str((self._formatter.find_event(key) or {}).get("message", ""))
        subject = key if alert is None else alert["subject"]
        if (change := self._model.newest_by_id.get(str(subject))) is not None:
            kept_ips = {*change["before"]} & {*change["after"]}
            return " ".join(v for v in (*change["before"], *change["after"]) if v not in kept_ips)
        return None if subject is None else str(subject)
