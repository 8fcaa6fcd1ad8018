"""The resolver follows names at a real `named` whose records change."""

from collections.abc import Callable

import dns.flags
import dns.message
import dns.rcode
import dns.rdatatype
import dns.rrset
import pytest
import trio

from dnslb.net.dns import resolver as resolver_module
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult, SrvRecord
from dnslb.net.dns.resolv_conf import ResolvConf
from dnslb.net.dns.resolver import SystemResolver
from tests.patience import WAIT_TIMEOUT_S
from tests.system.servers.named import NamedZone, StartNamed, start_named
from tests.verify.scripted_server import ScriptedServer

__all__ = ["start_named"]
ZONE_RECORDS_TEXT = """
lb A 192.0.2.2
lb A 192.0.2.1
lb AAAA 2001:db8::1
alias 30 CNAME lb
blocked A 0.0.0.0
_http._tcp SRV 1 5 8081 lb
_http._tcp SRV 2 5 8082 alias
_ftp._tcp SRV 0 0 0 .
"""
IP_A, IP_B, IPV6_ADDRESS = "192.0.2.1", "192.0.2.2", "2001:db8::1"
IP_C = "192.0.2.9"


@pytest.mark.slow
async def test_records_are_resolved_and_errors_are_not_treated_as_empty(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone("example.org", ZONE_RECORDS_TEXT))
    conf = ResolvConf((server.address[0],), timeout_s=WAIT_TIMEOUT_S)
    resolver = SystemResolver(conf, server.port)
    assert await resolver.find_addresses("lb.example.org") == LookupResult(
        (IP_A, IP_B, IPV6_ADDRESS), 60
    )
    assert await resolver.find_addresses("alias.example.org") == LookupResult(
        (IP_A, IP_B, IPV6_ADDRESS), 30, aliases=("lb.example.org",)
    )
    assert await resolver.find_addresses("none.example.org") == LookupResult(())
    assert await resolver.find_services("_http._tcp.example.org") == LookupResult(
        (SrvRecord("alias.example.org", 8082, 2), SrvRecord("lb.example.org", 8081, 1)), 60
    )
    assert await resolver.find_services("_ftp._tcp.example.org") == LookupResult((), 60)
    for name, reason in (
        ("blocked.example.org", "unroutable address 0.0.0.0"),
        ("other.example", "REFUSED"),
    ):
        with pytest.raises(LookupFailed, match=reason):
            await resolver.find_addresses(name)
    server.change("example.org", lambda update: update.replace("lb", 60, "A", "192.0.2.3"))
    assert await resolver.find_addresses("lb.example.org") == LookupResult(
        ("192.0.2.3", IPV6_ADDRESS), 60
    )


async def test_zone_lookup_does_not_follow_cname(start_named: StartNamed) -> None:
    zones = (NamedZone("example.org", "www CNAME example.net.\n"), NamedZone("example.net"))
    server = start_named(*zones)
    conf = ResolvConf((server.address[0],), timeout_s=WAIT_TIMEOUT_S)
    resolver = SystemResolver(conf, server.port)
    expected_zone = ("example.org", ("ns1.example.org",))
    assert await resolver.find_zone("www.example.org") == expected_zone
    assert await resolver.find_zone("a.b.example.org") == expected_zone


class FakeDnsServer:
    """A server that has only A records, by name. ``servfail_names``: names that get SERVFAIL."""

    def __init__(self, **values_by_name: str) -> None:
        self.ips_by_name = {name.replace("_", "."): value for name, value in values_by_name.items()}
        self.servfail_names: set[str] = set()
        self.queried_names: list[str] = []

    def build_responses(self, raw_query: bytes) -> list[bytes]:
        query = dns.message.from_wire(raw_query)
        name = query.question[0].name.to_text(omit_final_dot=True)
        if query.question[0].rdtype == dns.rdatatype.A:
            self.queried_names.append(name)
        reply = dns.message.make_response(query)
        if name in self.servfail_names:
            reply.set_rcode(dns.rcode.SERVFAIL)
        elif name not in self.ips_by_name:
            reply.set_rcode(dns.rcode.NXDOMAIN)
        elif query.question[0].rdtype == dns.rdatatype.A:
            reply.answer.append(
                dns.rrset.from_text(f"{name}.", 60, "IN", "A", *self.ips_by_name[name].split())
            )
        return [reply.to_wire()]

    async def start_resolver(
        self, nursery: trio.Nursery, *search_domains: str, ndots: int = 1
    ) -> SystemResolver:
        server = await ScriptedServer(self.build_responses).start(nursery)
        conf = ResolvConf((server.address,), search_domains, ndots, timeout_s=WAIT_TIMEOUT_S)
        return SystemResolver(conf, server.port)


async def test_search_domains_are_tried_in_libc_order(nursery: trio.Nursery) -> None:
    server = FakeDnsServer(web_shop=IP_C, web_shop_svc_local=IP_A, db_shop=IP_B)
    pod_resolver = await server.start_resolver(nursery, "other.svc.local", "svc.local", ndots=5)
    assert (await pod_resolver.find_addresses("web.shop")).records == (IP_A,)
    assert server.queried_names == ["web.shop.other.svc.local", "web.shop.svc.local"]
    assert (await pod_resolver.find_addresses("web.shop.")).records == (IP_C,), "the name itself"
    assert (await pod_resolver.find_addresses("db.shop")).records == (IP_B,)
    desktop_resolver = await server.start_resolver(nursery, "svc.local")
    assert (await desktop_resolver.find_addresses("web.shop")).records == (IP_C,)
    server.servfail_names.add("db.shop.other.svc.local")
    assert (await pod_resolver.find_addresses("db.shop")).records == (IP_B,), (
        "that domain does not work"
    )


async def test_servfail_does_not_fall_through_to_another_search_candidate(
    nursery: trio.Nursery,
) -> None:
    server = FakeDnsServer(web_shop=IP_C, web_shop_svc_local=IP_A)
    resolver = await server.start_resolver(nursery, "svc.local", ndots=5)
    assert (await resolver.find_addresses("web.shop")).records == (IP_A,)
    server.servfail_names.add("web.shop.svc.local")
    with pytest.raises(LookupFailed, match="SERVFAIL"):
        await resolver.find_addresses("web.shop")


async def test_query_uses_edns_and_falls_back_if_refused(nursery: trio.Nursery) -> None:
    """Consul supports EDNS, and other servers refuse it (RFC 6891, 7)."""
    fake_dns = FakeDnsServer(web=f"{IP_A} {IP_B} {IP_C}")
    refuses_edns = False

    def reply(raw_query: bytes) -> list[bytes]:
        has_edns = dns.message.from_wire(raw_query).edns >= 0
        if has_edns and refuses_edns:
            response = dns.message.make_response(dns.message.from_wire(raw_query))
            response.use_edns(False)
            response.set_rcode(dns.rcode.FORMERR)
            return [response.to_wire()]
        fake_dns.ips_by_name["web"] = f"{IP_A} {IP_B} {IP_C}" if has_edns else IP_B
        return fake_dns.build_responses(raw_query)

    server = await ScriptedServer(reply).start(nursery)
    resolver = SystemResolver(ResolvConf((server.address,), timeout_s=WAIT_TIMEOUT_S), server.port)
    assert (await resolver.find_addresses("web")).records == (IP_A, IP_B, IP_C)
    refuses_edns = True
    assert (await resolver.find_addresses("web")).records == (IP_B,)


def make_response(raw_query: bytes, *records: str, rcode: int = 0, flags: int = 0) -> bytes:
    """Build a response with ``records`` for the queried name."""
    reply = dns.message.make_response(dns.message.from_wire(raw_query))
    reply.set_rcode(dns.rcode.Rcode(rcode))
    reply.flags |= flags
    for record in records:
        rtype, rdata = record.split()
        reply.answer.append(dns.rrset.from_text("web.", 60, "IN", rtype, rdata))
    return reply.to_wire()


UNUSABLE_RESPONSES = {
    "error": (lambda query: make_response(query, rcode=2), "returned SERVFAIL"),
    "circle": (lambda query: make_response(query, "CNAME web."), "returned a CNAME loop"),
    "truncated": (
        lambda query: make_response(query, flags=dns.flags.TC),
        "no valid response from .*it closed",
    ),
    "other id": (
        lambda query: make_response(bytes([query[0] ^ 1]) + query[1:], f"A {IP_A}"),
        "timeout waiting for",
    ),
    "damaged": (lambda query: make_response(query, f"A {IP_A}")[:-1], "timeout waiting for"),
}


@pytest.mark.parametrize(
    ("make_reply", "reason"), UNUSABLE_RESPONSES.values(), ids=UNUSABLE_RESPONSES
)
async def test_unusable_response_is_not_treated_as_no_records(
    nursery: trio.Nursery, make_reply: Callable[[bytes], bytes], reason: str
) -> None:
    server = await ScriptedServer(lambda query: [make_reply(query)], lambda query: []).start(
        nursery
    )
    resolver = SystemResolver(ResolvConf((server.address,), timeout_s=0.2), server.port)
    with pytest.raises(LookupFailed, match=reason):
        await resolver.find_addresses("web.")


async def test_resolver_tries_next_server_and_retries_truncated_response_over_tcp(
    nursery: trio.Nursery,
) -> None:
    queries: list[int] = []

    def reply(raw_query: bytes) -> list[bytes]:
        queries.append(len(queries))
        is_first_attempt = len(queries) % 2 == 1
        return [
            make_response(raw_query, rcode=5)
            if is_first_attempt
            else make_response(raw_query, flags=dns.flags.TC)
        ]

    server = await ScriptedServer(reply, lambda query: [make_response(query, "NS ns1.")]).start(
        nursery
    )
    two_server_conf = ResolvConf((server.address, server.address), timeout_s=WAIT_TIMEOUT_S)
    assert await SystemResolver(two_server_conf, server.port).find_zone("web") == ("web", ("ns1",))
    assert len(queries) == 2


async def test_name_missing_from_dns_falls_back_to_etc_hosts(
    nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    addresses_by_host = {"web": (IP_A, "127.0.1.1"), "both": (IP_A,), "here": ("127.0.0.1",)}
    monkeypatch.setattr(resolver_module, "read_hosts", lambda name: addresses_by_host.get(name, ()))
    server = FakeDnsServer(both=IP_B)
    resolver = await server.start_resolver(nursery)
    assert (await resolver.find_addresses("web")).records == (IP_A,)
    assert (await resolver.find_addresses("both")).records == (IP_B,)
    assert not (await resolver.find_addresses("here")).records
    server.servfail_names.add("web")
    with pytest.raises(LookupFailed) as exc_info:
        await resolver.find_addresses("web")
    assert exc_info.value.hosts_entries == (IP_A,)
