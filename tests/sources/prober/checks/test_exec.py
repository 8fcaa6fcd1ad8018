"""The ``exec`` check: ordinary commands and Nagios plugins."""

import stat
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from dnslb.errors import InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import normalize_selector
from dnslb.model.balancers.loadbalancer import EndpointSpec
from dnslb.model.checks.monitor import Monitor
from dnslb.sources.prober.checks import exec as exec_check
from dnslb.sources.prober.checks.registry import CheckContext, check_once
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.receiver.codec import parse_monitors
from dnslb.sources.receiver.reason_text import decode_reason
from tests.reasons import health_and_message
from tests.sources.prober import http_check_paths
from tests.sources.statuses import HTTP_MONITOR, make_wire_monitors


@pytest.fixture
def plugin_path(tmp_path: Path) -> Path:
    """Write a plugin that prints its arguments, and exits with the last of them."""
    path = tmp_path / "check_it"
    path.write_text('#!/bin/sh\necho "STATE - $1 $2$TOKEN | time=0.1"\nexit $3\n')
    path.chmod(path.stat().st_mode | stat.S_IXUSR)
    return path


def monitor(text: str) -> Monitor:
    return Monitor.from_url(text, allow_exec=True, timeout_s=60.0)


@pytest.mark.parametrize(
    ("exit_code", "is_healthy", "message"),
    [
        (0, True, "success"),
        (1, False, "STATE - 192.0.2.1 25 a"),
        (2, False, "STATE - 192.0.2.1 25 a"),
        (3, False, "STATE - 192.0.2.1 25 a"),
        (77, False, "STATE - 192.0.2.1 25 a"),
        (126, None, "not checked: {} exited with code 126: STATE - 192.0.2.1 25 a"),
    ],
)
async def test_exit_code_determines_health_and_message(
    plugin_path: Path,
    exit_code: int,
    is_healthy: bool | None,
    message: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TOKEN", "s3cret")
    exec_monitor = monitor(f"exec://192.0.2.1:25{plugin_path} {{host}} '{{port}} a' {exit_code}")
    result = await http_check_paths.check_without_task(exec_monitor)
    assert health_and_message(result) == (is_healthy, message.format(plugin_path))


@pytest.mark.parametrize(
    ("script", "is_healthy", "is_healthy_with_dead_codes"),
    [
        ("echo DISK WARNING; exit 1", True, True),
        ("echo DISK WARNING; seq 10000; exit 1", True, True),
        ("echo no locale >&2; echo DISK WARNING; exit 1", True, True),
        ("echo TIME UNKNOWN; exit 3", None, None),
        ("echo TIME UNKNOWN; exit 1", False, True),
        ("echo DISK WARNING; exit 3", False, None),
        ("echo refused; echo WARNING; exit 1", False, True),
        ("echo WARNING: insecure login >&2; exit 1", False, True),
        ("exit 255", False, None),
        ("/no/such/program", None, None),
        ("kill -KILL $$", None, None),
    ],
)
async def test_failure_is_down_unless_a_plugin_warns_or_the_command_could_not_run(
    script: str, is_healthy: bool | None, is_healthy_with_dead_codes: bool | None
) -> None:
    exec_monitor = monitor(f"exec://192.0.2.1/bin/sh -c '{script}'")
    assert (await exec_check.check(exec_monitor)).healthy is is_healthy
    result = await exec_check.check(replace(exec_monitor, dead_codes=(9,)))
    assert result.healthy is is_healthy_with_dead_codes


async def test_failure_quotes_standard_error() -> None:
    result = await exec_check.check(monitor("exec://192.0.2.1/bin/sh -c 'echo no >&2; exit 7'"))
    assert health_and_message(result) == (False, "no")


async def test_additional_exit_codes_can_be_configured_as_down(plugin_path: Path) -> None:
    """Without a response, Debian's check_dig reports WARNING and its check_time UNKNOWN."""
    for exit_code, is_healthy in ((0, True), (1, False), (2, False), (3, False), (4, None)):
        exec_monitor = replace(
            monitor(f"exec://192.0.2.1{plugin_path} a b {exit_code}"), dead_codes=(1, 3)
        )
        assert (await check_once(exec_monitor, CheckContext(TrustStore()))).healthy is is_healthy


async def test_missing_command_yields_unknown(tmp_path: Path) -> None:
    result = await exec_check.check(monitor(f"exec://192.0.2.1{tmp_path}/none"))
    assert result.healthy is None
    assert "none cannot be started: No such file or directory" in result.message


async def test_slow_command_times_out() -> None:
    exec_monitor = Monitor.from_url(
        "exec://192.0.2.1/bin/sleep 1000", allow_exec=True, timeout_s=0.5
    )
    assert (
        await check_once(exec_monitor, CheckContext(TrustStore()))
    ).message == "timed out after 0.5 s"


async def test_concurrent_commands_are_limited(
    plugin_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    running_count = peak_count = 0

    async def fake_check(_: Monitor) -> exec_check.CheckResult:
        nonlocal running_count, peak_count
        running_count += 1
        peak_count = max(peak_count, running_count)
        await trio.lowlevel.checkpoint()
        running_count -= 1
        return exec_check.CheckResult(True, decode_reason("success"))

    monkeypatch.setattr(exec_check, "check", fake_check)
    monitors = [
        monitor(f"exec://192.0.2.1{plugin_path} {i}") for i in range(3 * exec_check.CONCURRENCY_MAX)
    ]
    assert len(await http_check_paths.check_all(monitors)) == len(monitors)
    assert peak_count == exec_check.CONCURRENCY_MAX


def test_exec_url_yields_label_id_and_expanded_arguments() -> None:
    for url in (
        "exec://192.0.2.1:25/usr/lib/check_x -H {host} -p {port} --url=/a",
        "exec://[2001:db8::1]/usr/lib/check_x -H {host}",
    ):
        endpoint = EndpointSpec(monitor(url), "192.0.2.9")
        assert endpoint.monitor.secret_url == url
        assert EndpointSpec.from_id(endpoint.id).id == endpoint.id
        assert endpoint.matches_selector(normalize_selector(url))
    assert monitor(url).argv == ("/usr/lib/check_x", "-H", "2001:db8::1")


def test_exec_checks_are_never_sent_or_accepted_over_network() -> None:
    """Safety rule 4.13."""
    url = "exec://192.0.2.1/bin/true"
    with pytest.raises(InvalidValue, match="exec checks are allowed only in the local"):
        Monitor.from_url(url)
    received_monitors = parse_monitors(
        b'{"checks":[{"id":"a","kind":"url","url":"%s"}]}' % url.encode(), is_rich=True
    )
    assert not received_monitors.monitors.monitors
    assert "exec checks are allowed only in the local" in received_monitors.problems[0]
    assert not parse_monitors(b'["%s"]' % url.encode(), is_rich=False).monitors.monitors
    wire_monitors = make_wire_monitors(monitor(url), HTTP_MONITOR)
    assert b"exec" not in wire_monitors.rich_body + wire_monitors.legacy_body
    assert wire_monitors.omitted_urls == (url,)
