"""The demo as a new user runs it: a separate process, plain output, and complete cleanup."""

import os
import re
import signal
import socket
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

import pytest
import trio

from dnslb.cli.demo.environment import DemoFiles, DemoWebServer
from dnslb.cli.demo.members import DemoMember
from dnslb.errors import DnslbError
from tests.patience import WAIT_TIMEOUT_S, poll_attempts
from tests.system import daemons
from tests.system.daemons import Process
from tests.system.ports import free_port

pytestmark = pytest.mark.slow


@contextmanager
def running_demo(
    *arguments: str, temp_dir: Path, stderr_path: Path
) -> Iterator[tuple[Process, IO[str]]]:
    """Start the demo, and return it with its output."""
    read_fd, write_fd = os.pipe()
    environ = {**os.environ, "TMPDIR": str(temp_dir)}
    with os.fdopen(write_fd, "wb") as pipe_writer, stderr_path.open("wb") as stderr_file:
        process = Process(
            "demo", *arguments, stdout=pipe_writer, stderr=stderr_file, environ=environ
        )
    try:
        with os.fdopen(read_fd) as stdout:
            yield process, stdout
    finally:
        process.kill()
        process.wait()


def run_demo_until(*arguments: str, tmp_path: Path, is_done: Callable[[str], bool]) -> None:
    """Interrupt the demo once it has printed enough, and check that it cleans up."""
    stderr_path = tmp_path / "stderr"
    options = ("--plain", "--duration", str(2 * WAIT_TIMEOUT_S), *arguments)
    # A short path: that of a control socket has at most 107 bytes.
    with (
        tempfile.TemporaryDirectory() as short_dir,
        running_demo(*options, temp_dir=Path(short_dir), stderr_path=stderr_path) as (
            process,
            stdout,
        ),
    ):
        output = ""
        for line in stdout:
            output += line
            if is_done(output):
                break
        process.send_signal(signal.SIGINT)
        assert is_done(output), output + stderr_path.read_text()
        assert "\033" not in output
        stdout.read()
        assert process.wait() == 0
        assert list(Path(short_dir).iterdir()) == []
    assert stderr_path.read_text() == ""


@pytest.mark.smoke
def test_endpoint_failure_and_recovery_show_in_the_zone(tmp_path: Path) -> None:
    all_ips = {f"192.0.2.{i}" for i in range(1, 5)}

    def is_done(output: str) -> bool:
        answers = re.findall(
            r"-> zone file: www\.demo\.test A  (.*?)(?:   \(|$)", output, flags=re.MULTILINE
        )
        address_sets = iter([set(answer.split()) for answer in answers])
        # One after the other; what came before is gone from `sets`.
        saw_sequence = all(
            expected_ips in address_sets
            for expected_ips in (all_ips, all_ips - {"192.0.2.2"}, all_ips)
        )
        return saw_sequence and "connection refused" in output

    run_demo_until(tmp_path=tmp_path, is_done=is_done)


@pytest.mark.smoke
def test_failover_continues_after_the_leader_is_killed(tmp_path: Path) -> None:
    # In whichever round of the demo it comes in time.
    failover_pattern = re.compile(
        r"""->\ zone\ file:\ www\.demo\.test\ A\ \ 192\.0\.2\.1\ \ 192\.0\.2\.3\ \ 192\.0\.2\.4
        .*the\ leader,\ (\w+),\ is\ killed\ \(kill\ -9\),\ and\ web3\ crashes
        .*?\b(?!\1\b)(\w+)\ is\ the\ new\ leader""",
        re.DOTALL | re.VERBOSE,
    )

    def is_done(output: str) -> bool:
        if (match := failover_pattern.search(output)) is None:
            return False
        later_output, new_leader = output[match.end() :], match[2]
        return (
            "-> zone file: www.demo.test A  192.0.2.1  192.0.2.4 " in later_output
            # Who wrote it, and why.
            and re.search(rf"\[{new_leader}\] .*192\.0\.2\.3", later_output) is not None
        )

    run_demo_until("--cluster", tmp_path=tmp_path, is_done=is_done)


def test_console_address_accepts_connections_as_soon_as_it_is_printed(tmp_path: Path) -> None:
    def is_done(output: str) -> bool:
        if match := re.search(r"dnslbctl --leader multi:///([\d.]+):(\d+),", output):
            socket.create_connection((match[1], int(match[2])), WAIT_TIMEOUT_S).close()
        return match is not None

    run_demo_until(tmp_path=tmp_path, is_done=is_done)


@pytest.mark.parametrize("signum", [signal.SIGINT, signal.SIGTERM])
def test_signal_stops_the_demo_and_removes_its_directory(
    tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, signum: int
) -> None:
    temp_dir = tmp_path_factory.mktemp("demo")  # Short enough for the control sockets below it.
    with running_demo("--plain", temp_dir=temp_dir, stderr_path=tmp_path / "stderr") as (
        process,
        stdout,
    ):
        for line in stdout:
            if "endpoints are up" in line:
                break
        assert [path.name.startswith("dnslb-demo-") for path in temp_dir.iterdir()] == [True]
        process.send_signal(signum)
        assert process.wait() == 0
    assert list(temp_dir.iterdir()) == []


def test_a_killed_demo_leaves_no_process(tmp_path: Path) -> None:
    """This includes a member that the demo has paused."""
    with running_demo("--plain", temp_dir=tmp_path, stderr_path=tmp_path / "stderr") as (
        process,
        stdout,
    ):
        for line in stdout:
            if "-> zone file: www.demo.test A" in line:
                break
        pids = (int(entry.name) for entry in Path("/proc").iterdir() if entry.name.isdecimal())
        member_pids = [pid for pid in pids if process_state_and_parent(pid)[1] == process.pid]
        assert len(member_pids) == 3
        os.kill(member_pids[0], signal.SIGSTOP)
        process.kill()
        process.wait()
    assert any(
        all(process_state_and_parent(pid)[0] in "ZX" for pid in member_pids)
        for _ in poll_attempts()
    )


def process_state_and_parent(pid: int) -> tuple[str, int]:
    """Return a process's state as in proc(5), and its parent. Z is a zombie."""
    try:
        state, parent_pid = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[:2]
    except FileNotFoundError, ProcessLookupError:
        return "X", 0
    return state, int(parent_pid)


@pytest.mark.parametrize(
    ("arguments", "expected_error"),
    [
        (["--duration", "soon"], "expected a duration"),
        (["--dur", "5"], "unknown flag '--dur'"),
        (["--nonsense"], "usage: dnslb demo"),
    ],
)
def test_invalid_usage_gives_one_error(arguments: list[str], expected_error: str) -> None:
    result = daemons.run("demo", *arguments)
    assert result.returncode == 1
    assert expected_error in result.stderr
    assert result.stderr.replace("\nusage: ", "").count("\n") == 1
    assert "Traceback" not in result.stderr


async def test_member_startup_failure_is_reported_immediately_with_its_cause(
    tmp_path: Path,
) -> None:
    member = DemoMember(DemoFiles(tmp_path), "frankfurt", 1)
    (tmp_path / "frankfurt.toml").write_text("election = \n")
    member.start()
    with pytest.raises(DnslbError, match=r"^frankfurt exited during startup: .*frankfurt.toml"):
        await member.wait_ready()


async def test_endpoint_can_be_made_unreachable_for_a_single_agent(nursery: trio.Nursery) -> None:
    async def request_as_agent(agent_number: int) -> bytes:
        async with await trio.open_tcp_stream("127.0.0.1", server.port) as stream:
            await stream.send_all(b"GET / HTTP/1.1\r\nX-Agent: %d\r\n\r\n" % agent_number)
            return b"".join([chunk async for chunk in stream])

    server = DemoWebServer("web1", "192.0.2.1", free_port(), {3})
    await server.start(nursery)
    assert await request_as_agent(3) == b""
    assert (await request_as_agent(1)).startswith(b"HTTP/1.1 200 ")
    server.blocked_agents.clear()
    assert (await request_as_agent(3)).startswith(b"HTTP/1.1 200 ")
    server.crash()
