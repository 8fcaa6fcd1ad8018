"""What an agent remembers across restarts about the protocols that servers have spoken."""

from pathlib import Path

import pytest
import trio

from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report
from dnslb.net.watchable import Watchable
from dnslb.sources.prober import state_file
from dnslb.sources.prober.checks import spoken_protocols
from dnslb.sources.prober.checks.spoken_protocols import FILE_NAME, SeenProtocolStore
from dnslb.sources.prober.prober import Prober
from tests.patience import WAIT_TIMEOUT_S
from tests.sources.prober import endpoints
from tests.sources.prober.checks.services.scripted_servers import (
    HOST,
    RECORDED_EXCHANGES,
    TIMEOUT_S,
    ScriptedServer,
)

SERVER_KEY = ("192.0.2.1", 6379, "redis")


async def run_until_first_vote(port: int, state_dir: Path | None) -> int:
    """Run a new prober until it has voted, and has stored what it learned."""
    monitor = Monitor("tcp", HOST, port, service="redis", timeout_s=TIMEOUT_S, fall=1)
    reports: list[Report] = []

    async def deliver(report: Report) -> None:
        reports.append(report)

    def is_done() -> bool:
        is_stored = state_dir is None or (state_dir / FILE_NAME).exists()
        return bool(reports) and reports[-1].complete and is_stored

    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            prober = Prober("a", state_dir=state_dir)
            nursery.start_soon(prober.run, deliver, Watchable(MonitorList((monitor,))))
            while not is_done():  # noqa: ASYNC110 - a thread writes the file
                await trio.sleep(0.01)
            nursery.cancel_scope.cancel()
    return reports[-1].votes[0]


async def test_server_that_spoke_before_a_restart_is_not_connect_only(tmp_path: Path) -> None:
    server = ScriptedServer(*RECORDED_EXCHANGES["redis"])
    async with endpoints.run_endpoint(server) as port:
        assert await run_until_first_vote(port, tmp_path) == UP
        server.messages = RECORDED_EXCHANGES["redis"][0], b"garbage\r\n"
        assert await run_until_first_vote(port, tmp_path) == DOWN
        assert await run_until_first_vote(port, None) == UP


@pytest.mark.parametrize("content", [b"", b"{}", b'[["a"]]', b'[["\xff", 1, "redis"]]'])
def test_corrupt_file_is_reported_and_ignored(
    tmp_path: Path, content: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / FILE_NAME).write_bytes(content)
    assert SERVER_KEY not in SeenProtocolStore(tmp_path)
    assert "is corrupt" in caplog.text


async def test_failed_write_is_logged_once_and_retried(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(state_file, "RETRY_S", 0.001)
    directory = tmp_path / "later"
    seen_protocols = SeenProtocolStore(directory)
    seen_protocols.add(SERVER_KEY)
    with trio.fail_after(WAIT_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(seen_protocols.run)
            while SERVER_KEY not in SeenProtocolStore(directory):
                await trio.sleep(0.02)
                if caplog.records:
                    directory.mkdir(exist_ok=True)
            nursery.cancel_scope.cancel()
    assert caplog.text.count("cannot be written") == 1


def test_oldest_server_is_forgotten_at_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(spoken_protocols, "SERVERS_MAX", 2)
    protocols, servers = SeenProtocolStore(), [("192.0.2.1", port, "redis") for port in (1, 2, 3)]
    for server in servers:
        protocols.add(server)
    assert [server in protocols for server in servers] == [False, True, True]
