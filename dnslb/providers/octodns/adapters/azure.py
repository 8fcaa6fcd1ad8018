"""Detects Azure's alias records, and keeps the class from needing more than DNS permissions."""

from typing import Any

from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.zone_conversion import SpecialRecord


class AzureAdapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        classes = type(octodns_provider).__mro__
        self.is_private = any(cls.__name__ == "AzurePrivateProvider" for cls in classes)
        self._list_all = self.patch_method(octodns_provider, "_zone_records", self._list_rrsets)
        self.skip_zone_creation(octodns_provider, "_check_zone")
        if octodns_provider.SUPPORTS_DYNAMIC:
            # Before each update, the class lists the Traffic Manager profiles, which the role
            # "DNS Zone Contributor" does not allow. Plain records have no profile.
            self.patch_method(octodns_provider, "_get_tm_for_dynamic_record", lambda record: None)

    def apply(self, plan: Any) -> None:
        """Apply the changes one by one, because the class would move the deletions to the front."""
        for change in list(plan.changes):
            plan.changes = [change]
            super().apply(plan)

    def _list_rrsets(self, *args: Any) -> list[Any]:
        return self.plain_records(self._list_all(*args), _as_special)


def _as_special(rrset: Any) -> SpecialRecord | None:
    # Private zones have no aliases, and their record sets lack the attribute.
    target = getattr(rrset, "target_resource", None)
    if target is None or not target.id:
        return None
    name = "" if rrset.name == "@" else rrset.name
    return SpecialRecord(name, rrset.type.rpartition("/")[2], rrset.ttl, "is an alias")
