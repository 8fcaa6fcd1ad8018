"""The safety rules 2.4, 3.x and 4.x. Each test's docstring gives the number of its rule."""

import pytest

from dnslb.decide.events_and_actions import (
    ApplyPlan,
    Commit,
    LeaseChanged,
    LoopStalled,
    SettingsChanged,
)
from dnslb.decide.health.votes import report_expiry_mono
from dnslb.decide.selection.balancer import Balancer
from dnslb.errors import PlanRefused
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.dns.records import Capabilities, Plan, RRset, RRsetChange, RRsetKey
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.votes.health import Report
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.healthy_setup import NAME, THREE_IPS, start_sim


def test_new_leader_waits_for_old_writes_to_time_out_before_writing() -> None:
    """Rule 2.4 of `leadership.md`."""
    capabilities = Capabilities(shared=True, write_s_max=10.0)
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS), capabilities=capabilities)).start(
        with_lease=False
    )
    sim.vote_all("up")
    sim.wait(4)
    sim.feed(LeaseChanged(sim.make_lease(is_clean_start=False)))
    sim.wait(9.9)
    assert sim.applied_plans == []
    sim.wait(0.2)
    assert sim.dns(NAME) == THREE_IPS


def test_new_lease_rereads_the_zone_even_without_a_marker() -> None:
    """Rule 3.1 of `leadership.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.feed(LeaseChanged(None))
    sim.publish(NAME, *THREE_IPS[:2])
    sim.holds_reads = True
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    sim.vote_all({THREE_IPS[0]: "down"})
    assert len(sim.applied_plans) == 1
    sim.finish_read()
    assert sim.dns(NAME) == THREE_IPS[1:]
    assert "write-failed" not in dict(sim.log)


def test_follower_neither_reads_nor_writes_zones() -> None:
    """Rule 3.1 of `leadership.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS)))
    sim.holds_reads = True
    sim.start(with_lease=False)
    sim.vote_all("up")
    sim.wait(60)
    assert (sim.pending_reads, sim.applied_plans, sim.commits) == ([], [], [])
    lb_view = sim.status.loadbalancers[NAME]
    assert lb_view.desired == THREE_IPS


def test_nothing_is_written_before_a_full_round_of_a_quorum() -> None:
    """Rule 3.2 of `checks.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS))).start()
    sim.vote("a1", "up")
    sim.vote("a2", "up", complete=False)
    sim.wait(4)
    assert sim.applied_plans == []
    assert sim.status.gate is not None
    sim.vote("a2", "up")
    assert sim.dns(NAME) == THREE_IPS


def test_after_a_long_stall_withdrawals_wait_for_a_new_round() -> None:
    """Rule 3.2 of `checks.md`."""
    sim = start_sim()
    sim.vote("a1", {"192.0.2.1": "down"})
    sim.feed(LoopStalled(5.0))
    sim.now = sim.now.advanced_by(0.1)
    sim.vote("a2", {"192.0.2.1": "down"}, complete=False)
    assert sim.dns(NAME) == THREE_IPS
    sim.vote("a1", {})
    assert sim.dns(NAME) == THREE_IPS
    sim.feed(LoopStalled(5.0))  # begins no other round
    sim.vote("a2", {})
    assert sim.dns(NAME) == THREE_IPS[1:]


def test_round_reported_after_a_stall_but_before_its_handling_counts() -> None:
    """Rule 3.2 of `checks.md`."""
    sim = start_sim()
    stall_end_mono = sim.now.mono
    sim.now = sim.now.advanced_by(0.2)  # other events came first
    sim.feed(LoopStalled(5.0, stall_end_mono))
    for agent in ("a1", "a2"):
        sim.vote(agent, {"192.0.2.1": "down"}, arrived_mono=stall_end_mono + 0.1)
    assert sim.dns(NAME) == THREE_IPS[1:]


def test_a_short_stall_delays_no_withdrawal() -> None:
    """Rule 3.2 of `checks.md`."""
    sim = start_sim()
    sim.vote("a1", {"192.0.2.1": "down"})
    sim.feed(LoopStalled(1.9))
    sim.vote("a2", {"192.0.2.1": "down"}, complete=False)
    assert sim.dns(NAME) == THREE_IPS[1:]


@pytest.mark.parametrize("is_stall_reported_first", [False, True])
@pytest.mark.parametrize("stall_after_s", [0.1, 1.6])
def test_stalled_time_does_not_count_toward_down_after(
    stall_after_s: float, is_stall_reported_first: bool
) -> None:
    """Rule 3.2 of `checks.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, down_after_s=2.0))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(stall_after_s)
    sim.now = sim.now.advanced_by(1.5)
    if not is_stall_reported_first:
        sim.vote("a3", {})
    sim.feed(LoopStalled(1.5))
    sim.wait(1.7 - stall_after_s)
    assert sim.dns(NAME) == THREE_IPS
    sim.wait(0.5)
    assert sim.dns(NAME) == THREE_IPS[1:]


def test_repeated_short_stalls_do_not_postpone_down_after_forever() -> None:
    """Rule 3.2 of `checks.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, down_after_s=2.0))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all({"192.0.2.1": "down"})
    for _ in range(25):
        sim.now = sim.now.advanced_by(0.5)
        sim.feed(LoopStalled(0.5))
    assert sim.dns(NAME) == THREE_IPS[1:]


@pytest.mark.parametrize("adopt_existing", [False, True])
def test_unmanaged_record_is_held_unless_adopt_existing_is_set(adopt_existing: bool) -> None:
    """Rule 3.3 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS), adopt_existing=adopt_existing))
    sim.publish(NAME, "198.51.100.1")
    sim.start()
    sim.vote_all("up")
    sim.wait(4)
    assert sim.dns(NAME) == (THREE_IPS if adopt_existing else ("198.51.100.1",))


def test_name_removed_from_the_config_keeps_its_records() -> None:
    """Rule 3.4 of `guard.md`."""
    sim = start_sim()
    sim.settings = settings(make_balancer("api.example.org", "192.0.2.9"))
    sim.feed(SettingsChanged(sim.settings))
    sim.wait(600)
    assert sim.dns(NAME) == THREE_IPS
    assert "released" in sim.alert_kinds()
    assert sim.command("release", NAME).ok
    assert "released" not in sim.alert_kinds()
    assert sim.dns(NAME) == THREE_IPS


def test_records_shadowed_by_another_zone_stay_owned() -> None:
    """Rule 3.10 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, when_all_down="none"))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.hidden = frozenset((NAME,))
    sim.command("sync")
    sim.vote_all("down")
    sim.wait(4)
    assert sim.dns(NAME) == THREE_IPS
    sim.hidden = frozenset()
    sim.command("sync")
    assert sim.dns(NAME) == ()


def test_dry_run_writes_nothing_stores_nothing_and_refuses_commands() -> None:
    """Rule 3.7 of `leadership.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS), dry_run=True)).start(
        with_lease=False
    )
    sim.vote_all("up")
    sim.wait(4)
    assert (sim.applied_plans, sim.commits) == ([], [])
    assert [v.state for v in sim.status.changes] == ["pending"]
    assert not sim.command("drain", "192.0.2.1").ok


def test_dry_run_writes_nothing_even_with_the_lease() -> None:
    """Rule 3.7 of `leadership.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS), dry_run=True)).start(
        with_lease=True
    )
    sim.vote_all("up")
    sim.wait(4)
    assert sim.applied_plans == []


def make_report(**options: object) -> Report:
    monitors = MonitorList.of([make_balancer(NAME, *THREE_IPS)])
    fields: dict[str, object] = {"arrived_mono": 1000.0, "arrived_wall": 5000.0, **options}
    return Report("a1", monitors, b"\1\1\1", **fields)  # type: ignore[arg-type]


def test_report_expiry_depends_on_arrival_time_age_and_clock_skew() -> None:
    """Rule 4.2 of `votes.md`."""
    assert report_expiry_mono(make_report(), None, 45) == 1045
    assert report_expiry_mono(make_report(age_s=20.0), None, 45) == 1025
    assert report_expiry_mono(make_report(sent_wall=4990.0), 0.0, 45) == 1035
    assert report_expiry_mono(make_report(age_s=20.0, sent_wall=4995.0), 0.0, 45) == 1025
    assert report_expiry_mono(make_report(sent_wall=4990.0), 10.0, 45) == 1045
    assert report_expiry_mono(make_report(sent_wall=5005.0), -5.0, 45) == 1045
    assert report_expiry_mono(make_report(sent_wall=4980.0, stored=True), None, 45) == 1025
    assert report_expiry_mono(make_report(sent_wall=4900.0, stored=True), None, 45) < 1000
    assert report_expiry_mono(make_report(sent_wall=4980.0), 20.0, 45) == float("-inf")


def test_large_agent_clock_skew_raises_an_alert() -> None:
    """Rule 4.2 of `votes.md`."""
    sim = start_sim()
    sim.vote("a3", "down", sent_wall=sim.now.wall - 30)
    sim._votes_by_agent.pop("a3")
    sim.wait(15)
    alert = next(r for r in sim.status.attention if r.subject == "a3")
    assert "clock" in alert.sentence
    assert sim.dns(NAME) == THREE_IPS


def test_older_report_does_not_replace_a_newer_one() -> None:
    """Rule 4.2 of `votes.md`."""
    sim = start_sim()
    sim.vote("a1", {"192.0.2.1": "down"})
    sim.vote("a2", {"192.0.2.1": "down"}, age_s=20.0)
    assert sim.dns(NAME) == THREE_IPS


def test_pause_takes_precedence_over_force_and_force_over_health() -> None:
    """Rule 4.3 of `votes.md`."""
    sim = start_sim()
    assert sim.command("force-down", "192.0.2.1").ok
    assert sim.dns(NAME) == THREE_IPS[1:]
    assert sim.command("force-up", "192.0.2.1").ok
    sim.vote_all({"192.0.2.1": "down"})
    assert sim.dns(NAME) == THREE_IPS
    assert sim.command("pause").ok
    assert sim.command("force-down", "192.0.2.1").ok
    assert sim.dns(NAME) == THREE_IPS


def test_force_takes_precedence_over_drain() -> None:
    """Rule 4.3: the endpoints of one address have different overrides."""
    web_url, mail_url = "tcp://192.0.2.1:80", "tcp://192.0.2.1:25"
    sim = ControllerSim(settings(make_balancer(NAME, web_url, mail_url, *THREE_IPS[1:]))).start()
    sim.vote_all("up")
    sim.wait(4)
    assert sim.command("drain", web_url).ok
    assert sim.command("force-down", mail_url).ok
    effective_states = {
        endpoint_view.counts_as for endpoint_view in sim.status.loadbalancers[NAME].endpoints[:2]
    }
    assert effective_states == {"dead"}


def test_min_published_keeps_the_most_recently_healthy_addresses() -> None:
    """Rule 4.3 of `votes.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, min_published=2))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(5)
    sim.vote_all({"192.0.2.3": "down"})
    assert sim.dns(NAME) == ("192.0.2.2", "192.0.2.3")


def test_drain_is_exempt_from_the_withdrawal_limit() -> None:
    """Rule 4.4 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, max_withdraw=0.0))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all({"192.0.2.1": "down"})
    assert sim.dns(NAME) == THREE_IPS
    assert sim.command("drain", "192.0.2.2").ok
    assert sim.dns(NAME) == ("192.0.2.1", "192.0.2.3")


def test_guard_state_is_stored_before_a_withdrawal_is_sent() -> None:
    """Rule 4.5 of `guard.md`."""
    sim = start_sim()
    recorded_actions: list[Commit | ApplyPlan] = []
    original_step = sim.controller.step

    def recording_step(event: object, now: object) -> object:
        actions = original_step(event, now)  # type: ignore[arg-type]
        recorded_actions.extend(i for i in actions if isinstance(i, Commit | ApplyPlan))
        return actions

    sim.controller.step = recording_step  # type: ignore[method-assign,assignment]
    sim.vote_all({"192.0.2.1": "down"})
    action_types = [type(action) for action in recorded_actions]
    assert action_types[:2] == [Commit, ApplyPlan]
    window = sim.state.guard.window
    assert window is not None
    assert (NAME, "192.0.2.1") in window.withdrawn
    sim.commit_errors.append("no space left on device")
    sim.vote_all({"192.0.2.2": "down"})
    assert sim.dns(NAME) == ("192.0.2.2", "192.0.2.3")
    assert "state-store" in sim.alert_kinds()


def test_plan_that_waited_for_its_commit_keeps_its_creation_time() -> None:
    """Rule 1.8 of `leadership.md`."""
    sim = start_sim()
    sim.holds_commits = True
    sim.vote_all({"192.0.2.1": "down"})
    created_boot = sim.now.boot
    sim.wait(1)
    sim.finish_commits()
    assert sim.dns(NAME) == ("192.0.2.2", "192.0.2.3")
    assert sim.applied_plans[-1].created_boot == created_boot


@pytest.mark.parametrize(
    ("second_failed_ip", "is_new_plan"), [("192.0.2.1", False), ("192.0.2.2", True)]
)
def test_unchanged_plan_keeps_its_creation_time(second_failed_ip: str, is_new_plan: bool) -> None:
    """Rule 1.8: the heartbeat round that stored the decision can then also confirm it."""
    sim = start_sim()
    sim.holds_commits = True
    first_agent, second_agent, third_agent = sim.settings.agents
    sim.vote(first_agent, {"192.0.2.1": "down", second_failed_ip: "down"})
    sim.vote(second_agent, {"192.0.2.1": "down"})
    created_boot = sim.now.boot
    sim.wait(0.01)
    sim.vote(third_agent, {"192.0.2.1": "down", second_failed_ip: "down"})
    sim.finish_commits()
    assert "192.0.2.1" not in sim.dns(NAME)
    assert sim.applied_plans[-1].created_boot == created_boot + (0.01 if is_new_plan else 0.0)


def test_an_approval_is_for_exactly_what_was_shown() -> None:
    """Rule 4.6 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, max_withdraw=0.0))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all({"192.0.2.1": "down"})
    (held_id,) = sim.held_ids()
    sim.vote_all({"192.0.2.2": "down"})
    assert sim.held_ids() != [held_id]
    assert not sim.command("approve", held_id).ok
    assert sim.dns(NAME) == THREE_IPS
    assert sim.command("approve", *sim.held_ids()).ok
    assert sim.dns(NAME) == ("192.0.2.3",)
    assert not sim.state.operator.approvals


def test_change_that_is_held_again_needs_a_new_approval() -> None:
    """Rule 4.6 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, max_withdraw=0.0))).start()
    sim.vote_all("up")
    sim.wait(4)
    held_ids = []
    for _ in range(2):
        sim.vote_all({"192.0.2.1": "down"})
        held_ids += sim.held_ids()
        sim.vote_all("up")
        sim.wait(4)
    assert len(set(held_ids)) == 2


def test_approval_expires_after_ten_minutes() -> None:
    """Rule 4.6 of `guard.md`."""
    sim = ControllerSim(settings(make_balancer(NAME, *THREE_IPS, max_withdraw=0.0))).start()
    sim.vote_all("up")
    sim.wait(4)
    sim.vote_all({"192.0.2.1": "down"})
    assert sim.command("pause").ok
    assert sim.command("approve", *sim.held_ids()).ok or sim.dns(NAME) == THREE_IPS
    sim.wait(601)
    assert sim.command("resume").ok
    assert sim.dns(NAME) == THREE_IPS


def test_each_flap_doubles_the_recovery_delay_and_stability_halves_it() -> None:
    """Rule 4.7 of `votes.md`."""
    sim = start_sim()
    recovery_delays_s = []
    for _ in range(3):
        sim.vote_all({"192.0.2.1": "down"})
        sim.vote_all({"192.0.2.1": "up"})
        start_mono = sim.now.mono
        while sim.dns(NAME) != THREE_IPS:
            sim.wait(0.5)
        recovery_delays_s.append(sim.now.mono - start_mono)
    assert recovery_delays_s == pytest.approx([0, 6, 12], abs=1)
    sim.wait(1300)
    sim.vote_all({"192.0.2.1": "down"})
    sim.vote_all({"192.0.2.1": "up"})
    sim.wait(3.5)
    assert sim.dns(NAME) == THREE_IPS


def test_exception_in_one_load_balancer_freezes_only_that_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Rule 4.8 of `votes.md`."""
    lbs = (
        make_balancer(NAME, *THREE_IPS),
        make_balancer("api.example.org", "192.0.2.9", "192.0.2.10"),
    )
    sim = ControllerSim(settings(*lbs)).start()
    sim.vote_all("up")
    sim.wait(4)

    original_evaluate = Balancer.evaluate

    def failing_evaluate(self, *arguments):
        if self.lb.name == NAME:
            raise RuntimeError("a defect")
        return original_evaluate(self, *arguments)

    monkeypatch.setattr(Balancer, "evaluate", failing_evaluate)
    sim.vote_all({"192.0.2.1": "down", "192.0.2.9": "down"})
    assert sim.dns(NAME) == THREE_IPS
    assert sim.dns("api.example.org") == ("192.0.2.10",)
    assert "frozen" in sim.alert_kinds()


def test_expired_drain_is_removed_and_the_address_is_republished() -> None:
    sim = start_sim()
    assert sim.command("drain", "192.0.2.1", expires_wall=sim.now.wall + 60).ok
    assert sim.dns(NAME) == THREE_IPS[1:]
    sim.wait(61)
    assert sim.dns(NAME) == THREE_IPS
    assert not sim.state.operator.overrides


def test_without_the_lease_nothing_is_written() -> None:
    sim = start_sim()
    sim.feed(LeaseChanged(None))
    sim.vote_all({"192.0.2.1": "down"})
    assert sim.dns(NAME) == THREE_IPS
    expired_lease = Lease(
        "here", FencingToken("owner", 1, 0, "n2"), good_until_boot=sim.now.boot - 1
    )
    sim.feed(LeaseChanged(expired_lease))
    assert sim.dns(NAME) == THREE_IPS


RRSET_KEY = RRsetKey(NAME, "A")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        (
            RRsetChange(RRSET_KEY, RRset(RRSET_KEY, 60, ("192.0.2.1",)), None, "r", "health"),
            "without a reason",
        ),
        (
            RRsetChange(
                RRsetKey("x.example.org", "A"), None, RRset(RRSET_KEY, 60, THREE_IPS), "r", "health"
            ),
            "does not manage",
        ),
        (
            RRsetChange(RRsetKey(NAME, "MX"), None, RRset(RRSET_KEY, 60, THREE_IPS), "r", "health"),
            "not an A, AAAA or CNAME record",
        ),
        (
            RRsetChange(RRSET_KEY, None, RRset(RRSET_KEY, 60, ("2001:db8::1",)), "r", "health"),
            "missing or invalid addresses",
        ),
        (RRsetChange(RRSET_KEY, None, None, "r", "health"), "no-op change"),
    ],
)
def test_plan_check_rejects_invalid_changes(change: RRsetChange, message: str) -> None:
    with pytest.raises(PlanRefused, match=message):
        Plan("example.org", (change,), 0).validate({NAME})


def test_plan_check_rejects_a_name_outside_its_zone() -> None:
    change = RRsetChange(RRSET_KEY, None, RRset(RRSET_KEY, 60, THREE_IPS), "r", "health")
    with pytest.raises(PlanRefused, match="outside"):
        Plan("example.net", (change,), 0).validate({NAME})
