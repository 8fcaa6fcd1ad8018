"""The recipe for mail servers notices a real Postfix whose disk is nearly full."""

from __future__ import annotations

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
