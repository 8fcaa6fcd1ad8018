"""Why a declaration is not in effect."""

from typing import Literal, NamedTuple

type RefusalKind = Literal[
    # The host cannot be a name.
    "wildcard",
    "reserved",
    "invalid-host",
    # The object is malformed, has an invalid path, or none of its addresses can be used.
    "invalid",
    # One of its addresses is not used. Any others are.
    "unusable-address",
    # The name is in ``[lb]``, or belongs to another namespace or to a targets file.
    "configured",
    "taken",
    "taken-by-file",
    # Another namespace declared it until a moment ago.
    "recently-taken",
    # A limit that the table sets, or a built-in one.
    "table-limit",
    "capacity",
    # No Gateway serves the host of a route.
    "no-listener",
    "rejected",
    "missing-parent",
    "listener-certificate",
    "unreadable-parent",
    # The status does not show whether the host's listener allows the route's namespace.
    "ambiguous-listener",
    # A controller has not yet accepted the route, or assigned an address.
    "pending",
    "no-address",
]


class Refusal(NamedTuple):
    """A declaration that is not in effect."""

    place: str
    label: str
    name: str
    """The refused name; "" if a Kubernetes object is invalid as a whole."""
    reason: str
    """The cause, as a clause. It mentions another team only if `is_rival_claim`."""
    is_kept: bool
    """Whether what it declared earlier stays in effect."""
    kind: RefusalKind = "invalid"
    uid: str = ""
    """See `DeclaringObject.uid`."""
    ending: str = ""
    """When a temporary refusal ends, as a phrase that starts with "until"."""

    @property
    def is_rival_claim(self) -> bool:
        """Whether the name belongs to another namespace."""
        return self.kind in ("taken", "recently-taken")

    @property
    def awaits_controller(self) -> bool:
        """Whether this is the normal state of a new object, until its status is written."""
        return self.kind in ("pending", "no-address")
