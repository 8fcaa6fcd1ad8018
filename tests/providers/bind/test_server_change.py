"""After the server address changes, nothing read from the old server is attributed to the new."""

import threading
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from dnslb.errors import OutcomeUnknown, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.records import ZoneReading
from dnslb.providers.bind.primary_server import TsigKey, load_key
from dnslb.providers.bind.provider import Rfc2136Provider
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.bind.harness import TOKEN, WWW, ZONE, address_rrset, make_plan
from tests.providers.bind.scripted_server import HOST, PORT, ScriptedServer, respond
from tests.system.servers.named import (
    ADMIN_KEY,
    DNSLB_TSIG_KEY,
    Named,
    NamedZone,
    StartNamed,
    key_statement,
)

type ServerPair = tuple[Named, Named]


@pytest.fixture
def servers(start_named: StartNamed) -> ServerPair:
    """Two servers with different records."""
    return start_named(NamedZone(ZONE, "www A 192.0.2.1\n")), start_named(
        NamedZone(ZONE, "www A 192.0.2.9\n")
    )


@pytest.fixture
async def first_provider(servers: ServerPair) -> AsyncIterator[Rfc2136Provider]:
    """A provider for the first server, whose marker it holds."""

    provider = Rfc2136Provider(servers[0].address, DNSLB_TSIG_KEY, TOKEN.owner_id)
    assert provider.fence is not None
    await provider.fence.take(ZONE, TOKEN)
    yield provider
    await provider.aclose()


async def read_www_addresses(provider: Rfc2136Provider) -> list[str]:
    reading = await provider.read(ZONE, frozenset({WWW}))
    return [value for rrset in reading.rrsets.values() for value in rrset.values]


@pytest.mark.slow
async def test_reads_use_the_new_server_after_a_server_change(
    first_provider: Rfc2136Provider, servers: ServerPair
) -> None:
    assert await read_www_addresses(first_provider) == ["192.0.2.1"]
    first_provider.switch_server(servers[1].address, DNSLB_TSIG_KEY)
    assert await read_www_addresses(first_provider) == ["192.0.2.9"]
    assert first_provider.server == servers[1].address


@pytest.mark.slow
async def test_read_that_spans_a_server_or_key_change_is_a_temporary_error(
    first_provider: Rfc2136Provider, servers: ServerPair
) -> None:
    async def read_during_switch(server: Named, key: TsigKey) -> None:
        async with first_provider._client.guard_server_switch():
            await first_provider.read(ZONE, frozenset({WWW}))
            first_provider.switch_server(server.address, key)

    with pytest.raises(ProviderTemporary, match=r"a reload changed the name server from .* to 127"):
        await read_during_switch(servers[1], DNSLB_TSIG_KEY)
    with pytest.raises(ProviderTemporary, match=r"the TSIG key for the name server .* has changed"):
        await read_during_switch(servers[1], replace(DNSLB_TSIG_KEY, secret=b"x" * 32))


@pytest.mark.slow
async def test_rejected_key_is_reread_from_its_file(
    start_named: StartNamed, tmp_path: Path
) -> None:
    """`named` has had another key since its restart."""
    server, key_file = start_named(NamedZone(ZONE, "www A 192.0.2.1\n")), tmp_path / "key"
    old_key = replace(DNSLB_TSIG_KEY, secret=b"the secret before")

    key_file.write_text(key_statement(old_key))
    provider = Rfc2136Provider(
        server.address, load_key(key_file), TOKEN.owner_id, read_key=lambda: load_key(key_file)
    )
    error_pattern = rf"BADSIG.* the secret in {key_file} \(last changed "
    with pytest.raises(ProviderRefusal, match=error_pattern):
        await read_www_addresses(provider)
    key_file.write_text("half of a")
    with pytest.raises(
        ProviderRefusal, match=r"rereading the key file also failed: .* is not a TSIG key file"
    ):
        await read_www_addresses(provider)
    key_file.write_text(key_statement(replace(DNSLB_TSIG_KEY, name="other-key")))
    with pytest.raises(ProviderRefusal, match=r"different key, 'other-key'; run 'dnslbctl reload'"):
        await read_www_addresses(provider)
    key_file.write_text(key_statement(DNSLB_TSIG_KEY))
    assert await read_www_addresses(provider) == ["192.0.2.1"]
    await provider.aclose()


@pytest.mark.slow
async def test_concurrent_calls_all_use_a_fixed_key(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"))
    old_key = replace(DNSLB_TSIG_KEY, secret=b"the secret before")
    both_refused = threading.Barrier(2, timeout=WAIT_TIMEOUT_S)

    def read_key() -> TsigKey:
        both_refused.wait()
        return DNSLB_TSIG_KEY

    provider = Rfc2136Provider(server.address, old_key, TOKEN.owner_id, read_key=read_key)
    zones: list[str | None] = []

    async def find_zone() -> None:
        zones.append(await provider.find_zone(WWW))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(find_zone)
        nursery.start_soon(find_zone)
    assert zones == [ZONE, ZONE]
    await provider.aclose()


@pytest.mark.slow
async def test_denied_update_advises_reload_if_the_key_file_has_changed(
    start_named: StartNamed, tmp_path: Path
) -> None:
    """A rotation: the server still knows the old key, and takes addresses from the new one only."""
    new_key, key_file = replace(ADMIN_KEY, name="new-key"), tmp_path / "key"
    policy = 'update-policy { grant "dnslb-key." name _dnslb.%(zone)s. TXT; };'
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n", policy))

    key_file.write_text(key_statement(DNSLB_TSIG_KEY))
    provider = Rfc2136Provider(
        server.address, load_key(key_file), TOKEN.owner_id, read_key=lambda: load_key(key_file)
    )
    assert provider.fence is not None
    await provider.fence.take(ZONE, TOKEN)
    reading = await provider.read(ZONE, frozenset({WWW}))
    prepared_write = await provider.prepare(
        make_plan(reading, address_rrset(WWW, "192.0.2.2")), TOKEN
    )
    with pytest.raises(ProviderRefusal, match=r"^the server .* does not allow .*[^.]$"):
        await prepared_write.send()
    await prepared_write.aclose()
    key_file.write_text(key_statement(new_key))
    prepared_write = await provider.prepare(
        make_plan(reading, address_rrset(WWW, "192.0.2.2")), TOKEN
    )
    with pytest.raises(ProviderRefusal, match=r"different key, 'new-key'; run 'dnslbctl reload'"):
        await prepared_write.send()
    await prepared_write.aclose()
    await provider.aclose()


@pytest.mark.slow
async def test_write_prepared_before_a_server_change_is_not_sent(
    first_provider: Rfc2136Provider, servers: ServerPair
) -> None:
    reading = await first_provider.read(ZONE, frozenset({WWW}))
    prepared_write = await first_provider.prepare(
        make_plan(reading, address_rrset(WWW, "192.0.2.2")), TOKEN
    )
    records_before = [server.records(ZONE) for server in servers]
    first_provider.switch_server(servers[1].address, DNSLB_TSIG_KEY)
    with pytest.raises(ProviderTemporary):
        await prepared_write.send()
    await prepared_write.aclose()
    await prepared_write.aclose()
    assert [server.records(ZONE) for server in servers] == records_before


async def test_update_that_spans_a_server_change_has_unknown_outcome(
    nursery: trio.Nursery,
) -> None:
    async def switch_during_update(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, request_bytes: bytes
    ) -> None:
        if scripted_server.update_count == 2:  # the first one is the rehearsal
            provider.switch_server(("192.0.2.53", 53), None)
        await respond(scripted_server, stream, request_bytes)

    peer = ScriptedServer(nursery, switch_during_update)
    provider = Rfc2136Provider((HOST, PORT), None, "", uses_marker=False, connect=peer.connect)
    reading = ZoneReading(ZONE, frozenset({WWW}), {}, {})
    prepared_write = await provider.prepare(
        make_plan(reading, address_rrset(WWW, "192.0.2.2")), TOKEN
    )
    with pytest.raises(OutcomeUnknown, match=r"a reload changed the name server from .* to 192"):
        await prepared_write.send()
    await prepared_write.aclose()
    assert peer.update_count == 2
