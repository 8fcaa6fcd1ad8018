"""The hangs that no majority can confirm, because the agents restart before their checks end.

The URL checks of one server take turns, and each may need 3 s to confirm a hang ("Timing" in
`docs/guides/health-checks.md`). Until most agents have run for that long, "too few agents confirm
the failure", which the guarantee in `docs/concepts.md` lists as an exception: dnslb raises the
warning `possibly-down`, and no page. A name without a healthy alternative still pages (`guard.md`
7.5).
Row: "no majority, or inconclusive checks".
"""

from tests.generated.check_times import ONE_HUNG_CHECK_S, CheckTimes
from tests.generated.ground_truth import NEVER, Balancer, GroundTruth


def note_agents_stop(truth: GroundTruth) -> None:
    """Note the hangs that the agents have had time to confirm. They stay confirmed."""
    for server in truth.servers.values():
        checked_from = max(server.unconfirmed_hang_from, truth.agents_restarted_at)
        if truth.now() >= checked_from + ONE_HUNG_CHECK_S:
            server.unconfirmed_hang_from = NEVER


def is_unconfirmed_hang(truth: GroundTruth, balancer: Balancer, value: str) -> bool:
    """Return whether the exception applies to an address of a name."""
    needs_standalone_agents = 2 * truth.scenario.members <= len(truth.scenario.agent_ids)
    entry = next((entry for entry in balancer.listed_entries if entry.value == value), None)
    if entry is None or not needs_standalone_agents:
        return False
    hang_from = truth.servers[entry.server].unconfirmed_hang_from
    restarted_at = truth.now() if truth.are_agents_restarting else truth.agents_restarted_at
    if restarted_at < hang_from or truth.now() >= restarted_at + ONE_HUNG_CHECK_S:
        return False
    return CheckTimes(truth).shares_requests(balancer, entry.server) and any(
        truth.majority_result(balancer.name.check, other.server)
        for other in balancer.listed_entries
        if other.is_ipv4 or not entry.is_ipv4
    )
