"""Writes converge with every provider, and none overrides a wildcard without approval."""

from pathlib import Path

import pytest

from tests.conformance.autodns_harness import AutoDnsFixtures
from tests.conformance.bind_harness import INLINE_SIGNING_OPTIONS, BindFixtures
from tests.conformance.convergence import (
    IP_B,
    A,
    ControllerWithProvider,
    ConvergenceSuite,
    read_stored_rrset,
)
from tests.conformance.octodns_harness import YamlHarness
from tests.conformance.powerdns_harness import PowerDnsHarness
from tests.conformance.provider import WWW, ProviderHarness, address_rrset
from tests.conformance.zonefile_harness import ZoneFileHarness
from tests.decide.controller_sim import make_balancer
from tests.system.servers.named import UPDATE_POLICY
from tests.system.servers.pdns import Pdns, pdns, pdns_server

pytestmark = pytest.mark.slow

__all__ = ["pdns", "pdns_server"]


class TestZoneFiles(ConvergenceSuite):
    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> ZoneFileHarness:
        return ZoneFileHarness(tmp_path)


class TestBind(ConvergenceSuite):
    provider_harness = BindFixtures.provider_harness
    options, uses_marker = INLINE_SIGNING_OPTIONS, True


class TestBindWithTtlLimit:
    provider_harness = BindFixtures.provider_harness
    options, uses_marker = f"{UPDATE_POLICY} max-zone-ttl 3600;", True

    async def test_ttl_that_the_server_lowers_is_written_once(
        self, provider_harness: ProviderHarness
    ) -> None:
        controller = await ControllerWithProvider(
            provider_harness.provider, make_balancer(WWW, A, IP_B, ttl=7200)
        ).start()
        await controller.assert_no_more_writes(write_count=1)
        assert await read_stored_rrset(provider_harness.provider) == address_rrset(
            WWW, A, IP_B, ttl=3600
        )
        await controller.configure(make_balancer(WWW, A, IP_B, ttl=9000))
        await controller.assert_no_more_writes(write_count=2)


class TestPowerDns(ConvergenceSuite):
    @pytest.fixture
    def provider_harness(self, pdns: Pdns) -> PowerDnsHarness:
        return PowerDnsHarness(pdns)


class TestAutoDns(ConvergenceSuite):
    provider_harness = AutoDnsFixtures.provider_harness
    mock_time = AutoDnsFixtures.mock_time


@pytest.mark.usefixtures("fast_worker_startup")
class TestOctodns(ConvergenceSuite):
    @pytest.fixture
    def provider_harness(self, tmp_path: Path) -> YamlHarness:
        return YamlHarness(tmp_path)
