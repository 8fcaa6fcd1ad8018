"""The reload test of a zone file: its marker, and its sequence in simulated time."""

from collections.abc import Collection
from pathlib import Path

import dns.zone
import pytest
import trio
from trio.testing import MockClock

from dnslb.model.current_time import Now
from dnslb.model.dns.readiness import WriteBlocked
from dnslb.model.dns.records import TxtQueryResult
from dnslb.net.clock import Clock
from dnslb.providers.zonefile.parser import ZoneText, parse_zone_file
from dnslb.providers.zonefile.reload import ReloadCommand
from dnslb.providers.zonefile.reload_marker import (
    ReloadMarker,
    can_hold_marker,
    find_marker,
    with_marker,
)
from dnslb.providers.zonefile.reload_probe import ProbedFile, ReloadProbe
from tests.providers.alert_recorder import AlertRecorder

ZONE = "example.org"
ZONE_HEADER = "$TTL 60\n@ SOA ns h 1 3600 600 86400 300\n@ NS ns.example.net.\n"


def parse_zone(text: str) -> ZoneText:
    return parse_zone_file(text, ZONE, "file", frozenset(), lambda name: "")


@pytest.mark.parametrize(
    "tail", ["", "www A 192.0.2.1 ; no line end", "$ORIGIN sub.example.org.\n"]
)
def test_marker_is_appended_once_and_then_replaced(tail: str) -> None:
    old_marker, new_marker = ReloadMarker.for_time(1e9), ReloadMarker.for_time(2e9)
    text = with_marker(
        parse_zone(with_marker(parse_zone(ZONE_HEADER + tail), old_marker, 60)), new_marker, 60
    )
    assert text.startswith(ZONE_HEADER + tail)
    assert find_marker(parse_zone(text)) == new_marker
    (record,) = dns.zone.from_text(text, ZONE).find_rdataset("_dnslb-reload", "TXT")
    assert record.to_text() == f'"{new_marker.text}"'


def test_marker_that_is_commented_out_or_damaged_does_not_count() -> None:
    text = with_marker(parse_zone(ZONE_HEADER), ReloadMarker.for_time(1e9), 60)
    assert find_marker(parse_zone(text.replace("_dnslb", "; _dnslb"))) is None
    assert find_marker(parse_zone(text.replace("2001-09", "2001-19"))) is None


def test_zone_that_is_a_dname_gets_no_marker() -> None:
    assert not can_hold_marker(parse_zone(f"{ZONE_HEADER}@ DNAME example.net.\n"))


class SimulatedClock(Clock):
    def now(self) -> Now:
        return super().now()._replace(mono=trio.current_time(), wall=1e9 + trio.current_time())


class ReloadHarness:
    """A zone file, a server that loads it on reload, and a controller that writes on request."""

    def __init__(self, *, dry_run: bool = False, timeout_s: float = 60.0) -> None:
        self.clock, self.alerts = SimulatedClock(), AlertRecorder()
        self.marker: ReloadMarker | None = None
        self.served_text: TxtQueryResult | None = TxtQueryResult(1, (), is_server_guessed=False)
        self.loads_at_once = False
        self.is_paused = False
        self.write_count = 0
        self.probe = ReloadProbe(
            self._query_servers,
            self._get_probed_file,
            None,
            self.clock,
            timeout_s=timeout_s,
            dry_run=dry_run,
        )
        self.probe.set_listener(self)

    async def _query_servers(self, zone: str, name: str) -> list[TxtQueryResult]:
        return [self.served_text] if self.served_text else []

    def _get_probed_file(self, zone: str) -> ProbedFile:
        return ProbedFile(Path("db"), self.marker, (1, 1 + self.write_count))

    def zones(self) -> Collection[str]:
        return [ZONE]

    def report_changed(self, zones: Collection[str]) -> None:
        if zones and self.probe.wants_write(ZONE) and not self.is_paused:
            self.marker, self.write_count = (
                ReloadMarker.for_time(self.clock.now().wall),
                self.write_count + 1,
            )
            self.probe.note_written(ZONE, self.marker)
            if self.loads_at_once:
                self.load_zone()

    def report_unresponsive(self, why: str | None) -> None:
        raise AssertionError("the probe reports no outages")

    def load_zone(self) -> None:
        assert self.marker is not None
        self.served_text = TxtQueryResult(
            1 + self.write_count, (self.marker.text,), is_server_guessed=False
        )

    async def run(self, seconds: float) -> None:
        with trio.move_on_after(seconds):
            await self.probe.run(self.alerts)

    @property
    def is_blocked(self) -> bool:
        return self.probe.blocker(ZONE) is not None

    @property
    def untested_message(self) -> str:
        severity, message = self.alerts.alerts_by_key.get(
            ("reload-untested", "zone files"), ("info", "")
        )
        assert severity == "info"
        return message


@pytest.mark.slow
@pytest.mark.parametrize(("timeout_s", "delay_s"), [(60, 80), (600, 590)])
async def test_server_that_reloads_by_itself_raises_no_alarm(
    autojump_clock: MockClock, timeout_s: float, delay_s: float
) -> None:
    harness = ReloadHarness(timeout_s=timeout_s)
    await harness.run(delay_s)
    assert not harness.is_blocked
    assert "waiting for the test record" in harness.untested_message
    harness.load_zone()
    await harness.run(600)
    assert (harness.is_blocked, harness.untested_message, harness.write_count) == (False, "", 1)


async def test_manual_reload_does_not_end_the_blocker_but_a_command_does(
    autojump_clock: MockClock,
) -> None:
    harness = ReloadHarness()
    await harness.run(100)
    assert "no file-reload-command is set" in str(harness.probe.blocker(ZONE))
    harness.load_zone()
    await harness.run(300)
    assert (harness.is_blocked, harness.write_count) == (True, 2)
    harness.loads_at_once = True
    harness.load_zone()
    harness.probe.set_command(ReloadCommand("true"))
    await harness.run(300)
    assert (harness.is_blocked, harness.untested_message, harness.write_count) == (False, "", 3)


async def test_blocker_ends_when_the_server_starts_to_reload_in_time(
    autojump_clock: MockClock,
) -> None:
    harness = ReloadHarness()
    await harness.run(100)
    harness.loads_at_once = True
    harness.load_zone()
    await harness.run(20)
    assert (harness.is_blocked, harness.write_count) == (False, 2)


async def test_unserved_marker_of_an_earlier_run_shows_without_a_write(
    autojump_clock: MockClock,
) -> None:
    harness = ReloadHarness(dry_run=True)
    harness.marker = ReloadMarker.for_time(harness.clock.now().wall - 100)
    with pytest.raises(WriteBlocked, match="no name server served the test record"):
        await harness.probe.caveat(ZONE)
    await harness.run(5)
    assert (harness.is_blocked, harness.write_count) == (True, 0)
    harness.load_zone()
    assert "no file-reload-command is set" in (await harness.probe.caveat(ZONE)).text


@pytest.mark.parametrize(("dry_run", "reason"), [(True, "dry run"), (False, "paused")])
async def test_zone_that_may_not_be_written_is_reported_as_untested(
    autojump_clock: MockClock, dry_run: bool, reason: str
) -> None:
    harness = ReloadHarness(dry_run=dry_run)
    harness.is_paused = not dry_run
    await harness.run(200)
    assert (harness.is_blocked, harness.write_count) == (False, 0)
    assert reason in harness.untested_message


@pytest.mark.parametrize("served_text", [None, TxtQueryResult(77, (), is_server_guessed=True)])
async def test_nothing_is_written_if_no_server_has_this_zone(
    autojump_clock: MockClock, served_text: TxtQueryResult | None
) -> None:
    harness = ReloadHarness()
    harness.served_text = served_text
    await harness.run(200)
    assert (harness.is_blocked, harness.write_count) == (False, 0)
    assert "no server was found" in harness.untested_message


async def test_marker_that_others_remove_is_written_again_without_an_alarm(
    autojump_clock: MockClock,
) -> None:
    harness = ReloadHarness()
    await harness.run(5)
    harness.marker, harness.loads_at_once = None, True
    await harness.run(200)
    assert (harness.is_blocked, harness.untested_message, harness.write_count) == (False, "", 2)


@pytest.mark.parametrize("loads_at_once", [True, False])
async def test_pending_test_is_reported_within_seconds_unless_the_server_reloads(
    autojump_clock: MockClock, loads_at_once: bool
) -> None:
    harness = ReloadHarness()
    harness.loads_at_once = loads_at_once
    for elapsed_s in (2, 4, 6):
        await harness.run(2.001)
        assert bool(harness.untested_message) == (elapsed_s == 6 and not loads_at_once)


async def test_zone_is_reported_as_untested_until_its_removed_marker_is_written_again(
    autojump_clock: MockClock,
) -> None:
    harness = ReloadHarness()
    await harness.run(3)
    harness.marker = None
    await harness.run(30)
    assert "has not run yet" in harness.untested_message
