"""Reverts one fix for the failover guarantee at a time; its scenario must then find the bug.

Run it in a process of its own: `python -m tests.generated.clock_mutations`.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping

from dnslb.decide.controller import Controller
from dnslb.decide.health.failure_clocks import FailureClocks
from dnslb.decide.status.watchdog.failover_watchdog import FailoverWatchdog
from dnslb.decide.status.watchdog.withdrawal_deadline import WithdrawalDeadline
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.current_time import Now
from dnslb.model.election.lease import Lease
from tests.generated.page_mutations import Mutation, count_undetected
from tests.generated.past_bugs import REGRESSION_SCENARIOS

_DECIDE = "dnslb.decide"
_real_take_over_zones = Controller._take_over_zones
_real_end_of_down_after = FailoverWatchdog._end_of_down_after


def _forget_failures(
    clocks: FailureClocks, lbs_by_name: Mapping[str, LoadBalancer], now: Now
) -> Iterator[None]:
    clocks._by_name.clear()
    yield


def _take_over_as_new_leader(controller: Controller, lease: Lease, now: Now) -> None:
    controller._zones_token = None
    _real_take_over_zones(controller, lease, now)


def _due_from_last_leader_change(
    watchdog: FailoverWatchdog, lb: LoadBalancer, address: str, deadline: WithdrawalDeadline
) -> float:
    due_mono = _real_end_of_down_after(watchdog, lb, address, deadline)
    due_mono = max(due_mono, watchdog._leadership._tenure_since_mono or due_mono)
    deadline.backdate(due_mono)
    deadline._elapsed_s = 0.0
    return due_mono


_FORGOTTEN_FAILURES = Mutation(
    f"{_DECIDE}.health.failure_clocks.FailureClocks.configure", _forget_failures, ""
)
MUTATIONS = {
    "each new port restarts down-after": _FORGOTTEN_FAILURES._replace(expected_violation="stuck"),
    "a changed check restarts the deadline of the guarantee": _FORGOTTEN_FAILURES._replace(
        expected_violation="silent"
    ),
    "leader changes restart the deadline of the guarantee": Mutation(
        f"{_DECIDE}.status.watchdog.failover_watchdog.FailoverWatchdog._end_of_down_after",
        _due_from_last_leader_change,
        "silent",
    ),
    "a leader that regains its lease waits for a previous leader": Mutation(
        f"{_DECIDE}.controller.Controller._take_over_zones", _take_over_as_new_leader, "stuck"
    ),
    "a full disk blocks the first failover": Mutation(
        "dnslb.model.state.failover_size.FailoverSize.bytes_max", lambda size: 0, "No space left"
    ),
    "the holder of a Lease does not report a name that its old file lacks": Mutation(
        f"{_DECIDE}.changes.active_names.ActiveNameTracker.refresh", lambda *_: None, "silent"
    ),
}
"""By the title of the scenario in `past_bugs.py`."""

if __name__ == "__main__":
    sys.exit(
        sum(
            count_undetected(REGRESSION_SCENARIOS[title], {title: mutation})
            for title, mutation in MUTATIONS.items()
        )
    )
