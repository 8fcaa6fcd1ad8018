"""What a source of names reports about one object. No I/O."""

from typing import NamedTuple

from dnslb.discovery.refusal import RefusalKind
from dnslb.model.balancers.merge_discovered_endpoints import ListedTarget, Target


class HostProblem(NamedTuple):
    """A problem to report for a host. It does not change what the object declares."""

    host: str
    """The host as written; "" for each host that has no problem of its own."""
    kind: RefusalKind
    reason: str


class DeclaringObject(NamedTuple):
    """A Kubernetes object, or the groups of a targets file that have one name, as last read.

    A route whose hosts have different Gateways has several of these, with the same label.
    """

    namespace: str
    label: str
    """See `Declaration.label`."""
    hosts: tuple[str, ...]
    """The host names as written, including those outside the table's domain; () if unknown."""
    targets: tuple[Target, ...]
    """Its addresses, with host names resolved; empty while its status has none."""
    path: str = ""
    created: str = ""
    """Its creation time in RFC 3339, which sorts by age."""
    error: str = ""
    """Why it is invalid as a whole, as a clause."""
    uid: str = ""
    """Its ``metadata.uid``; "" in a file."""
    host_problems: tuple[HostProblem, ...] = ()

    @property
    def identity(self) -> str:
        """The identifier within its source: its label, or in a file its name."""
        return self.label or self.hosts[0]


def namespace_of(label: str) -> str:
    """Return the namespace in a `DeclaringObject.label`; "" for a file."""
    return label.partition(" ")[2].partition("/")[0]


def with_name_to_resolve(entry: ListedTarget) -> Target:
    """Return the target of a `DeclaringObject` whose host names are not resolved yet."""
    return entry.target._replace(name=entry.name) if entry.name else entry.target
