"""Agents and daemons of earlier releases and of this one refuse each other, and say why."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.system.checks.fleet import Fleet
from tests.system.upgrades.releases import DOCUMENTED_RELEASES, Release, extract_release

pytestmark = pytest.mark.slow

AGENTS = ("ams", "waw")
PROTOCOL_BY_RELEASE = {
    "0.12.0": "version 1 of the agent protocol",
    "0.13.0": "version 2 of the agent protocol",
}
REFUSAL_BY_RELEASE = {
    "0.12.0": "the server speaks version 1 of the agent protocol",
    "0.13.0": "version 2. Run the same release of dnslb on both",
}
"""What an agent of this release logs about an earlier daemon."""
ONLY_BUILT_IN_VOTE = {"t1": "up", "ams": "unknown", "waw": "unknown"}


@pytest.fixture(params=DOCUMENTED_RELEASES)
def release(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Release:
    return extract_release(request.param, tmp_path_factory.getbasetemp())


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    new_fleet = Fleet(tmp_path)
    yield new_fleet
    new_fleet.close()


def refusal_alerts(fleet: Fleet) -> dict[str, dict[str, str]]:
    alerts = fleet.instance.json("status")["attention"]
    return {alert["subject"]: alert for alert in alerts if alert["kind"] == "agent-refused"}


def wait_until_agents_log(fleet: Fleet, text: str) -> None:
    fleet.instance.wait(lambda: all(text in fleet.agent_log(name) for name in AGENTS))


def test_old_agents_have_no_vote_until_they_are_upgraded(fleet: Fleet, release: Release) -> None:
    instance = fleet.instance
    instance.start(release=release)
    for name in AGENTS:
        fleet.start_agent(name, release=release)
    instance.wait_octets("1", "2")
    assert instance.stop() == 0

    instance.start()
    instance.endpoints[1].down()
    wait_until_agents_log(fleet, f"This agent speaks {PROTOCOL_BY_RELEASE[release.name]}")
    instance.wait(lambda: refusal_alerts(fleet).keys() == set(AGENTS))
    alert = refusal_alerts(fleet)["ams"]
    assert f"runs agent ams with {PROTOCOL_BY_RELEASE[release.name]}" in alert["sentence"]
    assert "run the same release of dnslb" in alert["next"]
    instance.wait(lambda: fleet.votes(1)["t1"] == "down")
    assert fleet.votes(0) == ONLY_BUILT_IN_VOTE
    assert instance.zone_octets() == {"1", "2"}

    fleet.stop_agent("ams")
    fleet.start_agent("ams")
    instance.wait_octets("1")
    assert refusal_alerts(fleet).keys() == {"waw"}


def test_old_agent_that_starts_gets_no_checks(fleet: Fleet, release: Release) -> None:
    fleet.instance.start()
    for name in AGENTS:
        fleet.start_agent(name, release=release)
    wait_until_agents_log(fleet, "HTTP 406")
    assert not any("received" in fleet.agent_log(name) for name in AGENTS)
    assert fleet.instance.zone_octets() == set()


def test_new_agents_vote_only_while_the_daemon_is_upgraded(fleet: Fleet, release: Release) -> None:
    instance = fleet.instance
    instance.start(release=release)
    for name in AGENTS:
        fleet.start_agent(name)
    wait_until_agents_log(fleet, REFUSAL_BY_RELEASE[release.name])
    assert not any("received" in fleet.agent_log(name) for name in AGENTS)
    instance.wait(lambda: fleet.votes(0) == ONLY_BUILT_IN_VOTE)
    assert instance.stop() == 0

    instance.start()
    instance.wait_octets("1", "2")


def test_old_daemon_refuses_the_votes_on_a_list_from_before_a_rollback(
    fleet: Fleet, release: Release, tmp_path: Path
) -> None:
    instance = fleet.instance
    instance.start()
    for name in AGENTS:
        fleet.start_agent(name)
    instance.wait(lambda: set(fleet.votes(0).values()) == {"up"})
    assert instance.stop() == 0

    instance.start("--state-dir", str(tmp_path / "restored"), release=release)
    wait_until_agents_log(fleet, REFUSAL_BY_RELEASE[release.name])
    instance.wait(lambda: fleet.votes(0) == ONLY_BUILT_IN_VOTE)
