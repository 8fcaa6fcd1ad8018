"""The AutoDNS provider passes the conformance suites, over real sockets and on a mock clock."""

from __future__ import annotations

import pytest

from dnslb.model.election.lease import FencingToken
from tests.conformance.autodns_harness import AutoDnsFixtures, AutoDnsProviderHarness
from tests.conformance.cname import CNAME_KEY, CnameSuite, read_cnames
from tests.conformance.fence import FenceHarness, FenceSuite
from tests.conformance.provider import (
    NEW_NAME,
    ZONE,
    ProviderSuite,
)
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
