"""The AutoDNS provider passes the conformance suites, over real sockets and on a mock clock."""

import pytest

from dnslb.errors import ProviderError
from dnslb.model.election.lease import FencingToken
from tests.conformance.autodns_harness import AutoDnsFixtures, AutoDnsProviderHarness
from tests.conformance.cname import CNAME_KEY, CnameSuite, read_cnames
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.provider import (
    NEW_NAME,
    WWW,
    ZONE,
    ProviderSuite,
)
from tests.conformance.real_zones import (
    IP_2,
    DefaultTtlSuite,
    PrivateTwinSuite,
    RefusedCallSuite,
    RoutedRecordSuite,
    publish,
    served,
)
from tests.conformance.zone_services.autodns import AutoDnsZones
from tests.providers.autodns.harness import (
    marker_record,
)


@pytest.mark.slow
class TestAutoDnsProvider(AutoDnsFixtures, ProviderSuite, FenceSuite, CnameSuite):
    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        assert isinstance(provider_harness, AutoDnsProviderHarness)
        provider_harness.api.zones.records(ZONE).append(marker_record(token))

    async def test_free_text_line_of_any_type_blocks_a_cname(
        self, provider_harness: AutoDnsProviderHarness
    ) -> None:
        lines = ['new IN TXT "text"', 'www IN TXT "harmless beside addresses"']
        provider_harness.api.zones.zones_by_key[ZONE, "a.ns14.net"]["freeText"] = lines
        blockers_by_rrset = (await read_cnames(provider_harness.provider, NEW_NAME)).blockers
        assert set(blockers_by_rrset) == {CNAME_KEY}
        assert lines[0] in blockers_by_rrset[CNAME_KEY].cause


@pytest.mark.slow
class TestAutoDnsRealZones(
    AutoDnsFixtures, RefusedCallSuite, DefaultTtlSuite, RoutedRecordSuite, PrivateTwinSuite
):
    """The API has no disabled records, and no minimum TTL is known.

    It returns a zone in one piece; only the list of zones has pages.
    """

    routed_rtype = "ALIAS"

    @pytest.fixture
    def service_double(self, provider_harness: AutoDnsProviderHarness) -> AutoDnsZones:
        return AutoDnsZones(provider_harness)

    async def test_zone_on_the_last_page_fails_over(
        self, provider_harness: AutoDnsProviderHarness, service_double: AutoDnsZones
    ) -> None:
        service_double.put_zone_on_third_page()
        assert await provider_harness.provider.find_zone(WWW) == ZONE
        await publish(provider_harness, WWW, IP_2)
        assert served(service_double, WWW) == [IP_2]

    @pytest.mark.parametrize("served_count", range(3))
    async def test_page_that_cannot_be_read_never_hides_a_zone(
        self,
        provider_harness: AutoDnsProviderHarness,
        service_double: AutoDnsZones,
        served_count: int,
    ) -> None:
        service_double.put_zone_on_third_page()
        service_double.refuse_call(served_count)
        with pytest.raises(ProviderError):
            await provider_harness.provider.find_zone(WWW)
