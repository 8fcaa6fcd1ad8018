"""Makes the octoDNS class for Hetzner's Cloud API report read errors and keep record comments."""

from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import Any

from dnslb.errors import ProviderRefusal
from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import MANAGED_RTYPES
from dnslb.model.dns.readiness import Blocker
from dnslb.providers.common.service_zone import ZoneContents
from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.zone_conversion import absolute_name


class HetznerAdapter(Adapter):
    timeout_s = 5.0

    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._zone: Any = None
        self._rrsets: list[Any] = []
        self._client = octodns_provider._client
        self.patch_method(self._client, "_get_rrsets", self._list_rrsets)
        self._upsert = self.patch_method(self._client, "rrset_upsert", self._upsert_with_comments)
        self._record_class = self._client._ZoneRecord

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        if self._zone.mode == "secondary":
            raise ProviderRefusal(
                f"{self._zone.name} is a secondary zone at Hetzner, which accepts no changes; "
                "configure dnslb to write to its primary server"
            )
        blockers_by_name = dict(contents.refused)
        for rrset in self._rrsets:
            name = self._absolute_name(rrset.name)
            if name not in names or rrset.type not in MANAGED_RTYPES:
                continue
            for record in rrset.records:
                address = address_of(record.value, rrset.type) or record.value
                self.attributes[name, address] = (
                    {"comment": record.comment} if record.comment else {}
                )
            if (rrset.protection or {}).get("change"):
                blockers_by_name[name] = Blocker(
                    f"{name} {rrset.type} is protected against changes at Hetzner",
                    "disable the protection of that RRset",
                )
        return replace(contents, refused=blockers_by_name)

    def _absolute_name(self, name: str) -> str:
        return absolute_name("" if name == "@" else name, self._zone.name)

    def _list_rrsets(self, zone: Any) -> list[Any]:
        """List the zone's RRsets once, and raise on errors.

        The original method lists them again for each change, and returns an empty list on errors.
        """
        if self._zone is None:
            self._rrsets = zone.get_rrset_all()
            self._zone = zone
        return self._rrsets

    def _upsert_with_comments(
        self, zone_id: object, name: str, rtype: str, values: Sequence[str], ttl: int
    ) -> Any:
        """Write an RRset together with the known comments of its records.

        Hetzner's API replaces the whole RRset, so the comments would otherwise be lost.
        """

        def make_record(value: str) -> Any:
            attributes = self.attributes_of(self._absolute_name(name), str(value)) or {}
            return self._record_class(value=value, **attributes)

        self._client._ZoneRecord = make_record
        return self._upsert(zone_id, name, rtype, values, ttl)
