"""The PowerDNS provider against a real server: data that it preserves, and its error messages."""

from collections.abc import Callable
from pathlib import Path
from typing import Any

import dns.message
import dns.query
import pytest
import trio

from dnslb.errors import (
    ConfigError,
    DnslbError,
    OutcomeUnknown,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.model.redaction import REDACTED
from dnslb.net.system.file_io_timeouts import SecretFile
from dnslb.providers.powerdns.provider import PowerDnsProvider, PowerDnsService
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.powerdns.harness import (
    MARKER_RRSET,
    NEW_RRSET,
    OLD_RRSET,
    TOKEN,
    WWW,
    ZONE,
    http_response,
    provider,
    write_rrset,
)
from tests.system.servers.pdns import API_KEY, Pdns, make_api_rrset, pdns, pdns_server

__all__ = ["pdns", "pdns_server"]


# ------------------------------------------------------------------------------ a real server


@pytest.mark.slow
async def test_disabled_records_and_comments_are_preserved(pdns: Pdns) -> None:
    www_rrset = make_api_rrset(WWW, "A", *OLD_RRSET.values, "192.0.2.9")
    www_rrset["records"][2]["disabled"] = True
    www_rrset["comments"] = [{"content": "do not touch", "account": "ops"}]
    pdns.add_zone(ZONE, www_rrset, MARKER_RRSET)
    await write_rrset(provider(pdns.url), OLD_RRSET, NEW_RRSET)
    assert pdns.records(ZONE)[WWW, "A"] == (60, ["#192.0.2.9", "192.0.2.1"])
    await write_rrset(provider(pdns.url), NEW_RRSET, None)
    assert pdns.records(ZONE)[WWW, "A"] == (60, ["#192.0.2.9"])
    (stored_rrset,) = [
        api_rrset
        for api_rrset in pdns.call_api("GET", f"/{ZONE}.")["rrsets"]
        if api_rrset["name"] == f"{WWW}."
    ]
    assert [comment["content"] for comment in stored_rrset["comments"]] == ["do not touch"]


async def test_plan_is_applied_atomically(pdns: Pdns) -> None:
    new_rrset = RRset(RRsetKey("new.example.org", "A"), 60, NEW_RRSET.values)

    class RacingService(PowerDnsService):
        async def change(self, *arguments: Any) -> None:
            pdns.change(ZONE, make_api_rrset("new.example.org", "CNAME", "elsewhere.example.net."))
            await super().change(*arguments)

    pdns.add_zone(ZONE, make_api_rrset(WWW, "A", *OLD_RRSET.values), MARKER_RRSET)
    dns_provider = PowerDnsProvider(RacingService(pdns.url, lambda: API_KEY), TOKEN.owner_id)
    changes = (
        RRsetChange(OLD_RRSET.key, OLD_RRSET, NEW_RRSET, "t", "health"),
        RRsetChange(new_rrset.key, None, new_rrset, "t", "health"),
    )
    prepared_write = await dns_provider.prepare(Plan(ZONE, changes, TOKEN.term), TOKEN)
    with pytest.raises(ProviderRefusal, match="Conflicts with pre-existing RRset"):
        await prepared_write.send()
    assert pdns.records(ZONE)[WWW, "A"] == (60, list(OLD_RRSET.values))


@pytest.mark.parametrize(
    ("name", "record", "message"),
    [
        (
            "a.b.example.org",
            make_api_rrset("b.example.org", "NS", "ns.example.net."),
            "below the NS",
        ),
        (
            "a.d.example.org",
            make_api_rrset("d.example.org", "DNAME", "example.net."),
            "below the DNAME",
        ),
        (WWW, make_api_rrset(WWW, "ALIAS", "example.net."), "type ALIAS at PowerDNS"),
        (
            WWW,
            make_api_rrset(WWW, "LUA", "A \"ifportup(443, {'192.0.2.1'})\""),
            "type LUA at PowerDNS",
        ),
    ],
)
async def test_names_with_conflicting_record_types_are_refused(
    pdns: Pdns, name: str, record: dict[str, Any], message: str
) -> None:
    pdns.add_zone(ZONE, record, MARKER_RRSET)
    dns_provider = provider(pdns.url)
    assert message in (await dns_provider.read(ZONE, frozenset({name}))).blockers[name, "A"].cause
    with pytest.raises(ProviderRefusal, match=message):
        await write_rrset(dns_provider, None, RRset(RRsetKey(name, "A"), 60, ("192.0.2.1",)))


async def test_secondary_zone_is_refused(pdns: Pdns) -> None:
    pdns.add_zone(ZONE, kind="Slave", nameservers=[], masters=["127.0.0.9"])
    pdns.change(ZONE, make_api_rrset(WWW, "A", "192.0.2.1"))
    with pytest.raises(ProviderRefusal, match="point dnslb at its primary server"):
        await provider(pdns.url).read(ZONE, frozenset({WWW}))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("soa_edit_api", "soa_edit"),
    [
        ("DEFAULT", ""),
        ("increase", ""),
        ("SOA-EDIT-INCREASE", ""),
        ("SOA-EDIT", "INCREMENT-WEEKS"),
        ("", ""),
        ("", "INCEPTION-EPOCH"),
        ("", "INCEPTION-INCREMENT"),
        ("INCEPTION-INCREMENT", ""),
        ("SOA-EDIT", ""),
        ("SOA-EDIT", "NONE"),
        ("SOA-EDIT", "INCEPTION-EPOCH"),
    ],
)
async def test_each_write_raises_the_serial_that_a_primary_zone_serves(
    pdns: Pdns, soa_edit_api: str, soa_edit: str
) -> None:
    def served_soa() -> tuple[int, object]:
        """Return the serial, and the rest of the SOA record."""
        query = dns.message.make_query(ZONE, "SOA")
        (rrset,) = dns.query.tcp(query, "127.0.0.1", WAIT_TIMEOUT_S, pdns.port).answer
        return rrset[0].serial, (rrset.ttl, rrset[0].replace(serial=0))

    pdns.add_zone(ZONE, MARKER_RRSET, kind="Master")
    pdns.call_api("PUT", f"/{ZONE}.", {"soa_edit_api": soa_edit_api, "soa_edit": soa_edit})
    dns_provider = provider(pdns.url)
    for before, after in ((None, OLD_RRSET), (OLD_RRSET, NEW_RRSET)):
        old_serial, old_fields = served_soa()
        await write_rrset(dns_provider, before, after)
        serial, fields = served_soa()
        assert serial > old_serial
        assert fields == old_fields
    assert pdns.records(ZONE)[WWW, "A"] == (60, list(NEW_RRSET.values))
    assert not (await dns_provider.read(ZONE, frozenset({WWW}))).blockers


async def test_zone_with_underscore_and_mixed_case_is_found(pdns: Pdns) -> None:
    pdns.add_zone("_sites.Example.org")
    dns_provider = provider(pdns.url)
    assert await dns_provider.find_zone("www._sites.example.org") == "_sites.example.org"
    assert (
        await dns_provider.read("_sites.example.org", frozenset({"www._sites.example.org"}))
    ).rrsets == {}
    assert await dns_provider.name_servers("_sites.example.org") == ("ns.example.net",)


async def test_created_and_deleted_zones_are_noticed(pdns: Pdns) -> None:
    pdns.add_zone("example.net")
    dns_provider = provider(pdns.url)
    with pytest.raises(ProviderRefusal, match=r"has no zone example\.org"):
        await dns_provider.read(ZONE, frozenset({WWW}))
    pdns.add_zone(ZONE)
    assert (await dns_provider.read(ZONE, frozenset({WWW}))).rrsets == {}
    pdns.call_api("DELETE", f"/{ZONE}.")
    with pytest.raises(ProviderRefusal, match=r"has no zone example\.org"):
        await dns_provider.read(ZONE, frozenset({WWW}))


async def test_server_without_zones_is_refused_with_url_hint(pdns: Pdns) -> None:
    with pytest.raises(ProviderRefusal, match="has no zones; check powerdns-url"):
        await provider(pdns.url).find_zone(WWW)


async def test_rejected_api_key_is_reread_from_its_file(pdns: Pdns, tmp_path: Path) -> None:
    pdns.add_zone(ZONE, MARKER_RRSET)
    api_keys = ["an older key"]
    with pytest.raises(ProviderRefusal, match=r"HTTP 401 .*check that powerdns-key"):
        await provider(pdns.url, key=lambda: api_keys[-1]).find_zone(WWW)
    key_file = SecretFile(tmp_path / "key", lambda: api_keys.append(API_KEY) is None)
    dns_provider = provider(pdns.url, key=lambda: api_keys[-1], key_file=key_file)
    assert await dns_provider.find_zone(WWW) == ZONE


async def test_rejected_api_key_names_the_restart_that_systemd_requires(
    pdns: Pdns, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path))
    with pytest.raises(ProviderRefusal, match=r"HTTP 401.*systemctl restart dnslb"):
        await provider(pdns.url, key=lambda: "an older key").find_zone(WWW)


async def test_dump_shows_requests_but_not_the_api_key(pdns: Pdns) -> None:
    pdns.add_zone(ZONE, make_api_rrset(WWW, "A", *OLD_RRSET.values), MARKER_RRSET)
    dump_lines: list[str] = []
    await write_rrset(provider(pdns.url, dump=dump_lines.append), OLD_RRSET, NEW_RRSET)
    dump = "\n".join(dump_lines)
    assert "> PATCH " in dump
    assert "192.0.2.2" in dump
    assert API_KEY not in dump


# ---------------------------------------------------------------------- a server that goes wrong

ZONES_BODY = b'[{"id": "example.org.", "name": "example.org."}]'
RECORDS_BODY = b"""{"id": "example.org.", "name": "example.org.", "rrsets": [
  {"name": "www.example.org.", "type": "A", "ttl": 60,
   "records": [{"content": "192.0.2.1"}, {"content": "192.0.2.2"}]},
  {"name": "_dnslb.example.org.", "type": "TXT", "ttl": 300,
   "records": [{"content": "\\"dnslb owner=tests epoch=1 term=1 nonce=nonce\\""}]}]}"""


type ServerFactory = Callable[..., Any]


@pytest.fixture
async def start_faulty_server(nursery: trio.Nursery) -> ServerFactory:
    """Run a server that responds as PowerDNS does, except to requests with this method."""

    async def start(failing_method: bytes, bad_response: bytes) -> str:
        async def handle(stream: trio.SocketStream) -> None:
            async with stream:
                request = await stream.receive_some(65_536)
                valid_body = RECORDS_BODY if b"/zones/" in request else ZONES_BODY
                if b"/zones" not in request:
                    valid_body = b'{"version": "4.7.3"}'
                await stream.send_all(
                    bad_response
                    if request.startswith(failing_method)
                    else http_response(200, valid_body)
                )

        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, handle, [listener])
        return f"http://127.0.0.1:{listener.socket.getsockname()[1]}"

    return start


KEY_ECHO_BODY = f'{{"error": "what is {API_KEY}?"}}'.encode()
HTML_BODY = b"<html>gateway</html>"


@pytest.mark.parametrize(
    ("bad_response", "read_error", "write_error"),
    [
        (http_response(401, b"Unauthorized"), ProviderRefusal, ProviderRefusal),
        (http_response(404, b"Not Found"), ProviderRefusal, ProviderRefusal),
        (http_response(422, KEY_ECHO_BODY), ProviderRefusal, ProviderRefusal),
        (http_response(302), ProviderRefusal, ProviderRefusal),
        (http_response(500, KEY_ECHO_BODY), ProviderTemporary, OutcomeUnknown),
        (http_response(502, HTML_BODY), ProviderTemporary, OutcomeUnknown),
        (b"", ProviderTemporary, OutcomeUnknown),
        (http_response(200, b"x" * 9)[:-5], ProviderTemporary, OutcomeUnknown),
    ],
    ids=["key", "nothing", "refused", "elsewhere", "trouble", "gateway", "hangs-up", "cut-off"],
)
async def test_api_failure_is_never_treated_as_empty_zone_or_successful_write(
    start_faulty_server: ServerFactory,
    bad_response: bytes,
    read_error: type[DnslbError],
    write_error: type[DnslbError],
) -> None:
    with pytest.raises(read_error) as exc_info:
        await provider(await start_faulty_server(b"GET", bad_response)).find_zone(WWW)
    messages = [str(exc_info.value)]
    with pytest.raises(write_error) as exc_info:
        await write_rrset(
            provider(await start_faulty_server(b"PATCH", bad_response)), OLD_RRSET, NEW_RRSET
        )
    messages.append(str(exc_info.value))
    for message in messages:
        assert message.removeprefix("request to ").startswith("PowerDNS at http://127.0.0.1:")
        assert API_KEY not in message
        assert (REDACTED in message) is (KEY_ECHO_BODY in bad_response)


@pytest.mark.parametrize("body", [b"", HTML_BODY, b"{}", b"[1]", b'[{"name": 1}]', b"[" * 10_000])
async def test_invalid_response_body_is_a_temporary_error(
    start_faulty_server: ServerFactory, body: bytes
) -> None:
    with pytest.raises(ProviderTemporary, match="invalid response"):
        await provider(await start_faulty_server(b"GET", http_response(200, body))).find_zone(WWW)


async def test_write_missing_from_read_back_has_unknown_outcome(
    start_faulty_server: ServerFactory,
) -> None:
    with pytest.raises(OutcomeUnknown, match="still returns the old records"):
        await write_rrset(
            provider(await start_faulty_server(b"PATCH", http_response(204))), OLD_RRSET, NEW_RRSET
        )


def test_plain_http_to_a_remote_host_is_rejected() -> None:
    with pytest.raises(ConfigError, match="use https"):
        PowerDnsService("http://192.0.2.53:8081", lambda: API_KEY)


@pytest.mark.slow
async def test_response_that_is_not_json_points_to_the_url(
    start_faulty_server: ServerFactory,
) -> None:
    with pytest.raises(ProviderTemporary, match="the body is not JSON; check powerdns-url"):
        await provider(await start_faulty_server(b"GET", http_response(200, HTML_BODY))).find_zone(
            WWW
        )
