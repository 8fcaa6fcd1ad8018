"""Bounds the work of idle members, whose CPU use is mostly the cost of waking up.

A new periodic task should use `next_tick`, which adds no wake-up.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from operator import itemgetter

from tests.tidy import ROOT


def rates_per_second(members: int) -> list[dict[str, float]]:
    """Return the rates of each member, the busiest first."""
    command = [sys.executable, "-m", "tests.generated.idle", str(members)]
    environment = {"PATH": os.environ["PATH"], "PYTHONHASHSEED": "0"}
    result = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, check=True)
    return sorted(json.loads(result.stdout), key=itemgetter("task_steps"), reverse=True)


def test_idle_instance_wakes_up_rarely() -> None:
    (instance,) = rates_per_second(1)
    assert 2 < instance["wake_ups"] < 12.5
    assert instance["task_steps"] < 32
    # Neither the watchdog nor any other stage sets a timer while all endpoints are healthy.
    assert instance["controller_deadlines"] == 0


def test_idle_cluster_wakes_up_little_more_often_than_its_heartbeat() -> None:
    leader, *followers = rates_per_second(3)
    assert 10 < leader["wake_ups"] < 18.8
    assert leader["task_steps"] < 125
    for follower in followers:
        assert 10 < follower["wake_ups"] < 15
        assert follower["task_steps"] < 65
    assert [member["controller_deadlines"] for member in (leader, *followers)] == [0, 0, 0]
