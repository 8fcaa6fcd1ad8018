"""A failover is written first, and a failure delays only what failed (`safety.md` 3.17, 3.18)."""

from __future__ import annotations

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
from dnslb.decide.zones.quarantine import OVERDUE_S, RefusalQuarantine
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.current_time import Now
from dnslb.model.dns.records import (
    Capabilities,
    Change,
    Failure,
    Plan,
    RRset,
    RRsetKey,
    WriteOutcome,
    WriteReceipt,
)
from tests.decide.controller_sim import ControllerSim, balancer, endpoint, settings

WWW = "www.example.org"
A, B, C, D = (f"192.0.2.{octet}" for octet in range(1, 5))
V6 = "2001:db8::1"
REFUSED = Failure("refused", "not allowed")
SERVFAIL = Failure("temporary", "SERVFAIL")
FAILED_SET = Failure("unknown", "'set' exited with 1", is_isolated=True)
POSTPONED = Failure("gated", "not sent")


class Provider(ControllerSim):
    """Fails the changes of the ``denylist`` names and addresses with ``failure``.

    An isolated failure leaves the other changes of the first batch written, as with ``exec``.
    """

    denylist: Sequence[str] = ()
    failure = REFUSED
    failed_calls = 0
    sent_plans: tuple[Plan, ...] = ()

    def _write(self, plan: Plan) -> WriteEnded:
        self.sent_plans += (plan,)
        batch = plan.changes[:10] if self.failure.is_isolated else plan.changes
        refused_keys = tuple(
            c.key for c in batch if not {c.key.name, *c.added}.isdisjoint(self.denylist)
        )
        # A deletion is not sent after a failure at its name, and shares that failure.
        names = {key.name for key in refused_keys}
        refused_keys += tuple(
            c.key
            for c in batch
            if not c.after and c.key.name in names and c.key not in refused_keys
        )
        if not refused_keys:
            return super()._write(plan)
        if not self.failure.is_isolated:
            self.failed_calls += 1
            return WriteEnded(WriteOutcome(plan, self.failure))
        self.failed_calls += len(refused_keys)
        unsent_keys = tuple(change.key for change in plan.changes[10:])
        exceptions = ((POSTPONED, unsent_keys),) if unsent_keys else ()
        if not (accepted_keys := {change.key for change in batch}.difference(refused_keys)):
            return WriteEnded(WriteOutcome(plan, self.failure, 0.0, exceptions))
        result = super()._write(plan.subset(accepted_keys)).outcome.result
        return WriteEnded(
            WriteOutcome(plan, result, 0.0, ((self.failure, refused_keys), *exceptions))
        )

    def configure(self, *lbs: LoadBalancer) -> None:
        """Reload with these load balancers, and let all endpoints pass their checks."""
        self.settings = replace(self.settings, loadbalancers=lbs)
        self.feed(SettingsChanged(self.settings))
        self.vote_all("up")
        self.wait(4)


def running_sim(*lbs: LoadBalancer) -> Provider:
    sim = Provider(settings(*lbs, capabilities=Capabilities(batch_max=10)))
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    return sim


def app_lbs(count: int, *addresses: str) -> list[LoadBalancer]:
    return [balancer(f"app{i:03}.example.org", *addresses) for i in range(count)]


# ------------------------------------------------------------------------------------- the order


@pytest.mark.parametrize("cause", ["failure", "drain"])
def test_failover_with_its_replacement_is_sent_ahead_of_new_names(cause: str) -> None:
    www = balancer(WWW, A, endpoint(f"tcp://{B}:80", priority=1))
    sim = running_sim(www)
    sim.hold_writes = True
    sim.configure(www, *app_lbs(15, C), balancer("new.example.org", D))
    sim.vote_all({D: "down"})
    assert [plan.is_failover for plan in sim.queued_plans] == [False, False]
    if cause == "drain":
        sim.command("drain", A)
    else:
        sim.vote_all({A: "down"})
    (change,) = sim.queued_plans[-1].changes
    assert (change.withdrawals, change.added, sim.queued_plans[-1].is_failover) == (
        (A,),
        (B,),
        True,
    )


def test_failovers_are_sent_in_the_order_in_which_they_became_due() -> None:
    keys = [RRsetKey(name, "A") for name in ("api.example.org", WWW)]
    api, www = (Change(k, RRset(k, 60, (A, B)), RRset(k, 60, (A,)), "", "health") for k in keys)
    quarantine = RefusalQuarantine()
    quarantine.set_pending([api], set(), Now(0, 0, 0))
    quarantine.set_pending([api, www], {WWW}, Now(1, 1, 1))
    quarantine.set_pending([api, www], {WWW, api.key.name}, now := Now(2, 2, 2))
    assert quarantine.select_changes(now, lambda changes: True, batch_max=10) == [www, api]


def test_moving_names_to_another_healthy_server_is_not_a_failover() -> None:
    sim = running_sim(*app_lbs(3, A))
    sim.configure(*app_lbs(3, B))
    assert sim.dns("app000.example.org") == (B,)
    assert not any(plan.is_failover for plan in sim.applied_plans)


def test_changes_that_a_write_left_out_are_sent_later_without_an_error() -> None:
    sim = running_sim(balancer(WWW, A))
    sim.hold_writes = True
    sim.configure(balancer(WWW, A), *app_lbs(3, C))
    (plan,), sim.hold_writes = sim.queued_plans, False
    first_key, *other_keys = sorted(plan.keys)
    sim._write(plan.subset({first_key}))
    sim.feed(WriteEnded(WriteOutcome(plan, WriteReceipt(), 0.0, ((POSTPONED, tuple(other_keys)),))))
    sim.wait(1)
    assert sorted(sim.applied_plans[-1].keys) == other_keys
    assert [(change.state, change.attempts) for change in sim.status.changes] == [
        ("applied", 1)
    ] * 4
    assert "write-failed" not in dict(sim.log)


def test_overdue_changes_join_the_failovers_if_those_never_end() -> None:
    def creation(name: str) -> Change:
        key = RRsetKey(name, "A")
        return Change(key, None, RRset(key, 60, (A,)), "a test", "health")

    quarantine, pending_changes, sizes = (
        RefusalQuarantine(),
        [creation(lb.name) for lb in app_lbs(3, A)],
        [],
    )
    for second in range(int(OVERDUE_S) + 4):
        now = Now(second, second, second)
        quarantine.set_pending([*pending_changes, creation(WWW)], {WWW}, now)
        first_batch, *other_batches = quarantine.select_changes(
            now, lambda changes: True, batch_max=10
        )
        assert first_batch.key.name == WWW
        quarantine.record_success([first_batch, *other_batches])
        pending_changes = [change for change in pending_changes if change not in other_batches]
        sizes.append(len(other_batches))
    assert sizes == [0] * int(OVERDUE_S) + [1, 1, 1, 0]


def test_overdue_changes_that_are_refused_fail_a_failover_only_once() -> None:
    www, refused_lbs = balancer(WWW, A, B), app_lbs(60, C)
    sim = running_sim(www)
    sim.hold_writes = True
    sim.configure(www, *refused_lbs)
    sim.wait(OVERDUE_S)
    sim.vote_all({A: "down"})
    (backlog, failover), sim.queued_plans = sim.queued_plans, []
    sim.denylist, sim.hold_writes = [lb.name for lb in refused_lbs], False
    sim.feed(WriteEnded(WriteOutcome(backlog, POSTPONED)))
    sim.feed(sim._write(failover))
    sim.wait(1)
    assert [len(plan.changes) for plan in sim.sent_plans if plan.is_failover] == [2, 1]
    assert sim.dns(WWW) == (B,)


def test_rrset_is_deleted_although_the_set_of_its_names_other_rrset_fails() -> None:
    sim = running_sim(balancer(WWW, A, V6))
    sim.denylist, sim.failure = [C], FAILED_SET
    sim.configure(balancer(WWW, A, C, V6))
    sim.vote_all({V6: "down"})
    assert (sim.dns(WWW), sim.dns(WWW, "AAAA")) == ((A,), ())


class RecordingSim(ControllerSim):
    expedited_zones: frozenset[str] = frozenset()

    def _execute(self, intent: Action) -> list:
        if isinstance(intent, ExpediteZone):
            self.expedited_zones |= {intent.zone}
        return list(super()._execute(intent))


@pytest.mark.parametrize("has_state", [False, True], ids=["first start", "new leader"])
def test_only_the_unread_zone_with_a_failed_address_is_expedited(has_state: bool) -> None:
    lbs = (balancer(WWW, A, B), balancer("www.example.net", C, D))
    sim = RecordingSim(settings(*lbs), zones=("example.org", "example.net"))
    sim.hold_reads = not has_state
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    if has_state:
        sim.hold_reads = True
        sim.feed(LeaseChanged(sim.lease(term=2)))
    assert not sim.expedited_zones
    sim.vote_all({D: "down"})
    assert sim.expedited_zones == {"example.net"}


# ---------------------------------------------------------------------------------- the back-off


@pytest.mark.parametrize(
    "failure", [REFUSED, SERVFAIL, FAILED_SET], ids=lambda failure: failure.kind
)
@pytest.mark.parametrize("after_s", [0, 90])
def test_failing_names_delay_no_change_of_another_name(failure: Failure, after_s: float) -> None:
    www, failing_lbs = balancer(WWW, A, B), app_lbs(20, C)
    sim = running_sim(www)
    sim.denylist, sim.failure = [lb.name for lb in failing_lbs], failure
    sim.configure(www, *failing_lbs)
    sim.wait(after_s)
    sim.write_failures.append(SERVFAIL)
    sim.vote_all({A: "down"})
    sim.wait(1.5)
    assert sim.dns(WWW) == (B,)
    sim.vote_all({A: "up"})
    sim.wait(4)
    assert sim.dns(WWW) == (A, B)
    assert "zone-error" in sim.kinds() or failure is SERVFAIL


@pytest.mark.parametrize(
    ("failure", "limit_s"), [(FAILED_SET, 1), (REFUSED, 240)], ids=["exec", "atomic batch"]
)
def test_accepted_name_is_found_among_twenty_refused_ones(failure: Failure, limit_s: float) -> None:
    sim, lbs = running_sim(balancer(WWW, A)), app_lbs(21, C)
    sim.denylist, sim.failure = [lb.name for lb in lbs[:20]], failure
    sim.configure(balancer(WWW, A), *lbs)
    sim.wait(limit_s)
    assert sim.dns(lbs[20].name) == (C,)


def test_name_with_a_lasting_server_error_is_separated_from_its_batch() -> None:
    sim = running_sim(*app_lbs(4, A, B))
    sim.denylist, sim.failure = ["app000.example.org"], SERVFAIL
    sim.vote_all({A: "down"})
    sim.wait(30)
    assert [sim.dns(lb.name) for lb in app_lbs(4, A)] == [(A, B), (B,), (B,), (B,)]


@pytest.mark.parametrize("priority", [0, 1], ids=["new address", "standby"])
def test_address_with_a_lasting_server_error_is_left_out_of_a_failover(priority: int) -> None:
    other_endpoint = endpoint(f"tcp://{D}:80", priority=priority)
    sim = running_sim(balancer(WWW, A, other_endpoint))
    sim.denylist, sim.failure = [C], SERVFAIL
    sim.configure(balancer(WWW, A, other_endpoint, endpoint(f"tcp://{C}:80", priority=priority)))
    sim.vote_all({A: "down"})
    sim.wait(25)
    assert sim.dns(WWW) == (D,)


def test_failed_set_stays_an_unknown_outcome_and_is_reported_for_its_name_only() -> None:
    sim = running_sim(balancer(WWW, A))
    sim.denylist, sim.failure, sim.hold_reads = ["app001.example.org"], FAILED_SET, True
    sim.configure(balancer(WWW, A), *app_lbs(3, C))
    sim.finish_read()
    zone = sim.status.zones["example.org"]
    assert zone.refused == tuple(zone.unconfirmed_names) == ("app001.example.org",)
    assert [change.key.name for change in sim.status.changes if change.error] == [
        "app001.example.org"
    ]


@pytest.mark.parametrize("failure", [REFUSED, FAILED_SET], ids=lambda failure: failure.kind)
def test_server_returns_at_once_to_a_name_with_a_refused_address(failure: Failure) -> None:
    sim = running_sim(balancer(WWW, A, B))
    sim.denylist, sim.failure = [C], failure
    sim.configure(balancer(WWW, A, B, C))
    sim.wait(600)
    calls = sim.failed_calls
    sim.command("drain", B)
    assert sim.dns(WWW) == (A,)
    sim.command("clear", B)
    assert sim.dns(WWW) == (A, B)
    assert sim.failed_calls == calls
    assert sim.status.zones["example.org"].refused_addresses == {WWW: {C}}


@pytest.mark.parametrize(
    "failure", [REFUSED, SERVFAIL, FAILED_SET], ids=lambda failure: failure.kind
)
def test_retries_do_not_grow_with_the_number_of_failing_names(failure: Failure) -> None:
    sim, lbs = running_sim(*app_lbs(16, A, B)), app_lbs(16, A)
    sim.denylist, sim.failure = [lb.name for lb in lbs], failure
    sim.vote_all({A: "down"})
    sim.wait(100)
    assert sim.failed_calls <= (160 if failure is FAILED_SET else 80)
    sim.failed_calls = 0
    sim.wait(170)
    # One write in 34 s, which at most has a batch of calls.
    assert 0 < sim.failed_calls <= (60 if failure is FAILED_SET else 6)
    sim.denylist = ()
    sim.wait(300 if failure is REFUSED else 45)
    assert {sim.dns(lb.name) for lb in lbs} == {(B,)}
    assert "zone-error" not in sim.kinds()


def test_new_failover_waits_while_the_zone_cannot_be_read() -> None:
    sim = running_sim(balancer(WWW, A, B), balancer("api.example.org", C, D))
    sim.refuse_writes(SERVFAIL)
    sim.refuse_reads("down")
    sim.vote_all({A: "down"})
    sim.wait(100)
    sim.vote_all({C: "down"})
    sim.wait(100)
    assert sim.refused_writes == 1
