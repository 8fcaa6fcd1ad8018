"""Tests, before a failover depends on it, that name servers load the zone files that dnslb writes.

The test writes a TXT record, the reload marker, and waits for a server to return it. Each zone is
tested once per lease, and again when the reload command changes:

    UNTESTED --a server has the zone--> WANTED --marker written--> WRITTEN --served--> PASSED

In WANTED, each read of the zone asks the controller for a test write, so the lease, pauses and dry
runs apply as to any write. If no server returns the marker in time, all names of the zone are
reported as unable to fail over. If it appears later, that may be due to a manual reload, so the
report is cleared only once a new test passes.
"""

import os
import shutil
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from enum import Enum, auto
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.model.dns.readiness import RELOAD_UNTESTED, Blocker, Caveat, WriteBlocked
from dnslb.model.dns.records import ZONE_RELOAD_WAIT_S_MIN, TxtQueryResult, is_newer_serial
from dnslb.net.clock import Clock
from dnslb.ports import Alerts, ZoneChangeListener
from dnslb.providers.zonefile.reload import ReloadCommand
from dnslb.providers.zonefile.reload_marker import ReloadMarker, marker_name

POLL_INTERVAL_S = 2.0
TEST_STARTS_PER_POLL_MAX = 10
"""The most reload tests that start per `POLL_INTERVAL_S`.

Each test costs a reload and a zone transfer, and there may be thousands of zones.
"""
PARALLEL_QUERIES_MAX = 8
FAILED_RECHECK_INTERVAL_S = 10.0
RETRY_DELAY_S = 60.0
"""The wait before a reload test is tried again, if it could not start or its TXT record was
removed.
"""
ALERT_AFTER_S = 3.0
"""A reload test that takes longer than this raises an ``info`` alert."""

type QueryTxtRecords = Callable[[str, str], Awaitable[Collection[TxtQueryResult]]]
"""Given a zone and a name, returns the name's TXT records from each server that has the zone."""


class ProbedFile(NamedTuple):
    """The path, reload marker and serials of a zone file, as input for the reload test."""

    path: Path
    marker: ReloadMarker | None
    serials: tuple[int, int] | None
    """The first and the newest SOA serial that dnslb has seen in the zone file, if known."""


class _TestStage(Enum):
    UNTESTED = auto()
    WANTED = auto()
    WRITTEN = auto()
    PASSED = auto()


@dataclass(slots=True)
class _Test:
    start_mono: float
    stage: _TestStage = _TestStage.UNTESTED
    due_mono: float = float("-inf")
    """When the servers are queried next."""
    marker: ReloadMarker | None = None
    deadline_mono: float = float("inf")
    """The deadline by which ``marker`` must be served."""
    is_late: bool = False
    blocker: Blocker | None = None
    lacks_server: bool = False

    @property
    def is_pending(self) -> bool:
        """Whether the zone's reload test is running, or is waiting to start or to be retried."""
        if self.stage is not _TestStage.UNTESTED:
            return self.stage is not _TestStage.PASSED
        is_queued = self.due_mono == float("-inf")
        return is_queued or (self.marker is not None and not self.lacks_server)


class ReloadProbe:
    """Tests that name servers reload each managed zone, by writing a TXT record and querying for
    it.

    ``query_text`` queries the servers, and is None if none may be queried. ``get_probed_file``
    returns None for a zone that was not read yet or cannot hold the record. In a dry run, no test
    write is requested.
    """

    def __init__(
        self,
        query_text: QueryTxtRecords | None,
        get_probed_file: Callable[[str], ProbedFile | None],
        command: ReloadCommand | None,
        clock: Clock,
        *,
        timeout_s: float = 0.0,
        dry_run: bool = False,
    ) -> None:
        self._query_servers = query_text
        self._get_probed_file = get_probed_file
        self._clock = clock
        self._dry_run = dry_run
        self._tests: dict[str, _Test] = {}
        self._change_listener: ZoneChangeListener | None = None
        self.command = command
        self.load_timeout_s = max(timeout_s, ZONE_RELOAD_WAIT_S_MIN)

    def set_command(self, command: ReloadCommand | None) -> None:
        """Switch to another reload command, and test all zones again."""
        zones = [zone for zone in self._tests if self.blocker(zone) or self.wants_write(zone)]
        self.command = command
        self._tests = {}
        self._request_reread(*zones)

    def wants_write(self, zone: str) -> bool:
        """Return whether the zone's reload test is waiting for its TXT record to be written.

        Thread-safe.
        """
        test = self._tests.get(zone)
        return test is not None and test.stage is _TestStage.WANTED and not self._dry_run

    def blocker(self, zone: str) -> Blocker | None:
        """Return the blocker if the zone's reload test failed, or None. Thread-safe."""
        test = self._tests.get(zone)
        return None if test is None else test.blocker

    def note_written(self, zone: str, marker: ReloadMarker) -> None:
        """Record that the reload test's marker was written to the zone file, and start waiting for
        the name servers to serve it.
        """
        if (test := self._tests.get(zone)) is not None:
            test.stage = _TestStage.WRITTEN
            test.marker = marker
            test.is_late = False
            test.due_mono = self._clock.now().mono
            test.deadline_mono = test.due_mono + self.load_timeout_s

    async def caveat(self, zone: str) -> Caveat:
        """Return a warning that the zone's reload cannot be verified without writing to its file.

        Raises `WriteBlocked` if the file has the TXT record of an earlier reload test and the name
        servers do not serve that record.
        """
        file = self._get_probed_file(zone)
        if self._query_servers is not None and file is not None and file.marker is not None:
            responses = await self._query_servers(zone, marker_name(zone))
            if self._is_overdue(file.marker, responses):
                raise WriteBlocked(self._not_loaded_blocker(zone, file))
        return _reload_caveat(self.command, is_tested=self._query_servers is not None)

    def set_listener(self, listener: ZoneChangeListener) -> None:
        """Set the listener that supplies the zones for the reload test, and is notified when a
        zone's test result changes.
        """
        self._change_listener = listener

    async def run(self, alerts: Alerts) -> None:
        """Test in the background that name servers reload each zone file, until cancelled."""
        limiter = trio.CapacityLimiter(PARALLEL_QUERIES_MAX)
        while self._query_servers is not None:
            await trio.sleep(POLL_INTERVAL_S)
            async with trio.open_nursery() as nursery:
                for zone in self._due_zones():
                    nursery.start_soon(self._advance_test, zone, self._tests[zone], limiter)
            self._update_alert(alerts)

    def _due_zones(self) -> list[str]:
        now_mono = self._clock.now().mono
        previous_tests = self._tests
        zones = () if self._change_listener is None else self._change_listener.zones()
        self._tests = {zone: previous_tests.get(zone) or _Test(now_mono) for zone in zones}
        tests = [(zone, test) for zone, test in self._tests.items() if test.due_mono <= now_mono]
        # Put zones that were never tested first, so that retries for zones without a name server
        # cannot starve them.
        tests.sort(key=lambda pair: pair[1].due_mono)
        untested_zones = [zone for zone, test in tests if test.stage is _TestStage.UNTESTED]
        written_zones = [zone for zone, test in tests if test.stage is _TestStage.WRITTEN]
        return written_zones + untested_zones[:TEST_STARTS_PER_POLL_MAX]

    async def _advance_test(self, zone: str, test: _Test, limiter: trio.CapacityLimiter) -> None:
        assert self._query_servers is not None
        if (file := self._get_probed_file(zone)) is None:
            test.due_mono = self._clock.now().mono
            return
        async with limiter:
            responses = await self._query_servers(zone, marker_name(zone))
        previous_state = self.wants_write(zone), test.blocker
        if test.stage is _TestStage.UNTESTED:
            self._start_test(zone, test, file, responses)
        else:
            self._evaluate_test(zone, test, file, responses)
        if (self.wants_write(zone), test.blocker) != previous_state:
            self._request_reread(zone)

    def _start_test(
        self, zone: str, test: _Test, file: ProbedFile, responses: Collection[TxtQueryResult]
    ) -> None:
        now_mono = self._clock.now().mono
        test.lacks_server = not any(_serves_file(server, file) for server in responses)
        if test.lacks_server:
            test.due_mono = now_mono + RETRY_DELAY_S
        elif file.marker is not None and self._is_overdue(file.marker, responses):
            # An earlier dnslb process wrote a test record that the name servers never loaded.
            # Resume that reload test, so that a restart does not hide its failure.
            test.stage = _TestStage.WRITTEN
            test.marker = file.marker
            test.deadline_mono = now_mono
            self._evaluate_test(zone, test, file, responses)
        else:
            test.stage = _TestStage.WANTED
            test.start_mono = now_mono

    def _evaluate_test(
        self, zone: str, test: _Test, file: ProbedFile, responses: Collection[TxtQueryResult]
    ) -> None:
        assert test.marker is not None
        now_mono = self._clock.now().mono
        if _is_served(test.marker, responses) and test.is_late:
            test.stage = _TestStage.WANTED
        elif _is_served(test.marker, responses):
            test.stage = _TestStage.PASSED
            test.blocker = None
        elif file.marker != test.marker:
            test.stage = _TestStage.UNTESTED
            test.due_mono = now_mono + RETRY_DELAY_S
        elif now_mono >= test.deadline_mono:
            test.is_late = True
            test.due_mono = now_mono + FAILED_RECHECK_INTERVAL_S
            if responses:
                test.blocker = self._not_loaded_blocker(zone, file)

    def _is_overdue(self, marker: ReloadMarker, responses: Collection[TxtQueryResult]) -> bool:
        is_old = self._clock.now().wall >= marker.written_wall + self.load_timeout_s
        return is_old and bool(responses) and not _is_served(marker, responses)

    def _request_reread(self, *zones: str) -> None:
        if self._change_listener is not None:
            self._change_listener.report_changed(zones)

    def _not_loaded_blocker(self, zone: str, file: ProbedFile) -> Blocker:
        cause = (
            f"no name server served the test record {marker_name(zone)} within "
            f"{self.load_timeout_s:g} s after dnslb wrote it to {file.path}"
        )
        if self.command is None:
            return Blocker(
                f"{cause}, and no file-reload-command is set",
                'set file-reload-command, such as "rndc reload {zone}", and run dnslbctl '
                "reload. If another tool, such as a cron job, reloads the zone, raise "
                "verify-timeout above its interval instead",
            )
        return Blocker(
            cause,
            "check that file-reload-command works, that the server reads this file and accepts it "
            "(see its log), and that verify-servers names that server; then reload the zone",
        )

    def _update_alert(self, alerts: Alerts) -> None:
        """Raise an ``info`` alert for zones whose reload has not been verified yet."""
        cutoff_mono = self._clock.now().mono - ALERT_AFTER_S
        tests = {
            zone: test
            for zone, test in self._tests.items()
            if test.start_mono <= cutoff_mono and test.blocker is None
            if test.is_pending or (test.lacks_server and self.command is None)
        }
        if not tests:
            alerts.clear(RELOAD_UNTESTED)
            return
        zone = min(tests)
        zones = " and ".join(sorted(tests))
        if len(tests) > 2:
            zones = f"{zone} and {len(tests) - 1} other zones"
        alerts.put("info", RELOAD_UNTESTED, "zone files", *self._alert_texts(zones, tests[zone]))

    def _alert_texts(self, zone_text: str, test: _Test) -> tuple[str, str]:
        """Return the alert's sentence and next step, given the ``test`` of one affected zone."""
        if test.lacks_server:
            message = (
                f"cannot confirm that name servers reload {zone_text} after a change: no "
                "file-reload-command is set, and no server was found that serves the file"
            )
            return message, "set verify-servers to the name server that reads the file"
        if test.stage is _TestStage.WRITTEN:
            return (
                f"testing whether the name servers reload {zone_text}; waiting for the test record",
                f"wait; the test takes up to {self.load_timeout_s:g} s",
            )
        test_text = f"the reload test for {zone_text}"
        if self._dry_run:
            message = f"{test_text} is skipped in a dry run, because it writes a test record"
            return message, "run dnslb without --dry-run"
        if test.stage is _TestStage.UNTESTED:
            return f"{test_text} has not run yet", "wait; dnslb starts it automatically"
        message = f"{test_text} is postponed while updates of the zone are paused or blocked"
        return message, "resume DNS updates, or resolve the other alerts of the zone"


def _is_served(marker: ReloadMarker, responses: Collection[TxtQueryResult]) -> bool:
    """Return whether at least one name server serves the reload test's TXT record.

    One is enough to show that the reload works; servers that lag behind are reported elsewhere.
    """
    return any(marker.text in server.texts for server in responses)


def _serves_file(server: TxtQueryResult, file: ProbedFile) -> bool:
    """Return whether a server serves this file, and not a zone of the same name in another view."""
    if not server.is_server_guessed or file.marker is not None:
        return True
    if file.serials is None:
        return False
    first, max_serial = file.serials
    return not (is_newer_serial(first, server.serial) or is_newer_serial(server.serial, max_serial))


def _reload_caveat(command: ReloadCommand | None, *, is_tested: bool) -> Caveat:
    test = "'dnslb run' tests it at startup"
    if not is_tested:
        test = "with verify-servers off, 'dnslb run' does not test it either"
    if command is None:
        text = "no file-reload-command is set, but most name servers need one to load a change"
        return Caveat(text, is_warning=True)
    if shutil.which(command.program) is None:
        path_note = "" if os.sep in command.program else " in the PATH of this shell"
        text = f"file-reload-command {command.program!r} is not an executable program{path_note}"
        return Caveat(text, is_warning=True)
    return Caveat(f"zone reloading was not tested; {test}")
