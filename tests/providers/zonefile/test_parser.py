"""Parsing of zone files, and the error for each unsupported construct."""

import pytest

from dnslb.errors import ProviderRefusal
from dnslb.providers.zonefile.parser import IndirectRecord, ReadInclude, ZoneText, parse_zone_file

SOA_TEXT = "@ 60 SOA ns1 hostmaster 7 3600 900 1w 300\n@ 60 NS ns1\n"
WWW_LINE = "www 60 A 192.0.2.1\n"
MANAGED_NAMES = frozenset({"www.example.org", "api.example.org"})


def parse_zone(text: str, read_include: ReadInclude | None = None) -> ZoneText:
    """Parse ``text`` as a UTF-8 file."""
    text = text.encode().decode("latin-1")
    zone = parse_zone_file(text, "example.org", "the zone", MANAGED_NAMES, read_include)
    assert zone.text == text
    return zone


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-be", "utf-16-le"])
def test_utf_16_file_is_refused_with_encoding_hint(encoding: str) -> None:
    text = (SOA_TEXT + WWW_LINE).encode(encoding).decode("latin-1")
    with pytest.raises(ProviderRefusal, match=r"the zone is encoded as UTF-16.*save it as UTF-8"):
        parse_zone_file(text, "example.org", "the zone", MANAGED_NAMES)


def parse_a_records(text: str) -> list[tuple[str, int, str]]:
    """Label, TTL and address of each record at NAMES."""
    return [
        (record.owner.split(".")[0], record.ttl, record.value)
        for record in parse_zone(text).records
        if record.rtype == "A"
    ]


@pytest.mark.parametrize(
    ("text", "expected_error"),
    [
        ("", "the zone has no SOA record; expected exactly one at example.org"),
        ("; nothing\n", "no SOA record"),
        (WWW_LINE, "no SOA record"),
        (SOA_TEXT.replace(" ", "\xa0"), "contains a no-break space"),
        (f"\x1b[32m{SOA_TEXT}", "its line contains the control character"),
        (f"; a comment\r{SOA_TEXT}", "its line contains the control character"),
        (SOA_TEXT.replace("@ 60 SOA", "sub 60 SOA"), "no SOA record"),
        (SOA_TEXT + "www 60 A 192.0.2.256\n", r"line 3: invalid A record: 192\.0\.2\.256"),
        (SOA_TEXT + "www 60 A 192.0.2.1 192.0.2.2\n", "line 3: invalid A record"),
        (SOA_TEXT + "www 60 A 2001:db8::1\n", "line 3: invalid A record"),
        (SOA_TEXT + "www 60 A\n", "line 3: invalid A record"),
        (SOA_TEXT + "www 60 A \\# 192.0.2.1\n", "line 3: invalid A record"),
        (SOA_TEXT + "www 60 A \\# 4 c00002\n", "line 3: invalid A record"),
        (SOA_TEXT + "$GENERATE 1-3 www A\n", r"line 3: cannot expand this \$GENERATE"),
        (SOA_TEXT + "$GENERATE 1-3 www CNAME\n", r"line 3: cannot expand this \$GENERATE"),
        (SOA_TEXT.replace(" 60 SOA ", " 60 SOA\\ "), "no SOA record"),
        (SOA_TEXT + f"www {'9' * 5000} A 192.0.2.1\n", "line 3: this A record has no valid TTL"),
        (SOA_TEXT + "www 1h30 A 192.0.2.1\n", "line 3: this A record has no valid TTL"),
        ("www A 192.0.2.1\n" + SOA_TEXT, "line 1: this A record has no valid TTL"),
        (SOA_TEXT + WWW_LINE + "mail 60 TXT ( open\n", "line 4: this parenthesis is not closed"),
        (SOA_TEXT + 'mail 60 TXT "open\n' + WWW_LINE, "line 3: this quotation mark is not closed"),
        (
            SOA_TEXT + 'mail 60 TXT "open\n' + WWW_LINE + '"\n',
            "line 3: this quotation mark is not closed",
        ),
        (
            SOA_TEXT + WWW_LINE + "$GENERATE 1-2 a$ 60 A 192.0.2.$\n 60 TXT x\n",
            "line 5: .* ambiguous after",
        ),
        (SOA_TEXT + "$GENERATE 1-999999999 ww$ 60 A 192.0.2.$\n", None),
        (SOA_TEXT + "$GENERATE 1-999999999 $ 60 NS ns\n", r"line 3: .* 1 to 65536 records"),
        (SOA_TEXT + "$INCLUDE other.zone\n", r"line 3: cannot follow \$INCLUDE other\.zone"),
    ],
)
def test_syntax_that_makes_managed_names_ambiguous_is_refused(
    text: str, expected_error: str | None
) -> None:
    if expected_error is None:
        parse_zone(text)
        return
    with pytest.raises(ProviderRefusal, match=expected_error) as exc_info:
        parse_zone(text)
    assert "\n" not in str(exc_info.value)


@pytest.mark.parametrize(
    "foreign_line",
    [
        "büro 60 TXT x",
        'à 60 TXT "the second byte of this name is a space in Latin-1"',
        "_25._tcp 60 TLSA 3 1 1 8A9A70596E869BED72C69D97A8895DFA",
        "mail 60 A 192.0.2.256",
        "mail 60 NONSENSE x",
        "mail 60 CH A 192.0.2.1",
        "mail",
        "mail 60 TXT a )",
        "$UNICODE 2008",
        "$DATE 20250101000000",
        "mail 60 TXT a\0b",
        "mail 60 TXT a\x0cb",
        'mail 60 TXT "one ; (" two ; three " ( four',
        'mail 60 TXT "over\ntwo lines"',
        'mail 60 TXT ( "a" ; one )\n "b)" ( nested\n ) )',
        "mail 60 TXT back\\; slash \\",
        'ma\\(il 60 TXT "\\""',
        '; comment with a " and a (',
        " \t ; comment",
    ],
)
@pytest.mark.parametrize("newline", ["\n", "\r\n"])
@pytest.mark.parametrize("bom", ["", "\ufeff"])
def test_foreign_records_are_not_validated(foreign_line: str, newline: str, bom: str) -> None:
    text = f"{bom}{SOA_TEXT}{foreign_line}\n{WWW_LINE}{foreign_line}\nAPI 5m IN A 192.0.2.2 ; last"
    assert parse_a_records(text.replace("\n", newline)) == [
        ("www", 60, "192.0.2.1"),
        ("api", 300, "192.0.2.2"),
    ]


@pytest.mark.parametrize(
    "line",
    [
        "WWW\t60\tIN\tA\t192.0.2.1",
        "www IN 60 A 192.0.2.1;x",
        "www 1m a 192.0.2.1",
        "www 0h60s A 192.0.2.1",
        "www.example.ORG. 60 A 192.0.2.1",
        "www 60 A ( 192.0.2.1 )",
        "( www 60 A\n 192.0.2.1 ) ; comment (",
        '"www" 60 A 192.0.2.1',
        "\\119w\\w 60 A 192.0.2.1",
        "www CLASS1 60 TYPE1 \\# 4 C0000201",
        "$TTL 60\nwww A 192.0.2.1",
        "$TTL 60 ; comment\n$ORIGIN sub\nwww.example.org. A 192.0.2.1",
        "$ORIGIN org.\nwww.example 60 A 192.0.2.1",
        "$origin .\nwww.example.org 60 A 192.0.2.1",
    ],
)
def test_managed_record_is_recognized_in_every_syntax(line: str) -> None:
    assert parse_a_records(f"{SOA_TEXT}{line}\n") == [("www", 60, "192.0.2.1")]


def test_a_record_without_a_name_has_that_of_the_last_record() -> None:
    text = (
        SOA_TEXT
        + WWW_LINE
        + "\n; comment\n\t60 A 192.0.2.2\nmail 60 A 192.0.2.3\n  60 A 192.0.2.4\n"
    )
    assert [value for _, _, value in parse_a_records(text)] == ["192.0.2.1", "192.0.2.2"]


def test_without_a_default_a_ttl_is_that_of_the_last_record_that_states_one() -> None:
    assert parse_a_records(SOA_TEXT + "mail 5 A 192.0.2.9\nwww A 192.0.2.1\n") == [
        ("www", 5, "192.0.2.1")
    ]


def test_soa_minimum_is_the_default_where_the_soa_states_no_ttl() -> None:
    soa = SOA_TEXT.replace("@ 60 SOA", "@ SOA")
    assert parse_a_records(soa + "mail 5 A 192.0.2.9\nwww A 192.0.2.1\n") == [
        ("www", 300, "192.0.2.1")
    ]


def test_lone_carriage_returns_end_lines() -> None:
    assert parse_a_records((SOA_TEXT + WWW_LINE).replace("\n", "\r")) == [("www", 60, "192.0.2.1")]


def test_records_outside_the_zone_are_ignored() -> None:
    text = SOA_TEXT + "www.example.net. 60 A 192.0.2.1\n 60 A 192.0.2.2\n" + WWW_LINE
    assert parse_a_records(text) == [("www", 60, "192.0.2.1")]


def test_delegations_are_found_in_records_generate_and_include() -> None:
    text = (
        SOA_TEXT
        + "Sub 60 NS ns\nalias 60 DNAME example.net.\n$GENERATE 8-9 n$ NS ns$\n$INCLUDE more\n"
    )
    rtype_by_zone_cut = parse_zone(text, lambda name: "other 60 NS ns\n").zone_cuts
    assert rtype_by_zone_cut == {
        "sub.example.org": "NS",
        "alias.example.org": "DNAME",
        "n8.example.org": "NS",
        "n9.example.org": "NS",
        "other.example.org": "NS",
    }


def test_apex_name_servers_are_collected_including_from_included_files() -> None:
    text = SOA_TEXT + " NS ( NS2.example.net. ) ; elsewhere\n$INCLUDE more\nsub NS ns4\n"
    assert parse_zone(text, lambda name: "@ NS ns3\n").name_servers == (
        "ns1.example.org",
        "ns2.example.net",
        "ns3.example.org",
    )


def test_generated_records_at_our_names_are_known() -> None:
    text = (
        SOA_TEXT + "$GENERATE 0-9 ${0,1,x}w 60 A 10.0.0.$\n$GENERATE 1-1 ww${-1,0,d}w A 10.0.0.$\n"
    )
    assert parse_zone(text).indirect == ()
    text = SOA_TEXT + "$GENERATE 1-3 ap$ A 10.0.0.$\n$GENERATE 18-18 ${0,0,x}pi A 10.0.0.$\n"
    assert parse_zone(text).indirect == ()
    text = SOA_TEXT + "$GENERATE 10-11 ${0,0,x}pi 60 A 10.0.0.$\n"
    assert parse_zone(text).indirect == (
        IndirectRecord("api.example.org", "A", 60, "10.0.0.10", "$GENERATE"),
    )


def test_included_files_are_searched_for_our_names() -> None:
    text_by_file = {
        "a": "www 5 A 192.0.2.1\n$INCLUDE b sub\n",
        "b": "mail A 192.0.2.2\napi.example.org. 6 A 192.0.2.3\n",
    }
    zone = parse_zone(SOA_TEXT + '$INCLUDE "a"\n', text_by_file.__getitem__)
    assert [(record.owner, record.ttl, record.source) for record in zone.indirect] == [
        ("www.example.org", 5, "the included file a"),
        ("api.example.org", 6, "the included file b"),
    ]
    with pytest.raises(ProviderRefusal, match="line 1: the SOA record is in a"):
        parse_zone("$INCLUDE a\n", lambda name: SOA_TEXT)
    with pytest.raises(ProviderRefusal, match=r"a, line 1: cannot follow .INCLUDE a"):
        parse_zone(SOA_TEXT + "$INCLUDE a\n", lambda name: "$INCLUDE a\n")


def test_signed_zone_file_is_detected() -> None:
    assert parse_zone(SOA_TEXT + "a 60 NSEC b A\n").dnssec_rtype == "NSEC"
    assert parse_zone(SOA_TEXT + "; NSEC\na 60 TXT NSEC\n").dnssec_rtype == ""
