"""Builds DNS responses for the verifier's tests."""

import dns.message
import dns.name

from dnslb.net.dns.wire import DnsRequest, DnsResponse, encode_query, parse_response
from dnslb.verify.dns_query import Question


def make_response(
    dns_question: Question, *records: str, rcode: str = "NOERROR", has_aa_flag: bool = True
) -> DnsResponse:
    """Build the response of a server with these records."""
    request = DnsRequest(
        encode_query(dns_question.name, dns_question.rtype, 7, dns_question.rclass)
    )
    question = dns.message.from_wire(request.wire).question[0].to_text()
    text = f"id 7\nopcode QUERY\nrcode {rcode}\nflags QR {'AA' if has_aa_flag else ''}\n;QUESTION\n"
    text += f"{question}\n;ANSWER\n" + "\n".join(records) + "\n"
    response_bytes = dns.message.from_text(text, origin=dns.name.root, relativize=False).to_wire()
    assert response_bytes is not None
    return parse_response(response_bytes, request)
