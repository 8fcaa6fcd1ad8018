"""The Cloudflare provider passes the conformance suites, against the double of its API."""

import pytest

from dnslb.model.election.lease import FencingToken
from tests.conformance.cname import CnameSuite
from tests.conformance.convergence import ConvergenceSuite
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.provider import ProviderSuite
from tests.conformance.real_zones import MinimumTtlSuite, RealZoneSuite
from tests.doubles.hosted.api import FakeHostedApi
from tests.providers.cloudflare.harness import CloudflareHarness, provider_harness

__all__ = ["provider_harness"]


@pytest.mark.slow
class TestCloudflare(ProviderSuite, FenceSuite, CnameSuite, ConvergenceSuite):
    allows_proxied_apex = True

    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        assert isinstance(provider_harness, CloudflareHarness)
        provider_harness.write_marker(token)


@pytest.mark.slow
class TestCloudflareRealZones(RealZoneSuite, MinimumTtlSuite):
    ttl_min = 60

    @pytest.fixture
    def service_double(self, provider_harness: CloudflareHarness) -> FakeHostedApi:
        return provider_harness.api
