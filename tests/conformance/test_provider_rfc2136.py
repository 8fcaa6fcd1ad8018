"""The RFC 2136 provider passes the conformance suites, against a real BIND."""

import contextlib
from collections.abc import AsyncIterator

import pytest
import trio

from dnslb.errors import ProviderError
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
    MANAGED_NAMES,
    TOKEN,
    WWW,
    ZONE,
    ProviderSuite,
)
from tests.conformance.real_zones import (
    IP_1,
    IP_2,
    WWW_KEY,
    DefaultTtlSuite,
    PrivateTwinSuite,
    RefusedCallSuite,
    publish,
    served,
)
from tests.conformance.zone_services.bind import BindFront
from tests.system.servers.knot import StartKnot, start_knot
from tests.system.servers.named import (
    CNAME_UPDATE_POLICY,
    DNSLB_TSIG_KEY,
    UPDATE_POLICY,
    NamedZone,
    StartNamed,
)

__all__ = ["start_knot"]
SIGNED_ZONE_OPTIONS = UPDATE_POLICY + " dnssec-policy default;"


@pytest.mark.slow
class TestRfc2136Provider(BindFixtures, ProviderSuite, FenceSuite):
    """The provider with an ownership marker, which is the default."""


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


@pytest.mark.slow
class TestRfc2136RealZones(RefusedCallSuite, DefaultTtlSuite, PrivateTwinSuite):
    """DNS itself has no routed or disabled records, and no minimum TTL.

    Its pages are the messages of a zone transfer.
    """

    needed_call_count = 1  # The update carries its own preconditions.

    @pytest.fixture
    async def service_double(self, start_named: StartNamed, nursery: trio.Nursery) -> BindFront:
        filler_text = "".join(f"host{number} A 198.51.100.1\n" for number in range(60))
        zone = NamedZone(ZONE, filler_text + ZONE_RECORDS_TEXT)
        return BindFront(start_named(zone, options="transfer-message-size 512;"), nursery)

    @pytest.fixture
    async def provider_harness(self, service_double: BindFront) -> AsyncIterator[BindHarness]:
        server = service_double.server
        provider = Rfc2136Provider(
            server.address, DNSLB_TSIG_KEY, TOKEN.owner_id, connect=service_double.connect
        )
        assert provider.fence is not None
        await provider.fence.take(ZONE, TOKEN)
        yield BindHarness(server, provider)
        await provider.aclose()

    @pytest.fixture
    def reading_by_transfer(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr("dnslb.providers.bind.provider.TRANSFER_NAMES_MIN", 1)

    @pytest.mark.usefixtures("reading_by_transfer")
    async def test_records_at_the_end_of_a_transfer_are_read_and_fail_over(
        self, provider_harness: BindHarness, service_double: BindFront
    ) -> None:
        foreign_records = await provider_harness.foreign()
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        assert service_double.transfer_message_count >= 3
        assert reading.rrsets[WWW_KEY].values == (IP_1, IP_2)
        await publish(provider_harness, WWW, IP_2)
        assert served(service_double, WWW) == [IP_2]
        assert await provider_harness.foreign() == foreign_records

    @pytest.mark.usefixtures("reading_by_transfer")
    @pytest.mark.parametrize("served_count", range(3))
    async def test_interrupted_transfer_never_hides_a_record(
        self, provider_harness: BindHarness, service_double: BindFront, served_count: int
    ) -> None:
        service_double.transfer_message_count_max = served_count
        with contextlib.suppress(ProviderError):
            reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
            assert reading.rrsets[WWW_KEY].values == (IP_1, IP_2)
        assert service_double.transfer_message_count > served_count
