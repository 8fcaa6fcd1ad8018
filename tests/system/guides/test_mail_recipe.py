"""The recipe for mail servers notices a real Postfix whose disk is nearly full."""

import shutil
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
import trio

from dnslb.sources.prober.one_off_check import OneOffChecker
from dnslb.sources.prober.result import PASS_RESULT, CheckResult
from tests.config.loading import ConfigLoader
from tests.doubles.pki import Authority
from tests.system.guides.code_blocks import code_blocks
from tests.system.servers.mail_server import running_mail_server

pytestmark = pytest.mark.slow


def run_recipe_check(directory: Path, port: int) -> CheckResult:
    [recipe] = [t for t in code_blocks("docs/guides/recipes.md", "toml") if "submission" in t]
    [lb] = ConfigLoader(directory).load(recipe).loadbalancers
    monitor = replace(lb.endpoints[0].monitor, host="127.0.0.1", port=port, timeout_s=60)
    return trio.run(OneOffChecker().run, monitor, [lb.name])


def test_check_passes_without_a_login_until_postfix_stops(tmp_path: Path) -> None:
    with running_mail_server(Authority(tmp_path / "ca")) as server:
        assert run_recipe_check(tmp_path, server.port) == PASS_RESULT
    assert run_recipe_check(tmp_path, server.port).healthy is False


def test_check_fails_while_the_disk_is_nearly_full(tmp_path: Path) -> None:
    setting = f"queue_minfree = {2 * shutil.disk_usage(tempfile.gettempdir()).total}\n"
    with running_mail_server(Authority(tmp_path / "ca"), setting) as server:
        result = run_recipe_check(tmp_path, server.port)
    assert result.healthy is False
    assert "452 4.3.1" in result.message


def test_check_fails_if_the_key_does_not_match_the_certificate(tmp_path: Path) -> None:
    authority = Authority(tmp_path / "ca")
    first, second = (authority.issue("127.0.0.1", name=name) for name in ("first", "second"))
    setting = f"smtpd_tls_chain_files = {first.key}, {second.cert}\n"
    with running_mail_server(authority, setting) as server:
        result = run_recipe_check(tmp_path, server.port)
    assert result.healthy is False
    assert 'requires STARTTLS, which failed: "454 4.7.0 TLS not available' in result.message


@pytest.mark.parametrize(
    "setting",
    [
        "smtpd_client_new_tls_session_rate_limit = 1\nsmtpd_client_event_limit_exceptions =\n",
        "smtpd_tls_req_ccert = yes\n",
        "smtpd_hard_error_limit = 1\n",
    ],
    ids=["tls-rate-limit", "client-certificate", "error-limit"],
)
def test_check_passes_if_postfix_refuses_tls_only_to_dnslb(tmp_path: Path, setting: str) -> None:
    with running_mail_server(Authority(tmp_path / "ca"), setting) as server:
        results = [run_recipe_check(tmp_path, server.port) for _ in range(3)]
    assert all(result.healthy for result in results), results
