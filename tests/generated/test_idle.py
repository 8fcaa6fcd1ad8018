"""Bounds the work of idle members, whose CPU use is mostly the cost of waking up.

A new periodic task should use `next_tick`, which adds no wake-up.
"""

import json
import os
import subprocess
import sys
from operator import itemgetter

import pytest

from tests.repository import ROOT


def measure_idle_rates(member_count: int) -> list[dict[str, float]]:
    """Return the rates of each member, the busiest first."""
    command = [sys.executable, "-m", "tests.generated.idle", str(member_count)]
    environment = {"PATH": os.environ["PATH"], "PYTHONHASHSEED": "0"}
    result = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, check=True)
    return sorted(json.loads(result.stdout), key=itemgetter("task_steps"), reverse=True)


@pytest.mark.slow
def test_idle_instance_wakes_up_rarely() -> None:
    (rates,) = measure_idle_rates(1)
    assert 2 < rates["wake_ups"] < 12.5
    assert rates["task_steps"] < 32
    # Neither the watchdog nor any other stage sets a timer while all endpoints are healthy.
    assert rates["controller_deadlines"] == 0


@pytest.mark.slow
def test_idle_cluster_wakes_up_little_more_often_than_its_heartbeat() -> None:
    leader_rates, *follower_rates = measure_idle_rates(3)
    assert 10 < leader_rates["wake_ups"] < 18.8
    assert leader_rates["task_steps"] < 125
    for rates in follower_rates:
        assert 10 < rates["wake_ups"] < 15
        assert rates["task_steps"] < 65
    assert [
        member_rates["controller_deadlines"] for member_rates in (leader_rates, *follower_rates)
    ] == [0, 0, 0]
