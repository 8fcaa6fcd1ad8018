"""A drained server that gets a new name and a new address at once counts as replaced."""

from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.system.harness import DaemonHarness
from tests.system.upgrades.steps import run_ctl_with_retries

pytestmark = pytest.mark.slow


def test_replacement_is_published_with_a_warning_whose_command_drains_it(tmp_path: Path) -> None:
    with closing(DaemonHarness(tmp_path, endpoints=2)) as daemon:
        ctl = partial(run_ctl_with_retries, daemon.ctl)
        daemon.more = 'port = 0\n[servers.web]\nweb1 = ["192.0.2.1"]\nweb2 = ["192.0.2.2"]'
        daemon.configure()
        daemon.start()
        daemon.wait_octets(*"12")
        ctl("drain", "web1", "--reason", "move")
        daemon.wait_octets("2")

        text = daemon.config.read_text()
        daemon.config.write_text(text.replace("web1", "app1").replace("192.0.2.1", "192.0.2.9"))
        result = daemon.ctl("reload")
        assert result.returncode == 0
        advice = "if you renamed web1, run dnslbctl drain app1 --reason TEXT"
        assert advice in result.stdout + result.stderr
        daemon.wait_octets(*"29")
        assert advice in daemon.ctl("events").stdout
        assert "(matches nothing)" in daemon.ctl("status").stdout

        ctl("drain", "app1", "--reason", "move")
        daemon.wait_octets("2")
