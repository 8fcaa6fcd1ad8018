"""The alerts and failovers of a Raft cluster whose members have two command versions."""

import json
import os
import subprocess
import sys

import pytest

from dnslb.election.raft.consensus.lease import WAN_TIMINGS
from dnslbctl.render.headline import headline
from tests.generated.isolation import ENV_OVERRIDES
from tests.generated.upgrade import Observation
from tests.repository import ROOT

pytestmark = pytest.mark.slow

LONG_WAIT = "wait 100"
"""Longer than a warning's hold-down, and than the watchdog's wait for unknown health."""
DETECTION_S = 2.0
"""The time for a check to fail and for the write, which a failover needs in any case."""


def play(member_count: int, *steps: str) -> list[Observation]:
    command = [sys.executable, "-m", "tests.generated.upgrade", str(member_count), *steps]
    environment = {"PATH": os.environ["PATH"], **ENV_OVERRIDES}
    result = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, check=True)
    return json.loads(result.stdout)


def firing_texts(severity: str, *observations: Observation) -> list[str]:
    messages = (message for step in observations for message in step["notifications"])
    return [m["text"] for m in messages if (m["state"], m["severity"]) == ("firing", severity)]


def alert_kinds(observation: Observation, member: str, severity: str) -> set[str]:
    alerts = observation["statuses"][member]["attention"]
    return {alert["kind"] for alert in alerts if alert["severity"] == severity}


@pytest.mark.parametrize(
    ("member_count", "minority", "next_member"), [(3, ["m3"], "m2"), (5, ["m5", "m4"], "m3")]
)
def test_upgrade_warns_without_a_page_and_keeps_failing_over(
    member_count: int, minority: list[str], next_member: str
) -> None:
    observations = play(
        member_count,
        *(f"upgrade {member}" for member in minority),
        *("fail 1", "withdrawn 1", LONG_WAIT),
        *(f"upgrade {next_member}", "fail 2", "withdrawn 2", LONG_WAIT),
        *("stop m1", "fail 3", "withdrawn 3", LONG_WAIT),
    )
    _, by_old, waiting, _, _, by_new, overtaken, _, _, without_old, _ = observations[
        len(minority) :
    ]

    assert firing_texts("critical", *observations) == []
    for member in minority:
        assert any(f"{member} is waiting for" in text for text in firing_texts("warning", waiting))
        assert alert_kinds(waiting, member, "critical") == set()
        status = waiting["statuses"][member]
        assert headline(status)[:2] == ("NO LEADER", "warn")
        # Its state still has the address that the others have withdrawn.
        assert status["impact"]["sentence"].startswith("not known to this member")
    assert "raft-refused" in alert_kinds(overtaken, next_member, "warning")
    assert any("m1 cannot rejoin" in text for text in firing_texts("warning", overtaken))

    assert by_old["duration_s"] < DETECTION_S
    assert by_new["duration_s"] < WAN_TIMINGS.election_s_max + DETECTION_S
    assert without_old["duration_s"] < DETECTION_S


@pytest.mark.parametrize(
    ("member_count", "upgrades", "loss"),
    [
        (3, ["upgrade m3"], "stop m2"),
        (3, ["upgrade m3"], "isolate m1"),
        (5, ["upgrade m5", "upgrade m4"], "stop m3"),
    ],
)
def test_upgraded_member_pages_while_no_release_has_a_majority(
    member_count: int, upgrades: list[str], loss: str
) -> None:
    recovery = f"start {loss.split()[1]}"
    steps = (*upgrades, "fail 1", "wait 70", loss, "wait 20", recovery, "wait 80")
    *_, lost, _, recovered = play(member_count, *steps)

    member = f"m{member_count}"
    (page,) = (text for text in firing_texts("critical", lost) if f"{member} cannot find" in text)
    assert "a majority of the voters must run the same dnslb release" in page
    assert firing_texts("warning", lost) == []
    assert alert_kinds(recovered, member, "critical") == set()
    incidents = recovered["statuses"][member]["incidents"]
    assert [incident for incident in incidents if incident["severity"] == "critical"] == []


def test_upgraded_member_pages_if_the_others_are_down_from_the_start() -> None:
    *_, waiting = play(3, "stop m1", "stop m2", "upgrade m3", "wait 20")
    assert any("m3 cannot find a leader" in text for text in firing_texts("critical", waiting))
