"""External changes at a real BIND are detected, and its responses are interpreted correctly."""

import itertools
import struct
from collections.abc import Callable, Collection
from dataclasses import replace
from unittest.mock import AsyncMock

import dns.message
import dns.rcode
import dns.rrset
import pytest
import trio
import trio.testing
from hypothesis import given, strategies as st

from dnslb.daemon.publish.zone_worker import SERVER_SILENT, ZoneChangeForwarder
from dnslb.errors import ProviderError
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.lease import Takeover
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.net.dns.wire import encode_name
from dnslb.net.watchable import Watchable
from dnslb.providers.bind import recent_readings, soa_polling as watch_module
from dnslb.providers.bind.connections import PARALLEL_UPDATES_MAX, DnsServerClient
from dnslb.providers.bind.primary_server import PrimaryServer
from dnslb.providers.bind.provider import Rfc2136Provider
from dnslb.providers.bind.soa_polling import (
    PAUSE_S_MAX,
    ROUND_S,
    SoaPoller,
    SoaPollResult,
    WatchedZone,
    parse_soa_response,
)
from tests.doubles.operations import make_status
from tests.providers.alert_recorder import AlertRecorder
from tests.providers.bind.harness import (
    API,
    TOKEN,
    WWW,
    ZONE,
    FrozenClock,
    address_rrset,
    apply_plan,
    edit_zone,
    fence_of,
    make_plan,
    open_provider,
    write_rrsets,
)
from tests.system.servers.named import NamedZone, StartNamed

APEX_WIRE_NAME = encode_name(ZONE)


class FakeZoneListener:
    """Implements `dnslb.ports.ZoneChangeListener`."""

    def __init__(self) -> None:
        self.changed_zones: list[str] = []
        self.round_count = 0
        self.outage_error: ProviderError | None = None

    def zones(self) -> list[str]:
        return [ZONE]

    def polled_zones(self) -> list[str]:
        self.round_count += 1
        return [ZONE]

    def report_changed(self, zones: Collection[str]) -> None:
        self.changed_zones += zones

    def report_unresponsive(self, error: ProviderError | None) -> None:
        self.outage_error = error

    async def collect_changes(self) -> list[str]:
        """Run several rounds, and return the notifications since the last call."""
        last_round = self.round_count + 5
        while self.round_count < last_round:  # noqa: ASYNC110  # the provider has no event
            await trio.sleep(0.01)
        changed_zones, self.changed_zones = self.changed_zones, []
        return changed_zones


@pytest.fixture
def fast_polling(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("ROUND_S", "PAUSE_S_MAX", "UNRESPONSIVE_S"):
        monkeypatch.setattr(watch_module, name, 0.02)
    backoff = Backoff(initial_s=0.02, max_s=0.02, jitter=0.0)
    monkeypatch.setattr(watch_module, "_RETRY_BACKOFF", backoff)


@pytest.mark.slow
@pytest.mark.usefixtures("fast_polling")
async def test_external_changes_are_reported_and_own_changes_are_not(
    start_named: StartNamed,
) -> None:
    server, listener = start_named(NamedZone(ZONE, "www A 192.0.2.1\n")), FakeZoneListener()

    async def read_zone(provider: Rfc2136Provider) -> None:
        await provider.read(ZONE, frozenset({WWW, API}))

    async with open_provider(server, fence_token=TOKEN) as provider, trio.open_nursery() as nursery:
        nursery.start_soon(provider.watch, listener)
        await listener.collect_changes()
        await read_zone(provider)
        assert await listener.collect_changes() == []

        await write_rrsets(provider, address_rrset(WWW, "192.0.2.2"))
        assert await listener.collect_changes() == []

        await edit_zone(server, lambda update: update.replace("www", 60, "A", "192.0.2.9"))
        assert await listener.collect_changes() == [ZONE]
        await read_zone(provider)
        assert await listener.collect_changes() == []

        # A new zone below this one hides a name that stands in it.
        await edit_zone(server, lambda update: update.add("api", 60, "NS", "ns1.example.net."))
        assert ZONE in await listener.collect_changes()

        # An update of ours does not hide a concurrent external one.
        await write_rrsets(provider, address_rrset(WWW, "192.0.2.3"))
        await edit_zone(server, lambda update: update.replace("www", 60, "A", "192.0.2.4"))
        assert ZONE in await listener.collect_changes()
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.usefixtures("fast_polling")
async def test_zone_removed_from_the_server_is_reported(start_named: StartNamed) -> None:
    server, listener = start_named(NamedZone(ZONE)), FakeZoneListener()
    config_file = server.directory / "named.conf"
    text = config_file.read_text()
    async with open_provider(server, fence_token=TOKEN) as provider, trio.open_nursery() as nursery:
        nursery.start_soon(provider.watch, listener)
        await listener.collect_changes()
        await provider.read(ZONE, frozenset({WWW}))
        assert await listener.collect_changes() == []
        for config_text in (text[: text.index('zone "')], text):
            config_file.write_text(config_text)
            await trio.to_thread.run_sync(server.rndc, "reconfig")
            assert ZONE in await listener.collect_changes()
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.usefixtures("fast_polling")
async def test_unreachable_server_is_reported_as_outage_not_as_zone_change(
    start_named: StartNamed,
) -> None:
    """The state is then unknown, and an alert fires. Changes are reported when the server
    recovers.
    """
    server, listener = start_named(NamedZone(ZONE)), FakeZoneListener()
    async with open_provider(server, fence_token=TOKEN) as provider, trio.open_nursery() as nursery:
        nursery.start_soon(provider.watch, listener)
        await listener.collect_changes()
        await provider.read(ZONE, frozenset({WWW}))
        assert listener.outage_error is None
        server.stop()
        assert await listener.collect_changes() == []
        assert listener.outage_error is not None
        assert listener.outage_error.silent_server == f"127.0.0.1:{server.port}"
        server.start()
        await edit_zone(server, lambda update: update.replace("www", 60, "A", "192.0.2.9"))
        assert ZONE in await listener.collect_changes()
        assert listener.outage_error is None
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.usefixtures("fast_polling")
async def test_external_change_is_reported_if_every_name_is_a_cname(
    start_named: StartNamed,
) -> None:
    server, listener = (
        start_named(NamedZone(ZONE, "www CNAME a.cdn.example.\n")),
        FakeZoneListener(),
    )
    async with open_provider(server, fence_token=TOKEN) as provider, trio.open_nursery() as nursery:
        nursery.start_soon(provider.watch, listener)
        await listener.collect_changes()
        await provider.read(ZONE, frozenset({WWW}), configured=frozenset({RRsetKey(WWW, "CNAME")}))
        assert await listener.collect_changes() == []
        await edit_zone(server, lambda update: update.add("www", 60, "CNAME", "theirs.example."))
        assert await listener.collect_changes() == [ZONE]
        nursery.cancel_scope.cancel()


@pytest.mark.slow
@pytest.mark.usefixtures("fast_polling")
async def test_what_others_change_after_the_marker_was_taken_is_read(
    start_named: StartNamed,
) -> None:
    server, listener = start_named(NamedZone(ZONE, "www A 192.0.2.1\n")), FakeZoneListener()
    async with (
        open_provider(server, clock=FrozenClock()) as provider,
        trio.open_nursery() as nursery,
    ):
        await fence_of(provider).take(ZONE, TOKEN, Takeover(names=(API, WWW)))
        nursery.start_soon(provider.watch, listener)
        await listener.collect_changes()
        await edit_zone(server, lambda update: update.replace("www", 60, "A", "192.0.2.9"))
        await listener.collect_changes()
        reading = await provider.read(ZONE, frozenset({API, WWW}))
        assert reading.rrsets == {RRsetKey(WWW, "A"): address_rrset(WWW, "192.0.2.9")}
        nursery.cancel_scope.cancel()


async def test_polling_yields_to_pending_updates(mock_time: None, nursery: trio.Nursery) -> None:
    query_times = []

    async def refuse_connection(host: str, port: int) -> trio.abc.Stream:
        query_times.append(trio.current_time() - start_time)
        raise ConnectionRefusedError

    client = DnsServerClient(PrimaryServer("ns.test", 53, None), connect=refuse_connection)
    start_time = trio.current_time()
    for slot in range(PARALLEL_UPDATES_MAX // 2):
        await client.update_limiter.acquire_on_behalf_of(slot)
    nursery.start_soon(SoaPoller(client, Clock()).run, FakeZoneListener())
    await trio.sleep(1)
    assert not query_times
    client.update_limiter.release_on_behalf_of(0)
    await trio.sleep(0.2)
    assert len(query_times) == 1


async def test_outage_alert_outlasts_lapses_of_the_lease_but_not_a_handover(
    mock_time: None, nursery: trio.Nursery
) -> None:
    async def refuse_connection(host: str, port: int) -> trio.abc.Stream:
        raise ConnectionRefusedError

    has_lease, alerts = Watchable(True), AlertRecorder()
    status = Watchable(replace(make_status(), is_writer=True))
    forwarder = ZoneChangeForwarder(status, lambda: has_lease.value, [].append, alerts)
    client = DnsServerClient(PrimaryServer("ns.test", 53, None), connect=refuse_connection)
    nursery.start_soon(SoaPoller(client, Clock()).run, forwarder)
    for index in range(6):
        has_lease.set(index % 2 == 0)
        await trio.sleep(6)
        assert [kind for kind, _ in alerts.alerts_by_key] == [SERVER_SILENT] * (index > 0)
    assert not forwarder.zones(), "a provider may reload these, which needs the lease"
    status.set(replace(status.value, is_writer=False))
    await trio.sleep(6)
    assert not alerts.alerts_by_key


# ------------------------------------------------------------------------------ which are ours


def detect_changes(*polls: tuple[int, int, int]) -> list[bool]:
    """Return for each poll whether another writer changed the zone.

    A poll is (serial, our updates before the query, our updates at its response).
    """
    zone, change_flags = WatchedZone(APEX_WIRE_NAME, (WWW,)), []
    for serial, writes_before, now in polls:
        zone.record_poll(WWW, SoaPollResult(APEX_WIRE_NAME, serial), writes_before, now)
        change_flags.append(zone.records.is_pending)
        zone.records.is_pending = False
    return change_flags


def test_serial_change_not_explained_by_own_updates_is_external() -> None:
    assert detect_changes((7, 0, 0), (8, 1, 1), (10, 3, 3)) == [False, False, False]
    assert detect_changes((7, 0, 0), (9, 1, 1)) == [False, True]
    assert detect_changes((7, 0, 0), (7, 0, 1), (8, 1, 1)) == [False, False, False], (
        "it came meanwhile"
    )
    assert detect_changes((7, 0, 0), (6, 0, 0)) == [False, True], "an older file was put back"
    assert detect_changes((2**32 - 1, 0, 0), (0, 1, 1)) == [False, False], "serials wrap around"


def test_update_without_serial_increase_does_not_mask_external_change() -> None:
    """It changed nothing, or the server signs later. By the second look the serial has had time."""
    assert detect_changes((7, 0, 0), (7, 1, 1), (7, 1, 1), (8, 1, 1))[-1]


def test_constantly_changing_zone_is_reread_with_backoff() -> None:
    zone, report_times = WatchedZone(APEX_WIRE_NAME, (WWW,)), []
    for time_s in range(600):
        zone.record_poll(WWW, SoaPollResult(APEX_WIRE_NAME, time_s), 0, 0)
        if zone.take_due_reread(float(time_s)):
            report_times.append(time_s)
    gaps_s = [later_s - earlier_s for earlier_s, later_s in itertools.pairwise(report_times)]
    assert gaps_s[0] <= 2 * ROUND_S
    assert gaps_s == sorted(gaps_s)
    assert gaps_s[-1] <= PAUSE_S_MAX


# ----------------------------------------------------------------------------- parsing responses


def soa_response(edit: Callable[[dns.message.Message], object], rcode: str = "NOERROR") -> bytes:
    message = dns.message.make_response(dns.message.make_query(WWW, "SOA"))
    message.flags |= dns.flags.AA
    message.set_rcode(dns.rcode.from_text(rcode))
    edit(message)
    return message.to_wire()


def soa_rrset(owner: str) -> dns.rrset.RRset:
    return dns.rrset.from_text(f"{owner}.", 60, "IN", "SOA", "ns1. host. 42 1 1 1 1")


def test_zone_and_serial_are_extracted_from_soa_responses() -> None:
    nxdomain_response = soa_response(lambda m: m.authority.append(soa_rrset(ZONE)), "NXDOMAIN")
    assert parse_soa_response(nxdomain_response) == SoaPollResult(APEX_WIRE_NAME, 42)
    assert parse_soa_response(
        soa_response(lambda m: m.answer.append(soa_rrset(WWW)))
    ) == SoaPollResult(encode_name(WWW), 42)
    alias_rrset = dns.rrset.from_text(f"{WWW}.", 60, "IN", "CNAME", "elsewhere.example.net.")
    assert (
        parse_soa_response(soa_response(lambda m: m.answer.append(alias_rrset))) == SoaPollResult()
    )
    delegation_rrset = dns.rrset.from_text(f"{WWW}.", 60, "IN", "NS", "ns1.example.net.")
    assert (
        parse_soa_response(soa_response(lambda m: m.authority.append(delegation_rrset)))
        == SoaPollResult()
    )
    assert parse_soa_response(soa_response(lambda m: None, "REFUSED")) == SoaPollResult(
        error="REFUSED"
    )


@pytest.mark.slow
@given(st.binary(max_size=80), st.integers(0, 80))
def test_arbitrary_response_bytes_parse_without_error(noise: bytes, at: int) -> None:
    response_bytes = soa_response(lambda m: m.authority.append(soa_rrset(ZONE)))
    for payload in (
        noise,
        struct.pack("!6H", 1, 0x8400, 1, 1, 1, 0) + noise,
        response_bytes[:at] + noise,
    ):
        assert isinstance(parse_soa_response(payload), SoaPollResult)


MANY_NAMES = [f"n{index}.{ZONE}" for index in range(recent_readings.NAMES_MIN)]
LARGE_ZONE = NamedZone(ZONE, "".join(f"{name}. A 192.0.2.1\n" for name in MANY_NAMES))


async def test_round_polls_each_zone_and_a_bounded_share_of_the_names(mock_time: None) -> None:
    poller = SoaPoller(DnsServerClient(PrimaryServer("ns.test", 53, None)), Clock())
    poller.prepare_baseline_poll(ZONE, MANY_NAMES)
    poller.prepare_baseline_poll("example.net", ["www.example.net"])
    polled_names = []

    async def record_polls(polls) -> list[str]:
        polled_names.extend(poll.name for poll in polls)
        return []

    poller._poll_changed_zones = record_polls
    for _ in range(10):
        await poller._poll_round(FakeZoneListener())
    assert polled_names.count("www.example.net") == 10
    assert set(polled_names) > set(MANY_NAMES)
    assert len(polled_names) <= 10 * (2 + 10 * ROUND_S)


@pytest.mark.slow
async def test_added_name_is_read_alone_unless_others_may_have_changed(
    start_named: StartNamed, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(watch_module, "ROUND_S", 3600)  # Only a read can notice the edit below.
    server, clock, names = start_named(LARGE_ZONE), FrozenClock(), set(MANY_NAMES)
    async with (
        open_provider(server, fence_token=TOKEN, clock=clock) as provider,
        open_provider(server) as unwatched_provider,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(provider.watch, FakeZoneListener())
        await trio.testing.wait_all_tasks_blocked()
        provider._read_records = spy = AsyncMock(wraps=provider._read_records)

        async def queried_after_adding(*new_names: str) -> frozenset[str]:
            names.update(new_names)
            reading = await provider.read(ZONE, frozenset(names))
            assert reading == await unwatched_provider.read(ZONE, frozenset(names))
            return spy.call_args.args[1]

        first_reading = await provider.read(ZONE, frozenset(names))
        assert await queried_after_adding(WWW) == {WWW}
        changed_rrset = address_rrset(MANY_NAMES[0], "192.0.2.2")
        await apply_plan(provider, make_plan(first_reading, changed_rrset))
        assert await queried_after_adding(API) == {MANY_NAMES[0], WWW, API}
        assert await queried_after_adding() == names
        await edit_zone(server, lambda update: update.replace("n1", 60, "A", "192.0.2.3"))
        assert await queried_after_adding(f"a.{ZONE}") == names
        clock.mono += recent_readings.AGE_S_MAX + 1
        assert await queried_after_adding(f"b.{ZONE}") == names
        nursery.cancel_scope.cancel()
