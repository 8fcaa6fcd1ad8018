"""The base of the adapters, which correct what a provider class hides or gets wrong for failover.

octoDNS assumes that it owns a whole zone, so its classes drop what their model has no place for.
An adapter looks at the API objects that the class has already fetched, and replaces single methods
of one instance. It relies on the internals of the version in `write_behaviour.KNOWN`.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Any, ClassVar

from dnslb.errors import ProviderRefusal
from dnslb.providers.octodns.http_trace import DENIED
from dnslb.providers.octodns.worker_protocol import Attributes, Metadata
from dnslb.providers.service_zone import Contents, Edit

WITHDRAWN_MAX = 100
"""How many withdrawn addresses of one name have their attributes remembered."""


class Adapter:
    """Wraps one instance of a class. This base changes nothing."""

    timeout_s: ClassVar[float | None] = None
    """For each HTTP request, where the class has no setting for it."""

    def __init__(self, instance: Any) -> None:
        self.instance = instance
        self.metadata: dict[str, Metadata] = {}
        """By name: the metadata of the records that were read, and of withdrawn ones."""

    def inspect(self, zone: Any, names: Collection[str], contents: Contents) -> Contents:
        """Return ``contents`` with what the class hides, and update `metadata`.

        ``zone`` is the octodns.zone.Zone that the instance has just populated.
        """
        return contents

    def minimum_ttl(self, zone: str) -> int:
        """Return the lowest TTL that the service accepts in ``zone``. May call the API."""
        return 0

    def adjust(self, edit: Edit, data: dict[str, Any]) -> None:
        """Amend the octoDNS record ``data`` that is planned for ``edit``."""

    def is_refusal(self, status: int, error: BaseException) -> bool:
        """Return whether a request that failed like this would fail again."""
        return status in DENIED

    def override(self, owner: Any, method: str, replacement: Callable[..., Any]) -> Any:
        """Replace a method of ``owner``, and return the original.

        Raises `ProviderRefusal` if there is no such method, since the correction would be lost.
        """
        original = getattr(owner, method, None)
        if not callable(original):
            raise ProviderRefusal(
                f"This version of {type(self.instance).__name__} is not supported (it has no "
                f"{method}): install the version that docs/octodns.md lists."
            )
        setattr(owner, method, replacement)
        return original

    def remember(self, name: str, present: Mapping[str, Attributes], proxied: bool = False) -> None:
        """Note the attributes of the ``present`` addresses, and keep those of withdrawn ones."""
        if not present:
            return
        known = self.metadata.get(name, Metadata()).attributes
        withdrawn = [item for item in known.items() if item[0] not in present][-WITHDRAWN_MAX:]
        self.metadata[name] = Metadata({**dict(withdrawn), **present}, proxied)

    def attributes_of(self, name: str, address: str) -> Attributes | None:
        """Return the attributes that the record had when it was last read; None if it never was."""
        return self.metadata.get(name, Metadata()).attributes.get(address)
