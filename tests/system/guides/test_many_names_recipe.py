"""The recipe under "Servers with many names", with real nginx and BIND."""

import tomllib
from pathlib import Path

import pytest

from tests.system.guides.code_blocks import code_blocks
from tests.system.reference.installation import reference_installation

pytestmark = pytest.mark.slow


def test_extra_check_withdraws_a_hung_server_from_all_names(tmp_path: Path) -> None:
    blocks = code_blocks("docs/guides/health-checks.md", "toml")
    (recipe,) = (tomllib.loads(block) for block in blocks if "ping.php" in block)
    with reference_installation(tmp_path, name_count=2, standby_count=0, has_ipv6=False) as site:
        hung, working, _ = site.servers
        site.start()
        site.wait_until_healthy()
        site.config |= recipe
        site.write_configs()
        site.ctl("reload")
        site.wait_until_healthy()

        hung.hang()
        expected = {name: {working.ipv4} for name in site.names}
        site.wait(lambda: expected.items() <= site.dns.addresses_by_name().items())
        assert ":8080/ping.php" in site.members[0].log
        assert not site.pager.messages
