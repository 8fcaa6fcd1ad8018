"""Writing to a real BIND: many changes, concurrent writers and interrupted writes."""

from functools import partial
from typing import Any

import dns.message
import dns.opcode
import dns.query
import dns.rcode
import dns.rdatatype
import dns.update
import pytest
import trio
import trio.testing

from dnslb.errors import OutcomeUnknown, ProviderConflict, ProviderRefusal, ProviderTemporary
from dnslb.model.dns.readiness import WriteBlocked
from dnslb.model.dns.records import Plan, RRset, RRsetChange, RRsetKey
from dnslb.net.dns.wire import encode_query
from dnslb.providers.bind import reader
from dnslb.providers.bind.connections import PARALLEL_UPDATES_MAX
from dnslb.providers.bind.provider import BATCH_SIZE_MAX, PreparedUpdate, Rfc2136Provider
from dnslb.providers.bind.update_messages import Prerequisite
from tests.patience import WAIT_TIMEOUT_S
from tests.providers.bind.harness import (
    TOKEN,
    WWW,
    ZONE,
    address_rrset,
    apply_plan,
    edit_zone,
    make_plan,
    open_provider,
    read_records,
    write_rrsets,
)
from tests.providers.bind.scripted_server import (
    MessageHandler,
    ScriptedServer,
    close_connection,
    never_respond,
    only_for_opcode,
    respond,
)
from tests.system.servers.named import HOST, UPDATE_POLICY, Named, NamedZone, StartNamed

SIGNED_OPTIONS = UPDATE_POLICY + " dnssec-policy default;"
INLINE_SIGNED_OPTIONS = SIGNED_OPTIONS + " inline-signing yes;"
WWW_A_KEY = RRsetKey(WWW, "A")


def make_names(count: int) -> list[str]:
    return [f"n{i}.{ZONE}" for i in range(count)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "zone_options",
    [UPDATE_POLICY, SIGNED_OPTIONS, INLINE_SIGNED_OPTIONS],
    ids=["plain", "signed", "inline"],
)
async def test_full_batch_is_one_update(start_named: StartNamed, zone_options: str) -> None:
    server = start_named(NamedZone(ZONE, "n0 A 192.0.2.9\nother A 192.0.2.8\n", zone_options))
    rrsets = [
        address_rrset(name, f"192.0.2.{i % 256}")
        for i, name in enumerate(make_names(BATCH_SIZE_MAX))
    ]
    async with open_provider(server, fence_token=TOKEN) as provider:
        serial = server.serial(ZONE)
        receipt = await write_rrsets(provider, *rrsets)
        assert set(receipt.rrsets) == set(rrsets)
        reading = await provider.read(ZONE, frozenset(make_names(BATCH_SIZE_MAX)))
    assert dict(reading.rrsets) == {rrset.key: rrset for rrset in rrsets}
    if zone_options == UPDATE_POLICY:
        assert server.serial(ZONE) == serial + 1
    assert any(
        line.startswith(f"other.{ZONE}. 60 IN A 192.0.2.8") for line in await read_records(server)
    )


@pytest.mark.slow
async def test_more_than_a_batch_is_refused_before_anything_is_sent(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone(ZONE))
    async with open_provider(server, fence_token=TOKEN) as provider:
        with pytest.raises(ProviderRefusal, match="501 changes, and the limit is 500"):
            await write_rrsets(
                provider,
                *(address_rrset(name, "192.0.2.1") for name in make_names(BATCH_SIZE_MAX + 1)),
            )


def large_rrset(name: str, count: int = 100) -> RRset:
    return address_rrset(name, *(f"2001:db8::{i:x}" for i in range(1, count + 1)))


@pytest.mark.slow
async def test_plan_too_large_for_one_message_is_split(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE))
    rrsets = [large_rrset(name) for name in make_names(40)]
    async with open_provider(server, fence_token=TOKEN) as provider:
        serial = server.serial(ZONE)
        receipt = await write_rrsets(provider, *rrsets)
        assert set(receipt.rrsets) == set(rrsets)
        reading = await provider.read(ZONE, frozenset(make_names(40)))
    assert dict(reading.rrsets) == {rrset.key: rrset for rrset in rrsets}
    assert server.serial(ZONE) == serial + 2


@pytest.mark.slow
async def test_failure_partway_through_a_split_update_has_unknown_outcome(
    start_named: StartNamed,
) -> None:
    server = start_named(NamedZone(ZONE))
    rrsets = [large_rrset(name) for name in make_names(40)]
    async with open_provider(server, fence_token=TOKEN) as provider:
        reading = await provider.read(ZONE, frozenset(make_names(40)))
        prepared_write = await provider.prepare(make_plan(reading, *rrsets), TOKEN)
        await edit_zone(
            server, lambda update: update.add(f"n39.{ZONE}.", 60, "AAAA", "2001:db8::f")
        )
        with pytest.raises(OutcomeUnknown, match=r"example\.org failed after 1 of 2 messages"):
            await prepared_write.send()
        await prepared_write.aclose()
        reading_after = await provider.read(ZONE, frozenset(make_names(40)))
    assert reading_after.rrsets[rrsets[0].key] == rrsets[0]
    assert reading_after.rrsets[rrsets[39].key].values == ("2001:db8::f",)


@pytest.mark.slow
async def test_an_rrset_that_no_message_can_hold_is_refused(start_named: StartNamed) -> None:
    async with open_provider(start_named(NamedZone(ZONE)), fence_token=TOKEN) as provider:
        with pytest.raises(ProviderRefusal, match="too many addresses for one DNS message"):
            await write_rrsets(provider, large_rrset(WWW, 2500))


@pytest.mark.slow
@pytest.mark.parametrize("ttl", [1, 86400])
async def test_records_get_the_planned_ttl(start_named: StartNamed, ttl: int) -> None:
    rrset = address_rrset(WWW, "192.0.2.1", ttl=ttl)
    async with open_provider(start_named(NamedZone(ZONE)), fence_token=TOKEN) as provider:
        await write_rrsets(provider, rrset)
        reading = await provider.read(ZONE, frozenset({WWW}))
    assert reading.rrsets[WWW_A_KEY] == rrset


@pytest.mark.slow
async def test_a_write_is_sent_once(start_named: StartNamed) -> None:
    async with open_provider(start_named(NamedZone(ZONE)), fence_token=TOKEN) as provider:
        reading = await provider.read(ZONE, frozenset({WWW}))
        prepared_write = await provider.prepare(
            make_plan(reading, address_rrset(WWW, "192.0.2.1")), TOKEN
        )
        await prepared_write.send()
        for _ in range(2):
            with pytest.raises(RuntimeError, match="sent only once"):
                await prepared_write.send()
            await prepared_write.aclose()


# --------------------------------------------------------- what BIND takes without doing it


@pytest.mark.slow
async def test_cname_added_after_prepare_is_a_conflict(start_named: StartNamed) -> None:
    """BIND would return NOERROR and add nothing."""
    server = start_named(NamedZone(ZONE))
    async with open_provider(server, fence_token=TOKEN) as provider:
        reading = await provider.read(ZONE, frozenset({WWW}))
        zone_plan = make_plan(
            reading, address_rrset(WWW, "192.0.2.1"), address_rrset(WWW, "2001:db8::1")
        )
        prepared_write = await provider.prepare(zone_plan, TOKEN)
        await edit_zone(server, lambda update: update.add(f"{WWW}.", 60, "CNAME", "x.test."))
        with pytest.raises(ProviderConflict, match="another writer modified it"):
            await prepared_write.send()
        await prepared_write.aclose()
        with pytest.raises(ProviderConflict):
            await apply_plan(provider, zone_plan)


@pytest.mark.slow
async def test_removing_an_already_removed_rrset_is_a_conflict(start_named: StartNamed) -> None:
    """BIND would return NOERROR for removing an RRset that does not exist."""
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n"))
    async with open_provider(server, fence_token=TOKEN) as provider:
        reading = await provider.read(ZONE, frozenset({WWW}))
        delete_plan = make_plan(reading, deleted_keys=(WWW_A_KEY,))
        prepared_write = await provider.prepare(delete_plan, TOKEN)
        await edit_zone(server, lambda update: update.delete(f"{WWW}.", "A"))
        with pytest.raises(ProviderConflict):
            await prepared_write.send()
        await prepared_write.aclose()


@pytest.mark.slow
async def test_addresses_dropped_by_update_policy_limit_are_detected(
    start_named: StartNamed,
) -> None:
    """BIND would return NOERROR and keep only one."""
    server = start_named(
        NamedZone(ZONE, "api A 192.0.2.1\n", UPDATE_POLICY.replace(" A AAAA;", " A(1) AAAA;"))
    )
    oversized_rrset = address_rrset(WWW, "192.0.2.1", "192.0.2.2", "192.0.2.3")
    async with open_provider(server, fence_token=TOKEN) as provider:
        assert (await write_rrsets(provider, address_rrset(WWW, "192.0.2.9"))).notices == ()
        with pytest.raises(ProviderRefusal, match=rf"{WWW} A is missing addresses.* A\(1\)"):
            await write_rrsets(provider, oversized_rrset)
        with pytest.raises(ProviderRefusal, match="one of 2 RRsets is missing addresses"):
            await write_rrsets(
                provider,
                oversized_rrset,
                address_rrset(f"new.{ZONE}", "2001:db8::1", "2001:db8::2"),
            )
        assert (
            await write_rrsets(provider, address_rrset(WWW, "2001:db8::1", "2001:db8::2"))
        ).notices == ()


@pytest.mark.slow
async def test_a_ttl_beyond_the_zones_limit_is_noticed(start_named: StartNamed) -> None:
    """BIND would return NOERROR and store a smaller TTL."""
    zone_options = UPDATE_POLICY + " max-zone-ttl 120;"
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n", zone_options))
    async with open_provider(server, fence_token=TOKEN) as provider:
        assert (
            await write_rrsets(provider, address_rrset(WWW, "192.0.2.2", ttl=100))
        ).notices == ()
        api_rrset = address_rrset(f"api.{ZONE}", "192.0.2.3", ttl=119)
        (notice,) = (
            await write_rrsets(provider, address_rrset(WWW, "192.0.2.2", ttl=600), api_rrset)
        ).notices
    assert "from 600 s to 120 s" in notice
    assert "'max-zone-ttl' of example.org" in notice


async def test_a_ttl_that_cannot_be_read_back_does_not_undo_the_write(
    mock_time: None, nursery: trio.Nursery
) -> None:
    provider = make_scripted_provider(
        ScriptedServer(nursery, only_for_opcode(dns.opcode.QUERY, close_connection))
    )
    prepared_write = await provider.prepare(creation_plan(), TOKEN)
    receipt = await prepared_write.send()
    await prepared_write.aclose()
    assert [rrset.key for rrset in receipt.rrsets] == [WWW_A_KEY]
    assert "could not verify the new TTL" in receipt.notices[0]
    await provider.aclose()


@pytest.mark.slow
async def test_concurrent_ttl_change_is_not_a_conflict(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE, "www 60 A 192.0.2.1\n"))
    async with open_provider(server, fence_token=TOKEN) as provider:
        reading = await provider.read(ZONE, frozenset({WWW}))
        await edit_zone(server, lambda update: update.replace(f"{WWW}.", 300, "A", "192.0.2.1"))
        prepared_write = await provider.prepare(
            make_plan(reading, address_rrset(WWW, "192.0.2.2")), TOKEN
        )
        await prepared_write.send()
        await prepared_write.aclose()
        assert (await provider.read(ZONE, frozenset({WWW}))).rrsets[WWW_A_KEY] == address_rrset(
            WWW, "192.0.2.2"
        )


# ------------------------------------------------------------------------------ signed zones


def query_with_dnssec(server: Named, name: str) -> dns.message.Message:
    request = dns.message.make_query(name, "A", want_dnssec=True)
    return dns.query.tcp(request, HOST, port=server.port, timeout=5)


@pytest.mark.slow
@pytest.mark.parametrize(
    "zone_options", [SIGNED_OPTIONS, INLINE_SIGNED_OPTIONS], ids=["dnssec-policy", "inline-signing"]
)
async def test_change_of_a_signed_zone_is_served_with_its_signature(
    start_named: StartNamed, zone_options: str
) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.1\n", zone_options))
    async with open_provider(server, fence_token=TOKEN) as provider:
        for host in range(2, 12):
            await write_rrsets(provider, address_rrset(WWW, f"192.0.2.{host}"))
            for _ in range(500):
                signed_response = await trio.to_thread.run_sync(query_with_dnssec, server, WWW)
                address_rrsets = [
                    rrset for rrset in signed_response.answer if rrset.rdtype == dns.rdatatype.A
                ]
                signatures = [r for r in signed_response.answer if r.rdtype == dns.rdatatype.RRSIG]
                if signatures and [str(rdata) for rdata in address_rrsets[0]] == [
                    f"192.0.2.{host}"
                ]:
                    break
                await trio.sleep(0.01)
            else:
                pytest.fail(f"192.0.2.{host} was never answered with a signature")


# --------------------------------------------------------------- many at once, and broken off


def creation_plan(name: str = WWW) -> Plan:
    rrset = address_rrset(name, "192.0.2.1")
    return Plan(ZONE, (RRsetChange(rrset.key, None, rrset, "a test", "health"),), TOKEN.term)


def make_scripted_provider(scripted_server: ScriptedServer) -> Rfc2136Provider:
    return Rfc2136Provider(
        ("ns.test", 53), None, "tests", uses_marker=False, connect=scripted_server.connect
    )


async def test_number_of_concurrent_updates_is_limited(
    mock_time: None, nursery: trio.Nursery
) -> None:
    provider = make_scripted_provider(ScriptedServer(nursery))
    prepared_writes: list[PreparedUpdate] = []

    async def prepare_write(name: str) -> None:
        prepared_writes.append(await provider.prepare(creation_plan(name), TOKEN))

    for name in make_names(PARALLEL_UPDATES_MAX + 4):
        nursery.start_soon(prepare_write, name)
    await trio.testing.wait_all_tasks_blocked()
    assert len(prepared_writes) == PARALLEL_UPDATES_MAX
    # Reading goes on meanwhile.
    assert (
        await provider._client.query(partial(encode_query, ZONE, "SOA"))
    ).rcode == dns.rcode.NOERROR
    await prepared_writes.pop().aclose()
    await prepared_writes[0].send()
    await prepared_writes.pop(0).aclose()
    await trio.testing.wait_all_tasks_blocked()
    assert len(prepared_writes) == PARALLEL_UPDATES_MAX
    for _ in range(3):
        while prepared_writes:
            await prepared_writes.pop().aclose()
        await trio.testing.wait_all_tasks_blocked()
    await assert_no_leaks(provider)


@pytest.mark.slow
async def test_most_writes_in_a_burst_skip_the_preflight_update(
    mock_time: None, nursery: trio.Nursery
) -> None:
    peer, write_count = ScriptedServer(nursery), 100
    provider = make_scripted_provider(peer)

    async def prepare_and_send_write(name: str) -> None:
        prepared_write = await provider.prepare(creation_plan(name), TOKEN)
        await prepared_write.send()
        await prepared_write.aclose()

    async with trio.open_nursery() as writer_nursery:
        for name in make_names(write_count):
            writer_nursery.start_soon(prepare_and_send_write, name)
    # The first ones find no connection that is alive.
    assert peer.update_count == write_count + PARALLEL_UPDATES_MAX
    await provider.aclose()


async def assert_no_leaks(provider: Rfc2136Provider) -> None:
    """Assert that all update slots are free again."""
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for _ in range(PARALLEL_UPDATES_MAX):
                nursery.start_soon(provider._client.update_limiter.acquire_on_behalf_of, object())
    await provider.aclose()


@pytest.mark.parametrize("response_count", [0, 1], ids=["while preparing", "while sending"])
async def test_cancelled_write_leaks_no_connection(
    mock_time: None, nursery: trio.Nursery, response_count: int
) -> None:
    peer = ScriptedServer(nursery)

    async def dispatch(
        scripted_server: ScriptedServer, stream: trio.abc.Stream, request_bytes: bytes
    ) -> None:
        handler: MessageHandler = (
            respond if len(scripted_server.requests) <= response_count else never_respond
        )
        await handler(scripted_server, stream, request_bytes)

    peer.handler = dispatch
    provider = make_scripted_provider(peer)
    with trio.move_on_after(1) as scope:
        prepared_write = await provider.prepare(creation_plan(), TOKEN)
        try:
            await prepared_write.send()
        finally:
            await prepared_write.aclose()
    assert scope.cancelled_caught
    assert provider._client.idle_count == 0
    await trio.testing.wait_all_tasks_blocked()
    assert peer.open_connection_count == 0
    await assert_no_leaks(provider)


@pytest.mark.slow
async def test_refused_write_releases_its_concurrency_slot(start_named: StartNamed) -> None:
    server = start_named(NamedZone(ZONE))
    change = RRsetChange(
        WWW_A_KEY,
        address_rrset(WWW, "192.0.2.7"),
        address_rrset(WWW, "192.0.2.8"),
        "a test",
        "health",
    )
    stale_plan = Plan(ZONE, (change,), TOKEN.term)
    async with open_provider(server, fence_token=TOKEN) as provider:
        for _ in range(PARALLEL_UPDATES_MAX + 1):
            with pytest.raises(ProviderConflict):
                await apply_plan(provider, stale_plan)
        await write_rrsets(provider, address_rrset(WWW, "192.0.2.1"))
        assert provider._client.idle_count >= 1


@pytest.mark.slow
async def test_many_writers_of_one_rrset_never_lose_a_change(start_named: StartNamed) -> None:
    """Each adds its own address to what it read, and retries after a conflict or a failed read.

    If the others change the RRset during every attempt to confirm a read, writes are blocked until
    the next read, so that is retried too.
    """
    server = start_named(NamedZone(ZONE, "www A 192.0.2.100\n"))

    async def add_address(provider: Rfc2136Provider, address: str) -> None:
        while True:
            try:
                reading = await provider.read(ZONE, frozenset({WWW}))
            except ProviderTemporary:
                continue
            desired_rrset = address_rrset(WWW, address, *reading.rrsets[WWW_A_KEY].values)
            try:
                prepared_write = await provider.prepare(make_plan(reading, desired_rrset), TOKEN)
            except ProviderConflict, WriteBlocked:
                continue
            try:
                await prepared_write.send()
                return
            except ProviderConflict:
                continue
            finally:
                await prepared_write.aclose()

    async with open_provider(server, fence_token=TOKEN) as provider:
        async with trio.open_nursery() as nursery:
            for host in range(20):
                nursery.start_soon(partial(add_address, provider, f"192.0.2.{host}"))
        reading = await provider.read(ZONE, frozenset({WWW}))
    assert len(reading.rrsets[WWW_A_KEY].values) == 21


@pytest.mark.slow
async def test_rrset_that_changes_during_every_confirmation_is_blocked_until_a_quiet_read(
    start_named: StartNamed, monkeypatch: pytest.MonkeyPatch
) -> None:
    server = start_named(NamedZone(ZONE, "www A 192.0.2.100\n"))
    desired_rrset = address_rrset(WWW, "192.0.2.200")
    rival_addresses: list[str] = []
    find_failures = reader.PrimaryZoneReader._all_failed_prerequisites

    async def confirm_after_rival_write(*arguments: Any) -> list[Prerequisite] | None:
        address = f"192.0.2.{len(rival_addresses) + 1}"
        rival_addresses.append(address)
        await edit_zone(server, lambda update: update.replace("www", 60, "A", address))
        return await find_failures(*arguments)

    async with open_provider(server, fence_token=TOKEN) as provider:
        with monkeypatch.context() as patch:
            patch.setattr(reader, "RETRY_DELAYS_S", (0.0, 0.0, 0.0))
            patch.setattr(
                reader.PrimaryZoneReader, "_all_failed_prerequisites", confirm_after_rival_write
            )
            busy_reading = await provider.read(ZONE, frozenset({WWW}))
        assert len(rival_addresses) == 3
        assert list(busy_reading.blockers) == [WWW_A_KEY]
        assert "find what keeps changing the records" in busy_reading.blockers[WWW_A_KEY].fix

        # The last attempt ends with a query, so only one more change makes the reading outdated.
        await edit_zone(server, lambda update: update.replace("www", 60, "A", "192.0.2.99"))
        records_before = await read_records(server)
        serial_before = server.serial(ZONE)
        with pytest.raises(WriteBlocked, match=f"cannot update {WWW} A"):
            await provider.prepare(make_plan(busy_reading, desired_rrset), TOKEN)
        assert await read_records(server) == records_before
        assert server.serial(ZONE) == serial_before

        quiet_reading = await provider.read(ZONE, frozenset({WWW}))
        assert quiet_reading.blockers == {}
        assert quiet_reading.rrsets[WWW_A_KEY].values == ("192.0.2.99",)
        await apply_plan(provider, make_plan(quiet_reading, desired_rrset))
        assert (await provider.read(ZONE, frozenset({WWW}))).rrsets[WWW_A_KEY] == desired_rrset
