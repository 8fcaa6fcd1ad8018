"""The base class for adapters, which fix octoDNS provider behaviour that would break failover.

octoDNS assumes that it owns the whole zone, so its provider classes drop whatever its data model
cannot represent. An adapter inspects the API objects that the class has already fetched, and
patches individual methods of one instance. It relies on the internals of the version listed in
`write_behaviour.KNOWN_WRITE_BEHAVIOURS`.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from typing import Any, ClassVar

import msgspec

from dnslb.errors import ProviderRefusal
from dnslb.providers.common.service_zone import RRsetEdit, ServiceRecord, ZoneContents
from dnslb.providers.octodns.class_loader import class_defining_apply
from dnslb.providers.octodns.http_trace import DENIED_STATUSES
from dnslb.providers.octodns.installation import install_command
from dnslb.providers.octodns.worker_protocol import ZoneHints
from dnslb.providers.octodns.zone_conversion import SpecialRecord

type ApiAttributes = Mapping[str, Any]
"""The API fields of one record that are not visible in DNS, such as its comment."""
_PERMANENT_STATUSES = DENIED_STATUSES | {400, 422}
"""The HTTP statuses after which a retry cannot succeed."""


class Adapter:
    """Wraps one instance of an octoDNS provider class. This base class makes no corrections."""

    timeout_s: ClassVar[float | None] = None
    """The HTTP timeout to impose on provider classes that have no timeout setting."""

    def __init__(self, octodns_provider: Any) -> None:
        self.provider = octodns_provider
        self.attributes: dict[tuple[str, str], ApiAttributes] = {}
        """By name and value, the attributes of the present records and of those to be restored."""
        self.special_records: set[SpecialRecord] = set()
        """The records that `plain_records` has kept from the class."""
        self.accepts_gap = False
        """Whether the operator accepts that a name has no address during an update."""
        self.is_private = getattr(octodns_provider, "private", None) is True
        """Whether the zone is known to be private. Some classes have a setting for that."""

    def select_zone(self, zone: str, hints: ZoneHints) -> str:
        """Choose among the zones of this name before a read, and return the id of the chosen one.

        The result is empty if the service has no such choice.
        """
        return ""

    def plain_records[T](
        self, records: Iterable[T], as_special: Callable[[T], SpecialRecord | None]
    ) -> list[T]:
        """Return the API objects that the class may see, and add the rest to `special_records`."""
        plain_records = []
        for record in records:
            if (special := as_special(record)) is None:
                plain_records.append(record)
            else:
                self.special_records.add(special)
        return plain_records

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        """Return ``contents`` plus the details that the provider class hides; set `attributes`.

        ``zone`` is the octodns.zone.Zone that the instance has just populated.
        """
        return contents

    def minimum_ttl(self, zone: str) -> int:
        """Return the minimum TTL of ``zone`` if the service has one per zone. May call the API."""
        return 0

    def adjust_record_data(self, edit: RRsetEdit, data: dict[str, Any]) -> None:
        """Amend the octoDNS record ``data`` that is planned for ``edit``."""

    def apply(self, plan: Any) -> None:
        """Write the changes of an octoDNS plan, in their order."""
        self.provider.apply(plan)

    def is_permanent_error(self, status: int, error: BaseException) -> bool:
        """Return whether a failure with this HTTP status and exception is permanent."""
        return status in _PERMANENT_STATUSES

    def patch_method(self, owner: Any, method_name: str, replacement: Callable[..., Any]) -> Any:
        """Replace a method of ``owner``, and return the original.

        Raises `ProviderRefusal` if there is no such method, because the adapter's fix would then
        silently have no effect.
        """
        original_method = getattr(owner, method_name, None)
        if not callable(original_method):
            provider_class = type(self.provider)
            raise ProviderRefusal(
                f"this version of {provider_class.__name__} is not supported (it has no "
                f"{method_name}); run {install_command(class_defining_apply(provider_class))}"
            )
        setattr(owner, method_name, replacement)
        return original_method

    def skip_zone_creation(self, owner: Any, lookup_method_name: str) -> None:
        """Drop the call with which a class looks for a zone before a write, in order to create it.

        The zone has just been read, and dnslb must never create one.
        """
        self.patch_method(owner, lookup_method_name, lambda *_, **__: None)

    def with_attributes(self, record: ServiceRecord) -> ServiceRecord:
        """Return a record that was just read with its attributes, which the controller stores."""
        if (attributes := self.attributes_of(record.name, record.value)) is None:
            return record
        return replace(record, attributes=msgspec.json.encode(attributes, order="sorted").decode())

    def restore_attributes(self, edit: RRsetEdit) -> None:
        """Take the stored attributes of the records that ``edit`` adds again."""
        for value, text in edit.attributes:
            self.attributes.setdefault((edit.key.name, value), msgspec.json.decode(text))

    def attributes_of(self, name: str, address: str) -> ApiAttributes | None:
        """Return the last known attributes of an address record, or None if it was never read."""
        return self.attributes.get((name, address))
