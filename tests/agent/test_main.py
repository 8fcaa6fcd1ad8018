"""The agent as a process: exit codes, messages, and clean shutdown on signals."""

import json
import os
import signal
import socket
import subprocess
import sys
import urllib.request
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio

from dnslb import __version__
from dnslb.agent.main import run, warn_of_cert_expiry, warn_of_own_cert_expiry
from dnslb.net.tls import TlsFiles
from tests.doubles.healthd import FakeGoHealthd
from tests.doubles.pki import Authority
from tests.patience import WAIT_TIMEOUT_S

REPO_ROOT = Path(__file__).resolve().parents[2]
START_SCRIPT = "import sys; from dnslb.agent.main import run; sys.exit(run(sys.argv[1:]))"


def agent_flags(tls_files: TlsFiles, *urls: str) -> list[str]:
    upstream_flags = [argument for url in urls for argument in ("-upstream", url)]
    return [
        "-ca",
        str(tls_files.ca),
        "-crt",
        str(tls_files.cert),
        "-key",
        str(tls_files.key),
        *upstream_flags,
    ]


def test_invalid_flags_and_missing_files_are_reported_together(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    missing_path = str(tmp_path / "missing.crt")
    assert run(["-interval", "0", "-crt", missing_path, "-key", missing_path]) == 1
    output = capsys.readouterr()
    assert output.out == ""
    assert output.err.splitlines() == [
        "dnslb agent: missing upstream: expected --upstream https://host[:port]",
        "dnslb agent: --interval: expected 0.1 to 3600 seconds, found '0'",
        "dnslb agent: missing CA: expected --ca FILE",
        f"dnslb agent: {missing_path} cannot be read: No such file or directory",
    ]


def test_key_that_does_not_match_certificate_is_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    authority = Authority(tmp_path)
    files, other_files = authority.issue(common_name="a"), authority.issue(common_name="b")
    mismatched_files = TlsFiles(ca=files.ca, cert=files.cert, key=other_files.key)
    assert run(agent_flags(mismatched_files, "https://127.0.0.1")) == 1
    assert capsys.readouterr().err == (
        f"dnslb agent: {other_files.key}: the key does not belong to the certificate {files.cert}\n"
    )


def test_help_goes_to_standard_output(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["--help"]) == 0
    output = capsys.readouterr()
    assert output.out.startswith("usage: dnslb agent ")
    assert output.err == ""


@pytest.mark.slow
@pytest.mark.parametrize("signum", [signal.SIGTERM, signal.SIGINT])
async def test_signal_stops_agent_with_exit_code_0(
    tmp_path: Path, nursery: trio.Nursery, signum: signal.Signals
) -> None:
    authority = Authority(tmp_path)
    healthd = FakeGoHealthd(authority.issue("127.0.0.1", name="server"), ["none://192.0.2.1:80"])
    await nursery.start(healthd.serve)
    arguments = agent_flags(authority.issue(common_name="fra-1"), healthd.url)
    notify_socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notify_socket.bind(str(tmp_path / "notify"))
    notify_socket.setblocking(False)
    process = await trio.lowlevel.open_process(
        [
            sys.executable,
            "-W",
            "error",
            "-c",
            START_SCRIPT,
            "-name",
            "fra-1",
            "-json-logging",
            *arguments,
        ],
        stderr=subprocess.PIPE,
        cwd=REPO_ROOT,
        env={**os.environ, "NOTIFY_SOCKET": str(tmp_path / "notify")},
    )
    try:
        with trio.fail_after(WAIT_TIMEOUT_S):
            await healthd.wait_for_statuses("fra-1", True)
            process.send_signal(signum)
            assert await process.wait() == 0
            assert process.stderr is not None
            log_entries = [
                json.loads(line) for line in (await read_stream(process.stderr)).splitlines()
            ]
    finally:
        if process.returncode is None:
            process.kill()
    assert [entry["level"] for entry in log_entries] == ["info"] * len(log_entries)
    assert log_entries[0]["msg"] == f"dnslb {__version__} starting as an agent"
    assert log_entries[1]["msg"] == "agent fra-1 started"
    assert log_entries[-1]["msg"] == f"agent fra-1 is stopping: {signum.name}"
    with notify_socket:
        notifications = [notify_socket.recv(1000) for _ in range(2)]
        assert (
            notifications[0] == b"READY=1\nSTATUS=no dnslb instance has responded to this agent yet"
        )
        while not notifications[-1].startswith(b"STOPPING=1"):
            notifications.append(notify_socket.recv(1000))
    nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_unreachable_upstream_is_logged_once_and_agent_keeps_running(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    tls_files = authority.issue(common_name="fra-1")
    assert tls_files.key is not None
    tls_files.key.chmod(0o644)
    arguments = [*agent_flags(tls_files, "https://127.0.0.1:1"), "-metrics", "127.0.0.1:0"]
    process = await trio.lowlevel.open_process(
        [sys.executable, "-c", START_SCRIPT, "-name", "fra-1", "-keep-alive", "60", *arguments],
        stderr=subprocess.PIPE,
        cwd=REPO_ROOT,
    )
    assert process.stderr is not None
    text = b""
    with trio.fail_after(WAIT_TIMEOUT_S):
        while b"connection refused" not in text:
            text += await process.stderr.receive_some()
        url = text.decode().partition("metrics are at ")[2].split()[0]
        metric_lines = await trio.to_thread.run_sync(fetch_lines, url)
        process.terminate()
        assert await process.wait() == 0
    first_line, *lines = (text + await read_stream(process.stderr)).decode().splitlines()
    assert first_line.endswith(f"info dnslb {__version__} starting as an agent")
    assert "warning --key: " in lines[0]
    assert "holds a secret but is world-readable" in lines[0]
    assert "--keep-alive 60 is too long: by default, reports expire after 45 s" in lines[1]
    assert lines[2].endswith(f"info metrics are at {url}")
    assert lines[3].endswith("info agent fra-1 started")
    assert lines[4].endswith(
        "warning cannot fetch the health checks "
        "from https://127.0.0.1:1/: connection refused; retrying"
    )
    assert len(lines) == 6
    assert {"dnslb_held_connections 0", "dnslb_checks_missed_total 0"} <= set(metric_lines)


def fetch_lines(url: str) -> list[str]:
    with urllib.request.urlopen(url, timeout=WAIT_TIMEOUT_S) as response:
        text: str = response.read().decode()
    return text.splitlines()


async def read_stream(stream: trio.abc.ReceiveStream) -> bytes:
    chunks = [chunk async for chunk in stream]
    return b"".join(chunks)


def test_missing_state_directory_is_reported(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["--state-dir", str(tmp_path / "gone")]) == 1
    assert f"--state-dir: '{tmp_path}/gone' is not a directory" in capsys.readouterr().err


async def test_expiring_client_certificate_is_logged_daily(
    caplog: pytest.LogCaptureFixture, autojump_clock: object
) -> None:
    with trio.move_on_after(1.5 * 86_400):
        await warn_of_cert_expiry(Mock(expiring_client_certificates={"/a.pem": 0.0}))
    assert caplog.text.count("/a.pem has the expiry date 1970-01-01") == 2


async def test_expired_agent_certificate_is_logged(
    caplog: pytest.LogCaptureFixture, tmp_path: Path, nursery: trio.Nursery
) -> None:
    path = Authority(tmp_path).issue("fra-1", expired=True).cert
    nursery.start_soon(warn_of_own_cert_expiry, path)
    with trio.fail_after(WAIT_TIMEOUT_S):
        while not caplog.records:  # noqa: ASYNC110 - there is no event to wait for
            await trio.sleep(0.01)
    assert f"--crt: {path} expired at 2020-01-01" in caplog.text
