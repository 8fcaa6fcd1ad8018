"""A leader that cannot reach a provider hands over, and the leadership does not bounce
(`leadership.md` 1.9)."""

import itertools
import random
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from dnslb.decide.events_and_actions import MarkerClaimEnded, WriteEnded, ZoneRead
from dnslb.election.provider_outage_handover import HandoverPolicy
from dnslb.model.dns.rate_limit import CallLimits, RateLimit
from dnslb.model.dns.records import Failure, ReadOutcome, WriteOutcome, WriteReceipt
from dnslb.model.election.successor_probe_messages import ProbeRequest, ProbeTarget
from tests.daemon.sample_data import lease
from tests.sim.handover import (
    DENIED,
    DOWN,
    HANGS,
    OK,
    THROTTLED,
    TIMEOUT_S,
    HandoverSim,
    SimulatedMember,
)

pytestmark = pytest.mark.slow

FAULT_AT = 20.0
AUTODNS_LIMITS = CallLimits((RateLimit(3, 1.0),))


def simulate(sim, duration_s, *, failures_every_s=None, fault_at=FAULT_AT, background_task=None):
    """Run ``sim`` and ``background_task``. An endpoint fails at ``fault_at``, and then at the
    given interval."""

    async def main():
        async with trio.open_nursery() as nursery:
            sim.start(nursery)
            if background_task is not None:
                nursery.start_soon(background_task)
            nursery.cancel_scope.deadline = fault_at + duration_s
            await trio.sleep(fault_at)
            while True:
                sim.fail_endpoint()
                await trio.sleep(failures_every_s or duration_s + 1)

    trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    return sim


def outage_behaviour(outcome, *targets, start_s=FAULT_AT, end_s=float("inf")):
    """Return a behaviour in which the named members, or (member, provider) pairs, fail."""

    def behaviour(member, provider, operation):
        is_cut_off = member in targets or (member, provider) in targets
        return outcome if is_cut_off and start_s <= trio.current_time() < end_s else OK

    return behaviour


def successors(sim):
    return [member for _, member in sim.handovers]


@pytest.mark.parametrize("outcome", [DOWN, HANGS, DENIED])
@pytest.mark.parametrize(
    "sim_options",
    [{}, {"is_watched": False}, {"is_watched": False, "limits": AUTODNS_LIMITS, "call_s": 0.4}],
    ids=["bind", "service", "rate-limited"],
)
def test_leader_that_is_cut_off_hands_over_within_15_s(outcome, sim_options):
    for fault_at in (20.0, 20.3, 21.1, 21.9, 22.6):
        sim = simulate(
            HandoverSim(outage_behaviour(outcome, "m1", start_s=fault_at), **sim_options),
            120,
            fault_at=fault_at,
        )
        [(handover_at, successor)] = sim.handovers
        assert successor == "m2"
        assert handover_at - fault_at <= 15
        assert sim.failover_times_s[0] <= 16


def test_idle_leader_notices_that_bind_is_unreachable():
    sim = simulate(HandoverSim(outage_behaviour(HANGS, "m1", start_s=5.0)), 0.1)
    assert successors(sim) == ["m2"]


def test_slow_service_is_no_reason_to_hand_over():
    sim = simulate(HandoverSim(is_watched=False, call_s=12.0), 600, failures_every_s=60)
    assert not sim.handovers
    assert sum(sim.probe_counts.values()) <= 3, "only the first slow write is suspected"


def test_successor_may_be_slower_than_a_round():
    sim = simulate(HandoverSim(outage_behaviour(DOWN, "m1"), is_watched=False, call_s=7.0), 120)
    assert successors(sim) == ["m2"]


def test_only_a_member_that_reaches_the_provider_takes_over():
    assert successors(simulate(HandoverSim(outage_behaviour(DOWN, "m1", "m2")), 300)) == ["m3"]


@pytest.mark.parametrize("outcome", [DOWN, HANGS, DENIED])
@pytest.mark.parametrize("is_watched", [True, False])
def test_leadership_stays_through_an_outage_of_the_provider(outcome, is_watched):
    for outage_end_s in (23.0, 26.5, 31.0, 44.0, 57.0, 100.0):
        behaviour = outage_behaviour(outcome, "m1", "m2", "m3", end_s=outage_end_s)
        sim = simulate(HandoverSim(behaviour, is_watched=is_watched), 150)
        assert not sim.handovers, outage_end_s
        assert sim.failover_times_s


def test_member_that_regains_the_provider_first_takes_over_within_15_s():
    for recovery_s in (200.0, 202.0, 204.0, 206.0):

        def behaviour(member, provider, kind, recovery_s=recovery_s):
            outage_end_s = recovery_s if member == "m3" else 1000
            return HANGS if FAULT_AT <= trio.current_time() < outage_end_s else OK

        [(handover_at, successor)] = simulate(HandoverSim(behaviour), 300).handovers
        assert successor == "m3"
        assert handover_at - recovery_s <= 15


@pytest.mark.parametrize("flaw", ["old", "misconfigured", "not_ready"])
def test_old_misconfigured_or_unready_member_does_not_qualify(flaw):
    sim = simulate(HandoverSim(outage_behaviour(DOWN, "m1"), **{flaw: ("m2", "m3")}), 300)
    assert not sim.handovers
    assert sim.probe_counts["m2", ""] == 0


@pytest.mark.parametrize(
    ("unreachable_pairs", "expected"),
    [
        ([("m1", "a")], ["m2"]),
        ([("m1", "a"), ("m2", "b")], ["m3"]),
        ([("m1", "a"), ("m2", "b"), ("m3", "c")], []),
        ([("m1", "a"), ("m1", "b"), ("m2", "b")], ["m3"]),
        ([("m1", "a"), ("m1", "b"), ("m2", "b"), ("m3", "a"), ("m3", "b")], ["m2"]),
    ],
)
def test_successor_reaches_all_that_the_leader_reaches_and_more(unreachable_pairs, expected):
    sim = HandoverSim(
        outage_behaviour(DOWN, *unreachable_pairs), providers=("a", "b", "c"), is_watched=False
    )
    assert successors(simulate(sim, 200, failures_every_s=50)) == expected


@pytest.mark.parametrize(
    "fault_counts", [(3,), pytest.param((1, 2, 4, 5, 6), marks=pytest.mark.long)]
)
def test_each_new_leader_reaches_more_providers_under_lasting_faults(fault_counts):
    pairs = list(itertools.product(("m1", "m2", "m3"), "ab"))
    for fault_count in fault_counts:
        for unreachable_pairs in itertools.combinations(pairs, fault_count):
            sim = simulate(
                HandoverSim(outage_behaviour(DOWN, *unreachable_pairs), providers=("a", "b")), 90
            )
            reachable_by_member = {
                member: {p for p in "ab" if (member, p) not in unreachable_pairs}
                for member in sim.members_by_name
            }
            leaders = ["m1", *successors(sim)]
            assert all(
                reachable_by_member[old_leader] < reachable_by_member[new_leader]
                for old_leader, new_leader in itertools.pairwise(leaders)
            ), unreachable_pairs
            assert not any(
                reachable_by_member[sim.leader] < providers
                for providers in reachable_by_member.values()
            ), unreachable_pairs


@pytest.mark.parametrize("outcome", [DENIED, DOWN])
@pytest.mark.parametrize("is_watched", [True, False])
def test_failed_writes_move_nothing_while_the_permission_test_passes(outcome, is_watched):
    sim = HandoverSim(
        lambda m, p, operation: outcome if operation == "write" else OK, is_watched=is_watched
    )
    simulate(sim, 600, failures_every_s=30)
    assert not sim.handovers
    assert sim.probe_counts["m2", ""] == 0


def hanging_writes_behaviour(*members, end_s=float("inf")):
    def behaviour(member, provider, operation):
        should_hang = operation == "write" and member in members and trio.current_time() < end_s
        return HANGS if should_hang else OK

    return behaviour


@pytest.mark.parametrize("is_watched", [True, False])
@pytest.mark.parametrize("members", [("m1",), ("m1", "m2")])
def test_leader_whose_writes_hang_hands_over_although_its_probes_pass(members, is_watched):
    sim = simulate(HandoverSim(hanging_writes_behaviour(*members), is_watched=is_watched), 300)
    assert successors(sim) == ["m2", "m3"][: len(members)]
    assert sim.failover_times_s[0] <= len(members) * (2 * TIMEOUT_S + 20)
    assert sim.log_entries[0].endswith("the DNS provider: no response to an update")
    assert list(sim.members_by_name["m1"].alerts._alerts) == [("provider-unreachable", "m1")]


@pytest.mark.parametrize(("interval_s", "expected"), [(0.1, []), (10.0, ["m2"])])
def test_reads_that_hang_repeatedly_while_probes_pass_move_the_leadership(interval_s, expected):
    """A read from BIND includes the UPDATE of the readiness check."""
    sim = HandoverSim()
    failure = Failure("temporary", "no response", silent_server="192.0.2.53:53")

    async def fail_reads():
        await trio.sleep(FAULT_AT + 5)
        for _ in range(2):
            sim.members_by_name["m1"].handover.observe(
                ZoneRead(ReadOutcome("example.org", failure))
            )
            await trio.sleep(interval_s)

    assert successors(simulate(sim, 60, background_task=fail_reads)) == expected


@pytest.mark.parametrize(
    ("is_cancelled", "took_s", "expected"),
    [(True, 10.0, []), (False, 0.1, []), (False, 10.0, ["m2"])],
)
def test_failed_claims_move_the_leadership_only_if_they_hung(is_cancelled, took_s, expected):
    sim = HandoverSim()
    failure = Failure("unknown", "interrupted", is_cancelled=is_cancelled)
    event = MarkerClaimEnded("example.org", lease().token, failure, took_s=took_s)

    async def fail_claims():
        await trio.sleep(FAULT_AT + 5)
        for _ in range(2):
            sim.members_by_name["m1"].handover.observe(event)
            await trio.sleep(10)

    assert successors(simulate(sim, 60, background_task=fail_claims)) == expected


@pytest.mark.parametrize(("lapse_after_s", "expected"), [(5.0, ["m2"]), (3.0, []), (1.0, [])])
def test_cancelled_writes_move_the_leadership_only_if_they_hung(lapse_after_s, expected):
    sim = HandoverSim(hanging_writes_behaviour("m1"), lease_lapses_after_s=lapse_after_s)
    assert successors(simulate(sim, 60)) == expected
    assert all(entry.endswith("before the lease lapsed") for entry in sim.log_entries)


@pytest.mark.parametrize(
    ("usual_s", "failed_s", "expected"),
    [(None, 3.0, []), (3.0, 4.0, []), (None, 4.0, ["m2"]), (0.1, 3.0, ["m2"]), (30.0, 5.0, ["m2"])],
)
def test_failed_writes_move_the_leadership_only_if_they_were_slow(usual_s, failed_s, expected):
    """The outcome of a command that fails is unknown, even if the provider has refused it."""
    sim = HandoverSim()

    def end_write(result, took_s):
        outcome = WriteOutcome(SimpleNamespace(zone="example.org"), result, took_s)
        sim.members_by_name["m1"].handover.observe(WriteEnded(outcome))

    async def fail_writes():
        await trio.sleep(FAULT_AT + 5)
        sim.members_by_name["m1"].handover._write_s.clear()
        if usual_s is not None:
            end_write(WriteReceipt(), usual_s)
        for _ in range(2):
            end_write(Failure("unknown", "exited with 1"), failed_s)
            await trio.sleep(10)

    assert successors(simulate(sim, 60, background_task=fail_writes)) == expected


def test_one_hanging_write_does_not_move_the_leadership():
    sim = simulate(HandoverSim(hanging_writes_behaviour("m1", end_s=FAULT_AT + 5)), 300)
    assert sim.failover_times_s
    assert not sim.handovers


def test_writes_that_hang_for_everyone_give_each_member_one_turn_in_ten_minutes():
    sim = simulate(HandoverSim(hanging_writes_behaviour("m1", "m2", "m3")), 600)
    assert successors(sim) == ["m2", "m3"]


def test_cut_off_member_that_is_elected_again_hands_over_without_backoff():
    sim = HandoverSim(outage_behaviour(DOWN, "m1"))

    async def elect_m1():
        await trio.sleep(FAULT_AT + 15)
        sim.leader = "m1"

    _, (second_handover_at, _) = simulate(sim, 60, background_task=elect_m1).handovers
    assert second_handover_at <= FAULT_AT + 30


def test_throttled_leader_does_not_hand_over_or_probe():
    sim = simulate(HandoverSim(outage_behaviour(THROTTLED, "m1"), is_watched=False), 600)
    assert not sim.handovers
    assert not sim.probe_counts


def random_failure_behaviour(seed, failure_rate, outcome=DOWN):
    rng = random.Random(seed)
    return lambda member, provider, operation: outcome if rng.random() < failure_rate else OK


@pytest.mark.parametrize("failure_rate", [0.3, 0.5, 0.7, 0.9])
@pytest.mark.parametrize(
    "seed_count",
    [1, pytest.param(10, marks=pytest.mark.long), pytest.param(40, marks=pytest.mark.soak)],
)
def test_provider_that_fails_at_random_does_not_bounce_the_leadership(failure_rate, seed_count):
    for seed in range(seed_count):
        sim = simulate(
            HandoverSim(random_failure_behaviour(seed, failure_rate)), 900, failures_every_s=30
        )
        assert len(sim.handovers) <= 3, seed


def test_random_failures_bounce_the_leadership_if_back_off_is_disabled(monkeypatch):
    monkeypatch.setattr(HandoverPolicy, "is_backing_off", lambda self, mono: False)
    monkeypatch.setattr(HandoverPolicy, "successes_needed", lambda self, mono: 2)
    sim = simulate(HandoverSim(random_failure_behaviour(0, 0.5)), 900, failures_every_s=30)
    assert len(sim.handovers) > 3


@pytest.mark.parametrize("outcome", [DOWN, HANGS])
@pytest.mark.parametrize(("up_s", "down_s"), [(5, 20), (20, 9), (3, 40), (60, 60)])
def test_provider_that_flaps_for_everyone_never_moves_the_leadership(outcome, up_s, down_s):
    sim = HandoverSim(lambda *_: OK if trio.current_time() % (up_s + down_s) < up_s else outcome)
    assert not simulate(sim, 600, failures_every_s=30).handovers


def test_fault_that_follows_the_leader_backs_off_across_members():
    sim = HandoverSim(lambda member, provider, operation: DOWN if member == sim.leader else OK)
    handover_times = [time_s for time_s, _ in simulate(sim, 1700).handovers]
    waits_s = [later_s - earlier_s for earlier_s, later_s in itertools.pairwise(handover_times)]
    assert len(waits_s) == 6
    for wait_s, min_wait_s in zip(waits_s, (30, 60, 120, 240, 480, 600), strict=True):
        assert min_wait_s <= wait_s <= min_wait_s + 15


def test_failed_handover_is_logged_and_backs_off():
    sim = simulate(HandoverSim(outage_behaviour(DOWN, "m1"), failing_successors=("m2", "m3")), 200)
    assert sim.handover_attempt_count == 3
    assert sim.log_entries[0] == (
        "m1 tried to hand over the leadership because it cannot reach the DNS provider: "
        "no route to host; the handover failed: it did not catch up"
    )


def test_failed_handover_is_retried_with_another_member():
    assert successors(
        simulate(HandoverSim(outage_behaviour(DOWN, "m1"), failing_successors=("m2",)), 60)
    ) == ["m3"]


@pytest.mark.parametrize("removed_at", [32.0, 34.0])
def test_leader_survives_a_reload_that_removes_an_unreachable_provider(removed_at):
    sim = HandoverSim(outage_behaviour(DOWN, "m1", "m2", "m3"), providers=("a", "b"))

    async def remove_provider():
        await trio.sleep(removed_at)
        del sim.members_by_name["m1"].bundles_by_provider["a"]

    assert not simulate(sim, 60, background_task=remove_provider).handovers


def test_leader_does_not_spin_when_the_other_members_are_removed_during_an_outage(monkeypatch):
    sim, loop_counter = HandoverSim(outage_behaviour(DOWN, "m1", "m2", "m3")), itertools.count()

    def count_peers(member):
        assert next(loop_counter) < 1000, "the leader loops without sleeping"
        return 2 if trio.current_time() < FAULT_AT + 7 else 0

    monkeypatch.setattr(SimulatedMember, "others", property(count_peers))
    assert not simulate(sim, 60).handovers


async def test_member_that_stops_while_it_probes_still_replies(autojump_clock):
    sim = HandoverSim(providers=("a", "b"), call_s=0.5)
    targets_by_provider = {
        "a": ProbeTarget("www.a.org", failing_s=10.0),
        "b": ProbeTarget("www.b.org"),
    }
    request = ProbeRequest("same", targets_by_provider)
    async with trio.open_nursery() as sim_nursery:
        await sim_nursery.start(run_until, sim, 2.2)
        follower = sim.members_by_name["m2"].handover.follower
        await trio.sleep(0.5)
        await follower.handle_probe_request(request)
        await trio.sleep_until(2.0)
        assert (await follower.handle_probe_request(request)).successes == {"a": 1, "b": 1}


async def run_until(sim, deadline, task_status):
    async with trio.open_nursery() as nursery:
        sim.start(nursery)
        nursery.cancel_scope.deadline = deadline
        task_status.started()


def test_probes_of_all_members_stay_within_a_tenth_of_the_rate_limit():
    limits = CallLimits((RateLimit(300, 300.0),))
    sim = HandoverSim(outage_behaviour(DOWN, "m1", "m2", "m3"), is_watched=False, limits=limits)
    assert 10 < sum(simulate(sim, 300).probe_counts.values()) <= 30


@pytest.mark.parametrize(("seconds", "alert_kinds"), [(60, ["provider-unreachable"]), (100, [])])
def test_former_leader_alerts_until_it_reaches_the_provider(seconds, alert_kinds):
    sim = simulate(HandoverSim(outage_behaviour(DOWN, "m1", end_s=100)), seconds)
    assert [kind for kind, _ in sim.members_by_name["m1"].alerts._alerts] == alert_kinds
    assert successors(sim) == ["m2"]


@pytest.mark.parametrize(
    "sim_options",
    [{}, {"is_watched": False, "limits": AUTODNS_LIMITS, "call_s": 0.4}, {"call_s": 3.0}],
    ids=["bind", "rate-limited", "slow"],
)
def test_leader_without_the_active_configuration_hands_over_once(sim_options):
    """Rule 3.5 of `leadership.md`."""
    sim = simulate(
        HandoverSim(misconfigured=("m1", "m2"), active_digest="same", **sim_options), 300
    )
    assert successors(sim) == ["m3"]
    assert sim.handovers[0][0] < 15
    assert sim.log_entries == [
        "m1 handed the leadership over to m3 because it does not have the active configuration"
    ]


@pytest.mark.parametrize(
    "obstacle",
    [
        {"not_ready": ("m3",)},
        {"old": ("m3",)},
        {"behaviour": outage_behaviour(DOWN, "m3", start_s=0)},
        {"behaviour": outage_behaviour(DOWN, ("m3", "b"), start_s=0), "providers": ("a", "b")},
    ],
    ids=["not-ready", "old", "no-provider", "fewer-providers"],
)
def test_leader_without_the_active_configuration_stays_if_no_member_qualifies(obstacle):
    sim = simulate(HandoverSim(misconfigured=("m1", "m2"), active_digest="same", **obstacle), 300)
    assert sim.handover_attempt_count == 0


def test_member_with_the_active_configuration_takes_over_once_it_reaches_as_many_providers():
    def behaviour(member, provider, operation):
        return DOWN if provider == "b" or (member == "m3" and trio.current_time() < 100) else OK

    sim = HandoverSim(behaviour, ("a", "b"), misconfigured=("m1", "m2"), active_digest="same")
    ((handover_at, member),) = simulate(sim, 300).handovers
    assert (member, 100 <= handover_at < 120) == ("m3", True)


def test_failed_handover_for_the_active_configuration_is_not_repeated_in_the_term():
    sim = simulate(
        HandoverSim(misconfigured=("m1", "m2"), active_digest="same", failing_successors=("m3",)),
        300,
    )
    assert sim.handover_attempt_count == 1
    assert sim.log_entries[0].endswith("the handover failed: it did not catch up")


def test_leader_that_is_cut_off_hands_over_although_its_lease_keeps_lapsing():
    sim = HandoverSim(outage_behaviour(DOWN, "m1"))

    async def lapse():
        while not sim.handovers:
            sim.leader = ""
            await trio.sleep(3.0)
            sim.leader = sim.leader or "m1"
            await trio.sleep(3.0)

    simulate(sim, 60, background_task=lapse)
    assert len(successors(sim)) == 1


def read_only(*targets):
    """Return a behaviour in which the named members, or (member, provider) pairs, may only read."""

    def behaviour(member, provider, operation):
        is_denied = member in targets or (member, provider) in targets
        return DENIED if is_denied and operation != "read" else OK

    return behaviour


@pytest.mark.parametrize("is_watched", [True, False], ids=["bind", "hosted"])
@pytest.mark.parametrize("call_s", [0.01, 2.0])
def test_leader_that_may_only_read_hands_over_to_a_member_that_may_write(is_watched, call_s):
    sim = simulate(HandoverSim(read_only("m1", "m2"), is_watched=is_watched, call_s=call_s), 900)
    assert [member for _, member in sim.handovers] == ["m3"]
    assert max(sim.failover_times_s) < 10 + 10 * call_s
    assert "because it may not update zone example.org: access denied" in sim.log_entries[0]


@pytest.mark.parametrize(("is_watched", "interval_s"), [(True, 30), (False, 300)])
def test_read_only_key_of_all_members_moves_nothing_and_is_rarely_tested(is_watched, interval_s):
    sim = simulate(HandoverSim(read_only("m1", "m2", "m3"), is_watched=is_watched), 1800)
    assert not sim.handover_attempt_count
    assert 0 < max(sim.permission_test_counts.values()) <= 1800 / interval_s + 1


def test_members_that_each_lack_another_permission_do_not_pass_the_leadership_around():
    behaviour = read_only(("m1", "a"), ("m2", "b"), ("m3", "a"))
    sim = simulate(HandoverSim(behaviour, providers=("a", "b")), 3600, failures_every_s=60)
    assert len(sim.handovers) == len({member for _, member in sim.handovers} - {"m1"}) <= 2


def test_member_that_has_failed_its_own_test_declines_a_refused_write():
    sim = simulate(HandoverSim(read_only("m1"), unready=("m2",)), 300)
    assert [member for _, member in sim.handovers] == ["m3"]


def test_refused_write_does_not_move_the_leadership_to_a_member_that_lacks_a_provider():
    denials, outage = read_only(("m1", "a")), outage_behaviour(DOWN, ("m2", "b"), ("m3", "b"))

    def behaviour(*call):
        return denials(*call) if outage(*call) == OK else DOWN

    assert not simulate(HandoverSim(behaviour, providers=("a", "b")), 300).handovers
