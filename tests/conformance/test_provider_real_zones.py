"""Each octoDNS class that the manual calls tested passes the suites, against a strict double.

`test_provider_hosted.py` has the general suites for Cloudflare and Route 53.
"""

from typing import Any

import pytest

from dnslb.model.election.lease import FencingToken
from tests.conformance.cname import CnameSuite
from tests.conformance.convergence import ConvergenceSuite
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.provider import ProviderSuite
from tests.conformance.real_zones import (
    DisabledRecordSuite,
    MinimumTtlSuite,
    PrivateTwinSuite,
    RealZoneSuite,
    RoutedRecordSuite,
)
from tests.doubles.hosted.api import FakeHostedApi
from tests.doubles.hosted.azure import Azure
from tests.doubles.hosted.bunny import Bunny
from tests.doubles.hosted.cloudflare import Cloudflare
from tests.doubles.hosted.desec import Desec
from tests.doubles.hosted.digitalocean import DigitalOcean
from tests.doubles.hosted.dnsimple import Dnsimple
from tests.doubles.hosted.gandi import Gandi
from tests.doubles.hosted.gcore import Gcore
from tests.doubles.hosted.google import Google
from tests.doubles.hosted.hetzner import Hetzner
from tests.doubles.hosted.ns1 import Ns1
from tests.doubles.hosted.route53 import Route53
from tests.doubles.hosted.scaleway import Scaleway
from tests.providers.octodns.hosted_harness import Host, HostedHarness, service_host

__all__ = ["service_host"]
pytestmark = pytest.mark.slow


class WithDouble:
    api_class: type[FakeHostedApi]

    @pytest.fixture
    def service_double(self) -> FakeHostedApi:
        return self.api_class()

    @pytest.fixture
    def provider_harness(
        self, service_host: Host[Any], service_double: FakeHostedApi
    ) -> HostedHarness[Any]:
        return service_host(service_double)


class GeneralSuites(WithDouble, ProviderSuite, FenceSuite, CnameSuite):
    allows_txt_with_cname = False
    test_writes_converge = (
        ConvergenceSuite.test_no_further_write_follows_within_a_minute_of_each_change
    )

    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        assert isinstance(provider_harness, HostedHarness)
        provider_harness.write_marker(token)


class TestAzure(GeneralSuites, RealZoneSuite, RoutedRecordSuite):
    api_class = Azure


class TestBunny(GeneralSuites, RealZoneSuite, RoutedRecordSuite, DisabledRecordSuite):
    api_class = Bunny


class TestCloudflare(WithDouble, RealZoneSuite, MinimumTtlSuite):
    api_class = Cloudflare
    ttl_min = 60


class TestDesec(GeneralSuites, RealZoneSuite):
    api_class = Desec


class TestDesecWithItsUsualMinimumTtl(WithDouble, MinimumTtlSuite):
    ttl_min = 3600

    @pytest.fixture
    def service_double(self) -> FakeHostedApi:
        return Desec(minimum_ttl=self.ttl_min)


class TestDigitalOcean(GeneralSuites, RealZoneSuite, MinimumTtlSuite):
    api_class = DigitalOcean
    ttl_min = 30


class TestDnsimple(GeneralSuites, RealZoneSuite, RoutedRecordSuite):
    api_class = Dnsimple


class TestGandi(GeneralSuites, RealZoneSuite, MinimumTtlSuite):
    api_class = Gandi
    ttl_min = 300


class TestGcore(GeneralSuites, RealZoneSuite, RoutedRecordSuite, DisabledRecordSuite):
    api_class = Gcore


class TestGcoreOnTheFreePlan(WithDouble, MinimumTtlSuite):
    ttl_min = 120

    @pytest.fixture
    def service_double(self, monkeypatch: pytest.MonkeyPatch) -> FakeHostedApi:
        monkeypatch.setattr(Gcore, "ttl_min", self.ttl_min)
        return Gcore()


class TestGoogle(GeneralSuites, RealZoneSuite, RoutedRecordSuite, PrivateTwinSuite):
    api_class = Google


class TestHetzner(GeneralSuites, RealZoneSuite, MinimumTtlSuite):
    api_class = Hetzner
    ttl_min = 60


class TestNs1(GeneralSuites, RealZoneSuite, RoutedRecordSuite):
    api_class = Ns1


class TestRoute53(WithDouble, RealZoneSuite, RoutedRecordSuite):
    api_class = Route53


class TestScaleway(GeneralSuites, RealZoneSuite, RoutedRecordSuite, MinimumTtlSuite):
    api_class = Scaleway
    ttl_min = 60
