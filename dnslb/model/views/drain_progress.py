"""How far the drain of one address has come, and which addresses are drained."""

from __future__ import annotations

from typing import NamedTuple

from dnslb.model.views.status import EndpointView


class DrainProgress(NamedTuple):
    """The facts that decide whether clients may still get a drained address."""

    blocker: str = ""
    """Why clients get the address, or may get it again at any time; "" if they do not."""
    pending: str = ""
    """What dnslb is waiting for, other than the TTL; "" if nothing."""
    cached_s: float | None = None
    """For how much longer resolvers may return the address; None if that is not known."""
    doubt: str = ""
    """What dnslb cannot verify, however long it waits; "" if nothing."""


def is_drained(view: EndpointView) -> bool:
    """Return whether an operator or a cordon drains the endpoint, alone or with its site."""
    return view.override is not None and view.override.kind == "drain"
