"""Runs a case without one of dnslb's rules: `python -m tests.scorecard.mutations RULE`."""

import sys
from typing import NamedTuple
from unittest import mock

from dnslb.decide.selection.desired import ADDRESS_RULES, keep_ipv4
from tests.generated.isolation import restart_in_fixed_environment
from tests.generated.windows import broken_rules
from tests.scorecard.__main__ import main


class Mutation(NamedTuple):
    target: str
    replacement: object
    case: str
    """A recorded case that must become worse."""


MUTATIONS = {
    "guard-exemption": Mutation(
        "dnslb.decide.changes.withdrawals.credible_failures",
        lambda *_: frozenset(),
        "standby/ipv4/12/crash",
    ),
    "presumed-failures": Mutation(
        "dnslb.sources.prober.scheduling.sample.Sample._presume_failures",
        lambda *_: [],
        "two/ipv4/60/hang",
    ),
    "keep-ipv4": Mutation(
        "dnslb.decide.selection.desired.ADDRESS_RULES",
        [(rule, conditions) for rule, conditions in ADDRESS_RULES if rule is not keep_ipv4],
        "two/dual/1/ipv4-of-all",
    ),
    "maintenance-of-one-name": Mutation(
        broken_rules.MAINTENANCE_OF,
        broken_rules.maintenance_of_any_name,
        "two/ipv4/3/maintenance-and-outage",
    ),
    "end-of-maintenance": Mutation(
        broken_rules.MAINTENANCE_OF,
        broken_rules.endless_maintenance(),
        "two/dual/3/maintenance-overrun",
    ),
    "refused-drain-pages": Mutation(
        broken_rules.SCHEDULE_ALERTS, lambda *_: [], "two/ipv4/3/unsafe-scheduled-drain"
    ),
}

if __name__ == "__main__":
    restart_in_fixed_environment()
    mutation = MUTATIONS[sys.argv[1]]
    with mock.patch(mutation.target, mutation.replacement):
        sys.exit(main([mutation.case]))
