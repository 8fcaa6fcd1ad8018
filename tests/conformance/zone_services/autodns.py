"""The AutoDNS double as a `ZoneService`."""

from collections.abc import Iterable
from typing import Any

from tests.conformance.autodns_harness import AutoDnsProviderHarness, owner_name
from tests.conformance.provider import ZONE
from tests.conformance.zone_services.call_faults import CallFaults
from tests.doubles.autodns.zones import record
from tests.doubles.hosted.api import RRsets, to_relative_name
from tests.providers.autodns.harness import AutoDnsHarness

PUBLIC_SERVER = "a.ns14.net"
PRIVATE_SERVER = "a.internal.example"
_REFUSAL_BODY = b'{"stid": "1", "status": {"type": "ERROR"}}'


class AutoDnsZones(CallFaults):
    def __init__(self, harness: AutoDnsProviderHarness) -> None:
        super().__init__()
        self._harness = harness
        self._api = harness.api
        self._zones = harness.api.zones
        self._api.before_request = self._refuse_if_due
        self._api.after_request = lambda _request: self.history.append(self.rrsets())

    def _refuse_if_due(self) -> None:
        if self.refuses_this_call():
            self._api.fail_next(status=400, body=_REFUSAL_BODY)

    def rrsets(self) -> RRsets:
        return self._to_rrsets(self._zones.records(ZONE))

    def use_default_ttl(self, name: str) -> int:
        for record_data in self._zones.records(ZONE):
            if (owner_name(record_data), record_data["type"]) == (name, "A"):
                del record_data["ttl"]
        return self._default_ttl

    def add_routed(self, name: str) -> None:
        alias = record(to_relative_name(name), "ALIAS", "cdn.example.net.")
        self._zones.records(ZONE).append(alias)

    def add_private_twin(self) -> None:
        """Add the zone on other name servers, and choose the public ones as an operator must."""
        self._zones.add(ZONE, [record("www", "A", "10.0.0.5")], PRIVATE_SERVER)
        self._harness.provider = AutoDnsHarness(self._api).make_provider(name_server=PUBLIC_SERVER)

    def private_addresses(self, name: str) -> list[str]:
        return self._to_rrsets(self._zones.records(ZONE, PRIVATE_SERVER))[name, "A"][1]

    def put_zone_on_third_page(self) -> None:
        self._zones.page_size_max = 2
        for number in range(4):
            self._zones.add(f"a{number}.example")
        zones_by_key = self._zones.zones_by_key
        zones_by_key[ZONE, PUBLIC_SERVER] = zones_by_key.pop((ZONE, PUBLIC_SERVER))

    @property
    def _default_ttl(self) -> int:
        return int(self._zones.zones_by_key[ZONE, PUBLIC_SERVER]["soa"]["ttl"])

    def _to_rrsets(self, records: Iterable[dict[str, Any]]) -> RRsets:
        rrsets: RRsets = {}
        for record_data in records:
            key = (owner_name(record_data), record_data["type"])
            ttl = record_data.get("ttl") or self._default_ttl
            rrsets.setdefault(key, (ttl, []))[1].append(record_data["value"])
        return rrsets
