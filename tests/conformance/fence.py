"""The conformance suite for fencing, independent of how the marker is stored and compared.

A provider's test class derives from `FenceSuite`, with the same fixture ``provider_harness`` as for
`provider.ProviderSuite`. Its zone example.org must hold the marker `TOKEN`.
"""

from typing import Protocol

import pytest

from dnslb.errors import FenceLost, MarkerChanged, ProviderConflict, ProviderRefusal
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.lease import FencingToken, Takeover
from dnslb.ports import Fence, Provider
from tests.conformance.provider import (
    MANAGED_NAMES,
    TOKEN,
    WWW,
    ZONE,
    accepted_ttl,
    address_rrset,
    apply_plan,
    plan_for,
)

NEXT_TOKEN = TOKEN._replace(term=2, nonce="next")
FOREIGN_TOKEN = FencingToken("others", 1, 1, "x")


class FencedProvider(Provider, Protocol):
    @property
    def fence(self) -> Fence | None: ...


class FenceHarness(Protocol):
    @property
    def provider(self) -> FencedProvider: ...

    async def foreign(self) -> object: ...


def fence_of(harness: FenceHarness) -> Fence:
    fence = harness.provider.fence
    assert fence is not None
    return fence


async def current_rrsets(harness: FenceHarness) -> object:
    return (await harness.provider.read(ZONE, MANAGED_NAMES)).rrsets


class FenceSuite:
    async def test_acquired_marker_can_be_read_back(self, provider_harness: FenceHarness) -> None:
        assert provider_harness.provider.capabilities.marked
        assert await fence_of(provider_harness).read(ZONE) == TOKEN

    async def test_a_newer_token_takes_over_and_shuts_the_older_one_out(
        self, provider_harness: FenceHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        fence, old_rrsets = fence_of(provider_harness), await current_rrsets(provider_harness)
        await fence.take(ZONE, NEXT_TOKEN)
        assert await fence.read(ZONE) == NEXT_TOKEN
        with pytest.raises(FenceLost):
            await fence.take(ZONE, TOKEN)
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        # Where no write compares the marker, each reading has to show it.
        assert reading.includes_marker or provider_harness.provider.capabilities.fenced
        assert reading.marker == (NEXT_TOKEN if reading.includes_marker else None)
        new_rrset = address_rrset(WWW, "192.0.2.1", ttl=ttl)
        plan = plan_for(reading, {new_rrset.key: new_rrset})
        with pytest.raises(FenceLost):
            await apply_plan(provider_harness.provider, plan)
        assert await fence.read(ZONE) == NEXT_TOKEN
        assert await current_rrsets(provider_harness) == old_rrsets
        await apply_plan(provider_harness.provider, plan, NEXT_TOKEN)
        assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets[
            RRsetKey(WWW, "A")
        ] == new_rrset

    async def test_reacquiring_with_the_same_token_changes_nothing(
        self, provider_harness: FenceHarness
    ) -> None:
        await fence_of(provider_harness).take(ZONE, TOKEN)
        assert await fence_of(provider_harness).read(ZONE) == TOKEN

    async def test_the_same_term_of_another_process_is_refused(
        self, provider_harness: FenceHarness
    ) -> None:
        with pytest.raises(FenceLost):
            await fence_of(provider_harness).take(ZONE, TOKEN._replace(nonce="other"))
        assert await fence_of(provider_harness).read(ZONE) == TOKEN

    async def test_singleton_takes_over_the_marker_of_its_previous_run(
        self, provider_harness: FenceHarness
    ) -> None:
        first_token = FencingToken(TOKEN.owner_id, 2, 0, "first")
        await fence_of(provider_harness).take(ZONE, first_token)
        await fence_of(provider_harness).take(ZONE, first_token._replace(nonce="second"))
        assert await fence_of(provider_harness).read(ZONE) == first_token._replace(nonce="second")

    async def test_singleton_with_cloned_state_cannot_take_over_the_marker(
        self, provider_harness: FenceHarness
    ) -> None:
        first_token = FencingToken(TOKEN.owner_id, 2, 0, "r1.first")
        second_token, cloned_token = (
            first_token._replace(nonce="r2.second"),
            first_token._replace(nonce="r2.copied"),
        )
        known_nonces = frozenset({first_token.nonce, second_token.nonce})
        await fence_of(provider_harness).take(
            ZONE, first_token, Takeover(runs=frozenset({first_token.nonce}))
        )
        await fence_of(provider_harness).take(ZONE, second_token, Takeover(runs=known_nonces))
        with pytest.raises(FenceLost, match="a copy of this state directory"):
            await fence_of(provider_harness).take(
                ZONE,
                cloned_token,
                Takeover(runs=frozenset({first_token.nonce, cloned_token.nonce})),
            )
        assert await fence_of(provider_harness).read(ZONE) == second_token

    async def test_names_listed_in_the_marker_are_returned_to_the_next_writer(
        self, provider_harness: FenceHarness
    ) -> None:
        fence, names = fence_of(provider_harness), (WWW, "old.example.org")
        assert await fence.take(ZONE, NEXT_TOKEN, Takeover(names=names)) == ()
        assert await fence.read(ZONE) == NEXT_TOKEN
        new_rrset = address_rrset(WWW, "192.0.2.1")
        plan = plan_for(
            await provider_harness.provider.read(ZONE, MANAGED_NAMES), {new_rrset.key: new_rrset}
        )
        await apply_plan(provider_harness.provider, plan, NEXT_TOKEN)
        assert await fence.take(ZONE, NEXT_TOKEN._replace(term=3)) == names

    async def test_foreign_marker_is_taken_over_only_if_the_operator_names_its_owner(
        self, provider_harness: FenceHarness
    ) -> None:
        fence = fence_of(provider_harness)
        await fence.reset(ZONE)
        assert await fence.read(ZONE) is None
        await self.write_marker(provider_harness, FOREIGN_TOKEN)
        with pytest.raises(ProviderRefusal, match="others"):
            await fence.take(ZONE, NEXT_TOKEN)
        with pytest.raises(ProviderRefusal, match="others"):
            await fence.take(ZONE, NEXT_TOKEN, Takeover(previous_owner="somebody"))
        assert await fence.read(ZONE) == FOREIGN_TOKEN
        await fence.take(ZONE, NEXT_TOKEN, Takeover(previous_owner=FOREIGN_TOKEN.owner_id))
        assert await fence.read(ZONE) == NEXT_TOKEN

    async def write_marker(self, provider_harness: FenceHarness, token: FencingToken) -> None:
        """Mark the unmarked zone as another installation would.

        A subclass overrides this if its fence writes only its own owner ID.
        """
        await fence_of(provider_harness).take(ZONE, token)

    async def test_a_marker_that_is_gone_stops_the_writer(
        self, provider_harness: FenceHarness
    ) -> None:
        old_rrsets = await current_rrsets(provider_harness)
        await fence_of(provider_harness).reset(ZONE)
        new_rrset = address_rrset(WWW, "192.0.2.1")
        plan = plan_for(
            await provider_harness.provider.read(ZONE, MANAGED_NAMES), {new_rrset.key: new_rrset}
        )
        with pytest.raises(MarkerChanged, match="is missing"):
            await apply_plan(provider_harness.provider, plan)
        assert await current_rrsets(provider_harness) == old_rrsets

    async def test_conditional_reset_removes_only_the_expected_marker(
        self, provider_harness: FenceHarness
    ) -> None:
        with pytest.raises(ProviderConflict, match="changed since it was read"):
            await fence_of(provider_harness).reset(ZONE, only=NEXT_TOKEN)
        assert await fence_of(provider_harness).read(ZONE) == TOKEN
        await fence_of(provider_harness).reset(ZONE, only=TOKEN)
        assert await fence_of(provider_harness).read(ZONE) is None
        await fence_of(provider_harness).reset(ZONE, only=TOKEN)

    async def test_marker_operations_leave_other_records_unchanged(
        self, provider_harness: FenceHarness
    ) -> None:
        """Only the marker differs, and in the end not even that."""
        old_records = await provider_harness.foreign(), await current_rrsets(provider_harness)
        await fence_of(provider_harness).take(ZONE, NEXT_TOKEN)
        assert await current_rrsets(provider_harness) == old_records[1]
        await fence_of(provider_harness).reset(ZONE)
        await fence_of(provider_harness).reset(ZONE)
        await fence_of(provider_harness).take(ZONE, TOKEN)
        assert (
            await provider_harness.foreign(),
            await current_rrsets(provider_harness),
        ) == old_records
