"""The conformance suite for CNAME load balancers.

A provider's test class derives from `CnameSuite`, with the same fixture ``provider_harness`` as for
`ProviderSuite`. The harness's ``edit`` must also accept CNAME and TXT records.
"""

import pytest

from dnslb.errors import PlanRefused, ProviderConflict
from dnslb.model.dns.records import RRset, RRsetKey, ZoneReading
from dnslb.ports import Provider
from tests.conformance.provider import (
    ALIAS_NAME,
    API,
    NEW_NAME,
    TOKEN,
    WWW,
    ZONE,
    ProviderHarness,
    accepted_ttl,
    address_rrset,
    apply_plan,
    plan_for,
)

TARGET_A, TARGET_B = "a.cdn.example.", "b.cdn.example."
CNAME_KEY = RRsetKey(NEW_NAME, "CNAME")
TEXT = RRset(RRsetKey(NEW_NAME, "TXT"), 300, ('"not ours"',))


def cname_rrset(target: str, name: str = NEW_NAME, ttl: int = 60) -> RRset:
    return RRset(RRsetKey(name, "CNAME"), ttl, (target,))


async def read_cnames(provider: Provider, *names: str) -> ZoneReading:
    """Read WWW as an address load balancer, and ``names`` as CNAME load balancers."""
    configured_keys = frozenset({RRsetKey(WWW, "A"), *(RRsetKey(name, "CNAME") for name in names)})
    return await provider.read(ZONE, frozenset({WWW, *names}), configured=configured_keys)


class CnameSuite:
    allows_txt_with_cname = True
    """Whether another writer can put a TXT record beside a CNAME."""
    allows_proxied_apex = False
    """Whether the apex may have a proxied CNAME, so that a read does not block it."""

    async def test_cname_is_created_switched_and_deleted(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider, foreign_records = provider_harness.provider, await provider_harness.foreign()
        reading = await read_cnames(provider, NEW_NAME)
        other_rrsets = dict(reading.rrsets)
        for desired_rrset in (
            cname_rrset(TARGET_A, ttl=ttl),
            cname_rrset(TARGET_B, ttl=ttl),
            cname_rrset(TARGET_B, ttl=2 * ttl),
        ):
            assert reading.blockers == {}
            prepared_write = await provider.prepare(
                plan_for(reading, {CNAME_KEY: desired_rrset}), TOKEN
            )
            receipt = await prepared_write.send()
            await prepared_write.aclose()
            assert (receipt.rrsets, receipt.notices) == ((desired_rrset,), ())
            reading = await read_cnames(provider, NEW_NAME)
            assert dict(reading.rrsets) == {**other_rrsets, CNAME_KEY: desired_rrset}
            assert dict(reading.cnames) == {NEW_NAME: desired_rrset.values[0][:-1]}
        await apply_plan(provider, plan_for(reading, {CNAME_KEY: None}))
        assert dict((await read_cnames(provider, NEW_NAME)).rrsets) == other_rrsets
        assert await provider_harness.foreign() == foreign_records

    async def test_cname_in_mixed_case_is_switched_together_with_addresses_of_another_name(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        await provider_harness.edit(CNAME_KEY, cname_rrset("A.Cdn.Example.", ttl=ttl))
        reading = await read_cnames(provider_harness.provider, NEW_NAME)
        assert (reading.rrsets[CNAME_KEY], reading.blockers) == (cname_rrset(TARGET_A, ttl=ttl), {})
        desired_rrsets = {
            r.key: r
            for r in (cname_rrset(TARGET_B, ttl=ttl), address_rrset(WWW, "192.0.2.1", ttl=ttl))
        }
        await apply_plan(provider_harness.provider, plan_for(reading, desired_rrsets))
        new_reading = await read_cnames(provider_harness.provider, NEW_NAME)
        assert dict(new_reading.rrsets) == {**reading.rrsets, **desired_rrsets}

    async def test_cname_edited_since_the_preparation_is_a_conflict(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        await provider_harness.edit(CNAME_KEY, cname_rrset(TARGET_A, ttl=ttl))
        reading = await read_cnames(provider_harness.provider, NEW_NAME)
        prepared_write = await provider_harness.provider.prepare(
            plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B, ttl=ttl)}), TOKEN
        )
        await provider_harness.edit(CNAME_KEY, cname_rrset("theirs.example.", ttl=ttl))
        with pytest.raises(ProviderConflict):
            await prepared_write.send()
        await prepared_write.aclose()
        assert (await read_cnames(provider_harness.provider, NEW_NAME)).rrsets[
            CNAME_KEY
        ] == cname_rrset("theirs.example.", ttl=ttl)

    async def test_apex_and_names_with_other_records_are_blocked_and_other_names_are_not(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider = provider_harness.provider
        await provider_harness.edit(TEXT.key, TEXT)
        foreign_records = await provider_harness.foreign()
        reading = await read_cnames(provider, ZONE, API, NEW_NAME, ALIAS_NAME)
        causes_by_name = {ZONE: "is the apex", API: "has A records", NEW_NAME: "has TXT records"}
        if self.allows_proxied_apex:
            del causes_by_name[ZONE]
            with pytest.raises(PlanRefused, match="apex"):  # This plan does not request the proxy.
                await apply_plan(
                    provider,
                    plan_for(
                        reading, {RRsetKey(ZONE, "CNAME"): cname_rrset(TARGET_A, ZONE, ttl=ttl)}
                    ),
                )
        assert set(reading.blockers) == {(name, "CNAME") for name in causes_by_name}
        for key, blocker in reading.blockers.items():
            assert blocker.is_conflict
            assert blocker.cause.startswith(f"{key.name} {causes_by_name[key.name]}")
            with pytest.raises(PlanRefused if key.name == ZONE else ProviderConflict):
                await apply_plan(
                    provider, plan_for(reading, {key: cname_rrset(TARGET_A, key.name, ttl=ttl)})
                )
        assert await read_cnames(provider, ZONE, API, NEW_NAME, ALIAS_NAME) == reading
        assert await provider_harness.foreign() == foreign_records
        new_cname = cname_rrset(TARGET_A, ALIAS_NAME, ttl=ttl)
        await apply_plan(provider, plan_for(reading, {new_cname.key: new_cname}))
        assert (await read_cnames(provider, ALIAS_NAME)).rrsets[new_cname.key] == new_cname

    async def test_record_that_appears_later_blocks_the_name_until_it_is_deleted(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider = provider_harness.provider
        if self.allows_txt_with_cname:
            await provider_harness.edit(CNAME_KEY, cname_rrset(TARGET_A, ttl=ttl))
        reading = await read_cnames(provider, NEW_NAME)
        assert reading.blockers == {}
        await provider_harness.edit(TEXT.key, TEXT)
        with pytest.raises(ProviderConflict):
            await apply_plan(
                provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B, ttl=ttl)})
            )
        blocked_reading = await read_cnames(provider, NEW_NAME)
        assert blocked_reading.rrsets == reading.rrsets
        assert "has TXT records" in blocked_reading.blockers[CNAME_KEY].cause
        await provider_harness.edit(TEXT.key, None)
        reading = await read_cnames(provider, NEW_NAME)
        assert reading.blockers == {}
        await apply_plan(provider, plan_for(reading, {CNAME_KEY: cname_rrset(TARGET_B, ttl=ttl)}))
        assert (await read_cnames(provider, NEW_NAME)).rrsets[CNAME_KEY] == cname_rrset(
            TARGET_B, ttl=ttl
        )
