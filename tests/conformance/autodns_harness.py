"""The AutoDNS provider and its double, set up for the conformance suites."""

import copy
from typing import Any

import pytest
import trio

from dnslb.model.dns.records import RRset, RRsetKey
from tests.conformance.provider import ALIAS_TARGET, API, INNER_ZONE, NEW_NAME, TOKEN, WWW, ZONE
from tests.doubles.autodns.server import FakeAutoDns
from tests.doubles.autodns.zones import record
from tests.providers.autodns.harness import (
    AutoDnsHarness,
    foreign_records,
    marker_record,
    run_on_mock_clock,
)

MANAGED_NAMES = {WWW, API, NEW_NAME}


def owner_name(record_data: dict[str, Any]) -> str:
    name = (record_data.get("name") or "").lower()
    return name[:-1] if name.endswith(".") else f"{name}.{ZONE}".lstrip(".")


class AutoDnsProviderHarness:
    def __init__(self, api: FakeAutoDns) -> None:
        self.api = api
        self.provider = AutoDnsHarness(api).provider

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None:
        records = self.api.zones.records(ZONE)
        other_records = [r for r in records if (owner_name(r), r["type"]) != tuple(key)]
        if rrset is not None:
            name = key.name.removesuffix(ZONE).removesuffix(".")
            other_records += [
                record(name, key.rtype, value, ttl=rrset.ttl) for value in rrset.values
            ]
        records[:] = other_records

    async def set_cname(self, name: str, target: str) -> None:
        relative_name = name.removesuffix(f".{ZONE}")
        self.api.zones.records(ZONE).append(record(relative_name, "CNAME", f"{target}."))

    async def break_zone(self) -> None:
        self.api.fail_next(
            100, status=200, body=b'{"stid":"1","status":{"type":"SUCCESS"},"data":[{}]}'
        )

    async def foreign(self) -> object:
        zone = copy.deepcopy(self.api.zones.zones_by_key[ZONE, "a.ns14.net"])
        del zone["updated"]
        zone["resourceRecords"] = [
            record_data
            for record_data in zone["resourceRecords"]
            if owner_name(record_data) not in MANAGED_NAMES
            or record_data["type"] not in ("A", "AAAA")
        ]
        return zone


class AutoDnsFixtures:
    @pytest.fixture(autouse=True)
    def mock_time(self, request: pytest.FixtureRequest) -> None:
        """The suite's tests name no clock; this mark precedes the one of the trio mode."""
        request.node.add_marker(pytest.mark.trio(run=run_on_mock_clock), append=False)

    @pytest.fixture
    async def provider_harness(self, nursery: trio.Nursery) -> AutoDnsProviderHarness:
        api = FakeAutoDns()
        await nursery.start(api.serve)
        records = [
            *foreign_records(20),
            record("www", "A", "192.0.2.1", ttl=60),
            record("WWW", "A", "192.0.2.2", ttl=60),
            record(f"www.{ZONE}.", "AAAA", "2001:DB8:0::1", ttl=60),
            record("www", "TXT", "at our name, yet not ours"),
            record("api", "A", "192.0.2.9", ttl=300),
            record("alias", "CNAME", f"{ALIAS_TARGET}."),
            marker_record(TOKEN),
        ]
        api.zones.add(ZONE, records)
        api.zones.add(INNER_ZONE, [record("", "A", "198.51.100.1")])
        return AutoDnsProviderHarness(api)
