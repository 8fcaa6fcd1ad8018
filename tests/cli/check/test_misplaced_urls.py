"""``dnslb check`` fails if a URL check passes only without the load balancer's name."""

import json
from pathlib import Path

import pytest
import trio

from dnslb.cli.check import main
from dnslb.model.balancers import default_host
from tests.config.loading import MINIMAL_ARGV
from tests.sources.prober.endpoints import run_endpoint

WWW = "www.example.org"


async def run_check(
    directory: Path,
    monkeypatch: pytest.MonkeyPatch,
    named_statuses: list[int],
    unnamed_status: int,
    table: str = 'endpoints = ["{url}"]',
) -> int:
    """Return the exit code. The server repeats the last of ``named_statuses``."""

    async def serve(stream: trio.abc.Stream) -> None:
        status = unnamed_status
        if f"Host: {WWW}".encode() in await stream.receive_some():
            status = named_statuses.pop(0) if named_statuses[1:] else named_statuses[0]
        await stream.send_all(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)

    async with run_endpoint(serve) as port:
        monkeypatch.setattr(default_host, "HTTP_PORTS", {"http": port})
        url = f"http://127.0.0.1:{port}/ping"
        (targets := directory / "targets.json").write_text(json.dumps([{"targets": [url]}]))
        (config := directory / "dnslb.toml").write_text(
            f'state-dir = "{directory}"\n[lb."{WWW}"]\ninterval = 10\ntimeout = 10\n'
            + table.format(url=url, targets=targets)
        )
        return await trio.to_thread.run_sync(main.run, ["--config", str(config), *MINIMAL_ARGV], {})


@pytest.mark.parametrize("table", ['endpoints = ["{url}"]', 'endpoints-from = "{targets}"'])
async def test_url_of_the_default_website_is_an_error_with_the_line_to_add(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], table: str
) -> None:
    assert await run_check(tmp_path, monkeypatch, [404], 200, table) == 1
    (error,) = (line for line in capsys.readouterr().err.splitlines() if line.startswith("error"))
    assert f"/ping fails for {WWW} (HTTP 404), but passes without a host name" in error
    assert 'add host-header = "" to' in error
    assert await run_check(tmp_path, monkeypatch, [404], 200, f'{table}\nhost-header = ""') == 0


@pytest.mark.slow
async def test_status_that_resembles_a_ban_is_an_error_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert await run_check(tmp_path, monkeypatch, [403], 200) == 1


@pytest.mark.parametrize(
    ("named_statuses", "unnamed_status"),
    [([200], 404), ([502], 502), ([502, 502, 200], 200), ([429], 200)],
    ids=["passes", "server is down", "recovers meanwhile", "rate limit"],
)
async def test_other_results_are_no_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, named_statuses: list[int], unnamed_status: int
) -> None:
    assert await run_check(tmp_path, monkeypatch, [*named_statuses], unnamed_status) == 0


async def test_default_website_that_denies_access_gets_one_request(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    unnamed_requests = []

    async def serve(stream: trio.abc.Stream) -> None:
        is_named = b".example.org" in (request := await stream.receive_some())
        if not is_named:
            unnamed_requests.append(request)
        status = 502 if is_named else 403
        await stream.send_all(b"HTTP/1.1 %d X\r\nContent-Length: 0\r\n\r\n" % status)

    async with run_endpoint(serve) as port:
        monkeypatch.setattr(default_host, "HTTP_PORTS", {"http": port})
        tables = (f'"s{n}.example.org" = ["http://127.0.0.1:{port}/ping"]\n' for n in range(8))
        (config := tmp_path / "dnslb.toml").write_text(
            f'state-dir = "{tmp_path}"\n[lb]\n{"".join(tables)}'
        )
        await trio.to_thread.run_sync(main.run, ["--config", str(config), *MINIMAL_ARGV], {})
    assert len(unnamed_requests) == 1
