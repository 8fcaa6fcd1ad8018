"""Counts what dnslb retains under churn: ``python -m tests.churn.retained MEMBERS``.

The output is JSON, with the counts after half of the rounds and after all of them.
"""

import gc
import json
import sys
import tempfile
from collections import Counter, deque
from collections.abc import Iterator
from dataclasses import is_dataclass
from functools import partial
from pathlib import Path
from types import ModuleType
from unittest import mock

from dnslb.api.alert_key import AlertKey
from dnslb.election import state_codec
from dnslb.election.raft.consensus.context import RaftSettings
from dnslb.model.caches import clear_caches
from tests.churn.simulated import run_simulated_churn
from tests.churn.workload import Churn

ROUNDS_PER_HALF = 24
"""A multiple of the workload's periods, so that both counts see the same moment of the churn."""
_ROUNDS_PER_TRANSFER = 4
"""After six transfers, the same member leads again, whether two or three of them take turns."""
RAFT_ENTRIES_PER_SNAPSHOT = 100
_ROUND_S = 40
"""The first half must outlast what the state remembers: withdrawals, for 11 minutes."""
_CONTAINER_TYPES = (dict, list, set, frozenset, deque, tuple)
_DEQUE_LENGTH_MAX = 1000
"""A deque with a limit up to this is bounded, and is not counted."""
_SMALL_LIMITS = {
    "dnslb.control.history.load_recent_changes.RECENT_CHANGES_MAX": 20,
    "dnslb.daemon.alert_log.throttle.FLAP_WINDOW_S": 120.0,
    "dnslb.daemon.observe.event_log.EventLog.__init__.__defaults__": (50,),
    "dnslb.decide.status.balancer_views._DECISIONS_KEPT_MAX": 4,
    "dnslb.decide.status.change_history.FINISHED_CHANGES_MAX": 20,
    "dnslb.decide.zones.work_queues._STALE_ENTRIES_MAX": 4,
    "dnslb.election.raft.member_assembly.RaftSettings": partial(
        RaftSettings, compact_after=RAFT_ENTRIES_PER_SNAPSHOT, keep_entries=10
    ),
    "dnslb.model.caches.SPARE_ENTRIES_MAX": 4,
    "dnslb.model.state.stored_state.HISTORY_MAX": 8,
    "dnslb.verify.answer_history.SPARE_ENTRIES_MAX": 4,
}
"""With these, the bounded histories are full before the first count."""


def count_retained() -> Counter[str]:
    """Count dnslb's objects by class, and the entries of its containers by their attribute."""
    counts: Counter[str] = Counter()
    clear_caches()  # `MemoryReclaimer` does both in a real process.
    gc.collect()
    # How many containers share one instance of a key varies, so equal keys count once.
    alert_keys = set()
    for owner in gc.get_objects():
        if type(owner) is AlertKey:
            alert_keys.add(owner)
            continue
        is_module = isinstance(owner, ModuleType)
        module = owner.__name__ if is_module else str(type(owner).__module__)
        if not module.startswith(("dnslb", "pysyncobj")):
            continue
        label = module if is_module else type(owner).__name__
        counts[label] += 1
        # The versions of an immutable value share their containers, and are counted above.
        is_frozen = is_dataclass(owner) and owner.__dataclass_params__.frozen
        combine = max if is_frozen else sum
        for name, value in _attributes(owner):
            if isinstance(value, deque) and value.maxlen and value.maxlen <= _DEQUE_LENGTH_MAX:
                continue
            if isinstance(value, _CONTAINER_TYPES):
                key = f"{label}.{name}"
                counts[key] = combine((counts[key], _entry_count(value)))
            elif hasattr(type(value), "cache_info"):
                counts[f"cache of {value.__name__}"] = value.cache_info().currsize
    counts["AlertKey"] = len(alert_keys)
    return counts


def _attributes(owner: object) -> Iterator[tuple[str, object]]:
    yield from [*getattr(owner, "__dict__", {}).items()]
    for owner_class in type(owner).__mro__:
        for name in vars(owner_class).get("__slots__", ()):
            yield name, getattr(owner, name, None)


def _entry_count(container: dict | list | set | frozenset | deque | tuple) -> int:
    values = container.values() if isinstance(container, dict) else ()
    return len(container) + sum(len(v) for v in values if type(v) in (dict, list, set, deque))


def main() -> None:
    member_count = int(sys.argv[1])
    samples = []

    def on_round(churn: Churn) -> None:
        if churn.round % ROUNDS_PER_HALF:
            return
        if member_count > 1:
            # It has the records of the last snapshot, whose age differs between the two counts.
            state_codec._row_encoder = state_codec._RowEncoder()
        samples.append(count_retained())

    for target, limit in _SMALL_LIMITS.items():
        mock.patch(target, limit).start()
    with tempfile.TemporaryDirectory() as name:
        run_simulated_churn(
            Path(name),
            member_count,
            2 * ROUNDS_PER_HALF,
            _ROUND_S,
            interval_s=5,
            rounds_per_transfer=_ROUNDS_PER_TRANSFER,
            on_round=on_round,
        )
    print(json.dumps(samples))


if __name__ == "__main__":
    main()
