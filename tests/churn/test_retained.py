"""What dnslb keeps in memory follows its state, and not its history."""

import json
import os
import subprocess
import sys
from collections import Counter

import pytest

from dnslb.model.caches import CacheKey
from tests.churn.retained import RAFT_ENTRIES_PER_SNAPSHOT, count_retained
from tests.repository import ROOT

GROWTH_MAX = 5
"""How far a count may rise in the second half, in which the rarest change occurs six times."""


def growth_between(before: Counter[str], after: Counter[str]) -> dict[str, tuple[int, int]]:
    return {key: (before[key], n) for key, n in after.items() if n > before[key] + GROWTH_MAX}


@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    "member_count",
    [pytest.param(1, marks=pytest.mark.slow), pytest.param(3, marks=pytest.mark.long)],
)
def test_no_object_or_container_grows_under_churn(member_count: int) -> None:
    command = [sys.executable, "-m", "tests.churn.retained", str(member_count)]
    environment = {"PATH": os.environ["PATH"], "PYTHONHASHSEED": "0"}
    result = subprocess.run(command, cwd=ROOT, env=environment, stdout=subprocess.PIPE, check=True)
    half, end = map(Counter, json.loads(result.stdout))
    assert end["Controller"] == member_count
    # The Raft log grows until the next snapshot, so it has a limit instead.
    for key in ("RaftEntry", "RaftLog._entries"):
        assert end.pop(key, 0) <= member_count * 2 * RAFT_ENTRIES_PER_SNAPSHOT
    assert growth_between(half, end) == {}


@pytest.mark.slow
def test_count_shows_leaked_objects_and_growing_containers() -> None:
    keys = [CacheKey()]
    before = count_retained()
    keys += (CacheKey() for _ in range(GROWTH_MAX + 1))
    keys[0].update(*range(GROWTH_MAX + 1))
    assert growth_between(before, count_retained()).keys() >= {"CacheKey", "CacheKey._inputs"}
