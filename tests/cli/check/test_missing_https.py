"""``dnslb check`` warns if only some servers of a name have HTTPS."""

import pytest

from dnslb.cli.check import endpoints, first_results, main
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.config.loading import MINIMAL_ARGV, ConfigLoader

TOML = '[servers.web]\nweb1 = ["127.0.0.1"]\nweb2 = ["127.0.0.2"]\n[lb]\n"a.example" = ["web"]'


@pytest.mark.parametrize(
    ("closed_ports", "warning_count"),
    [
        (["127.0.0.2:443"], 1),
        ([], 0),
        (["127.0.0.1:443", "127.0.0.2:443"], 0),
        (["127.0.0.2:80", "127.0.0.2:443"], 0),
    ],
)
async def test_healthy_server_without_https_gets_a_warning_if_another_has_it(
    tmp_path, monkeypatch, closed_ports, warning_count
):
    async def check_once(monitor, context):
        is_closed = monitor.host_port in closed_ports
        return CheckResult(False, Reason("refused")) if is_closed else PASS_RESULT

    monkeypatch.setattr(first_results, "check_once", check_once)
    summary = await endpoints.check_endpoints_once(ConfigLoader(tmp_path).load(TOML).loadbalancers)
    assert len(summary.notices) == warning_count
    for warning in summary.notices:
        assert "a.example fails on web2 (127.0.0.2): connection refused" in warning.sentence


def test_warnings_that_are_not_shown_are_counted(tmp_path, monkeypatch, capsys):
    async def check_once(monitor, context):
        is_closed = monitor.host_port == "127.0.0.2:443"
        return CheckResult(False, Reason("refused")) if is_closed else PASS_RESULT

    monkeypatch.setattr(first_results, "check_once", check_once)
    monkeypatch.setattr(main, "FAILURES_SHOWN_MAX", 1)
    path = tmp_path / "dnslb.toml"
    path.write_text(f'{TOML}\n"b.example" = ["web"]\n"c.example" = ["web"]')
    assert main.run(["-cfg", str(path), "-state-dir", str(tmp_path), *MINIMAL_ARGV], {}) == 0
    warnings = capsys.readouterr().err
    assert warnings.count("fails on web2") == 1
    assert "warning: 2 more warnings about health checks; " in warnings
