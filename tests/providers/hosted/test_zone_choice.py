"""Which hosted zone Route 53 uses for a name, and that one zone's failure affects no other."""

from unittest.mock import AsyncMock

import pytest

from dnslb.errors import ProviderRefusal
from dnslb.model.caches import SPARE_ENTRIES_MAX
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.lease import Takeover
from dnslb.providers.common import marker
from dnslb.providers.hosted.zone_choice import CandidateZone, KeyedAsyncCache, ZoneChooser
from tests.conformance.provider import MANAGED_NAMES, TOKEN, WWW, ZONE, address_rrset, write_rrsets
from tests.decide.controller_sim import make_balancer
from tests.doubles.hosted.api import Fault
from tests.doubles.route53_moto import error
from tests.providers.route53.harness import MARKER_NAME, Route53Harness, provider_harness

__all__ = ["provider_harness"]
EU_ZONE = f"eu.{ZONE}"
NAME = f"www.{EU_ZONE}"
RRSET_KEY = RRsetKey(NAME, "A")


def add_record(
    harness: Route53Harness, zone_id: str, name: str, rtype: str = "A", value: str = ""
) -> None:
    fields = {"Name": f"{name}.", "Type": rtype, "TTL": 60}
    harness.aws.backend.zones[zone_id].add_rrset(
        fields | {"ResourceRecords": [value or "192.0.2.1"]}
    )


def add_subzone(harness: Route53Harness, subzone_kind: str, *record_zones: str) -> dict[str, str]:
    """Add the subzone `EU_ZONE`, add `NAME` to ``record_zones``, and return the zones' ids."""
    id_by_zone = {
        ZONE: harness.zone_id,
        EU_ZONE: harness.aws.add_zone(EU_ZONE, private=subzone_kind == "private"),
    }
    if subzone_kind == "delegated":
        add_record(harness, id_by_zone[ZONE], EU_ZONE, "NS", "ns-2048.awsdns-64.com.")
    for zone in record_zones:
        add_record(harness, id_by_zone[zone], NAME)
    return id_by_zone


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subzone_kind", "record_zones", "expected_zone", "is_blocked"),
    [
        ("undelegated", (ZONE,), ZONE, False),
        ("undelegated", (), ZONE, False),
        ("undelegated", (ZONE, EU_ZONE), ZONE, False),
        ("undelegated", (EU_ZONE,), EU_ZONE, True),
        ("private", (ZONE,), ZONE, False),
        ("private", (), EU_ZONE, False),
        ("delegated", (ZONE,), EU_ZONE, False),
    ],
)
async def test_zone_with_the_records_wins_and_then_the_longest_that_is_served(
    provider_harness: Route53Harness,
    subzone_kind: str,
    record_zones: tuple[str, ...],
    expected_zone: str,
    is_blocked: bool,
) -> None:
    add_subzone(provider_harness, subzone_kind, *record_zones)
    assert await provider_harness.provider.find_zone(NAME) == expected_zone
    assert (
        bool((await provider_harness.provider.read(expected_zone, frozenset({NAME}))).blockers)
        == is_blocked
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("public_ip", "private_ip", "expected_zone"),
    [
        ("192.0.2.1", "10.0.0.1", ZONE),
        ("198.51.100.1", "192.0.2.2", EU_ZONE),
        ("192.0.2.1", "192.0.2.2", None),
        ("198.51.100.1", "10.0.0.1", None),
    ],
)
async def test_of_two_zones_with_records_the_one_with_the_endpoints_wins_or_neither(
    provider_harness: Route53Harness, public_ip: str, private_ip: str, expected_zone: str | None
) -> None:
    id_by_zone = add_subzone(provider_harness, "private")
    add_record(provider_harness, id_by_zone[ZONE], NAME, value=public_ip)
    add_record(provider_harness, id_by_zone[EU_ZONE], NAME, value=private_ip)
    provider_harness.provider.configure(
        [make_balancer(NAME, "tcp://192.0.2.1:80", "tcp://192.0.2.2:80")]
    )
    if expected_zone is None:
        with pytest.raises(
            ProviderRefusal, match=rf"{id_by_zone[EU_ZONE]}, private.*route53-zones"
        ):
            await provider_harness.provider.find_zone(NAME)
        provider_harness.restart({ZONE: id_by_zone[ZONE]})
    zone = await provider_harness.provider.find_zone(NAME)
    assert zone == (expected_zone or ZONE)
    assert (await provider_harness.provider.caveat(zone) is not None) == (zone == EU_ZONE)


@pytest.mark.slow
async def test_managed_name_stays_in_a_private_zone_without_its_endpoints(
    provider_harness: Route53Harness,
) -> None:
    add_record(
        provider_harness,
        add_subzone(provider_harness, "private", ZONE)[EU_ZONE],
        NAME,
        value="10.0.0.1",
    )
    provider_harness.provider.configure([make_balancer(NAME, "tcp://192.0.2.1:80")])
    await provider_harness.provider.read(EU_ZONE, frozenset({NAME}))
    assert await provider_harness.provider.find_zone(NAME) == EU_ZONE


@pytest.mark.slow
async def test_large_zone_is_searched_by_name(
    provider_harness: Route53Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dnslb.providers.route53.zones.SMALL_ZONE_RRSETS_MAX", 0)
    add_subzone(provider_harness, "private", ZONE)
    assert await provider_harness.provider.find_zone(NAME) == ZONE
    assert all(
        "name" in call.query for call in provider_harness.aws.calls if call.path.endswith("rrset")
    )


@pytest.mark.slow
async def test_configured_zone_wins_over_the_zone_with_the_records(
    provider_harness: Route53Harness,
) -> None:
    provider_harness.restart(add_subzone(provider_harness, "private", ZONE))
    assert await provider_harness.provider.find_zone(NAME) == EU_ZONE


@pytest.mark.slow
async def test_managed_name_stays_in_an_undelegated_zone_and_is_reported(
    provider_harness: Route53Harness,
) -> None:
    add_subzone(provider_harness, "undelegated", ZONE, EU_ZONE)
    reading = await provider_harness.provider.read(EU_ZONE, frozenset({NAME}))
    assert f"{EU_ZONE} is not delegated" in reading.blockers[RRSET_KEY].cause
    assert await provider_harness.provider.find_zone(NAME) == EU_ZONE


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner_id", "expected_zone"), [(TOKEN.owner_id, EU_ZONE), ("other", ZONE)]
)
async def test_name_stays_in_the_zone_whose_marker_lists_it_as_ours(
    provider_harness: Route53Harness, owner_id: str, expected_zone: str
) -> None:
    id_by_zone = add_subzone(provider_harness, "undelegated", ZONE, EU_ZONE)
    text = marker.format_marker(TOKEN._replace(owner_id=owner_id), EU_ZONE, (NAME,))
    add_record(provider_harness, id_by_zone[EU_ZONE], f"_dnslb.{EU_ZONE}", "TXT", f'"{text}"')
    assert await provider_harness.provider.find_zone(NAME) == expected_zone


@pytest.mark.slow
async def test_name_stays_in_its_zone_if_the_first_claim_after_a_restart_is_denied(
    provider_harness: Route53Harness,
) -> None:
    add_subzone(provider_harness, "private", ZONE)
    denied_reply = error(403, "AccessDenied", "not authorized")
    provider_harness.aws.faults.append(
        Fault("GET", f"{provider_harness.zone_id}/rrset", denied_reply, float("inf"))
    )
    with pytest.raises(ProviderRefusal):
        await provider_harness.provider.fence.take(ZONE, TOKEN, Takeover(names=(NAME,)))
    assert await provider_harness.provider.find_zone(NAME) == ZONE


@pytest.mark.slow
async def test_parent_that_may_not_be_read_is_not_taken_for_a_missing_delegation(
    provider_harness: Route53Harness,
) -> None:
    add_subzone(provider_harness, "delegated")
    denied_reply = error(403, "AccessDenied", "not authorized")
    provider_harness.aws.faults.append(
        Fault("GET", f"{provider_harness.zone_id}/rrset", denied_reply, float("inf"))
    )
    assert await provider_harness.provider.find_zone(NAME) == EU_ZONE
    assert (await provider_harness.provider.read(EU_ZONE, frozenset({NAME}))).blockers == {}


@pytest.mark.slow
async def test_of_two_zones_of_one_name_only_the_one_with_the_records_is_used(
    provider_harness: Route53Harness,
) -> None:
    private_zone_id = provider_harness.aws.add_zone(ZONE, private=True)
    add_record(provider_harness, private_zone_id, f"internal.{ZONE}")
    provider_harness.aws.put_rrset(MARKER_NAME, "TXT", 0, ())
    assert await provider_harness.provider.find_zone(WWW) == ZONE
    assert (await provider_harness.api.resolve_zone(ZONE)).id == provider_harness.zone_id
    with pytest.raises(ProviderRefusal, match="route53-zones"):
        await provider_harness.provider.find_zone(f"internal.{ZONE}")


@pytest.mark.slow
async def test_of_two_zones_of_one_name_the_one_with_the_marker_is_used_after_a_restart(
    provider_harness: Route53Harness,
) -> None:
    add_record(provider_harness, provider_harness.aws.add_zone(ZONE, private=True), WWW)
    await provider_harness.provider.read(ZONE, MANAGED_NAMES)
    assert (await provider_harness.api.resolve_zone(ZONE)).id == provider_harness.zone_id


@pytest.mark.slow
async def test_stale_zone_id_affects_only_its_own_zone(provider_harness: Route53Harness) -> None:
    provider_harness.restart(
        {"example.net": "ZGONE", "org": "ZGONE", ZONE: provider_harness.zone_id}
    )
    assert await provider_harness.provider.find_zone(WWW) == ZONE
    new_rrset = address_rrset(WWW, "192.0.2.1")
    await write_rrsets(provider_harness.provider, {new_rrset.key: new_rrset}, MANAGED_NAMES)
    assert provider_harness.aws.rrsets()[WWW, "A"][1] == ["192.0.2.1"]
    with pytest.raises(ProviderRefusal, match="route53-zones"):
        await provider_harness.provider.find_zone("www.example.net")


@pytest.mark.slow
async def test_denied_write_names_the_change_actions(provider_harness: Route53Harness) -> None:
    provider_harness.aws.is_read_only = True
    with pytest.raises(ProviderRefusal, match="with the actions CREATE and DELETE"):
        await provider_harness.provider.rehearse(ZONE, [WWW])


async def test_only_names_that_have_long_been_absent_lose_their_zone() -> None:
    names = [f"n{index}.sub.{ZONE}" for index in range(SPARE_ENTRIES_MAX + 2)]
    zones = [CandidateZone(zone, zone, is_private=True) for zone in (ZONE, f"sub.{ZONE}")]
    chooser = ZoneChooser("us")

    async def names_outside_the_zone() -> list[str]:
        no_records = AsyncMock(return_value=[])
        return [
            name for name in names if await chooser.choose(name, zones, no_records) != zones[:1]
        ]

    chooser.record_managed_names(ZONE, names)
    chooser.record_managed_names(ZONE, ())  # As when dnslb tests its access to the provider.
    assert await names_outside_the_zone() == []
    chooser.record_managed_names(ZONE, names[:1])
    assert await names_outside_the_zone() == [names[1]]


async def test_keyed_cache_keeps_only_the_newest_keys() -> None:
    cache, load = KeyedAsyncCache(), AsyncMock(return_value="records")
    for key in (*range(SPARE_ENTRIES_MAX + 1), 1, 0):
        cache.drop_oldest()
        await cache.get(key, 3600, load)
    assert load.await_count == SPARE_ENTRIES_MAX + 2
