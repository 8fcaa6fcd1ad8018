"""``dnslb check`` counts the targets of shared sources, and compares their Redis roles."""

import json
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from dnslb.cli.check import host_lookups, main, shallow_check_warnings
from dnslb.net.dns.name_watcher import LookupFailed, LookupResult, SrvRecord

ADDRESSES = tuple(f"127.0.1.{number}" for number in range(1, 91))
EXCESS = "27000 endpoints, above the limit of 20000, because each of 300 names counts its 90"
HOST_NAME = 'endpoints = ["tcp://pool.example:9"]'


@pytest.fixture(autouse=True)
def resolver(monkeypatch: pytest.MonkeyPatch) -> Mock:
    resolver = Mock(
        find_addresses=AsyncMock(return_value=LookupResult(ADDRESSES)),
        find_services=AsyncMock(return_value=LookupResult((SrvRecord("pool.example", 9, 0),))),
    )
    monkeypatch.setattr(host_lookups, "SystemResolver", lambda: resolver)
    return resolver


@pytest.fixture
def check(tmp_path: Path, capsys: pytest.CaptureFixture[str]):
    targets = [{"targets": [f"{address}:9" for address in ADDRESSES]}]
    (tmp_path / "targets.json").write_text(json.dumps(targets))

    def run(table: str, name_count: int, *flags: str) -> tuple[int, str]:
        path = tmp_path / "dnslb.toml"
        tables = (f'[lb."s{n}.example"]\n{table.format(dir=tmp_path)}\n' for n in range(name_count))
        path.write_text(f'election = "singleton"\n{"".join(tables)}')
        paths = [f"--state-dir={tmp_path}", f"--control-socket={tmp_path}/sock"]
        code = main.run([f"--config={path}", *paths, "--listen=127.0.0.1", *flags], {})
        return code, capsys.readouterr().err

    return run


@pytest.mark.slow
@pytest.mark.parametrize(
    "table",
    [
        HOST_NAME,
        'endpoints-from = "srv://_a._tcp.pool.example"',
        'endpoints-from = "{dir}/targets.json"',
    ],
)
def test_source_that_exceeds_the_limit_is_an_error(check, table: str) -> None:
    code, output = check(table, 300)
    assert (code, output[:22]) == (1, "error: endpoints-from:")
    assert EXCESS in output


def test_shared_host_name_within_the_limit_is_looked_up_once(check, resolver: Mock) -> None:
    assert check(HOST_NAME, 200)[0] == 0
    resolver.find_addresses.assert_awaited_once_with("pool.example")


def test_failed_lookup_is_no_error(check, resolver: Mock) -> None:
    resolver.find_addresses.side_effect = LookupFailed("timed out")
    assert check(HOST_NAME, 300)[0] == 0


def test_offline_check_looks_nothing_up_and_only_warns(check, resolver: Mock) -> None:
    assert check(HOST_NAME, 300, "--offline")[0] == 0
    assert not resolver.mock_calls
    code, output = check('endpoints-from = "{dir}/targets.json"', 300, "--offline")
    assert (code, EXCESS in output) == (0, True)


def test_redis_roles_behind_a_host_name_are_compared(
    check, resolver: Mock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def query_roles(monitors):
        return {m: "primary" if m.host == ADDRESSES[0] else "replica" for m in monitors}

    monkeypatch.setattr(shallow_check_warnings, "_query_redis_roles", query_roles)
    resolver.find_addresses.return_value = LookupResult(ADDRESSES[:2])
    code, output = check('endpoints = ["redis://pool.example"]', 1)
    assert (code, f"the role replica on {ADDRESSES[1]}," in output) == (0, True)
