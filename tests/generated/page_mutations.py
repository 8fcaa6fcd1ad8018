"""Breaks the notifications in one way at a time; the oracle of the pages must detect each.

Run it in a process of its own: `python -m tests.generated.page_mutations`.
"""

import sys
from dataclasses import replace
from typing import Any, NamedTuple
from unittest import mock

from dnslb.api.alert_key import AlertKey
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.recovery import RecoveryTimer, RecoveryTimers
from dnslb.model.current_time import Now
from dnslb.net.backoff import Backoff
from tests.generated import simulation
from tests.generated.oracle import Violation
from tests.generated.scenario import Name, Scenario, Step

_NOTIFY = "dnslb.daemon.notify"
_LOG = "dnslb.incidents.incident_log.IncidentLog"
_RECOVERY = "dnslb.incidents.recovery"
_UPDATE = IncidentLog.update
_UPDATE_GROUP = IncidentLog._update_group
SCENARIO = Scenario(
    1,
    (Name("staging", (1,)), Name("www", (2,))),
    (
        Step("start"),
        Step("receiver", how="error", wait=0),
        Step("fail", 1, how="refused", wait=40),
        Step("receiver", wait=90),
        Step("fail", 2, how="refused", wait=80),
        Step("stop", target="leader", how="term", wait=0),
        Step("start", wait=130),
    ),
    awaits_resolution=True,
)
"""Two outages that overlap, with a failed delivery and a restart."""
CALM_SCENARIO = replace(SCENARIO, steps=tuple(s for s in SCENARIO.steps if s.how != "error"))
_FLAP = (Step("fail", 1, how="refused", wait=45), Step("recover", 1, wait=20))
FLAPPING_SCENARIO = Scenario(
    1,
    (Name("www", (1,)),),
    (
        Step("start"),
        *_FLAP,
        Step("fail", 1, how="refused", wait=40),
        Step("stop", target="leader", how="term", wait=0),
        Step("start", wait=70),
        Step("fail", 1, how="unroutable", wait=150),
    ),
    awaits_resolution=True,
)
"""An outage that returns, outlasts a restart, and whose health then becomes unknown."""
RELAPSING_SCENARIO = Scenario(
    1,
    (Name("www", (1,)),),
    (
        Step("start"),
        Step("fail", 1, how="refused", wait=45),
        Step("recover", 1, wait=45),
        Step("fail", 1, how="refused", wait=40),
    ),
    awaits_resolution=True,
)
"""An outage that returns after a stable recovery, and so gets a second page."""
WORSENING_SCENARIO = Scenario(
    1,
    (Name("www", (1, 2)),),
    (
        Step("start"),
        Step("break", how="deny", wait=0),
        Step("stop", target="leader", how="term", wait=0),
        Step("start", wait=40),
        Step("disturb", how="stall", period=20, wait=0),
        Step("fail", 1, how="refused", wait=100),
    ),
)
"""A provider's page that later affects clients, while the leader keeps stalling."""
LOST_AGENTS_SCENARIO = Scenario(
    1,
    (Name("www", (1,)),),
    (
        Step("start"),
        Step("fail", 1, how="refused", wait=50),
        Step("agent_fault", target="a1", how="stop", wait=0),
        Step("agent_fault", target="a2", how="stop", wait=150),
        Step("agents_recover", wait=90),
        Step("recover", 1),
    ),
    agents=2,
    awaits_resolution=True,
)
"""An outage during which the quorum of agents is lost."""
UNKNOWN_NEIGHBOUR_SCENARIO = Scenario(
    1,
    (Name("www", (1,)), Name("api", (2, 3))),
    (
        Step("start"),
        Step("fail", 1, how="refused", wait=40),
        Step("fail", 2, how="unroutable", wait=5),
        Step("recover", 1, wait=150),
        Step("recover", 2),
    ),
)
"""An outage that ends while an address of another name has unknown health."""
FAULTY_RECEIVER_SCENARIO = Scenario(
    1,
    (Name("www", (1,)),),
    (
        Step("start"),
        Step("receiver", how="error", wait=0),
        Step("fail", 1, how="refused", wait=45),
        Step("receiver", wait=20),
        Step("recover", 1, wait=15),
    ),
)
"""An outage that ends soon after its delayed page."""
TWO_PROVIDERS_SCENARIO = Scenario(
    1,
    (Name("www", (1, 2), zone="example.com"), Name("api", (3, 4))),
    (
        Step("start"),
        Step("break", how="down", wait=60),
        Step("break", how="down", provider=1, wait=50),
        Step("fail", 3, how="refused", wait=30),
        Step("repair", wait=0),
        Step("break", how="down", provider=1, wait=160),
    ),
    second="bind",
)
"""A provider's page that ends while a server and the other provider of another name fail."""
UNKNOWN_NAMES_SCENARIO = Scenario(
    1,
    (Name("www", (1,)), Name("api", (2,))),
    (
        Step("start"),
        Step("fail", 1, how="unroutable", wait=100),
        Step("fail", 2, how="unroutable", wait=70),
        Step("recover", 1, wait=110),
    ),
)
"""A blocked failover that ends while that of another name continues."""
ESCALATING_SCENARIO = Scenario(
    1,
    (Name("www", (1, 2)),),
    (
        Step("start", wait=70),
        Step("fail", 1, how="refused", wait=90),
        Step("fail", 2, how="refused", wait=50),
    ),
    warns_below=True,
)
"""A warning that becomes an outage."""
BAD_DEPLOY_SCENARIO = Scenario(
    1,
    tuple(Name(f"shop{number}", (1, 2, 3, 4)) for number in range(4)),
    (
        Step("start", wait=70),
        Step("fail", 4, how="refused", wait=0),
        Step("fail", 1, how="refused", wait=15),
        Step("fail", 2, how="refused", wait=15),
        Step("fail", 3, how="refused", wait=80),
    ),
    guard=True,
    awaits_resolution=True,
)
"""A held withdrawal that becomes an outage."""


class Mutation(NamedTuple):
    target: str
    replacement: object
    expected_violation: str
    """A part of the violation's text."""


def _any_open_incident(log: IncidentLog, *_: object) -> object:
    return next((group for group in log._groups.values() if group.members), None)


def _update_group_with(**changes: object) -> object:
    """Return a replacement for `IncidentLog._update_group` that first changes the incident."""

    def replacement(log: IncidentLog, group: Any, now: Now) -> None:
        group.update(**changes)
        _UPDATE_GROUP(log, group, now)

    return replacement


def _worsen_with_any_failure(log: IncidentLog, group: Any, now: Now) -> None:
    """Send an incident again when a server fails, even if that is none of its own."""
    has_failure = any(problem.addresses for problem in log._problems.values())
    if has_failure and group.incident.sent_wall and not group.incident.has_worsened:
        group.update(affects_clients=True, has_worsened=True, unsent=1)
    _UPDATE_GROUP(log, group, now)


def _update_ignoring_unknown_health(
    log: IncidentLog, problems: Any, now: Now, is_ignored: Any, _: object, results: Any
) -> None:
    unlinked = {key: problem._replace(continues=()) for key, problem in problems.items()}
    _UPDATE(log, unlinked, now, is_ignored, results=results)


def _restore_without_returns(
    timers: RecoveryTimers, key: AlertKey, _: int, mono: float, *, has_ended: bool
) -> None:
    timers._timers[key] = RecoveryTimer(mono)


_EARLY_RESOLUTION = Mutation(f"{_RECOVERY}.RESOLVE_S", 1, '" resolved')
_LATE_RESOLUTION = Mutation(f"{_RECOVERY}.RESOLVE_S", 240, "is still open")
_ANY_FAILURE_WORSENS = Mutation(f"{_LOG}._update_group", _worsen_with_any_failure, "is no worse")
_UNKNOWN_RESOLVES = Mutation(f"{_LOG}.update", _update_ignoring_unknown_health, "has not recovered")
MUTATIONS = {
    "a failed delivery is retried late": Mutation(
        f"{_NOTIFY}.receiver_queue._PAGE_BACKOFF",
        Backoff(initial_s=300, max_s=300),
        "silent: no page",
    ),
    "an incident resolves at once": _EARLY_RESOLUTION,
    "an incident resolves late": _LATE_RESOLUTION,
}
CALM_MUTATIONS = {
    "a new cause joins any open incident": Mutation(
        f"{_LOG}._group_with_evidence", _any_open_incident, "silent: no page"
    ),
    "a restart forgets the incidents": Mutation(
        f"{_NOTIFY}.notifier.AlertNotifier._try_store",
        mock.AsyncMock(return_value=True),
        "paged again",
    ),
}
FLAPPING_MUTATIONS = {
    "unknown health resolves": _UNKNOWN_RESOLVES,
    "a short recovery counts as stable": Mutation(
        "dnslb.incidents.relapses.STABLE_S", 0.0, "paged again"
    ),
    "a return is not counted": Mutation(f"{_RECOVERY}.DOUBLINGS_MAX", 0, "had 1 returns"),
    "a restart forgets the returns": Mutation(
        f"{_RECOVERY}.RecoveryTimers.restore", _restore_without_returns, "had 1 returns"
    ),
}
_PROMPT_RELAPSE = Mutation("dnslb.incidents.relapses.ALONE_S", 0.0, "paged again")
WORSENING_MUTATIONS = {
    "an impact on clients is not sent": Mutation(
        f"{_LOG}._update_group", _update_group_with(affects_clients=True), "has not said so"
    ),
    "an impact on clients is sent repeatedly": Mutation(
        f"{_LOG}._update_group", _update_group_with(affects_clients=False), "in one minute"
    ),
}
ESCALATING_MUTATIONS = {
    "an outage gets a new id": Mutation(
        f"{_LOG}._superseded_warning_incident", lambda *_: None, "the id of its warning"
    ),
}
BAD_DEPLOY_MUTATIONS = {
    "the last server opens another page": Mutation(
        f"{_LOG}._extend_page", lambda *_: [], "did not worsen"
    ),
    "the last server is not sent": Mutation(
        f"{_LOG}._worsen_to_outage", lambda *_: None, "silent: no page"
    ),
}
TWO_PROVIDERS_MUTATIONS = {
    "another name's failure worsens": _ANY_FAILURE_WORSENS,
    "another provider's fault delays": Mutation(
        "dnslb.incidents.resolution._unread_reason",
        lambda status, *_: "unread" if any(z.is_stale for z in status.zones.values()) else "",
        "is still open",
    ),
}
UNKNOWN_NEIGHBOUR_MUTATIONS = {
    "another name delays": _LATE_RESOLUTION,
    "an outage worsens": _ANY_FAILURE_WORSENS,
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
            except ExceptionGroup as errors:
                violation_text = f"crash: {errors!r}"
        undetected_count += mutation.expected_violation not in violation_text
        print(f"{title}: {violation_text}")
    return undetected_count


if __name__ == "__main__":
    sys.exit(
        count_undetected(SCENARIO, MUTATIONS)
        + count_undetected(CALM_SCENARIO, CALM_MUTATIONS)
        + count_undetected(FLAPPING_SCENARIO, FLAPPING_MUTATIONS)
        + count_undetected(RELAPSING_SCENARIO, {"a relapse pages at once": _PROMPT_RELAPSE})
        + count_undetected(WORSENING_SCENARIO, WORSENING_MUTATIONS)
        + count_undetected(ESCALATING_SCENARIO, ESCALATING_MUTATIONS)
        + count_undetected(BAD_DEPLOY_SCENARIO, BAD_DEPLOY_MUTATIONS)
        + count_undetected(LOST_AGENTS_SCENARIO, {"lost agents resolve": _UNKNOWN_RESOLVES})
        + count_undetected(UNKNOWN_NEIGHBOUR_SCENARIO, UNKNOWN_NEIGHBOUR_MUTATIONS)
        + count_undetected(UNKNOWN_NAMES_SCENARIO, {"another alert delays": _LATE_RESOLUTION})
        + count_undetected(TWO_PROVIDERS_SCENARIO, TWO_PROVIDERS_MUTATIONS)
        + count_undetected(FAULTY_RECEIVER_SCENARIO, {"a retry ends early": _EARLY_RESOLUTION})
    )
