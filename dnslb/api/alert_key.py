"""The identity of an alert, and the spellings of its subject.

Subjects are stored, and are part of incident ids, so no spelling may change:

    NAME                   a load balancer, zone, address or any other single thing
    NAME TYPE              an RRset
    ADDRESS of NAME        an outage, if another one has that address as its subject
    ZONE at SERVER         one name server of a zone
    zones at PROVIDER      all failing zones of a provider
    OBJECT in SOURCE       an object that declares names
    SUBJECT (QUALIFIER)    one of several with that subject, such as each provider's own
"""

from typing import NamedTuple


class AlertKey(NamedTuple):
    """An alert's kind and subject, which stay the same for as long as it fires."""

    kind: str
    subject: str

    @property
    def name(self) -> str:
        """The load balancer, zone or address that the subject begins with."""
        return self.subject.partition(" ")[0]

    @property
    def zone(self) -> str:
        """The subject of an alert about a zone, without its name server or qualifier."""
        return self.unqualified.subject.partition(" at ")[0]

    @property
    def server(self) -> str:
        """The name server in a `zone_at_server`; otherwise ""."""
        return self.subject.partition(" at ")[2]

    @property
    def server_address(self) -> str:
        """The `server` without its host name, which can differ from zone to zone."""
        return self.qualifier or self.server

    @property
    def qualifier(self) -> str:
        """The part of the subject that `qualified` has added; otherwise ""."""
        return self.subject.removesuffix(")").partition(" (")[2]

    @property
    def unqualified(self) -> AlertKey:
        return AlertKey(self.kind, self.subject.partition(" (")[0])

    def is_in_source(self, source: str) -> bool:
        """Return whether the subject is an `object_in_source` of this source."""
        return self.subject.endswith(object_in_source("", source))


def qualified(subject: str, qualifier: str) -> str:
    return f"{subject} ({qualifier})"


def address_of_name(address: str, name: str) -> str:
    return f"{address} of {name}"


def zone_at_server(zone: str, server: str) -> str:
    return f"{zone} at {server}"


def zones_at_provider(provider: str) -> str:
    """Return the subject for all failing zones of a provider; a sole provider has no name."""
    return f"zones at {provider}" if provider else "zones"


def object_in_source(identity: str, source: str) -> str:
    return f"{identity} in {source}"
