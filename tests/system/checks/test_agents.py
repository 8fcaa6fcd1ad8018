"""Three agents over real mutual TLS: the built-in prober and two `dnslb agent` processes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.patience import WAIT_TIMEOUT_S
from tests.system.checks.fleet import Fleet

pytestmark = pytest.mark.slow


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    new_fleet = Fleet(tmp_path)
    yield new_fleet
    new_fleet.close()


@pytest.mark.smoke
def test_agents_vote_and_the_majority_moves_dns(fleet: Fleet) -> None:
    instance = fleet.instance
    instance.start()
    assert instance.zone_octets() == set()
    fleet.start_agent("ams")
    fleet.start_agent("waw")
    instance.wait_octets("1", "2")
    instance.wait(lambda: fleet.votes(0) == {"t1": "up", "ams": "up", "waw": "up"})
    instance.endpoints[1].down()
    instance.wait_octets("1")
    instance.endpoints[1].up()
    instance.wait_octets("1", "2")
    fleet.agents_by_name["waw"].terminate()
    assert fleet.agents_by_name["waw"].wait(timeout=WAIT_TIMEOUT_S) == 0
    instance.endpoints[1].down()
    instance.wait_octets("1")


def test_agent_with_a_mismatched_certificate_is_refused_and_logs_it(fleet: Fleet) -> None:
    instance = fleet.instance
    instance.start()
    fleet.start_agent("ams", certificate_name="waw")
    log = instance.directory / "ams.log"
    instance.wait(lambda: log.exists() and "403" in log.read_text())
    assert "Traceback" not in log.read_text()
    assert fleet.votes(0)["ams"] == "unknown"
    assert instance.zone_octets() == set()
