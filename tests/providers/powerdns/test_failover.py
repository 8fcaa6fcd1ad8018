"""PowerDNS: a failover reaches secondaries and keeps DNSSEC valid, or is reported beforehand."""

import json
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import dns.message
import dns.opcode
import httpx
import pytest
import trio

from dnslb.errors import ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import RRset, RRsetKey
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.powerdns.harness import (
    MARKER_RRSET,
    NEW_RRSET,
    OLD_RRSET,
    WWW,
    ZONE,
    http_response,
    provider,
    write_rrset,
)
from tests.system.servers.pdns import Pdns, make_api_rrset, pdns, pdns_server, start_pdns

pytestmark = pytest.mark.slow

__all__ = ["pdns", "pdns_server"]
API_NAME = f"api.{ZONE}"
NAMES = frozenset({WWW})
WWW_RRSET = make_api_rrset(WWW, "A", *OLD_RRSET.values)


def with_disabled_record(rrset: dict[str, Any], content: str) -> dict[str, Any]:
    return rrset | {"records": [*rrset["records"], {"content": content, "disabled": True}]}


def store_invalid_record(pdns: Pdns, name: str, rtype: str) -> None:
    pdns.insert_row("records", ZONE, name=name, type=rtype, content="not valid", ttl=60, disabled=0)


class InterceptingProxy:
    """Forwards requests to PowerDNS, unless the path ends in a key of ``responses_by_suffix``."""

    def __init__(self, pdns: Pdns, responses_by_suffix: dict[str, tuple[int, object]]) -> None:
        self.requests: list[str] = []
        self._pdns = pdns
        self._responses_by_suffix = responses_by_suffix

    async def start(self, nursery: trio.Nursery) -> str:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, self._handle_connection, [listener])
        return f"http://127.0.0.1:{listener.socket.getsockname()[1]}"

    async def _handle_connection(self, stream: trio.SocketStream) -> None:
        # The provider cancels its other requests when one fails.
        with suppress(trio.BrokenResourceError):
            async with stream:
                request = b""
                async for chunk in stream:
                    request += chunk
                    if request.endswith(b"\r\n\r\n" if request.startswith(b"GET") else b"}"):
                        await stream.send_all(await self._respond(request))
                        return

    async def _respond(self, request: bytes) -> bytes:
        method, target = request.decode().split()[:2]
        self.requests.append(f"{method} {target}")
        for suffix, (status, body) in self._responses_by_suffix.items():
            if target.endswith(suffix):
                return http_response(status, json.dumps(body).encode())
        url = httpx.URL(self._pdns.url)
        async with await trio.open_tcp_stream(url.host, url.port or 80) as upstream:
            await upstream.send_all(request)
            return b"".join([chunk async for chunk in upstream])


@pytest.fixture(scope="module")
def pdns_without_rectify_or_notify(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Pdns]:
    """A server that neither rectifies nor notifies."""
    server = start_pdns(tmp_path_factory.mktemp("pdns"), "default-api-rectify=no", "primary=no")
    yield server
    server.stop()


# ------------------------------------------------------------------------------------ secondaries


async def test_write_to_primary_zone_sends_notify(pdns: Pdns) -> None:
    with trio.socket.socket(type=trio.socket.SOCK_DGRAM) as secondary_socket:
        await secondary_socket.bind(("127.0.0.1", 0))
        pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET, kind="Master")
        address = f"127.0.0.1:{secondary_socket.getsockname()[1]}"
        pdns.insert_row("domainmetadata", ZONE, kind="ALSO-NOTIFY", content=address)
        dump_lines: list[str] = []
        await write_rrset(provider(pdns.url, dump=dump_lines.append), OLD_RRSET, NEW_RRSET)
        assert any("> PUT " in line and "/notify" in line for line in dump_lines)
        with trio.fail_after(WAIT_TIMEOUT_S):
            message = dns.message.from_wire(await secondary_socket.recv(512))
    assert (message.opcode(), str(message.question[0].name)) == (dns.opcode.NOTIFY, f"{ZONE}.")


async def test_write_to_native_zone_sends_no_notify(pdns: Pdns) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET)
    dump_lines: list[str] = []
    await write_rrset(provider(pdns.url, dump=dump_lines.append), OLD_RRSET, NEW_RRSET)
    assert not any("/notify" in line for line in dump_lines)


async def test_failed_notify_is_logged_and_does_not_fail_the_write(
    pdns: Pdns, nursery: trio.Nursery, caplog: pytest.LogCaptureFixture
) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET, kind="Master")
    await write_rrset(
        provider(await InterceptingProxy(pdns, {"/notify": (403, "no")}).start(nursery)),
        OLD_RRSET,
        NEW_RRSET,
    )
    assert pdns.records(ZONE)[WWW, "A"] == (60, list(NEW_RRSET.values))
    assert "xfr-cycle-interval" in caplog.text


async def test_consecutive_writes_raise_an_epoch_serial(pdns: Pdns) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET, kind="Master", soa_edit_api="EPOCH")
    dns_provider = provider(pdns.url)
    await write_rrset(dns_provider, OLD_RRSET, NEW_RRSET)
    first_serial = pdns.call_api("GET", f"/{ZONE}.")["serial"]
    pdns.change(ZONE, WWW_RRSET)
    assert pdns.call_api("GET", f"/{ZONE}.")["serial"] > first_serial


async def test_primary_zone_on_server_that_never_notifies_is_not_ready(
    pdns_without_rectify_or_notify: Pdns,
) -> None:
    name = "www.example.net"
    pdns_without_rectify_or_notify.add_zone(
        "example.net", make_api_rrset(name, "A", "192.0.2.1"), kind="Master"
    )
    dns_provider = provider(pdns_without_rectify_or_notify.url)
    assert (
        "primary=yes"
        in (await dns_provider.read("example.net", frozenset({name}))).blockers[name, "A"].fix
    )
    pdns_without_rectify_or_notify.call_api("PUT", "/example.net.", {"kind": "Native"})
    assert (await dns_provider.read("example.net", frozenset({name}))).blockers == {}


# ----------------------------------------------------------------------------------------- DNSSEC


async def test_signed_zone_is_written_if_the_server_rectifies_by_default(pdns: Pdns) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET, dnssec=True)
    assert (await provider(pdns.url).read(ZONE, NAMES)).blockers == {}
    await write_rrset(provider(pdns.url), OLD_RRSET, NEW_RRSET)


async def test_signed_zone_with_api_rectify_off_is_not_written(pdns: Pdns) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET, dnssec=True, api_rectify=False)
    with pytest.raises(ProviderRefusal, match=r"set-meta example\.org API-RECTIFY 1"):
        await write_rrset(provider(pdns.url), OLD_RRSET, NEW_RRSET)
    assert pdns.records(ZONE)[WWW, "A"] == (60, list(OLD_RRSET.values))


async def test_server_default_without_rectify_is_refused_until_the_zone_overrides_it(
    pdns_without_rectify_or_notify: Pdns,
) -> None:
    pdns_without_rectify_or_notify.add_zone(ZONE, WWW_RRSET, MARKER_RRSET, dnssec=True)
    dns_provider = provider(pdns_without_rectify_or_notify.url)
    with pytest.raises(ProviderRefusal, match="API-RECTIFY 1"):
        await dns_provider.read(ZONE, NAMES)
    pdns_without_rectify_or_notify.insert_row(
        "domainmetadata", ZONE, kind="API-RECTIFY", content="1"
    )
    await write_rrset(dns_provider, OLD_RRSET, NEW_RRSET)


@pytest.mark.parametrize("denied_paths", [(), ("/metadata", "/config", "/localhost")])
async def test_presigned_zone_is_refused(
    pdns: Pdns, nursery: trio.Nursery, denied_paths: tuple[str, ...]
) -> None:
    signature = f"SOA 13 2 60 20300101000000 20200101000000 1 {ZONE}. AAAA"
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET)
    pdns.insert_row("records", ZONE, name=ZONE, type="RRSIG", content=signature, ttl=60, disabled=0)
    pdns.insert_row("domainmetadata", ZONE, kind="PRESIGNED", content="1")
    url = await InterceptingProxy(pdns, dict.fromkeys(denied_paths, (403, "no"))).start(nursery)
    with pytest.raises(ProviderRefusal, match="is presigned"):
        await provider(url).read(ZONE, NAMES)


async def test_key_limited_to_the_records_of_a_zone_can_fail_over(
    pdns: Pdns, nursery: trio.Nursery
) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET, kind="Master", dnssec=True)
    denials_by_path = dict.fromkeys(("/metadata", "/config", "/localhost"), (403, "no"))
    dns_provider = provider(await InterceptingProxy(pdns, dict(denials_by_path)).start(nursery))
    assert (await dns_provider.read(ZONE, NAMES)).blockers == {}
    await write_rrset(dns_provider, OLD_RRSET, NEW_RRSET)


# ----------------------------------------------------------------- disabled and malformed records


@pytest.mark.parametrize(
    ("rtype", "primary_ip", "standby_ip"),
    [("A", "192.0.2.1", "192.0.2.2"), ("AAAA", "2001:db8::1", "::2")],
)
async def test_disabled_standby_is_enabled_only_while_published(
    pdns: Pdns, rtype: str, primary_ip: str, standby_ip: str
) -> None:
    pdns.add_zone(
        ZONE, with_disabled_record(make_api_rrset(WWW, rtype, primary_ip), standby_ip), MARKER_RRSET
    )
    key = RRsetKey(WWW, rtype)
    dns_provider = provider(pdns.url)
    reading = await dns_provider.read(ZONE, NAMES)
    await write_rrset(dns_provider, reading.rrsets[key], RRset(key, 60, (standby_ip,)))
    assert pdns.records(ZONE)[key] == (60, [standby_ip])

    restarted = provider(pdns.url)
    standby_rrset = (await restarted.read(ZONE, NAMES)).rrsets[key]
    await write_rrset(restarted, standby_rrset, reading.rrsets[key], reading.attributes[key])
    assert pdns.records(ZONE)[key] == (60, [f"#{standby_ip}", primary_ip])


async def test_comments_survive_the_deletion_of_the_last_record(pdns: Pdns) -> None:
    comments = [{"content": "ticket 17", "account": "ops", "modified_at": 1_700_000_000}]
    pdns.add_zone(ZONE, WWW_RRSET | {"comments": comments}, MARKER_RRSET)
    await write_rrset(provider(pdns.url), OLD_RRSET, None)
    reading = await provider(pdns.url).read(ZONE, NAMES)
    assert (reading.rrsets, reading.blockers) == ({}, {})
    await write_rrset(provider(pdns.url), None, NEW_RRSET)
    (rrset,) = (r for r in pdns.call_api("GET", f"/{ZONE}.")["rrsets"] if r["name"] == f"{WWW}.")
    assert rrset["comments"] == comments


@pytest.mark.parametrize("corrupt_name", [f"other.{ZONE}", ZONE])
async def test_malformed_record_at_another_name_blocks_nothing_and_disabled_records_stay(
    pdns: Pdns, corrupt_name: str
) -> None:
    pdns.add_zone(ZONE, with_disabled_record(WWW_RRSET, "192.0.2.9"), MARKER_RRSET)
    store_invalid_record(pdns, corrupt_name, "MX")
    dns_provider = provider(pdns.url)
    reading = await dns_provider.read(ZONE, NAMES)
    assert (reading.rrsets, reading.blockers) == ({OLD_RRSET.key: OLD_RRSET}, {})
    assert await dns_provider.name_servers(ZONE) == ("ns.example.net",)
    await write_rrset(dns_provider, OLD_RRSET, NEW_RRSET)
    pdns.change(ZONE, make_api_rrset(corrupt_name, "MX"))
    assert pdns.records(ZONE)[WWW, "A"] == (60, ["#192.0.2.9", "192.0.2.1"])


async def test_malformed_address_blocks_only_its_name_and_is_not_read_as_absent(pdns: Pdns) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET)
    store_invalid_record(pdns, API_NAME, "A")
    dns_provider = provider(pdns.url)
    reading = await dns_provider.read(ZONE, NAMES | {API_NAME})
    assert {key.name for key in reading.blockers} == {API_NAME}
    assert "pdnsutil check-zone example.org" in reading.blockers[API_NAME, "A"].fix
    assert (API_NAME, "A") in reading.rrsets
    await write_rrset(dns_provider, OLD_RRSET, NEW_RRSET)


async def test_reading_by_name_finds_wildcards_and_delegations(pdns: Pdns) -> None:
    wildcard = make_api_rrset(f"*.{ZONE}", "MX", "10 mail.example.net.")
    pdns.add_zone(
        ZONE, wildcard, make_api_rrset(f"sub.{ZONE}", "NS", "ns.example.net."), MARKER_RRSET
    )
    store_invalid_record(pdns, f"other.{ZONE}", "A")
    reading = await provider(pdns.url).read(ZONE, NAMES | {f"a.sub.{ZONE}"})
    assert {name: wildcard.rtypes for name, wildcard in reading.wildcards.items()} == {WWW: ("MX",)}
    assert {key.name for key in reading.blockers} == {f"a.sub.{ZONE}"}


async def test_version_4_zone_is_not_written_if_disabled_records_cannot_be_listed(
    pdns: Pdns, nursery: trio.Nursery
) -> None:
    pdns.add_zone(ZONE, with_disabled_record(WWW_RRSET, "192.0.2.9"), MARKER_RRSET)
    store_invalid_record(pdns, API_NAME, "A")
    empty_search_responses = {"/localhost": (200, {"version": "4.9.0"}), "max=10000": (200, [])}
    with pytest.raises(ProviderTemporary, match="cannot list the disabled records"):
        await write_rrset(
            provider(await InterceptingProxy(pdns, dict(empty_search_responses)).start(nursery)),
            OLD_RRSET,
            NEW_RRSET,
        )


# ------------------------------------------------------------------------------------- PowerDNS 5

VERSION_5_RESPONSES: dict[str, tuple[int, object]] = {"/localhost": (200, {"version": "5.1.4"})}


async def test_version_5_is_read_by_name_with_the_marker_last(
    pdns: Pdns, nursery: trio.Nursery
) -> None:
    pdns.add_zone(ZONE, WWW_RRSET, MARKER_RRSET)
    proxy = InterceptingProxy(pdns, VERSION_5_RESPONSES)
    assert (await provider(await proxy.start(nursery)).read(ZONE, NAMES)).rrsets
    queries = [
        request.partition("?")[2] for request in proxy.requests if f"/zones/{ZONE}" in request
    ]
    assert sorted(queries[:-1]) == [f"rrset_name={ZONE}.", f"rrset_name={WWW}."]
    assert queries[-1] == f"rrset_name=_dnslb.{ZONE}."


async def test_name_in_a_zone_variant_is_not_ready_but_still_written(
    pdns: Pdns, nursery: trio.Nursery
) -> None:
    """The responses about variants have the form that PowerDNS 5.1.4 gives them."""
    pdns.add_zone(ZONE, WWW_RRSET, make_api_rrset(API_NAME, "A", "192.0.2.1"), MARKER_RRSET)
    variant_id = f"{ZONE}..inside"
    zone_names = (f"{ZONE}.", variant_id, f"{ZONE}..deleted", "example.net..inside")
    variant = {"id": variant_id, "name": variant_id}
    responses_by_path = VERSION_5_RESPONSES | {
        "/zones?dnssec=false": (200, [{"id": name, "name": name} for name in zone_names]),
        f"/{variant_id}?rrset_name={WWW}.": (200, variant | {"rrsets": [WWW_RRSET]}),
        f"/{variant_id}?rrset_name={API_NAME}.": (200, variant | {"rrsets": []}),
        f"..deleted?rrset_name={WWW}.": (404, "Not Found"),
        f"..deleted?rrset_name={API_NAME}.": (404, "Not Found"),
    }
    dns_provider = provider(await InterceptingProxy(pdns, responses_by_path).start(nursery))
    blockers_by_key = (await dns_provider.read(ZONE, NAMES | {API_NAME})).blockers
    assert list(blockers_by_key) == [OLD_RRSET.key]
    assert f"({variant_id})" in blockers_by_key[OLD_RRSET.key].cause
    await write_rrset(dns_provider, OLD_RRSET, NEW_RRSET)


async def test_closed_connection_names_webserver_allow_from(nursery: trio.Nursery) -> None:
    (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    nursery.start_soon(trio.serve_listeners, trio.SocketStream.aclose, [listener])
    with pytest.raises(ProviderTemporary, match="webserver-allow-from"):
        await provider(f"http://127.0.0.1:{listener.socket.getsockname()[1]}").find_zone(WWW)
