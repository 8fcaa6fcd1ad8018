"""The choice between one endpoint, its server in all names, and its site. No I/O."""

from collections.abc import Mapping
from typing import NamedTuple

from dnslbctl.console.forms.base import Command, Field
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, count, record_value, sanitize


class EndpointScope(NamedTuple):
    """A possible scope of a command that was started on one endpoint."""

    subject: str = ""
    """The endpoint, or "site:NAME"."""
    lb: str | None = None
    address: str = ""
    other_name_count: int = 0
    """How many other names use the server."""
    site: str = ""
    """The site to offer, if any."""
    server_name: str = ""
    """The server's name, if it has one. The default scope then covers all of its addresses."""

    def fields(self) -> tuple[Field, ...]:
        """Return the field that selects the scope, unless there is only one."""
        server = sanitize(self.server_name) or "this server"
        choices = [("endpoint", "this endpoint")]
        if self.server_name:
            choices = [("server-in-name", f"{server} in this name")]
        if self.other_name_count:
            choices.append(("server", f"{server} in all {self.other_name_count + 1:,} names"))
        if self.server_name:
            choices.append(("endpoint", "this endpoint"))
        if self.site:
            choices.append(("site", f"all of site {sanitize(self.site)}"))
        is_costly = self.other_name_count > 0
        field = Field("which", "scope", choices[0][0], choices=tuple(choices), is_costly=is_costly)
        return (field,) if choices[1:] else ()

    def lines(self) -> tuple[Line, ...]:
        """Return the line that says how many other names use the server, if any do."""
        if not self.other_name_count:
            return ()
        verb = "uses" if self.other_name_count == 1 else "use"
        server = record_value(self.server_name or self.address)
        text = f"{count(self.other_name_count, 'other name')} {verb} {server}"
        return ([(text, "warn")],)

    def command(self, kind: str, values: Mapping[str, str]) -> Command:
        """Return the command for the scope that `values` selects."""
        match values.get("which"):
            case "server":
                return {"kind": kind, "subjects": [self.server_name or self.address]}
            case "server-in-name":
                return {"kind": kind, "subjects": [self.server_name], "lb": self.lb}
            case "site":
                return {"kind": kind, "subjects": [f"site:{self.site}"]}
            case _ if self.lb is None:
                return {"kind": kind, "subjects": [self.subject]}
            case _:
                return {"kind": kind, "subjects": [self.subject], "lb": self.lb}


NO_SCOPE = EndpointScope()


def endpoint_scope(key: RowKey, model: ViewModel) -> EndpointScope:
    """Return the scopes of an endpoint, without its site."""
    lb, subject = key
    if (row := model.find_endpoint(key)) is None:
        return EndpointScope(subject, lb)
    other_name_count = len(model.servers.names_of(row.address)) - 1
    server_name = model.servers.server_by_address.get(row.address, "")
    return EndpointScope(subject, lb, row.address, other_name_count, server_name=server_name)
