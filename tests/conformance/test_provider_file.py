"""The zone file provider passes the conformance suites."""

from pathlib import Path

import pytest

from tests.conformance.cname import CnameSuite
from tests.conformance.provider import ProviderSuite
from tests.conformance.real_zones import (
    DefaultTtlSuite,
    DisabledRecordSuite,
    PrivateTwinSuite,
    RefusedCallSuite,
)
from tests.conformance.zone_services.zonefile import ZoneFiles
from tests.conformance.zonefile_harness import TEXT, ZoneFileHarness


class TestZoneFileProvider(ProviderSuite, CnameSuite):
    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> ZoneFileHarness:
        return ZoneFileHarness(tmp_path)


class TestZoneFileProviderWithCarriageReturns(ProviderSuite, CnameSuite):
    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> ZoneFileHarness:
        return ZoneFileHarness(tmp_path, TEXT.replace("\n", "\r\n"))


class TestRealZoneFiles(RefusedCallSuite, DefaultTtlSuite, DisabledRecordSuite, PrivateTwinSuite):
    """The format has no routed records, no pages and no minimum TTL."""

    can_publish_disabled_address = True

    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> ZoneFileHarness:
        return ZoneFileHarness(tmp_path)

    @pytest.fixture
    def service_double(
        self, provider_harness: ZoneFileHarness, monkeypatch: pytest.MonkeyPatch
    ) -> ZoneFiles:
        return ZoneFiles(provider_harness, monkeypatch)
