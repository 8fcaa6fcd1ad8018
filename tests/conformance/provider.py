"""The conformance suite that every provider must pass.

A provider's test class derives from `ProviderSuite` and supplies a fixture ``provider_harness``.
The zone example.org must hold RECORDS and some unmanaged records, and sub.example.org must be a
separate zone. A backend that cannot support one of these operations is not suitable as a provider.
"""

from collections.abc import Iterable, Mapping
from typing import Protocol

import pytest
import trio

from dnslb.errors import PlanRefused, ProviderConflict, ProviderError
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey, ZoneReading
from dnslb.model.election.lease import FencingToken
from dnslb.ports import Provider

ZONE = "example.org"
INNER_ZONE = "sub.example.org"
WWW = "www.example.org"
API = "api.example.org"
NEW_NAME = "new.example.org"
ALIAS_NAME = "alias.example.org"
TOKEN = FencingToken("tests", 1, 1, "nonce")


def address_rrset(name: str, *addresses: str, ttl: int = 60) -> RRset:
    rtype = "AAAA" if ":" in addresses[0] else "A"
    return RRset(RRsetKey(name, rtype), ttl, tuple(sorted(addresses)))


INITIAL_RRSETS = (
    address_rrset(WWW, "192.0.2.1", "192.0.2.2"),
    address_rrset(WWW, "2001:db8::1"),
    address_rrset(API, "192.0.2.9", ttl=300),
)
ALIAS_TARGET = "elsewhere.example.net"


def plan_for(reading: ZoneReading, desired_rrsets: Mapping[RRsetKey, RRset | None]) -> Plan:
    changes = tuple(
        RRsetChange(
            key, reading.rrsets.get(key), new_rrset, "a test", "health", "a test empties it"
        )
        for key, new_rrset in desired_rrsets.items()
    )
    return Plan(reading.zone, changes, TOKEN.term, reading.basis)


class ProviderHarness(Protocol):
    """One provider, and the external changes that a test can make to its zones."""

    @property
    def provider(self) -> Provider: ...

    async def edit(self, key: RRsetKey, rrset: RRset | None) -> None: ...

    async def set_cname(self, name: str, target: str) -> None: ...

    async def break_zone(self) -> None:
        """Make every further read and write of example.org fail."""

    async def foreign(self) -> object:
        """Everything in example.org but the addresses at WWW, API and NEW, and the serial."""


def accepted_ttl(provider: Provider, ttl: int = 60) -> int:
    """Return ``ttl``, or the service's minimum TTL if that is higher."""
    return max(ttl, provider.capabilities.ttl_min)


def with_accepted_ttls(provider: Provider, rrsets: Iterable[RRset]) -> dict[RRsetKey, RRset]:
    return {r.key: RRset(r.key, accepted_ttl(provider, r.ttl), r.values) for r in rrsets}


async def write_rrsets(
    provider: Provider, desired_rrsets: Mapping[RRsetKey, RRset | None], names: frozenset[str]
) -> None:
    await apply_plan(provider, plan_for(await provider.read(ZONE, names), desired_rrsets))


async def apply_plan(provider: Provider, plan: Plan, token: FencingToken = TOKEN) -> None:
    """Prepare and send a plan; an invalid one fails at either step."""
    prepared_write = await provider.prepare(plan, token)
    try:
        await prepared_write.send()
    finally:
        await prepared_write.aclose()


MANAGED_NAMES = frozenset({WWW, API, NEW_NAME})
LOOK_ALIKE_RRSETS = tuple(
    address_rrset(f"{label}.{ZONE}", "192.0.2.1", "192.0.2.2", "192.0.2.3")
    for label in ("www2", "mywww", "a.www", "ww", "*", "example", "shop")
)
"""Unmanaged records that a loose comparison could take for those of WWW or the apex."""


class ProviderSuite:
    async def test_capability_limits_are_in_valid_ranges(
        self, provider_harness: ProviderHarness
    ) -> None:
        capabilities = provider_harness.provider.capabilities
        assert capabilities.batch_max >= 1
        assert capabilities.ttl_min >= 0
        assert capabilities.write_s_max >= 0

    async def test_unfenced_provider_with_a_marker_declares_a_write_time_limit(
        self, provider_harness: ProviderHarness
    ) -> None:
        """Rule 2.4: a new leader waits for that long."""
        capabilities = provider_harness.provider.capabilities
        assert capabilities.fenced or not capabilities.marked or capabilities.write_s_max > 0

    @pytest.mark.parametrize(
        ("name", "zone"),
        [
            (WWW, ZONE),
            (ZONE, ZONE),
            ("a.b.example.org", ZONE),
            ("www.sub.example.org", INNER_ZONE),
            (INNER_ZONE, INNER_ZONE),
            ("wwwsub.example.org", ZONE),
            ("notexample.org", None),
            ("example.net", None),
            ("org", None),
        ],
    )
    async def test_zone_is_the_longest_match_by_labels(
        self, provider_harness: ProviderHarness, name: str, zone: str | None
    ) -> None:
        assert await provider_harness.provider.find_zone(name) == zone

    @pytest.mark.parametrize("scan", [False, True])
    async def test_read_returns_the_records_of_the_requested_names(
        self, provider_harness: ProviderHarness, scan: bool
    ) -> None:
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES, scan=scan)
        assert (reading.zone, reading.names) == (ZONE, MANAGED_NAMES)
        assert dict(reading.rrsets) == with_accepted_ttls(provider_harness.provider, INITIAL_RRSETS)
        assert dict(reading.cnames) == {}

    async def test_read_omits_names_that_were_not_requested(
        self, provider_harness: ProviderHarness
    ) -> None:
        reading = await provider_harness.provider.read(ZONE, frozenset({API}))
        assert set(reading.rrsets) == {RRsetKey(API, "A")}

    async def test_read_reports_a_cname_both_as_an_alias_and_as_an_rrset(
        self, provider_harness: ProviderHarness
    ) -> None:
        reading = await provider_harness.provider.read(ZONE, frozenset({ALIAS_NAME}))
        assert dict(reading.cnames) == {ALIAS_NAME: ALIAS_TARGET}
        values_by_key = {key: stored_rrset.values for key, stored_rrset in reading.rrsets.items()}
        assert values_by_key == {(ALIAS_NAME, "CNAME"): (f"{ALIAS_TARGET}.",)}
        assert reading.blockers == {}

    async def test_unknown_zone_is_an_error_and_not_empty(
        self, provider_harness: ProviderHarness
    ) -> None:
        with pytest.raises(ProviderError, match=r"example\.net"):
            await provider_harness.provider.read("example.net", frozenset({"www.example.net"}))

    async def test_broken_zone_is_an_error_and_not_empty(
        self, provider_harness: ProviderHarness
    ) -> None:
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        await provider_harness.break_zone()
        with pytest.raises(ProviderError):
            await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        new_rrset = address_rrset(NEW_NAME, "192.0.2.30")
        with pytest.raises(ProviderError):
            await apply_plan(
                provider_harness.provider, plan_for(reading, {new_rrset.key: new_rrset})
            )

    @pytest.mark.parametrize(
        "new_rrsets",
        [
            (address_rrset(WWW, "192.0.2.1"),),
            (address_rrset(WWW, "192.0.2.1", "192.0.2.2", "192.0.2.3"),),
            (address_rrset(WWW, "192.0.2.77"),),
            (address_rrset(WWW, "192.0.2.1", "192.0.2.2", ttl=301),),
            (address_rrset(WWW, "2001:db8::1", "2001:db8::ffff"),),
            (address_rrset(NEW_NAME, "192.0.2.30"),),
            (
                address_rrset(NEW_NAME, "192.0.2.30"),
                address_rrset(NEW_NAME, "2001:db8::30"),
                address_rrset(API, "192.0.2.8"),
            ),
        ],
        ids=["withdraw", "add", "exchange", "ttl", "ipv6", "create", "several"],
    )
    async def test_write_applies_exactly_the_plan(
        self, provider_harness: ProviderHarness, new_rrsets: tuple[RRset, ...]
    ) -> None:
        provider, foreign_records = provider_harness.provider, await provider_harness.foreign()
        reading = await provider.read(ZONE, MANAGED_NAMES)
        desired_rrsets = with_accepted_ttls(provider, new_rrsets)
        plan = plan_for(reading, desired_rrsets)
        prepared_write = await provider.prepare(plan, TOKEN)
        receipt = await prepared_write.send()
        await prepared_write.aclose()
        assert set(receipt.rrsets) == set(desired_rrsets.values())
        assert receipt.notices == ()
        new_reading = await provider.read(ZONE, MANAGED_NAMES)
        assert dict(new_reading.rrsets) == {**reading.rrsets, **desired_rrsets}
        assert await provider_harness.foreign() == foreign_records

    async def test_first_withdrawal_succeeds_if_the_readiness_check_passes(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider, foreign_records = provider_harness.provider, await provider_harness.foreign()
        reading = await provider.read(ZONE, MANAGED_NAMES)
        assert reading.blockers == {}
        assert dict(reading.rrsets) == with_accepted_ttls(provider, INITIAL_RRSETS)
        # One address of two leaves; a standby replaces an only address.
        new_rrsets = [
            address_rrset(WWW, "192.0.2.1", ttl=ttl),
            address_rrset(WWW, "2001:db8::2", ttl=ttl),
        ]
        await apply_plan(provider, plan_for(reading, {r.key: r for r in new_rrsets}))
        new_reading = await provider.read(ZONE, MANAGED_NAMES)
        assert dict(new_reading.rrsets) == with_accepted_ttls(
            provider, (*INITIAL_RRSETS, *new_rrsets)
        )
        assert new_reading.blockers == {}
        assert await provider_harness.foreign() == foreign_records

    async def test_rrset_can_be_deleted_and_recreated(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider, foreign_records = provider_harness.provider, await provider_harness.foreign()
        key = RRsetKey(API, "A")
        await write_rrsets(provider, {key: None}, MANAGED_NAMES)
        assert key not in (await provider.read(ZONE, MANAGED_NAMES)).rrsets
        await write_rrsets(provider, {key: address_rrset(API, "192.0.2.9", ttl=ttl)}, MANAGED_NAMES)
        assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets[key] == address_rrset(
            API, "192.0.2.9", ttl=ttl
        )
        assert await provider_harness.foreign() == foreign_records

    @pytest.mark.parametrize("name", [WWW, ZONE], ids=["www", "apex"])
    async def test_names_that_resemble_ours_stay_unchanged(
        self, provider_harness: ProviderHarness, name: str
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider, key, names = provider_harness.provider, RRsetKey(name, "A"), frozenset({name})
        look_alikes = with_accepted_ttls(provider, LOOK_ALIKE_RRSETS)
        for look_alike in look_alikes.values():
            await provider_harness.edit(look_alike.key, look_alike)
        await provider_harness.edit(key, None)
        foreign_records, other_rrsets = (
            await provider_harness.foreign(),
            (await provider.read(ZONE, names)).rrsets,
        )
        assert key not in other_rrsets
        two_ip_rrset, one_ip_rrset = (
            address_rrset(name, "192.0.2.1", "192.0.2.2", ttl=ttl),
            address_rrset(name, "192.0.2.1", ttl=ttl),
        )
        for desired_rrset in (
            two_ip_rrset,
            one_ip_rrset,
            address_rrset(name, "192.0.2.3", ttl=ttl),
            None,
        ):
            await write_rrsets(provider, {key: desired_rrset}, names)
            rrsets_by_key = dict((await provider.read(ZONE, names)).rrsets)
            stored_rrset = rrsets_by_key.pop(key, None)
            assert (stored_rrset and stored_rrset.values, rrsets_by_key) == (
                desired_rrset and desired_rrset.values,
                other_rrsets,
            )
        assert await provider_harness.foreign() == foreign_records
        reading = await provider.read(ZONE, frozenset(r.key.name for r in LOOK_ALIKE_RRSETS))
        assert look_alikes.items() <= reading.rrsets.items()

    async def test_consecutive_writes_need_no_read_in_between(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider = provider_harness.provider
        key = RRsetKey(WWW, "A")
        old_rrset = (await provider.read(ZONE, MANAGED_NAMES)).rrsets[key]
        for host in range(10, 15):
            new_rrset = address_rrset(WWW, f"192.0.2.{host}", f"192.0.2.{host + 1}", ttl=ttl)
            change = RRsetChange(key, old_rrset, new_rrset, "a test", "health")
            prepared_write = await provider.prepare(Plan(ZONE, (change,), TOKEN.term), TOKEN)
            receipt = await prepared_write.send()
            await prepared_write.aclose()
            (old_rrset,) = receipt.rrsets
        assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets[key] == new_rrset

    async def test_change_since_the_reading_is_a_conflict(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider = provider_harness.provider
        reading = await provider.read(ZONE, MANAGED_NAMES)
        edited_rrset = address_rrset(WWW, "192.0.2.1", "192.0.2.200", ttl=ttl)
        await provider_harness.edit(edited_rrset.key, edited_rrset)
        new_rrset = address_rrset(WWW, "192.0.2.1", ttl=ttl)
        with pytest.raises(ProviderConflict):
            await apply_plan(provider, plan_for(reading, {new_rrset.key: new_rrset}))
        assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets[edited_rrset.key] == edited_rrset

    async def test_change_since_the_preparation_is_a_conflict(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        provider = provider_harness.provider
        reading = await provider.read(ZONE, MANAGED_NAMES)
        new_rrset = address_rrset(WWW, "192.0.2.1", ttl=ttl)
        prepared_write = await provider.prepare(
            plan_for(reading, {new_rrset.key: new_rrset}), TOKEN
        )
        edited_rrset = address_rrset(WWW, "192.0.2.1", "192.0.2.200", ttl=ttl)
        await provider_harness.edit(edited_rrset.key, edited_rrset)
        with pytest.raises(ProviderConflict):
            await prepared_write.send()
        await prepared_write.aclose()
        assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets[edited_rrset.key] == edited_rrset

    async def test_rrset_that_has_appeared_is_a_conflict(
        self, provider_harness: ProviderHarness
    ) -> None:
        ttl = accepted_ttl(provider_harness.provider)
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        foreign_rrset = address_rrset(NEW_NAME, "192.0.2.201", ttl=ttl)
        await provider_harness.edit(foreign_rrset.key, foreign_rrset)
        new_rrset = address_rrset(NEW_NAME, "192.0.2.30", ttl=ttl)
        with pytest.raises(ProviderConflict):
            await apply_plan(
                provider_harness.provider, plan_for(reading, {new_rrset.key: new_rrset})
            )

    async def test_cname_that_has_appeared_is_a_conflict(
        self, provider_harness: ProviderHarness
    ) -> None:
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        await provider_harness.set_cname(NEW_NAME, ALIAS_TARGET)
        new_rrset = address_rrset(NEW_NAME, "192.0.2.30")
        with pytest.raises(ProviderConflict):
            await apply_plan(
                provider_harness.provider, plan_for(reading, {new_rrset.key: new_rrset})
            )
        assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).cnames == {
            NEW_NAME: ALIAS_TARGET
        }

    async def test_preparing_alone_changes_nothing(self, provider_harness: ProviderHarness) -> None:
        provider, foreign_records = provider_harness.provider, await provider_harness.foreign()
        reading = await provider.read(ZONE, MANAGED_NAMES)
        new_rrset = address_rrset(WWW, "192.0.2.1")
        prepared_write = await provider.prepare(
            plan_for(reading, {new_rrset.key: new_rrset}), TOKEN
        )
        await prepared_write.aclose()
        await prepared_write.aclose()
        assert (await provider.read(ZONE, MANAGED_NAMES)).rrsets == reading.rrsets
        assert await provider_harness.foreign() == foreign_records

    async def test_cancelled_write_is_applied_completely_or_not_at_all(
        self, provider_harness: ProviderHarness
    ) -> None:
        provider = provider_harness.provider
        reading = await provider.read(ZONE, MANAGED_NAMES)
        new_rrset = address_rrset(WWW, "192.0.2.1")
        prepared_write = await provider.prepare(
            plan_for(reading, {new_rrset.key: new_rrset}), TOKEN
        )
        with trio.CancelScope() as scope:
            scope.cancel()
            await prepared_write.send()
        await prepared_write.aclose()
        current_rrsets = (await provider.read(ZONE, MANAGED_NAMES)).rrsets
        assert current_rrsets in (reading.rrsets, {**reading.rrsets, new_rrset.key: new_rrset})

    async def test_plan_that_leaves_the_zone_or_empties_a_name_is_refused(
        self, provider_harness: ProviderHarness
    ) -> None:
        reading = await provider_harness.provider.read(ZONE, MANAGED_NAMES)
        out_of_zone = address_rrset("www.example.net", "192.0.2.1")
        with pytest.raises(PlanRefused):
            await provider_harness.provider.prepare(
                plan_for(reading, {out_of_zone.key: out_of_zone}), TOKEN
            )
        key = RRsetKey(API, "A")
        deletion = RRsetChange(key, reading.rrsets[key], None, "a test", "health")
        with pytest.raises(PlanRefused):
            await provider_harness.provider.prepare(Plan(ZONE, (deletion,), TOKEN.term), TOKEN)
        assert (await provider_harness.provider.read(ZONE, MANAGED_NAMES)).rrsets == reading.rrsets
