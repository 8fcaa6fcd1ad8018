"""The zone file provider passes the conformance suites."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conformance.cname import CnameSuite
from tests.conformance.provider import ProviderSuite
from tests.conformance.zonefile_harness import TEXT, ZoneFileHarness


class TestZoneFileProvider(ProviderSuite, CnameSuite):
    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> ZoneFileHarness:
        return ZoneFileHarness(tmp_path)


@pytest.mark.slow
class TestZoneFileProviderWithCarriageReturns(ProviderSuite, CnameSuite):
    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> ZoneFileHarness:
        return ZoneFileHarness(tmp_path, TEXT.replace("\n", "\r\n"))
