"""The RFC 2136 provider passes the conformance suites, against a real BIND."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from dnslb.providers.bind.provider import Rfc2136Provider
from tests.conformance.bind_harness import (
    INLINE_SIGNING_OPTIONS,
    ZONE_RECORDS_TEXT,
    BindFixtures,
    BindHarness,
)
from tests.conformance.cname import CnameSuite
from tests.conformance.fence import FenceSuite
from tests.conformance.provider import (
    TOKEN,
    ZONE,
    ProviderSuite,
)
from tests.system.servers.knot import StartKnot, start_knot
from tests.system.servers.named import CNAME_UPDATE_POLICY, DNSLB_TSIG_KEY, UPDATE_POLICY

__all__ = ["start_knot"]
SIGNED_ZONE_OPTIONS = UPDATE_POLICY + " dnssec-policy default;"


@pytest.mark.slow
class TestRfc2136Provider(BindFixtures, ProviderSuite, FenceSuite):
    """The provider with an ownership marker, which is the default."""


@pytest.mark.slow
class TestRfc2136Cnames(CnameSuite):
    options = CNAME_UPDATE_POLICY
    uses_marker = True
    allows_txt_with_cname = False
    provider_harness = BindFixtures.provider_harness


@pytest.mark.long
class TestRfc2136CnamesInSignedZone(TestRfc2136Cnames):
    options = CNAME_UPDATE_POLICY + " dnssec-policy default;"


@pytest.mark.long
class TestRfc2136CnamesInInlineSignedZone(TestRfc2136Cnames):
    options = CNAME_UPDATE_POLICY + " dnssec-policy default; inline-signing yes;"


@pytest.mark.long
class TestRfc2136CnamesInZoneSignedByKnot(CnameSuite):
    allows_txt_with_cname = False

    @pytest.fixture
    async def provider_harness(self, start_knot: StartKnot) -> AsyncIterator[BindHarness]:
        server = start_knot(ZONE, ZONE_RECORDS_TEXT)
        provider = Rfc2136Provider(server.address, DNSLB_TSIG_KEY, TOKEN.owner_id)
        assert provider.fence is not None
        await provider.fence.take(ZONE, TOKEN)
        yield BindHarness(server, provider)
        await provider.aclose()


@pytest.mark.slow
class TestRfc2136ProviderWithoutOwnership(BindFixtures, ProviderSuite):
    options = (
        'update-policy { grant "admin-key." zonesub ANY; grant "dnslb-key." zonesub A AAAA; };'
    )
    uses_marker = False


@pytest.mark.slow
class TestRfc2136ProviderOfSignedZone(BindFixtures, ProviderSuite):
    options = SIGNED_ZONE_OPTIONS


@pytest.mark.slow
class TestRfc2136ProviderOfInlineSignedZone(BindFixtures, ProviderSuite, FenceSuite):
    options = INLINE_SIGNING_OPTIONS
