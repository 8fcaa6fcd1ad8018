"""Reverts one fix for servers that half work at a time; a past bug and a seed must then find it.

Run it in a process of its own: `python -m tests.generated.server_mutations`.
"""

import sys

from dnslb.decide.selection.desired import ADDRESS_RULES, keep_ipv4
from tests.generated.generator import generate_scenario
from tests.generated.isolation import forbid_real_io, restart_in_fixed_environment
from tests.generated.page_mutations import Mutation, count_undetected
from tests.generated.past_bugs import REGRESSION_SCENARIOS

MUTATIONS = {
    "repeated total outages never page": Mutation(
        "dnslb.decide.health.recurrence.Recurrence.repeated_outages", None, "unpaged"
    ),
    "flap damping keeps the only working server out": Mutation(
        "dnslb.decide.selection.candidates._addresses_without_alternative", lambda *_: (), "missing"
    ),
    "a server that fails 30% of its requests is called healthy": Mutation(
        "dnslb.daemon.alerters.unstable_servers.SERVERS_MAX", 0, "nothing was sent"
    ),
    "losing every IPv4 address pages nobody": Mutation(
        "dnslb.model.views.status.LoadBalancerView.has_ipv4_outage", False, "IPv4 clients"
    ),
    "a failed check deletes the A record": Mutation(
        "dnslb.decide.selection.desired.ADDRESS_RULES",
        [(rule, conditions) for rule, conditions in ADDRESS_RULES if rule is not keep_ipv4],
        "deleted its A record",
    ),
    "the guard keeps a failed primary in half of its names": Mutation(
        "dnslb.decide.changes.withdrawals.credible_failures", lambda *_: frozenset(), "stuck"
    ),
    "two failed servers of three are not reported": Mutation(
        "dnslb.decide.status.alerts.balancers.is_short_of_servers", lambda *_: False, "no warning"
    ),
    "servers that fail in turn are damped, and page nobody": Mutation(
        "dnslb.decide.health.damping.FlapDamper.is_flapping", lambda *_: False, "missing"
    ),
    "a short outage deletes the AAAA record": Mutation(
        "dnslb.decide.selection.ipv6_loss.LAST_IPV6_WAIT_S", 0.0, "deleted its AAAA record"
    ),
    "a lost IPv4 route pages nobody": Mutation(
        "dnslb.decide.watchdog.timers._unknown_family", lambda *_: (), "silent"
    ),
    "a failed address beside an unknown one pages nobody": Mutation(
        "dnslb.decide.watchdog.timers.UnknownTimer.advance", lambda *_: None, "silent"
    ),
    "a dual-stack primary stays active without IPv4": Mutation(
        "dnslb.decide.selection.inputs.skipped_priorities", lambda _: set(), "stuck"
    ),
    "ten URL checks of a port fail over one by one": Mutation(
        "dnslb.sources.prober.scheduling.rechecks.NEXT_URL_COUNT", 0, "stuck"
    ),
    "a reboot pages for a remembered failure": Mutation(
        "dnslb.model.state.stored_failures.StoredTimer.downtime_s", lambda *_: 0.0, "false-alarm"
    ),
}
"""By the title of the scenario in `past_bugs.py`."""
FINDING_SEEDS = {
    "repeated total outages never page": 550,
    "flap damping keeps the only working server out": 610,
}
"""A seed that finds the mutation. A change of the generator may need others."""


def main() -> int:
    restart_in_fixed_environment()
    sys.addaudithook(forbid_real_io)
    undetected_count = sum(
        count_undetected(REGRESSION_SCENARIOS[title], {title: mutation})
        for title, mutation in MUTATIONS.items()
    )
    return undetected_count + sum(
        count_undetected(generate_scenario(seed), {f"seed {seed}": MUTATIONS[title]})
        for title, seed in FINDING_SEEDS.items()
    )


if __name__ == "__main__":
    sys.exit(main())
