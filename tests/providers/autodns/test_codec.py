"""The AutoDNS encoding of zones and changes, compared with a simple model."""

from collections.abc import Collection
from typing import Any

import pytest
from hypothesis import given, strategies as st

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import RRset, RRsetChange, RRsetKey
from dnslb.providers.autodns.responses import AutoDnsResponse
from dnslb.providers.autodns.zone import PatchBody, build_patch_body, parse_zone_contents
from dnslb.providers.common.service_zone import ZoneSnapshot, names_to_read
from tests.doubles.autodns.zones import ZoneStore, record

ZONE, NAME_SERVER = "example.org", "a.ns14.net"
NAMES = ("example.org", "www.example.org", "*.example.org", "new.example.org")
ADDRESSES = [f"192.0.2.{n}" for n in range(6)]


def parse_snapshot(response: AutoDnsResponse, zone: str, names: Collection[str]) -> ZoneSnapshot:
    contents = parse_zone_contents(response, zone, NAME_SERVER, names_to_read(zone, names))
    return ZoneSnapshot("AutoDNS", zone, frozenset(names), contents)


def snapshot_of(zones: ZoneStore) -> ZoneSnapshot:
    return parse_snapshot(
        AutoDnsResponse(200, "SUCCESS", data=(zones.zones_by_key[ZONE, NAME_SERVER],)), ZONE, NAMES
    )


def patch_body_for(snapshot: ZoneSnapshot, changes: list[RRsetChange]) -> PatchBody:
    return build_patch_body(ZONE, snapshot.edits(changes))


def marker_patch_body(snapshot: ZoneSnapshot, *texts: str) -> PatchBody:
    return build_patch_body(ZONE, [snapshot.make_edit(snapshot.marker, 300, texts)])


def name_spellings(name: str) -> st.SearchStrategy[str | None]:
    """All the ways in which a name may come."""
    relative_name = "" if name == ZONE else name.removesuffix(f".{ZONE}")
    spellings: list[str | None] = [
        relative_name,
        relative_name.upper(),
        f"{name}.",
        f"{name.upper()}.",
    ]
    return st.sampled_from([*spellings, "@", None] if name == ZONE else spellings)


@st.composite
def zone_records(draw: st.DrawFn) -> list[dict[str, Any]]:
    """Records at our names, no value twice, and others' between them."""
    address_records: list[dict[str, Any]] = []
    for name in NAMES[:3]:
        for address in draw(st.lists(st.sampled_from(ADDRESSES), unique=True, max_size=4)):
            address_record: dict[str, Any] = {"type": "A", "value": address}
            if (spelling := draw(name_spellings(name))) is not None:
                address_record["name"] = spelling
            if (ttl := draw(st.sampled_from([None, 0, 60, 300]))) is not None:
                address_record["ttl"] = ttl
            address_records.append(address_record)
    other_records = [
        record("", "MX", "mail", pref=10),
        record("www", "TXT", "192.0.2.1"),
        record("wwww", "A", "192.0.2.1"),
        record("www.example.org", "A", "192.0.2.2"),
        {"type": "CAA", "value": '0 issue "x"'},
    ]
    return list(draw(st.permutations([*address_records, *other_records])))


DESIRED_RECORDS_STRATEGY = st.dictionaries(
    st.sampled_from(NAMES),
    st.none()
    | st.builds(
        lambda values, ttl: (tuple(sorted(values)), ttl),
        st.sets(st.sampled_from(ADDRESSES), min_size=1, max_size=4),
        st.sampled_from([60, 300, 86400]),
    ),
    min_size=1,
)


@pytest.mark.slow
@given(zone_records(), DESIRED_RECORDS_STRATEGY)
def test_patch_yields_desired_records_and_changes_nothing_else(
    records: list[dict[str, Any]], wanted: dict[str, tuple[tuple[str, ...], int] | None]
) -> None:
    zones = ZoneStore()
    zones.add(ZONE, records)
    old_snapshot = snapshot_of(zones)
    changes = []
    for name, rrset_spec in wanted.items():
        key = RRsetKey(name, "A")
        new_rrset = None if rrset_spec is None else RRset(key, rrset_spec[1], rrset_spec[0])
        changes.append(
            RRsetChange(key, old_snapshot.rrsets.get(key), new_rrset, "a test", "health", "a test")
        )
    body = patch_body_for(old_snapshot, changes)
    untouched_records = [r for r in records if r not in body["resourceRecordsRem"]]
    zones.handle_request("PATCH", f"/zone/{ZONE}/{NAME_SERVER}", body)
    new_snapshot = snapshot_of(zones)
    for change in changes:
        assert new_snapshot.rrsets.get(change.key) == change.after
    for key, rrset in old_snapshot.rrsets.items():
        if key.name not in wanted:
            assert new_snapshot.rrsets[key] == rrset
    assert zones.records(ZONE)[: len(untouched_records)] == untouched_records


@pytest.mark.slow
@given(zone_records())
def test_no_op_change_produces_an_empty_patch(records: list[dict[str, Any]]) -> None:
    zones = ZoneStore()
    zones.add(ZONE, [{**r, "ttl": 60} for r in records])
    snapshot = snapshot_of(zones)
    changes = [RRsetChange(k, r, r, "a test", "health") for k, r in snapshot.rrsets.items()]
    assert patch_body_for(snapshot, changes) == {"resourceRecordsAdd": [], "resourceRecordsRem": []}


def test_names_are_written_relative_and_the_apex_empty() -> None:
    zones = ZoneStore()
    zones.add(ZONE)
    changes = []
    for name in NAMES:
        rrset = RRset(RRsetKey(name, "A"), 60, ("192.0.2.1",))
        changes.append(RRsetChange(rrset.key, None, rrset, "a test", "health"))
    body = patch_body_for(snapshot_of(zones), changes)
    assert [addition["name"] for addition in body["resourceRecordsAdd"]] == ["", "www", "*", "new"]


@pytest.mark.parametrize(
    ("lines", "refused_names"),
    [
        ([], set()),
        (["$TTL 300", "; www A 192.0.2.1", "@ IN NS ns1", "www IN TXT x"], set()),
        (["www 60 IN A 192.0.2.1"], {"www.example.org"}),
        (["WWW.example.org. TXT x", "  AAAA 2001:db8::1"], {"www.example.org"}),
        (["@ IN A 192.0.2.1\nnew IN CNAME www"], {"example.org", "new.example.org"}),
        (["new IN NS ns.example.net."], {"new.example.org"}),
        (["$GENERATE 1-9 host$ A 192.0.2.$"], {*NAMES}),
        (["_dnslb TXT x"], {*NAMES}),
    ],
)
def test_names_in_the_free_text_are_refused(lines: list[str], refused_names: set[str]) -> None:
    zones = ZoneStore()
    zones.add(ZONE, freeText=lines)
    assert snapshot_of(zones).refused.keys() == refused_names


def test_free_text_of_wrong_type_is_a_temporary_error() -> None:
    zones = ZoneStore()
    zones.add(ZONE, freeText="www A 192.0.2.1")
    with pytest.raises(ProviderTemporary, match="freeText field"):
        snapshot_of(zones)


def test_secondary_zone_is_refused() -> None:
    zones = ZoneStore()
    zones.add(ZONE, action="SECONDARY", soa=None)
    with pytest.raises(ProviderRefusal, match="point dnslb at its primary server"):
        snapshot_of(zones)


def test_cname_target_is_returned_as_absolute_name() -> None:
    zones = ZoneStore()
    zones.add(ZONE, [record("www", "CNAME", "host"), record("new", "CNAME", "x.example.net.")])
    assert snapshot_of(zones).cnames == {
        "www.example.org": "host.example.org",
        "new.example.org": "x.example.net",
    }


def test_unicode_names_are_converted_to_punycode() -> None:
    zone = "xn--strae-oqa.example"
    names = (f"xn--gre-6ka8i.{zone}", f"www.{zone}")
    for origin in ("straße.example", zone):
        zones = ZoneStore()
        records = [record("größe", "A", "192.0.2.1"), record(f"WWW.{origin}.", "A", "192.0.2.2")]
        records += [record("not a name é", "A", "192.0.2.3")]
        response = AutoDnsResponse(200, "SUCCESS", data=(zones.add(origin, records),))
        snapshot = parse_snapshot(response, zone, names)
        assert {key.name: rrset.values for key, rrset in snapshot.rrsets.items()} == {
            names[0]: ("192.0.2.1",),
            names[1]: ("192.0.2.2",),
        }


def test_addresses_are_shown_in_canonical_form() -> None:
    zones = ZoneStore()
    zones.add(
        ZONE, [record("www", "AAAA", "2001:DB8:0:0::1"), record("www", "AAAA", "2001:db8::2")]
    )
    (rrset,) = snapshot_of(zones).rrsets.values()
    assert rrset.values == ("2001:db8::1", "2001:db8::2")


@pytest.mark.parametrize("value", ["192.0.2.1", "2001:db8::1%eth0", "x", ""])
def test_invalid_aaaa_value_blocks_its_name(value: str) -> None:
    zones = ZoneStore()
    zones.add(ZONE, [record("www", "AAAA", value)])
    assert set(snapshot_of(zones).refused) == {"www.example.org"}


def test_new_marker_replaces_all_txt_records_at_the_marker_name() -> None:
    zones = ZoneStore()
    old_markers = [
        record("_dnslb", "TXT", "one"),
        record("_DNSLB.example.org.", "TXT", "two", ttl=5),
    ]
    zones.add(ZONE, [*old_markers, record("_dnslb", "A", "192.0.2.1"), record("www", "TXT", "x")])
    snapshot = snapshot_of(zones)
    body = marker_patch_body(snapshot, "three")
    assert body["resourceRecordsRem"] == old_markers
    assert body["resourceRecordsAdd"] == [record("_dnslb", "TXT", "three", ttl=300)]
    assert marker_patch_body(snapshot)["resourceRecordsAdd"] == []
