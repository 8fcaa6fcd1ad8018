"""Which names a wildcard covers, by the rules of RFC 4592."""

import pytest

from dnslb.model.dns.wildcards import Wildcard, find_wildcards

ZONE = "example.org"
RECORDS = [
    (ZONE, "NS"),
    (f"*.{ZONE}", "MX"),
    (f"*.{ZONE}", "A"),
    (f"*.{ZONE}", "RRSIG"),
    (f"text.{ZONE}", "TXT"),
    (f"_sip._tcp.empty.{ZONE}", "SRV"),
    (f"*.dev.{ZONE}", "CNAME"),
    (f"host.*.hollow.{ZONE}", "A"),
]
APEX_WILDCARD = Wildcard(f"*.{ZONE}", ("A", "MX"))


@pytest.mark.parametrize(
    ("label", "expected_wildcard"),
    [
        ("shop.", APEX_WILDCARD),
        ("a.b.shop.", APEX_WILDCARD),
        ("*.shop.", APEX_WILDCARD),
        ("a.dev.", Wildcard(f"*.dev.{ZONE}", ("CNAME",))),
        ("", None),
        ("*.", None),
        ("text.", None),
        ("a.text.", None),
        ("empty.", None),
        ("a.empty.", None),
        ("dev.", None),
        ("a.hollow.", None),
    ],
)
def test_wildcard_applies_only_directly_below_the_closest_name_that_exists(
    label: str, expected_wildcard: Wildcard | None
) -> None:
    name = f"{label}{ZONE}"
    assert find_wildcards(ZONE, [name], RECORDS).get(name) == expected_wildcard


def test_new_name_also_brings_its_missing_ancestors_into_existence() -> None:
    assert APEX_WILDCARD.top_ancestor(f"shop.{ZONE}") == f"shop.{ZONE}"
    assert APEX_WILDCARD.top_ancestor(f"a.b.shop.{ZONE}") == f"shop.{ZONE}"
