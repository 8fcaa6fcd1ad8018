"""Three unclean starts in ten minutes raise an alert, until a process has run for ten minutes."""

from functools import partial
from pathlib import Path
from typing import NamedTuple
from unittest.mock import Mock

import pytest
import trio
from trio.testing import MockClock

from dnslb.config.load import load_config
from dnslb.daemon.alerters.crash_loop import CrashLoopDetector
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.daemon.assembly.alerting import _local_file
from dnslb.election.singleton import SlotFile
from tests.daemon.sample_data import empty_status
from tests.fake_clock import FakeClock
from tests.generated.io_doubles import run_without_thread


class Outcome(NamedTuple):
    """What a process had when it ended."""

    alerts: list[tuple[str, str, str]]
    is_stable: bool


CRASH_LOOP = [("critical", "crash-loop", "a")]


class Host:
    """Runs one process after another, with the same file."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.clock = FakeClock()

    async def run(
        self, seconds: float, *, is_killed: bool = True, is_retry: bool = False
    ) -> Outcome:
        alerts = ActiveAlerts(lambda: self.clock.now().wall, lambda: None)
        detector = CrashLoopDetector(self.path, "a", self.clock, alerts)
        stop_requested = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(detector.run, is_retry=is_retry), stop_requested)
            await trio.sleep(seconds)
            if is_killed:
                nursery.cancel_scope.cancel()
            else:
                stop_requested.set()
        firing = alerts.merge_into(empty_status()).attention
        return Outcome([(a.severity, a.kind, a.subject) for a in firing], detector.is_stable)

    async def enter_crash_loop(self) -> None:
        for _ in range(3):
            assert (await self.run(2)).alerts == []
        assert (await self.run(2)).alerts == CRASH_LOOP


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    monkeypatch.setattr(trio.to_thread, "run_sync", run_without_thread)
    return Host(tmp_path / "starts.json")


async def test_alert_lasts_until_one_process_has_run_for_ten_minutes(
    host: Host, autojump_clock: MockClock
) -> None:
    await host.enter_crash_loop()
    for _ in range(3):
        assert (await host.run(599)).alerts == CRASH_LOOP
    assert (await host.run(601)).alerts == []
    assert (await host.run(2)).alerts == []


async def test_clean_restart_does_not_end_a_crash_loop(
    host: Host, autojump_clock: MockClock
) -> None:
    await host.enter_crash_loop()
    await host.run(2, is_killed=False)
    assert await host.run(2) == (CRASH_LOOP, True)


async def test_clean_restarts_are_not_counted(host: Host, autojump_clock: MockClock) -> None:
    for _ in range(5):
        assert await host.run(2, is_killed=False) == ([], True)


async def test_starts_that_one_process_repeats_are_not_counted(
    host: Host, autojump_clock: MockClock
) -> None:
    await host.run(2)
    for _ in range(5):
        assert await host.run(2, is_retry=True) == ([], False)


async def test_crashes_over_more_than_ten_minutes_are_no_loop(
    host: Host, autojump_clock: MockClock
) -> None:
    for _ in range(6):
        assert (await host.run(301)).alerts == []


async def test_process_is_stable_one_minute_after_an_unclean_start(
    host: Host, autojump_clock: MockClock
) -> None:
    assert (await host.run(1)).is_stable
    assert not (await host.run(59)).is_stable
    assert (await host.run(61)).is_stable


@pytest.mark.parametrize("content", [b"", b"[]", b"{}", b'{"unclean_walls": ["x"]}', b"\xff"])
async def test_corrupt_file_is_logged_and_replaced(
    host: Host, autojump_clock: MockClock, content: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    host.path.write_bytes(content)
    await host.enter_crash_loop()
    assert caplog.text.count("earlier crashes are not counted") == 1


async def test_unwritable_file_is_logged_and_stops_nothing(
    host: Host, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    host.path = host.path / "missing-directory" / "starts.json"
    assert await host.run(2) == ([], True)
    assert "crashes may be miscounted" in caplog.text


def test_replica_without_a_state_directory_keeps_the_file_beside_its_socket(tmp_path: Path) -> None:
    flags = ["--election", "k8s", "--owner-id", "a", "--control-socket", f"{tmp_path}/a.sock"]
    flags += ["--instance-id", "a", "--k8s-lock-namespace", "n", "--k8s-lock-name", "l"]
    assert _local_file(load_config(flags, {}), "starts.json") == tmp_path / "a.sock.starts.json"
    config = load_config([*flags, "--state-dir", f"{tmp_path}/state"], {})
    assert _local_file(config, "starts.json") == tmp_path / "state/starts.json"


async def test_files_are_persistent_if_they_outlast_a_process_and_stay_writable(
    host: Host, autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def has_persistent_files() -> bool:
        detector = CrashLoopDetector(host.path, "a", host.clock, Mock())
        with trio.move_on_after(1):
            await detector.run(trio.Event())
        return detector.has_persistent_files

    assert not await has_persistent_files()
    assert await has_persistent_files()
    monkeypatch.setattr(SlotFile, "write", Mock(side_effect=OSError("read-only file system")))
    assert not await has_persistent_files()
