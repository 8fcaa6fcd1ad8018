"""Breaks the product at the edge of each exception of `PromiseOracle`; an oracle must detect that.

Run it in a process of its own: `python -m tests.generated.promise_mutations`.
"""

import sys
from dataclasses import replace

from dnslb.incidents.incident_log import IncidentLog
from tests.generated.isolation import forbid_real_io, restart_in_fixed_environment
from tests.generated.page_mutations import Mutation, count_undetected
from tests.generated.past_bugs import REGRESSION_SCENARIOS, fail
from tests.generated.scenario import Step

FLAP_SCENARIO = REGRESSION_SCENARIOS[
    "a server flaps under a page that only counts some of its names"
]
LATER_FAILURE_SCENARIO = replace(
    FLAP_SCENARIO, steps=(*FLAP_SCENARIO.steps[:-2], Step("recover", 2, wait=80), fail(2, 100))
)
HANG_SCENARIO = REGRESSION_SCENARIOS["the agents restart too often to confirm a hang"]


def _any_open_page(log: IncidentLog, *_: object) -> object:
    return next((group for group in log._groups.values() if any(group.critical_keys)), None)


LATER_FAILURE_MUTATIONS = {
    "a later failure joins an old page silently": Mutation(
        "dnslb.incidents.incident_log.IncidentLog._continued_incident", _any_open_page, "unpaged"
    ),
}
HANG_MUTATIONS = {
    "a failure that too few agents confirm raises no warning": Mutation(
        "dnslb.decide.watchdog.timers.POSSIBLY_DOWN_ALERT_S", 3600.0, "silent"
    ),
}


def main() -> int:
    restart_in_fixed_environment()
    sys.addaudithook(forbid_real_io)
    undetected_count = count_undetected(LATER_FAILURE_SCENARIO, LATER_FAILURE_MUTATIONS)
    return undetected_count + count_undetected(HANG_SCENARIO, HANG_MUTATIONS)


if __name__ == "__main__":
    sys.exit(main())
