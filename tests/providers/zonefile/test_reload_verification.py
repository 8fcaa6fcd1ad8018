"""Which servers verify a new zone file, and the rollback when they do not load it."""

from pathlib import Path

import pytest
import trio
import trio.lowlevel
import trio.testing

from dnslb.model.dns.records import Plan, Rollback, RRset, RRsetChange, RRsetKey, ServerSerial
from dnslb.model.election.lease import FencingToken
from dnslb.net.clock import Clock
from dnslb.providers.zonefile import reload_verification as served_module
from dnslb.providers.zonefile.provider import ZoneFileProvider
from dnslb.providers.zonefile.reload_verification import (
    LoadedSerialMonitor,
    RollbackAlertTracker,
    ZoneLoadChecker,
)
from tests.providers.alert_recorder import AlertRecorder

ZONE = "example.org"
LOCAL_IP, REMOTE_IP = "127.0.0.1", "192.0.2.53"
TEXT = """\
$TTL 300
@ SOA ns1 hostmaster 7 3600 900 1w 300
@ NS ns1
ns1 A 127.0.0.1
www 60 A 192.0.2.1
"""


def server_serial(address: str, serial: int | None, *, has_responded: bool = True) -> ServerSerial:
    message = f"returns serial {serial}" if serial else "returns SERVFAIL"
    return ServerSerial(address, address, serial, message, has_responded)


class ScriptedServers:
    """Servers that return the next scripted responses for each query, repeating the last."""

    def __init__(self, *responses: list[ServerSerial]) -> None:
        self.responses = list(responses)
        self.query_count = 0

    async def query_serials(self, zone: str) -> list[ServerSerial]:
        await trio.lowlevel.checkpoint()
        self.query_count += 1
        return self.responses.pop(0) if len(self.responses) > 1 else self.responses[0]


async def rejection_reason(*responses: list[ServerSerial]) -> str | None:
    """Return the result of verifying serial 8 after 7."""
    check = ZoneLoadChecker(ScriptedServers(*responses).query_serials, Clock())
    return await check.wait_until_loaded(ZONE, 8, 0, await check.up_to_date_local_servers(ZONE, 7))


@pytest.mark.parametrize(
    "responses",
    [
        [[server_serial(LOCAL_IP, 7)], [server_serial(LOCAL_IP, 7)], [server_serial(LOCAL_IP, 8)]],
        [
            [server_serial(LOCAL_IP, 7), server_serial(REMOTE_IP, 7)],
            [server_serial(LOCAL_IP, 7), server_serial(REMOTE_IP, 8)],
        ],
        # It signs the zone, and so is ahead of the file.
        [
            [server_serial(LOCAL_IP, 30)],
            [server_serial(LOCAL_IP, 30)],
            [server_serial(LOCAL_IP, 31)],
        ],
        # Secondaries that are late, and one here that had not loaded the version before either.
        [[server_serial(REMOTE_IP, 7)]],
        [[server_serial(LOCAL_IP, 6)]],
        [[server_serial(LOCAL_IP, None)]],
        [[]],
        # It was stopped meanwhile.
        [[server_serial(LOCAL_IP, 7)], [server_serial(LOCAL_IP, None, has_responded=False)]],
    ],
)
async def test_loaded_or_inconclusive_serial_is_not_a_rejection(
    responses: list[list[ServerSerial]], autojump_clock: trio.testing.MockClock
) -> None:
    assert await rejection_reason(*responses) is None


@pytest.mark.parametrize(
    ("responses", "expected_reason"),
    [
        ([[server_serial(LOCAL_IP, 7)]], "127.0.0.1 returns serial 7 instead of 8"),
        ([[server_serial(LOCAL_IP, 30)]], "127.0.0.1 returns serial 30 instead of 8"),
        (
            [[server_serial(LOCAL_IP, 7)], [server_serial(LOCAL_IP, None)]],
            "127.0.0.1 returns SERVFAIL instead of 8",
        ),
    ],
)
async def test_server_that_does_not_load_the_new_serial_is_reported(
    responses: list[list[ServerSerial]],
    expected_reason: str,
    autojump_clock: trio.testing.MockClock,
) -> None:
    assert await rejection_reason(*responses) == expected_reason


def make_change(label: str, old_rrset: RRset | None, new_rrset: RRset | None) -> RRsetChange:
    key = RRsetKey(f"{label}.{ZONE}", "A")
    return RRsetChange(key, old_rrset, new_rrset, "a test", "health", "a test")


def make_rrset(label: str, *values: str, ttl: int = 60) -> RRset:
    return RRset(RRsetKey(f"{label}.{ZONE}", "A"), ttl, values)


WWW_RRSET = make_rrset("www", "192.0.2.1")


@pytest.fixture
def no_delays(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(served_module, "LOAD_S_MAX", 0.0)


async def verify_reload(
    file: Path, servers: ScriptedServers, *changes: RRsetChange
) -> Rollback | None:
    provider = ZoneFileProvider(file.parent, "true", query_serials=servers.query_serials)
    token, plan = FencingToken("tests", 1, 0, "nonce"), Plan(ZONE, changes, 0)
    prepared_write = await provider.prepare(plan, token)
    await prepared_write.send()
    await prepared_write.aclose()
    rollback = await provider.review(plan)
    if rollback is not None:  # and it can be done
        prepared_write = await provider.prepare(rollback.plan, token)
        await prepared_write.send()
        await prepared_write.aclose()
    return rollback


async def test_rejected_zone_rolls_back_new_names_and_ttls_but_not_failovers(
    tmp_path: Path, no_delays: None
) -> None:
    zone_file = tmp_path / f"{ZONE}.zone"
    zone_file.write_text(TEXT + "ttl 60 A 192.0.2.3\n")
    rollback = await verify_reload(
        zone_file,
        ScriptedServers([server_serial(LOCAL_IP, 7)]),
        make_change("www", WWW_RRSET, make_rrset("www", "192.0.2.9")),
        make_change("new", None, make_rrset("new", "192.0.2.2")),
        make_change("ttl", make_rrset("ttl", "192.0.2.3"), make_rrset("ttl", "192.0.2.4", ttl=999)),
    )
    assert rollback is not None
    assert rollback.sentence.endswith(
        "after the change to new.example.org, ttl.example.org, so dnslb is rolling back that "
        "change: 127.0.0.1 returns serial 7 instead of 8"
    )
    expected_text = TEXT.replace("192.0.2.1\n", "192.0.2.9\n").replace(" 7 ", " 9 ")
    assert zone_file.read_text() == expected_text + "ttl\t60\tIN\tA\t192.0.2.4\n"


async def test_failover_waits_for_no_server(tmp_path: Path) -> None:
    zone_file = tmp_path / f"{ZONE}.zone"
    zone_file.write_text(TEXT)
    servers = ScriptedServers([server_serial(LOCAL_IP, 7)])
    assert (
        await verify_reload(
            zone_file, servers, make_change("www", WWW_RRSET, make_rrset("www", "192.0.2.9"))
        )
        is None
    )
    assert servers.query_count == 0


async def test_rejection_alert_lasts_until_the_name_is_loaded_with_any_ttl(
    autojump_clock: trio.testing.MockClock,
) -> None:
    recorder, rollback_alerts = AlertRecorder(), RollbackAlertTracker(Clock())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rollback_alerts.run, recorder)
        await trio.testing.wait_all_tasks_blocked()
        rollback_alerts.put(ZONE, frozenset({(WWW_RRSET.key, 600)}), "it refuses a TTL of 600")
        rollback_alerts.clear(ZONE, frozenset({(RRsetKey(f"api.{ZONE}", "A"), 60)}))
        assert recorder.alerts_by_key
        rollback_alerts.clear(ZONE, frozenset({(WWW_RRSET.key, 120)}))
        assert recorder.alerts_by_key == {}
        nursery.cancel_scope.cancel()


async def test_file_not_loaded_by_the_server_raises_alert_whoever_changed_it(
    autojump_clock: trio.testing.MockClock,
) -> None:
    servers, recorder, pending_zones = (
        ScriptedServers([server_serial(LOCAL_IP, 7), server_serial(REMOTE_IP, 7)]),
        AlertRecorder(),
        {"late.example"},
    )
    zones = {ZONE, "good.example", "late.example"}
    zone_path = "/zones/{}".format
    monitor = LoadedSerialMonitor(
        lambda: zones, servers.query_serials, zone_path, pending_zones.__contains__, Clock()
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.run, recorder)
        monitor.expect_serial(ZONE, 8, 60.0)
        monitor.expect_serial("good.example", 7, 0.0)
        monitor.expect_serial("late.example", 8, 0.0)  # its reload is still to be made
        await trio.sleep(60)
        assert recorder.alerts_by_key == {}
        await trio.sleep(10)
        ((kind, subject),) = recorder.alerts_by_key
        assert (kind, subject) == ("old-zone-served", ZONE)
        severity, message = recorder.alerts_by_key[kind, subject]
        assert severity == "critical"
        assert "127.0.0.1 returns serial 7, but /zones/example.org has serial 8" in message
        servers.responses = [[server_serial(LOCAL_IP, 8), server_serial(REMOTE_IP, 7)]]
        await trio.sleep(40)
        assert recorder.alerts_by_key == {}
        queries_before = servers.query_count
        monitor.expect_serial(ZONE, 8, 0.0)
        await trio.sleep(100)
        assert servers.query_count == queries_before  # that version was seen already
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("removed_part", ["file", "name"])
async def test_alert_clears_when_the_zone_is_no_longer_managed(
    autojump_clock: trio.testing.MockClock, removed_part: str
) -> None:
    """The domain was sold: its zone leaves the server, then its file or our names in it go."""
    recorder, managed_zones, unreadable_zones = AlertRecorder(), {ZONE}, set()
    servers = ScriptedServers([server_serial(LOCAL_IP, None)])
    zone_path = "/zones/{}".format
    monitor = LoadedSerialMonitor(
        lambda: managed_zones,
        servers.query_serials,
        zone_path,
        unreadable_zones.__contains__,
        Clock(),
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(monitor.run, recorder)
        monitor.expect_serial(ZONE, 7, 0.0)
        await trio.sleep(30)
        assert set(recorder.alerts_by_key) == {("old-zone-served", ZONE)}
        if removed_part == "file":
            unreadable_zones.add(ZONE)
        else:
            managed_zones.clear()
        await trio.sleep(30)
        assert recorder.alerts_by_key == {}
        nursery.cancel_scope.cancel()
