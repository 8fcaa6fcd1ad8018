"""Chooses among Google Cloud DNS zones of one name, and detects routing policies.

The class would take whichever zone is listed last, and fail on any record that octoDNS considers
invalid.
"""

from collections.abc import Callable, Collection
from dataclasses import replace
from functools import partial
from typing import Any

from dnslb.errors import ProviderRefusal
from dnslb.model.dns.readiness import Blocker
from dnslb.providers.common.service_zone import ServiceRecord, ZoneContents
from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.adapters.common.paging import ApiObject
from dnslb.providers.octodns.twin_zones import likeliest_zones
from dnslb.providers.octodns.worker_protocol import ZoneHints
from dnslb.providers.octodns.zone_conversion import SpecialRecord, normalized_value, relative_name

_SETTING_ADVICE = "set private = false in [octodns] for the public zone, or private = true"


class GoogleAdapter(Adapter):
    def __init__(self, octodns_provider: Any) -> None:
        super().__init__(octodns_provider)
        self._rrsets_by_zone_id: dict[str, list[ApiObject]] = {}
        self._ignores_public_zone = False
        self.patch_method(octodns_provider, "gcloud_zone_records", self._plain_rrsets)
        # `select_zone` fills the class's list of zones.
        self.patch_method(octodns_provider, "_get_gcloud_zones", lambda: None)
        self._new_cname = self.patch_method(octodns_provider, "_rrset_for_CNAME", self._cname_rrset)
        for rtype in octodns_provider.SUPPORTS:
            method_name = f"_data_for_{rtype}"
            convert = getattr(octodns_provider, method_name)
            self.patch_method(octodns_provider, method_name, partial(_without_validation, convert))

    def select_zone(self, zone: str, hints: ZoneHints) -> str:
        zones_by_id = {
            api_zone.name: api_zone
            for api_zone in self.provider.gcloud_client.list_zones()
            if api_zone.dns_name == f"{zone}." and self.provider._filter_zone(api_zone)
        }
        if not zones_by_id:
            return ""
        zone_id = self._choose(zone, zones_by_id, hints)
        self.provider._gcloud_zones = {f"{zone}.": zones_by_id[zone_id]}
        self._skip_wait_for_propagation(zones_by_id[zone_id])
        public_ids = self._public_ids(zones_by_id)
        self.is_private = zone_id not in public_ids
        self._ignores_public_zone = bool(public_ids) and self.is_private
        return zone_id

    def add_hidden_details(
        self, zone: Any, names: Collection[str], contents: ZoneContents
    ) -> ZoneContents:
        if not self._ignores_public_zone:
            return contents
        cause = (
            f"the project has a public and a private zone {zone.name.removesuffix('.')}, and dnslb "
            "updates only the private one, which public clients do not query"
        )
        return replace(contents, blocker=Blocker(cause, f"{_SETTING_ADVICE} to keep it that way"))

    def _skip_wait_for_propagation(self, api_zone: Any) -> None:
        """Make the class return as soon as Google has accepted a change.

        It would poll while the change is "pending", which lasts until Google has sent it to its
        name servers, and has no time limit. dnslb reads the records back and verifies them itself.
        """

        def new_change() -> Any:
            change = new_polled_change()
            self.patch_method(change, "reload", lambda: change._properties.update(status="done"))
            return change

        new_polled_change = self.patch_method(api_zone, "changes", new_change)

    def _cname_rrset(self, api_zone: Any, record: Any, gcloud_value: Any = None) -> Any:
        """Return a CNAME for a change. A deletion must match the stored spelling of the target."""
        if gcloud_value is None:
            return self._new_cname(api_zone, record)
        return api_zone.resource_record_set(record.fqdn, "CNAME", record.ttl, gcloud_value)

    def _public_ids(self, zones_by_id: dict[str, Any]) -> list[str]:
        is_private = self.provider._is_zone_private
        return [zone_id for zone_id, api_zone in zones_by_id.items() if not is_private(api_zone)]

    def _choose(self, zone: str, zones_by_id: dict[str, Any], hints: ZoneHints) -> str:
        if hints.zone_id in zones_by_id:
            return hints.zone_id
        if len(zones_by_id) == 1:
            return next(iter(zones_by_id))
        records_by_id = {
            zone_id: [record for rrset in self._rrsets(api_zone) for record in _records(rrset)]
            for zone_id, api_zone in zones_by_id.items()
        }
        zone_ids = likeliest_zones(zone, records_by_id, hints)
        if len(zone_ids) == 1:
            return zone_ids[0]
        advice = "give dnslb a project that has only one of them"
        if 0 < len(self._public_ids(zones_by_id)) < len(zones_by_id):
            advice = f"{_SETTING_ADVICE} for the private one"
        raise ProviderRefusal(
            f"the project has several zones {zone} ({', '.join(sorted(zone_ids))}), and their "
            f"records do not show which one to update; {advice}"
        )

    def _rrsets(self, api_zone: Any) -> list[ApiObject]:
        """List a zone once. The client's own listing drops routing policies, or fails on them."""
        if api_zone.name not in self._rrsets_by_zone_id:
            request = self.provider.gcloud_client._connection.api_request
            rrsets: list[ApiObject] = []
            query: dict[str, str] = {}
            while True:
                body = request(method="GET", path=f"{api_zone.path}/rrsets", query_params=query)
                rrsets += body.get("rrsets", ())
                if not body.get("nextPageToken"):
                    break
                query = {"pageToken": body["nextPageToken"]}
            self._rrsets_by_zone_id[api_zone.name] = rrsets
        return self._rrsets_by_zone_id[api_zone.name]

    def _plain_rrsets(self, api_zone: Any) -> list[Any]:
        zone = api_zone.dns_name.removesuffix(".")
        return [
            api_zone.resource_record_set(r["name"], r["type"], r.get("ttl", 0), r["rrdatas"])
            for r in self.plain_records(self._rrsets(api_zone), partial(_as_special, zone))
        ]


def _as_special(zone: str, rrset: ApiObject) -> SpecialRecord | None:
    if rrset.get("rrdatas"):
        return None
    name = relative_name(rrset["name"].lower().removesuffix("."), zone)
    return SpecialRecord(name, rrset["type"], rrset.get("ttl", 0), "has a routing policy")


def _records(rrset: ApiObject) -> list[ServiceRecord]:
    name = rrset["name"].lower().removesuffix(".")
    rtype = rrset["type"]
    values = rrset.get("rrdatas") or [""]  # An RRset with a routing policy has none.
    return [ServiceRecord(name, rtype, 0, normalized_value(rtype, value)) for value in values]


def _without_validation(convert: Callable[[Any], ApiObject], rrset: Any) -> ApiObject:
    """Convert ``rrset`` so that octoDNS accepts it; the class does not pass on ``lenient``."""
    return convert(rrset) | {"octodns": {"lenient": True}}
