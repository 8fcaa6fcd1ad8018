"""Breaks the notifications in one way at a time; the oracle of the pages must detect each.

Run it in a process of its own: `python -m tests.generated.page_mutations`.
"""

from __future__ import annotations

import sys
from typing import NamedTuple
from unittest import mock

from dnslb.alerts.incidents import IncidentLog
from dnslb.net.backoff import Backoff
from tests.generated import simulation
from tests.generated.oracle import Violation
from tests.generated.scenario import Name, Scenario, Step

_NOTIFY = "dnslb.daemon.notify"
SCENARIO = Scenario(
    1,
    (Name("staging", (1,)), Name("www", (2,))),
    (
        Step("start"),
        Step("receiver", how="error", wait=0),
        Step("fail", 1, how="refused", wait=20),
        Step("receiver", wait=90),
        Step("fail", 2, how="refused", wait=60),
        Step("stop", target="leader", how="term", wait=0),
        Step("start", wait=130),
    ),
    awaits_resolution=True,
)
"""Two outages that overlap, with a failed delivery and a restart."""


class Mutation(NamedTuple):
    target: str
    replacement: object
    expected_violation: str
    """A part of the violation's text."""


def _any_open_incident(log: IncidentLog, *_: object) -> object:
    return next((incident for incident in log.incidents if incident.problems), None)


MUTATIONS = {
    "a failed delivery is retried late": Mutation(
        f"{_NOTIFY}.notifier._PAGE_BACKOFF", Backoff(initial_s=300, max_s=300), "silent: no page"
    ),
    "a new cause joins any open incident": Mutation(
        "dnslb.alerts.incidents.IncidentLog._incident_of_cause",
        _any_open_incident,
        "silent: no page",
    ),
    "an incident resolves at once": Mutation("dnslb.alerts.incidents.RESOLVE_S", 1, '" resolved'),
    "an incident resolves late": Mutation("dnslb.alerts.incidents.RESOLVE_S", 600, "is still open"),
    "a restart forgets the incidents": Mutation(
        f"{_NOTIFY}.notifier._try_store", mock.AsyncMock(return_value=True), "paged again"
    ),
}


def count_undetected(scenario: Scenario, mutations_by_title: dict[str, Mutation]) -> int:
    """Run a scenario unchanged and with each mutation, and count those that go undetected."""
    simulation.run_scenario(scenario)
    undetected_count = 0
    for title, mutation in mutations_by_title.items():
        violation_text = "no violation"
        with mock.patch(mutation.target, mutation.replacement):
            try:
                simulation.run_scenario(scenario)
            except Violation as violation:
                violation_text = str(violation)
        undetected_count += mutation.expected_violation not in violation_text
        print(f"{title}: {violation_text}")
    return undetected_count


if __name__ == "__main__":
    sys.exit(count_undetected(SCENARIO, MUTATIONS))
