"""A hung application, with members and agents of the last release that presumes nothing."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tests.system.harness import DAEMON_COMMAND
from tests.system.reference.installation import reference_installation
from tests.system.upgrades.releases import extract_release

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]


@pytest.mark.parametrize(("member_count", "agent_count"), [(3, 0), (1, 2)])
def test_two_newer_voters_presume_a_failure_beside_an_older_one(
    tmp_path: Path, member_count: int, agent_count: int
) -> None:
    release = extract_release("0.9.0", tmp_path)
    script = f"import sys; sys.path.insert(0, {str(release.directory)!r}); {DAEMON_COMMAND[-1]}"
    voters = {"member_count": member_count, "agent_count": agent_count}
    with reference_installation(
        tmp_path, name_count=21, standby_count=0, has_ipv6=False, **voters
    ) as site:
        site.config["lb"] = {name: site.usual_addresses(name) for name in site.names}
        site.start()
        site.wait_until_healthy(120)
        older = (site.members + site.agents)[-1]
        site.stop_member(older)
        site.daemon_command = (sys.executable, "-c", script)
        site.start_member(older)
        site.wait(lambda: "0.9.0" in older.log)
        site.wait_until_healthy()

        hung = site.servers[0]

        def count_names() -> int:
            return sum(hung.ipv4 in values for values in site.dns.addresses_by_name().values())

        hung.hang()
        site.wait(lambda: count_names() == 0)
        assert "presumed down" in site.members[0].log
        hung.end_hang()
        site.wait(lambda: count_names() == len(site.names))
        site.wait_until_healthy()
        assert not site.pager.messages
