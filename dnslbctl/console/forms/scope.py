"""The choice between one endpoint, its server in all names, and its site. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from dnslbctl.console.forms.base import Command, Field
from dnslbctl.state.balancer_model import RowKey
from dnslbctl.state.viewmodel import ViewModel
from dnslbctl.text.output import Line, count, record_value, sanitize


class EndpointScope(NamedTuple):
    """What a command that was started on one endpoint can apply to."""

    subject: str = ""
    """The endpoint, or "site:NAME"."""
    lb: str | None = None
    address: str = ""
    other_name_count: int = 0
    """How many other names use the server."""
    site: str = ""
    """The site to offer, if any."""

    def fields(self) -> tuple[Field, ...]:
        """Return the field that selects the scope, unless there is only one."""
        choices = [("endpoint", "this endpoint")]
        if self.other_name_count:
            choices.append(("server", f"this server in all {self.other_name_count + 1:,} names"))
        if self.site:
            choices.append(("site", f"all of site {sanitize(self.site)}"))
        is_costly = self.other_name_count > 0
        field = Field("which", "scope", "endpoint", choices=tuple(choices), is_costly=is_costly)
        return (field,) if choices[1:] else ()

    def lines(self) -> tuple[Line, ...]:
        """Return the line that says how many other names use the server, if any do."""
        if not self.other_name_count:
            return ()
        verb = "uses" if self.other_name_count == 1 else "use"
        text = f"{count(self.other_name_count, 'other name')} {verb} {record_value(self.address)}"
        return ([(text, "warn")],)

    def command(self, kind: str, values: Mapping[str, str]) -> Command:
        """Return the command for the scope that `values` selects."""
        match values.get("which"):
            case "server":
                return {"kind": kind, "subjects": [self.address]}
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
    return EndpointScope(subject, lb, row.address, len(model.servers.names_of(row.address)) - 1)
