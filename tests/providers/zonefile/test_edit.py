"""Editing zone file text: where records are placed, and which edits are refused."""

import subprocess
from pathlib import Path
from textwrap import dedent

import pytest

from dnslb.errors import ProviderConflict, ProviderRefusal
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey, next_serial
from dnslb.providers.zonefile.edit import apply_plan, locate_entries, rrsets_of
from dnslb.providers.zonefile.parser import ZoneText, parse_zone_file
from tests.programs import require_program

ZONE = "example.org"
ZONE_HEADER = "$TTL 300\n@ SOA ns1 hostmaster 7 3600 900 1w 300\n@ NS ns1\n"
NEXT_SERIAL_HEADER = ZONE_HEADER.replace(" 7 ", " 8 ")
NAMES = frozenset(f"{label}.{ZONE}" for label in ("www", "new", "new.sub", "sub", "www.sub", "w1"))


def parse_zone(body: str, header: str = ZONE_HEADER) -> ZoneText:
    return parse_zone_file(header + dedent(body), ZONE, "the zone", NAMES)


def make_change(
    zone: ZoneText, name: str, *values: str, rtype: str = "A", ttl: int = 60
) -> RRsetChange:
    key = RRsetKey(f"{name}.{ZONE}", rtype)
    old_rrset = rrsets_of(zone, locate_entries(zone, [key.name])).get(key)
    new_rrset = RRset(key, ttl, tuple(sorted(values))) if values else None
    return RRsetChange(key, old_rrset, new_rrset, "a test", "health", "a test empties it")


def edited_text(zone: ZoneText, *changes: RRsetChange) -> str:
    zone = apply_plan(zone, Plan(ZONE, changes, 0), "the zone")
    text = zone.text
    assert parse_zone_file(text, ZONE, "the zone", NAMES).records == zone.records
    return text.removeprefix(NEXT_SERIAL_HEADER)


MIXED_TTL_CASES = {
    "www 60 A 192.0.2.1\nwww 300 A 192.0.2.2\n": 60,
    "www 300 A 192.0.2.1\n\n; a comment\n 60 A 192.0.2.2\n": 300,
    "www 60 A 192.0.2.1\nw1 A 192.0.2.9\nwww 300 A 192.0.2.2\n": 300,
    "www 300 A 192.0.2.1\nmail A 192.0.2.9\nwww 60 A 192.0.2.2\nwww 400 A 192.0.2.3\n": 60,
}


@pytest.mark.parametrize(("body", "ttl"), MIXED_TTL_CASES.items())
def test_rrset_with_mixed_ttls_has_the_ttl_that_named_serves(
    body: str, ttl: int, tmp_path: Path
) -> None:
    zone = parse_zone(body)
    (rrset,) = rrsets_of(zone, locate_entries(zone, [f"www.{ZONE}"])).values()
    assert rrset.ttl == ttl
    checkzone = require_program("named-checkzone")
    (tmp_path / "zone").write_text(f"{ZONE_HEADER}ns1 A 127.0.0.1\n{body}")
    dump = subprocess.run(
        [checkzone, "-D", ZONE, str(tmp_path / "zone")], capture_output=True, text=True, check=True
    ).stdout
    rows = [line.split() for line in dump.splitlines() if line.startswith(f"www.{ZONE}.")]
    assert {int(row[1]) for row in rows} == {ttl}


@pytest.mark.parametrize(
    ("serial", "expected_serial"),
    [
        (1, 2),
        (2025010199, 2025010200),  # a date goes on counting: always forward, never past a hand's
        (2025123199, 2025123200),
        (1767225600, 1767225601),
        (2**31 - 1, 2**31),
        (2**32 - 2, 2**32 - 1),
        (2**32 - 1, 1),  # as named counts, 0 is left out
        (0, 1),
    ],
)
def test_serial_goes_up_by_one(serial: int, expected_serial: int) -> None:
    assert next_serial(serial) == expected_serial
    assert 0 < (expected_serial - serial) % 2**32 < 2**31  # RFC 1982: newer


def test_only_the_digits_of_the_serial_change() -> None:
    header = "$TTL 300\n@ 1d IN SOA soa. 9.9. (\n\t9\t; serial 9\n 9 9 9 9 ) ; 9\n@ NS ns1\n"
    zone = parse_zone("www 60 A 192.0.2.1\n", header)
    text = apply_plan(
        zone, Plan(ZONE, (make_change(zone, "www", "192.0.2.2"),), 0), "the zone"
    ).text
    assert text.startswith(header.replace("\t9\t;", "\t10\t;"))


def test_kept_addresses_keep_their_lines() -> None:
    zone = parse_zone("www   60 IN A 192.0.2.1 ; fra\nwww   60 IN A 192.0.2.2 ; ams\n")
    assert (
        edited_text(zone, make_change(zone, "www", "192.0.2.2"))
        == "www   60 IN A 192.0.2.2 ; ams\n"
    )


def test_replacement_address_keeps_the_position_and_format_of_the_old_line() -> None:
    zone = parse_zone("www   60 IN A 192.0.2.1 ; fra\nmail A 192.0.2.9\n")
    expected_text = "www   60 IN A 192.0.2.7\nmail A 192.0.2.9\n"
    assert edited_text(zone, make_change(zone, "www", "192.0.2.7")) == expected_text


def test_added_address_is_inserted_next_to_the_existing_ones() -> None:
    zone = parse_zone("www   60 IN A 192.0.2.1\nmail A 192.0.2.9\n")
    expected_text = "www   60 IN A 192.0.2.1\nwww   60 IN A 192.0.2.2\nmail A 192.0.2.9\n"
    assert edited_text(zone, make_change(zone, "www", "192.0.2.1", "192.0.2.2")) == expected_text


def test_new_name_is_appended_even_without_a_trailing_newline() -> None:
    zone = parse_zone("mail A 192.0.2.9 ; the last")
    expected_text = "mail A 192.0.2.9 ; the last\nnew\t60\tIN\tA\t192.0.2.1\n"
    assert edited_text(zone, make_change(zone, "new", "192.0.2.1")) == expected_text


def test_name_is_written_relative_to_the_current_origin() -> None:
    zone = parse_zone("$ORIGIN sub\nftp A 192.0.2.9\n")
    expected_text = "$ORIGIN sub\nftp A 192.0.2.9\nnew.example.org.\t60\tIN\tA\t192.0.2.1\n"
    assert edited_text(zone, make_change(zone, "new", "192.0.2.1")) == expected_text
    expected_text = "$ORIGIN sub\nftp A 192.0.2.9\nnew\t60\tIN\tA\t192.0.2.1\n"
    assert edited_text(zone, make_change(zone, "new.sub", "192.0.2.1")) == expected_text


def test_address_line_gets_the_name_that_it_inherited() -> None:
    zone = parse_zone("www 60 A 192.0.2.1\n 60 A 192.0.2.2 ; ams\n AAAA 2001:db8::1\n TXT x\n")
    expected_text = "www\t60\tIN\tA\t192.0.2.2 ; ams\n AAAA 2001:db8::1\n TXT x\n"
    assert edited_text(zone, make_change(zone, "www", "192.0.2.2")) == expected_text
    expected_text = "www\t300\tIN\tAAAA\t2001:db8::1\n TXT x\n"
    assert edited_text(zone, make_change(zone, "www")) == expected_text


def test_kept_address_moves_up_to_preserve_an_inherited_owner_name() -> None:
    zone = parse_zone("www 60 A 192.0.2.1\n TXT x\nmail A 192.0.2.9\nwww 60 A 192.0.2.2\n")
    expected_text = "www\t60\tIN\tA\t192.0.2.2\n TXT x\nmail A 192.0.2.9\n"
    assert edited_text(zone, make_change(zone, "www", "192.0.2.2")) == expected_text


def test_change_that_would_rename_others_records_is_refused() -> None:
    zone = parse_zone("www 60 A 192.0.2.1\n TXT x\n")
    with pytest.raises(
        ProviderRefusal, match=r"line 5: .* start the line with www\.example\.org\. as its"
    ):
        edited_text(zone, make_change(zone, "www"))


def test_change_that_would_alter_others_ttl_is_refused() -> None:
    header = "@ 60 SOA ns1 hostmaster 7 3600 900 1w 300\n@ NS ns1\n"
    zone = parse_zone("www 5 A 192.0.2.1\nmail A 192.0.2.9\n", header)
    with pytest.raises(ProviderRefusal, match=r"line 4: .* add a \$TTL line at the top"):
        edited_text(zone, make_change(zone, "www"))


def test_without_a_default_ttl_lines_are_added_where_no_record_inherits_theirs() -> None:
    header = "@ 60 SOA ns1 hostmaster 7 3600 900 1w 300\n@ NS ns1\n"
    zone = parse_zone("www 60 A 192.0.2.1\nmail A 192.0.2.9\n", header)
    addition = make_change(zone, "www", "2001:db8::1", rtype="AAAA", ttl=5)
    expected_text = "www 60 A 192.0.2.1\nmail A 192.0.2.9\nwww\t5\tIN\tAAAA\t2001:db8::1\n"
    assert edited_text(zone, addition).endswith(expected_text)


def test_two_changes_at_one_name_do_not_hide_each_other() -> None:
    zone = parse_zone("www 60 A 192.0.2.1\n")
    changes = (make_change(zone, "www", "2001:db8::1", rtype="AAAA"), make_change(zone, "www"))
    assert edited_text(zone, *changes) == "www\t60\tIN\tAAAA\t2001:db8::1\n"


def test_duplicate_lines_are_one_address() -> None:
    zone = parse_zone("www 60 A 192.0.2.1\nwww 60 A 192.0.2.1\n")
    assert (
        edited_text(zone, make_change(zone, "www", "192.0.2.1", "192.0.2.2")).count("192.0.2.1")
        == 1
    )


@pytest.mark.parametrize(
    ("body", "name", "expected_error"),
    [
        ("sub NS ns.example.net.\n", "www.sub", "below the NS record of sub.example.org"),
        ("sub NS ns.example.net.\n", "sub", "below the NS record of sub.example.org"),
        ("sub DNAME example.net.\n", "www.sub", "below the DNAME record of sub.example.org"),
        ("@ ZONEMD 7 1 1 " + "00" * 48 + "\n", "www", "is signed .it has ZONEMD records"),
        ("$GENERATE 1-2 w$ 60 A 192.0.2.$\n", "w1", r"comes from \$GENERATE; remove the address"),
        ("$ORIGIN www\n$GENERATE 1-2 @ A 192.0.2.$\n", "www", r"comes from \$GENERATE"),
    ],
)
def test_change_that_would_produce_an_invalid_zone_is_refused(
    body: str, name: str, expected_error: str
) -> None:
    zone = parse_zone(body)
    with pytest.raises(ProviderRefusal, match=expected_error):
        edited_text(zone, make_change(zone, name, "192.0.2.55"))


def test_apex_of_a_dname_may_be_written() -> None:
    zone = parse_zone("sub DNAME example.net.\n")
    assert "sub\t60\tIN\tA\t192.0.2.1" in edited_text(zone, make_change(zone, "sub", "192.0.2.1"))


def test_file_that_differs_from_the_plan_is_a_conflict() -> None:
    zone = parse_zone("www 60 A 192.0.2.1\n")
    stale_zone = parse_zone("www 60 A 192.0.2.2\n")
    with pytest.raises(ProviderConflict, match="changed since it was read"):
        edited_text(zone, make_change(stale_zone, "www", "192.0.2.3"))
