"""The conformance suites for what real zones at hosted services contain, and how services fail.

A test class derives from the suite of each feature that its service has; `RealZoneSuite` combines
those of every hosted API. Besides ``provider_harness``, it needs the fixture ``service_double``: a
`FakeHostedApi`, or one of the classes in `zone_services`.
"""

import contextlib
import copy
from collections.abc import Sequence
from typing import Any, Protocol

import pytest

from dnslb.errors import ProviderError, ProviderRefusal
from dnslb.model.dns.records import RRsetKey
from tests.conformance.provider import (
    API,
    MANAGED_NAMES,
    WWW,
    ZONE,
    ProviderHarness,
    address_rrset,
    apply_plan,
    plan_for,
    write_rrsets,
)
from tests.doubles.hosted.api import FakeHostedApi, Fault, RRsets

IP_1, IP_2, IP_3, IP_4 = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"
WWW_KEY = RRsetKey(WWW, "A")
TTL_S = 300
"""A TTL that every service accepts."""


class ZoneService(Protocol):
    """A view of a DNS service that does not depend on the provider, and a way to make it fail."""

    @property
    def history(self) -> Sequence[RRsets]:
        """The zone after each call that may have changed it."""

    def rrsets(self) -> RRsets:
        """Return the records that the name servers serve."""

    def refuse_call(self, skip_count: int) -> Fault:
        """Serve ``skip_count`` calls, and refuse the next one."""

    def use_default_ttl(self, name: str) -> int:
        """Make the A records at ``name`` use the service's default TTL, and return it."""


async def publish(harness: ProviderHarness, name: str, *addresses: str, ttl: int = TTL_S) -> None:
    rrset = address_rrset(name, *addresses, ttl=ttl)
    await write_rrsets(harness.provider, {rrset.key: rrset}, MANAGED_NAMES)


def served(double: ZoneService, name: str) -> list[str]:
    return sorted(double.rrsets().get((name, "A"), (0, []))[1])


class RefusedCallSuite:
    needed_call_count = 2
    """A write fails if any one of at least this many calls is refused."""

    @pytest.mark.parametrize(
        ("new_addresses", "ttl"),
        [((IP_1,), TTL_S), ((IP_3, IP_4), TTL_S), ((IP_2, IP_3, IP_4), 2 * TTL_S)],
        ids=["withdraw", "exchange", "exchange, add and change the TTL"],
    )
    async def test_name_keeps_addresses_whichever_call_of_a_write_is_refused(
        self,
        provider_harness: ProviderHarness,
        service_double: ZoneService,
        new_addresses: tuple[str, ...],
        ttl: int,
    ) -> None:
        provider = provider_harness.provider
        old_rrset = address_rrset(WWW, IP_1, IP_2, ttl=TTL_S)
        new_rrset = address_rrset(WWW, *new_addresses, ttl=ttl)
        foreign_records = await provider_harness.foreign()
        error_count = 0
        for served_count in range(100):
            await provider_harness.edit(WWW_KEY, old_rrset)
            plan = plan_for(await provider.read(ZONE, MANAGED_NAMES), {WWW_KEY: new_rrset})
            fault = service_double.refuse_call(served_count)
            try:
                await apply_plan(provider, plan)
            except ProviderError:
                error_count += 1
                assert {IP_1, IP_2, *new_addresses} >= set(served(service_double, WWW))
                assert {IP_1, IP_2}.intersection(new_addresses) <= set(served(service_double, WWW))
            else:
                assert served(service_double, WWW) == list(new_addresses)
            assert served(service_double, WWW)
            if fault.remaining_count:
                break  # The write has fewer calls, so each has been refused once.
        assert fault.remaining_count
        assert served(service_double, WWW) == list(new_addresses)
        assert error_count >= self.needed_call_count
        assert all(WWW_KEY in zone for zone in service_double.history)
        assert await provider_harness.foreign() == foreign_records


class DefaultTtlSuite:
    async def test_record_with_the_default_ttl_of_the_service_fails_over(
        self, provider_harness: ProviderHarness, service_double: ZoneService
    ) -> None:
        default_ttl = service_double.use_default_ttl(WWW)
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        assert (reading.rrsets[WWW_KEY].ttl, reading.blockers) == (default_ttl, {})
        await publish(provider_harness, WWW, IP_2, ttl=default_ttl)
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        assert reading.rrsets[WWW_KEY] == address_rrset(WWW, IP_2, ttl=default_ttl)


class RealZoneSuite(RefusedCallSuite, DefaultTtlSuite):
    async def test_records_on_the_last_page_are_read_and_fail_over(
        self, provider_harness: ProviderHarness, service_double: FakeHostedApi
    ) -> None:
        await self._spread_over_pages(provider_harness, service_double)
        foreign_records = await provider_harness.foreign()
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        assert reading.rrsets[WWW_KEY].values == (IP_1, IP_2)
        await publish(provider_harness, WWW, IP_2)
        assert served(service_double, WWW) == [IP_2]
        assert await provider_harness.foreign() == foreign_records

    async def test_page_that_cannot_be_read_never_hides_a_record(
        self, provider_harness: ProviderHarness, service_double: FakeHostedApi
    ) -> None:
        await self._spread_over_pages(provider_harness, service_double)
        rrsets = (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets
        call_count = len(service_double.calls)
        await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        calls_per_read = len(service_double.calls) - call_count
        for served_count in range(calls_per_read):
            for status in (400, 404):
                reply = service_double.refusal._replace(status=status)
                service_double.faults[:] = [Fault("", "", reply, skip_count=served_count)]
                with contextlib.suppress(ProviderError):
                    reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
                    assert reading.rrsets == rrsets
                assert not service_double.faults[0].remaining_count

    async def fill_first_page(self, harness: ProviderHarness, double: FakeHostedApi) -> None:
        double.page_size_max = 4
        for number in range(4):
            filler = address_rrset(f"host{number}.{ZONE}", "198.51.100.1", ttl=TTL_S)
            await harness.edit(filler.key, filler)

    async def _spread_over_pages(self, harness: ProviderHarness, double: FakeHostedApi) -> None:
        await self.fill_first_page(harness, double)
        await harness.edit(WWW_KEY, None)
        await harness.edit(WWW_KEY, address_rrset(WWW, IP_1, IP_2, ttl=TTL_S))


class MinimumTtlSuite:
    ttl_min: int
    """The lowest TTL that the double accepts."""

    async def test_minimum_ttl_is_known_and_a_lower_one_does_not_stop_a_failover(
        self, provider_harness: ProviderHarness, service_double: FakeHostedApi
    ) -> None:
        provider = provider_harness.provider
        reading = await provider.read(ZONE, MANAGED_NAMES)
        assert max(provider.capabilities.ttl_min, reading.ttl_min) == self.ttl_min
        await publish(provider_harness, WWW, IP_2, ttl=1)
        assert service_double.rrsets()[WWW_KEY] == (self.ttl_min, [IP_2])
        assert all(WWW_KEY in zone for zone in service_double.history)


class RoutedRecordSuite:
    """For a service with aliases or routing policies. Its double needs ``add_routed``."""

    routed_rtype = "A"
    """The type of the record that ``add_routed`` adds."""

    async def test_routed_record_at_another_name_does_not_stop_a_failover(
        self, provider_harness: ProviderHarness, service_double: Any
    ) -> None:
        service_double.add_routed(f"cdn.{ZONE}")
        foreign_records = await provider_harness.foreign()
        assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).blockers == {}
        await publish(provider_harness, WWW, IP_2)
        assert served(service_double, WWW) == [IP_2]
        assert await provider_harness.foreign() == foreign_records

    async def test_routed_record_at_a_managed_name_blocks_only_that_name(
        self, provider_harness: ProviderHarness, service_double: Any
    ) -> None:
        await provider_harness.edit(WWW_KEY, None)
        service_double.add_routed(WWW)
        routed_key = RRsetKey(WWW, self.routed_rtype)
        old_rrset = copy.deepcopy(service_double.rrsets()[routed_key])
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        assert {key.name for key in reading.blockers} == {WWW}
        assert (WWW_KEY in reading.rrsets) if routed_key == WWW_KEY else (WWW in reading.cnames)
        with pytest.raises(ProviderRefusal, match=WWW):
            await publish(provider_harness, WWW, IP_2)
        await publish(provider_harness, API, IP_2)
        assert served(service_double, API) == [IP_2]
        assert service_double.rrsets()[routed_key] == old_rrset
        assert IP_2 not in served(service_double, WWW)


class DisabledRecordSuite:
    """For a service that can disable a record.

    Its double needs ``add_disabled`` and ``disabled_values``.
    """

    can_publish_disabled_address = False

    async def test_disabled_record_is_not_taken_for_a_published_one(
        self, provider_harness: ProviderHarness, service_double: Any
    ) -> None:
        service_double.add_disabled(WWW, IP_3)
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        assert reading.rrsets[WWW_KEY].values == (IP_1, IP_2)
        if self.can_publish_disabled_address:
            await publish(provider_harness, WWW, IP_3)
            assert served(service_double, WWW) == [IP_3]
            return
        with pytest.raises(ProviderError, match=r"www\.example\.org A has a disabled record"):
            await publish(provider_harness, WWW, IP_3)
        assert served(service_double, WWW) == [IP_1, IP_2]

    async def test_disabled_record_at_another_name_does_not_stop_a_failover(
        self, provider_harness: ProviderHarness, service_double: Any
    ) -> None:
        service_double.add_disabled(API, IP_3)
        await publish(provider_harness, WWW, IP_2)
        assert served(service_double, WWW) == [IP_2]
        assert service_double.disabled_values() == [IP_3]


class PrivateTwinSuite:
    """For a service with private zones or views.

    Its double needs ``add_private_twin`` and ``private_addresses``.
    """

    async def test_private_zone_of_the_same_name_is_not_written(
        self, provider_harness: ProviderHarness, service_double: Any
    ) -> None:
        service_double.add_private_twin()
        private_addresses = service_double.private_addresses(WWW)
        assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).blockers == {}
        await publish(provider_harness, WWW, IP_2)
        assert served(service_double, WWW) == [IP_2]
        assert service_double.private_addresses(WWW) == private_addresses
