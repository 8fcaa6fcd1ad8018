"""Which DNS messages count as a valid response, and how they are interpreted."""

import pytest

from dnslb.verify.dns_query import (
    Answer,
    QueryFailure,
    Question,
    Records,
    parse_ns_hosts,
    to_answer,
)
from tests.verify.responses import make_response

NAME = "www.example.org"


def parse_answer(
    *records: str, rcode: str = "NOERROR", is_authoritative: bool = True, rtype: str = "A"
) -> Answer:
    question = Question(NAME, rtype)
    return to_answer(
        question, make_response(question, *records, rcode=rcode, has_aa_flag=is_authoritative)
    )


def test_addresses_are_returned_in_canonical_form_with_ttl() -> None:
    answer = parse_answer(f"{NAME}. 60 IN A 192.0.2.2", f"{NAME}. 60 IN A 192.0.2.1")
    assert isinstance(answer, Records)
    assert (sorted(answer.values), answer.ttl) == (["192.0.2.1", "192.0.2.2"], 60)
    assert parse_answer(f"{NAME}. 30 IN AAAA 2001:DB8:0::1", rtype="AAAA") == Records(
        ("2001:db8::1",), 30
    )


def test_cname_query_yields_the_canonical_target() -> None:
    answer = parse_answer(f"{NAME}. 60 IN CNAME A.Cdn.Example.", rtype="CNAME")
    assert answer == Records(("a.cdn.example.",), 60)
    assert parse_answer(f"{NAME}. 60 IN A 192.0.2.1", rtype="CNAME") == Records()


@pytest.mark.parametrize("rcode", ["NOERROR", "NXDOMAIN"])
def test_nxdomain_and_nodata_yield_empty_records(rcode: str) -> None:
    assert parse_answer(rcode=rcode) == Records()


@pytest.mark.parametrize("rcode", ["SERVFAIL", "REFUSED", "NOTIMP", "FORMERR"])
def test_error_rcode_is_a_query_failure(rcode: str) -> None:
    assert parse_answer(rcode=rcode) == QueryFailure(f"returns {rcode}")


def test_non_authoritative_response_is_a_query_failure() -> None:
    answer = parse_answer(f"{NAME}. 60 IN A 192.0.2.1", is_authoritative=False)
    assert isinstance(answer, QueryFailure)
    assert "non-authoritative" in answer.sentence
    assert isinstance(parse_answer(rcode="NXDOMAIN", is_authoritative=False), QueryFailure)


def test_cname_is_reported_as_alias() -> None:
    answer = parse_answer(
        f"{NAME}. 60 IN CNAME other.example.net.", "other.example.net. 60 IN A 1.2.3.4"
    )
    assert answer == Records((), 60, cname="other.example.net")
    assert str(answer) == "returns a CNAME to other.example.net"


def test_records_of_other_names_and_types_are_ignored() -> None:
    other_records = (f"{NAME}. 60 IN AAAA 2001:db8::1", "mail.example.org. 60 IN A 192.0.2.9")
    assert parse_answer(*other_records) == Records()


def test_the_case_of_names_does_not_matter() -> None:
    assert parse_answer("WWW.Example.ORG. 60 IN A 192.0.2.1") == Records(("192.0.2.1",), 60)


def test_ns_targets_are_extracted_from_response() -> None:
    question = Question("example.org", "NS")
    message = make_response(
        question, "example.org. 60 IN NS ns2.example.net.", "example.org. 60 IN NS a.b."
    )
    assert sorted(parse_ns_hosts(question, message)) == ["a.b", "ns2.example.net"]
    assert parse_ns_hosts(question, make_response(question)) == ()


def test_records_are_formatted_as_short_summary() -> None:
    assert str(Records(("192.0.2.2", "192.0.2.1"), 60)) == "returns 192.0.2.1, 192.0.2.2 (TTL 60)"
    addresses = tuple(f"192.0.2.{i}" for i in range(1, 9))
    assert str(Records(addresses, 60)).endswith("192.0.2.4 and 4 more (TTL 60)")
    assert str(Records()) == "returns no records"
