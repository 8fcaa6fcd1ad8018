"""The stored record of a withdrawal that outlasts dnslb's ownership of the name."""

from typing import NamedTuple


class ReleasedAddress(NamedTuple):
    """An address that dnslb withdrew from a name that it has since released."""

    name: str
    address: str
    ttl: int
    """The longest TTL with which a name server may have served it last."""
    until_wall: float
    """The latest time at which a resolver may have it cached, including `PROPAGATION_S_MAX`."""
