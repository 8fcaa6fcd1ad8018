"""A failover is written first, and a failure delays only what failed (`guard.md` 3.17, 3.18)."""

from collections.abc import Sequence
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import (
    Action,
    ExpediteZone,
    LeaseChanged,
    SettingsChanged,
    WriteEnded,
)
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.decide.zones.quarantine import OVERDUE_S, RefusalQuarantine
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    Capabilities,
    Failure,
    Plan,
    RRset,
    RRsetChange,
    RRsetKey,
    WriteOutcome,
    WriteReceipt,
)
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW = "www.example.org"
IP_A, IP_B, IP_C, IP_D = (f"192.0.2.{octet}" for octet in range(1, 5))
IPV6 = "2001:db8::1"
REFUSAL = Failure("refused", "not allowed")
SERVFAIL = Failure("temporary", "SERVFAIL")
SET_COMMAND_FAILURE = Failure("unknown", "'set' exited with 1", is_isolated=True)
POSTPONEMENT = Failure("gated", "not sent")


class WriteFailureSim(ControllerSim):
    """Fails the changes of the ``denylist`` names and addresses with ``failure``.

    An isolated failure leaves the other changes of the first batch written, as with ``exec``.
    """

    denylist: Sequence[str] = ()
    failure = REFUSAL
    failed_call_count = 0
    sent_plans: tuple[Plan, ...] = ()

    def _write(self, plan: Plan) -> WriteEnded:
        self.sent_plans += (plan,)
        batch = plan.changes[:10] if self.failure.is_isolated else plan.changes
        refused_keys = tuple(
            c.key for c in batch if not {c.key.name, *c.added}.isdisjoint(self.denylist)
        )
        # A deletion is not sent after a failure at its name, and shares that failure.
        refused_names = {key.name for key in refused_keys}
        refused_keys += tuple(
            c.key
            for c in batch
            if not c.after and c.key.name in refused_names and c.key not in refused_keys
        )
        if not refused_keys:
            return super()._write(plan)
        if not self.failure.is_isolated:
            self.failed_call_count += 1
            return WriteEnded(WriteOutcome(plan, self.failure))
        self.failed_call_count += len(refused_keys)
        unsent_keys = tuple(change.key for change in plan.changes[10:])
        key_failures = ((POSTPONEMENT, unsent_keys),) if unsent_keys else ()
        if not (accepted_keys := {change.key for change in batch}.difference(refused_keys)):
            return WriteEnded(WriteOutcome(plan, self.failure, 0.0, key_failures))
        result = super()._write(plan.subset(accepted_keys)).outcome.result
        return WriteEnded(
            WriteOutcome(plan, result, 0.0, ((self.failure, refused_keys), *key_failures))
        )

    def configure(self, *lbs: LoadBalancer) -> None:
        """Reload with these load balancers, and let all endpoints pass their checks."""
        self.settings = replace(self.settings, loadbalancers=lbs)
        self.feed(SettingsChanged(self.settings))
        self.vote_all("up")
        self.wait(4)


def running_sim(*lbs: LoadBalancer) -> WriteFailureSim:
    sim = WriteFailureSim(settings(*lbs, capabilities=Capabilities(batch_max=10)))
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def app_lbs(count: int, *addresses: str) -> list[LoadBalancer]:
    return [make_balancer(f"app{i:03}.example.org", *addresses) for i in range(count)]


# ------------------------------------------------------------------------------------- the order


@pytest.mark.slow
@pytest.mark.parametrize("cause", ["failure", "drain"])
def test_failover_with_its_replacement_is_sent_ahead_of_new_names(cause: str) -> None:
    www_lb = make_balancer(WWW, IP_A, make_endpoint(f"tcp://{IP_B}:80", priority=1))
    sim = running_sim(www_lb)
    sim.holds_writes = True
    sim.configure(www_lb, *app_lbs(15, IP_C), make_balancer("new.example.org", IP_D))
    sim.vote_all({IP_D: "down"})
    assert [plan.is_failover for plan in sim.queued_plans] == [False, False]
    if cause == "drain":
        sim.command("drain", IP_A)
    else:
        sim.vote_all({IP_A: "down"})
    (change,) = sim.queued_plans[-1].changes
    assert (change.withdrawals, change.added, sim.queued_plans[-1].is_failover) == (
        (IP_A,),
        (IP_B,),
        True,
    )


def test_failovers_are_sent_in_the_order_in_which_they_became_due() -> None:
    keys = [RRsetKey(name, "A") for name in ("api.example.org", WWW)]
    api_change, www_change = (
        RRsetChange(k, RRset(k, 60, (IP_A, IP_B)), RRset(k, 60, (IP_A,)), "", "health")
        for k in keys
    )
    quarantine = RefusalQuarantine()
    quarantine.set_pending([api_change], set(), Now(0, 0, 0))
    quarantine.set_pending([api_change, www_change], {WWW}, Now(1, 1, 1))
    quarantine.set_pending(
        [api_change, www_change], {WWW, api_change.key.name}, now := Now(2, 2, 2)
    )
    assert quarantine.select_changes(now, lambda changes: True, batch_max=10) == [
        www_change,
        api_change,
    ]


@pytest.mark.parametrize("failure", [SERVFAIL, REFUSAL], ids=["server error", "refusal"])
def test_retry_of_a_failover_is_sent_ahead_of_a_new_name(failure: Failure) -> None:
    www_key = RRsetKey(WWW, "A")
    api_key = RRsetKey("api.example.org", "A")
    failover = RRsetChange(
        www_key, RRset(www_key, 60, (IP_A, IP_B)), RRset(www_key, 60, (IP_A,)), "", "health"
    )
    creation = RRsetChange(api_key, None, RRset(api_key, 60, (IP_A,)), "", "health")
    quarantine = RefusalQuarantine()
    quarantine.set_pending([failover], {WWW}, Now(0, 0, 0))
    quarantine.record_failure([failover], failure, Now(0, 0, 0))
    after_backoff = Now(3600, 3600, 3600)
    quarantine.set_pending([failover, creation], {WWW}, after_backoff)
    selected = quarantine.select_changes(after_backoff, lambda changes: True, batch_max=10)
    assert selected == [failover]


def test_moving_names_to_another_healthy_server_is_not_a_failover() -> None:
    sim = running_sim(*app_lbs(3, IP_A))
    sim.configure(*app_lbs(3, IP_B))
    assert sim.dns("app000.example.org") == (IP_B,)
    assert not any(plan.is_failover for plan in sim.applied_plans)


def test_changes_that_a_write_left_out_are_sent_later_without_an_error() -> None:
    sim = running_sim(make_balancer(WWW, IP_A))
    sim.holds_writes = True
    sim.configure(make_balancer(WWW, IP_A), *app_lbs(3, IP_C))
    (plan,), sim.holds_writes = sim.queued_plans, False
    first_key, *other_keys = sorted(plan.keys)
    sim._write(plan.subset({first_key}))
    sim.feed(
        WriteEnded(WriteOutcome(plan, WriteReceipt(), 0.0, ((POSTPONEMENT, tuple(other_keys)),)))
    )
    sim.wait(1)
    assert sorted(sim.applied_plans[-1].keys) == other_keys
    assert [(change.state, change.attempts) for change in sim.status.changes] == [
        ("applied", 1)
    ] * 4
    assert "write-failed" not in dict(sim.log)


def test_overdue_changes_join_the_failovers_if_those_never_end() -> None:
    def creation_change(name: str) -> RRsetChange:
        key = RRsetKey(name, "A")
        return RRsetChange(key, None, RRset(key, 60, (IP_A,)), "a test", "health")

    quarantine, pending_changes, overdue_counts = (
        RefusalQuarantine(),
        [creation_change(lb.name) for lb in app_lbs(3, IP_A)],
        [],
    )
    for elapsed_s in range(int(OVERDUE_S) + 4):
        now = Now(elapsed_s, elapsed_s, elapsed_s)
        quarantine.set_pending([*pending_changes, creation_change(WWW)], {WWW}, now)
        first_change, *other_changes = quarantine.select_changes(
            now, lambda changes: True, batch_max=10
        )
        assert first_change.key.name == WWW
        quarantine.record_success([first_change, *other_changes])
        pending_changes = [change for change in pending_changes if change not in other_changes]
        overdue_counts.append(len(other_changes))
    assert overdue_counts == [0] * int(OVERDUE_S) + [1, 1, 1, 0]


@pytest.mark.slow
def test_overdue_changes_that_are_refused_fail_a_failover_only_once() -> None:
    www_lb, refused_lbs = make_balancer(WWW, IP_A, IP_B), app_lbs(60, IP_C)
    sim = running_sim(www_lb)
    sim.holds_writes = True
    sim.configure(www_lb, *refused_lbs)
    sim.wait(OVERDUE_S)
    sim.vote_all({IP_A: "down"})
    (backlog_plan, failover_plan), sim.queued_plans = sim.queued_plans, []
    sim.denylist, sim.holds_writes = [lb.name for lb in refused_lbs], False
    sim.feed(WriteEnded(WriteOutcome(backlog_plan, POSTPONEMENT)))
    sim.feed(sim._write(failover_plan))
    sim.wait(1)
    assert [len(plan.changes) for plan in sim.sent_plans if plan.is_failover] == [2, 1]
    assert sim.dns(WWW) == (IP_B,)


@pytest.mark.slow
def test_rrset_is_deleted_although_the_set_of_its_names_other_rrset_fails() -> None:
    sim = running_sim(make_balancer(WWW, IP_A, IPV6))
    sim.denylist, sim.failure = [IP_C], SET_COMMAND_FAILURE
    sim.configure(make_balancer(WWW, IP_A, IP_C, IPV6))
    sim.vote_all({IPV6: "down"})
    sim.wait(LAST_IPV6_WAIT_S)
    assert (sim.dns(WWW), sim.dns(WWW, "AAAA")) == ((IP_A,), ())


class ExpediteRecordingSim(ControllerSim):
    expedited_zones: frozenset[str] = frozenset()

    def _execute(self, intent: Action) -> list:
        if isinstance(intent, ExpediteZone):
            self.expedited_zones |= {intent.zone}
        return list(super()._execute(intent))


@pytest.mark.parametrize("has_state", [False, True], ids=["first start", "new leader"])
def test_only_the_unread_zone_with_a_failed_address_is_expedited(has_state: bool) -> None:
    lbs = (make_balancer(WWW, IP_A, IP_B), make_balancer("www.example.net", IP_C, IP_D))
    sim = ExpediteRecordingSim(settings(*lbs), zones=("example.org", "example.net"))
    sim.holds_reads = not has_state
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    if has_state:
        sim.holds_reads = True
        sim.feed(LeaseChanged(sim.make_lease(term=2)))
    assert not sim.expedited_zones
    sim.vote_all({IP_D: "down"})
    assert sim.expedited_zones == {"example.net"}


# ---------------------------------------------------------------------------------- the back-off


@pytest.mark.slow
@pytest.mark.parametrize(
    "failure", [REFUSAL, SERVFAIL, SET_COMMAND_FAILURE], ids=lambda failure: failure.kind
)
@pytest.mark.parametrize("elapsed_s", [0, 90])
def test_failing_names_delay_no_change_of_another_name(failure: Failure, elapsed_s: float) -> None:
    www_lb, failing_lbs = make_balancer(WWW, IP_A, IP_B), app_lbs(20, IP_C)
    sim = running_sim(www_lb)
    sim.denylist, sim.failure = [lb.name for lb in failing_lbs], failure
    sim.configure(www_lb, *failing_lbs)
    sim.wait(elapsed_s)
    sim.write_failures.append(SERVFAIL)
    sim.vote_all({IP_A: "down"})
    sim.wait(1.5)
    assert sim.dns(WWW) == (IP_B,)
    sim.vote_all({IP_A: "up"})
    sim.wait(4)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert "zone-error" in sim.alert_kinds() or failure is SERVFAIL


@pytest.mark.slow
@pytest.mark.parametrize(
    ("failure", "limit_s"), [(SET_COMMAND_FAILURE, 1), (REFUSAL, 240)], ids=["exec", "atomic batch"]
)
def test_accepted_name_is_found_among_twenty_refused_ones(failure: Failure, limit_s: float) -> None:
    sim, lbs = running_sim(make_balancer(WWW, IP_A)), app_lbs(21, IP_C)
    sim.denylist, sim.failure = [lb.name for lb in lbs[:20]], failure
    sim.configure(make_balancer(WWW, IP_A), *lbs)
    sim.wait(limit_s)
    assert sim.dns(lbs[20].name) == (IP_C,)


@pytest.mark.slow
def test_name_with_a_lasting_server_error_is_separated_from_its_batch() -> None:
    sim = running_sim(*app_lbs(4, IP_A, IP_B))
    sim.denylist, sim.failure = ["app000.example.org"], SERVFAIL
    sim.vote_all({IP_A: "down"})
    sim.wait(30)
    assert [sim.dns(lb.name) for lb in app_lbs(4, IP_A)] == [
        (IP_A, IP_B),
        (IP_B,),
        (IP_B,),
        (IP_B,),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("priority", [0, 1], ids=["new address", "standby"])
def test_address_with_a_lasting_server_error_is_left_out_of_a_failover(priority: int) -> None:
    other_endpoint = make_endpoint(f"tcp://{IP_D}:80", priority=priority)
    sim = running_sim(make_balancer(WWW, IP_A, other_endpoint))
    sim.denylist, sim.failure = [IP_C], SERVFAIL
    sim.configure(
        make_balancer(
            WWW, IP_A, other_endpoint, make_endpoint(f"tcp://{IP_C}:80", priority=priority)
        )
    )
    sim.vote_all({IP_A: "down"})
    sim.wait(25)
    assert sim.dns(WWW) == (IP_D,)


def test_failed_set_stays_an_unknown_outcome_and_is_reported_for_its_name_only() -> None:
    sim = running_sim(make_balancer(WWW, IP_A))
    sim.denylist, sim.failure, sim.holds_reads = ["app001.example.org"], SET_COMMAND_FAILURE, True
    sim.configure(make_balancer(WWW, IP_A), *app_lbs(3, IP_C))
    sim.finish_read()
    zone = sim.status.zones["example.org"]
    assert zone.refused == tuple(zone.unconfirmed_names) == ("app001.example.org",)
    assert [change.key.name for change in sim.status.changes if change.error] == [
        "app001.example.org"
    ]


@pytest.mark.slow
@pytest.mark.parametrize(
    "failure", [REFUSAL, SET_COMMAND_FAILURE], ids=lambda failure: failure.kind
)
def test_server_returns_at_once_to_a_name_with_a_refused_address(failure: Failure) -> None:
    sim = running_sim(make_balancer(WWW, IP_A, IP_B))
    sim.denylist, sim.failure = [IP_C], failure
    sim.configure(make_balancer(WWW, IP_A, IP_B, IP_C))
    sim.wait(600)
    initial_failed_calls = sim.failed_call_count
    sim.command("drain", IP_B)
    assert sim.dns(WWW) == (IP_A,)
    sim.command("clear", IP_B)
    assert sim.dns(WWW) == (IP_A, IP_B)
    assert sim.failed_call_count == initial_failed_calls
    assert sim.status.zones["example.org"].refused_ips_by_name == {WWW: {IP_C}}


@pytest.mark.slow
@pytest.mark.parametrize(
    "failure", [REFUSAL, SERVFAIL, SET_COMMAND_FAILURE], ids=lambda failure: failure.kind
)
def test_retries_do_not_grow_with_the_number_of_failing_names(failure: Failure) -> None:
    sim, lbs = running_sim(*app_lbs(16, IP_A, IP_B)), app_lbs(16, IP_A)
    sim.denylist, sim.failure = [lb.name for lb in lbs], failure
    sim.vote_all({IP_A: "down"})
    sim.wait(100)
    assert sim.failed_call_count <= (160 if failure is SET_COMMAND_FAILURE else 80)
    sim.failed_call_count = 0
    sim.wait(170)
    # One write in 34 s, which at most has a batch of calls.
    assert 0 < sim.failed_call_count <= (60 if failure is SET_COMMAND_FAILURE else 6)
    sim.denylist = ()
    sim.wait(300 if failure is REFUSAL else 45)
    assert {sim.dns(lb.name) for lb in lbs} == {(IP_B,)}
    assert "zone-error" not in sim.alert_kinds()


@pytest.mark.slow
def test_new_failover_waits_while_the_zone_cannot_be_read() -> None:
    sim = running_sim(make_balancer(WWW, IP_A, IP_B), make_balancer("api.example.org", IP_C, IP_D))
    sim.refuse_writes(SERVFAIL)
    sim.refuse_reads("down")
    sim.vote_all({IP_A: "down"})
    sim.wait(100)
    sim.vote_all({IP_C: "down"})
    sim.wait(100)
    assert sim.refused_write_count == 1
