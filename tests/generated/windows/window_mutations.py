"""Breaks maintenance or scheduled drains in one way at a time; the oracle must detect each.

Run it in a process of its own: `python -m tests.generated.windows.window_mutations`.
"""

import sys
from unittest import mock

from tests.generated.__main__ import find_violation
from tests.generated.isolation import forbid_real_io, restart_in_fixed_environment
from tests.generated.page_mutations import Mutation
from tests.generated.scenario import Step
from tests.generated.windows.broken_rules import (
    MAINTENANCE_OF,
    SCHEDULE_ALERTS,
    endless_maintenance,
    maintenance_of_any_name,
)
from tests.generated.windows.plans import Calendar

_SCHEDULER = "dnslb.decide.coordination.drain_scheduler"


def _calendar(*steps: Step) -> Calendar:
    return Calendar(1, steps)


_WINDOW = Step("maintenance", target="s1", period=70)
_LONG_WINDOW = Step("maintenance", target="s1", period=3600)
_DRAIN = Step("schedule_drain", 1, delay=40, period=200)
_STOP = Step("stop_members", how="term", wait=260)
MUTATIONS_BY_CALENDAR = {
    _calendar(_LONG_WINDOW, Step("fail", target="s1", wait=40), Step("fail", wait=70)): {
        "a window hides another name's outage": Mutation(
            MAINTENANCE_OF, maintenance_of_any_name, "hidden: s2"
        ),
        "a window does not prevent the page": Mutation(
            MAINTENANCE_OF, lambda *_: None, "nothing unplanned happened"
        ),
    },
    _calendar(_WINDOW, Step("fail", target="s1", wait=140)): {
        "a window hides its name's outage after it has expired": Mutation(
            MAINTENANCE_OF, endless_maintenance(), "hidden: s1"
        ),
    },
    Calendar(
        1,
        (Step("fail", wait=12), Step("maintenance", target="s5", period=13, wait=90)),
        websites=5,
    ): {
        "a page counts other names, but not one whose window has expired": Mutation(
            MAINTENANCE_OF, endless_maintenance(), "hidden: s5"
        ),
    },
    _calendar(
        Step("fail", target="s1", wait=45),
        _LONG_WINDOW,
        Step("wait", wait=70),
        Step("end_maintenance", target="s1", wait=70),
    ): {
        "a window hides its name's outage after --end": Mutation(
            MAINTENANCE_OF, endless_maintenance(), "hidden: s1"
        ),
        "a page stays open during the maintenance": Mutation(
            "dnslb.incidents.incident_log.IncidentLog._release_maintenance",
            lambda *_: None,
            "stays open",
        ),
    },
    _calendar(_DRAIN, Step("fail", 2, wait=110), Step("recover", 2, wait=130)): {
        "a refused drain pages nobody": Mutation(SCHEDULE_ALERTS, lambda *_: [], "missed"),
        "a refused drain is not tried again": Mutation(
            f"{_SCHEDULER}.RETRY_S", 3600.0, "although it is safe"
        ),
        "a late start is not notified": Mutation(
            "dnslb.decide.status.schedule_text._late_alerts", lambda *_: (), "late"
        ),
        "a drain starts at once": Mutation(
            f"{_SCHEDULER}.startable_for_s", lambda *_: 1.0, "untimely"
        ),
    },
    _calendar(_DRAIN, _STOP, Step("start_members", wait=150)): {
        "a drain whose window has passed pages nobody": Mutation(
            SCHEDULE_ALERTS, lambda *_: [], "missed"
        ),
    },
}


def main() -> int:
    """Return the number of undetected mutations, and of scenarios that fail without one."""
    restart_in_fixed_environment()
    sys.addaudithook(forbid_real_io)
    failure_count = 0
    for calendar, mutations_by_title in MUTATIONS_BY_CALENDAR.items():
        if violation := find_violation(calendar):
            failure_count += 1
            print(f"FAILED without a mutation: {calendar}: {violation}")
        for title, mutation in mutations_by_title.items():
            with mock.patch(mutation.target, mutation.replacement):
                text = str(find_violation(calendar) or "no violation")
            is_detected = mutation.expected_violation in text
            failure_count += not is_detected
            print(f"{'detected' if is_detected else 'UNDETECTED'}: {title}: {text}", flush=True)
    return failure_count


if __name__ == "__main__":
    sys.exit(main())
