"""Zone workers write only with the lease, and report the outcome of each plan."""

from collections.abc import Awaitable, Callable
from dataclasses import replace, replace as changed

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.publish.zone_worker import (
    LEASE_MARGIN_S,
    PREPARE_TIMEOUT_S,
    READ_TIMEOUT_S,
    SEND_TIMEOUT_S,
)
from dnslb.decide.events_and_actions import ReadZone, WriteEnded, ZoneRead
from dnslb.errors import (
    FenceLost,
    OutcomeUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import (
    Capabilities,
    Failure,
    Plan,
    Rollback,
    RRset,
    RRsetChange,
    RRsetKey,
    WriteReceipt,
)
from dnslb.model.election.lease import Lease
from dnslb.model.operator_commands import Pause
from tests.daemon.publish.zone_worker_harness import (
    OTHER_ZONE_COUNT,
    ZoneWorkerHarness,
    running_zone_worker,
)
from tests.daemon.sample_data import ZONE, lease, make_change, plan
from tests.doubles.zone_provider import ScriptedProvider

ONE_ZONE_AT_A_TIME = Capabilities(zones_at_once=1)
OUTDATED = Failure(
    "gated", "not sent: it was planned before the previous update ended; planning it again"
)


async def test_read_request_yields_zone_read_event(autojump_clock: MockClock) -> None:
    async with running_zone_worker() as harness:
        harness.worker.read_nowait(ReadZone(ZONE, frozenset({"www.example.org"}), scan=True))
        await trio.sleep(1)
        (event,) = harness.events
        assert harness.provider.calls == [f"scan {ZONE}"]
        assert isinstance(event, ZoneRead)
        assert event.outcome.zone == ZONE
        assert not isinstance(event.outcome.result, Failure)
        assert event.outcome.result.names == {"www.example.org"}


async def test_a_failed_read_is_a_failure_with_jitter_and_never_empty(
    autojump_clock: MockClock,
) -> None:
    provider = ScriptedProvider(read_delay_s=2.0)
    provider.read_errors.append(ProviderTemporary("the server is busy", 7.0))
    async with running_zone_worker(provider) as harness:
        harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        await trio.sleep(5)
        (event,) = harness.events
        assert isinstance(event, ZoneRead)
        assert event.outcome.result == Failure("temporary", "the server is busy", 7.0, 0.25)


async def test_hung_read_times_out(autojump_clock: MockClock) -> None:
    async with running_zone_worker(ScriptedProvider(read_delay_s=10_000)) as harness:
        harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        await trio.sleep(READ_TIMEOUT_S + 1)
        (event,) = harness.events
        assert isinstance(event, ZoneRead)
        assert isinstance(event.outcome.result, Failure)
        assert event.outcome.result.kind == "temporary"


async def test_waiting_for_rate_limit_does_not_count_as_timeout(
    autojump_clock: MockClock,
) -> None:
    """With a thousand zones it takes minutes until it is a zone's turn."""
    provider = ScriptedProvider(
        Capabilities(calls_per_s=2.5), read_delay_s=1200.0, prepare_delay_s=1200.0
    )
    async with running_zone_worker(provider) as harness:
        harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(2500)
        read_event, write_event = harness.events
        assert isinstance(read_event, ZoneRead)
        assert not isinstance(read_event.outcome.result, Failure)
        assert isinstance(write_event, WriteEnded)
        assert isinstance(write_event.outcome.result, WriteReceipt)


async def test_waiting_for_other_zones_does_not_count_as_timeout(autojump_clock: MockClock) -> None:
    """A reading of thousands of zones takes minutes, and so does a write to all of them."""
    provider = ScriptedProvider(
        ONE_ZONE_AT_A_TIME, read_delay_s=READ_TIMEOUT_S / 2, prepare_delay_s=PREPARE_TIMEOUT_S / 2
    )
    async with running_zone_worker(provider) as harness:
        for worker in harness.other_workers:
            worker.read_nowait(ReadZone(ZONE, frozenset()))
        await trio.sleep(OTHER_ZONE_COUNT * READ_TIMEOUT_S)
        for worker in harness.other_workers:
            worker.apply_plan_nowait(plan())
        await trio.sleep(OTHER_ZONE_COUNT * PREPARE_TIMEOUT_S)
        read_results = [
            event.outcome.result for event in harness.events if isinstance(event, ZoneRead)
        ]
        assert len(read_results) == len(harness.write_results) == OTHER_ZONE_COUNT
        assert not any(
            isinstance(result, Failure) for result in (*read_results, *harness.write_results)
        )


async def test_write_takes_priority_over_queued_reads(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(
        ScriptedProvider(ONE_ZONE_AT_A_TIME, read_delay_s=5.0)
    ) as harness:
        for worker in harness.other_workers:
            worker.read_nowait(ReadZone(ZONE, frozenset()))
        await trio.sleep(1)
        harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        await trio.sleep(1)
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(100)
        assert [type(event) for event in harness.events] == [
            ZoneRead,
            WriteEnded,
            *[ZoneRead] * OTHER_ZONE_COUNT,
        ]


async def test_failover_does_not_wait_for_writes_in_other_zones(autojump_clock: MockClock) -> None:
    addition = make_change()
    failover = replace(addition, before=replace(addition.after, values=("198.51.100.9",)))
    async with running_zone_worker(
        ScriptedProvider(ONE_ZONE_AT_A_TIME, send_delay_s=5.0)
    ) as harness:
        for worker in harness.other_workers:
            worker.apply_plan_nowait(plan(addition))
        await trio.sleep(1)
        harness.worker.apply_plan_nowait(replace(plan(failover), is_failover=True))
        await trio.sleep(6)
        assert plan(failover) in harness.provider.sent_plans


async def test_a_plan_that_waits_for_others_can_be_replaced_and_recalled(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(
        ScriptedProvider(ONE_ZONE_AT_A_TIME, send_delay_s=5.0)
    ) as harness:
        harness.other_workers[0].apply_plan_nowait(plan())
        await trio.sleep(1)
        newer_plan, newest_plan = (
            plan(make_change("a.example.org")),
            plan(make_change("b.example.org")),
        )
        for queued_plan in (newer_plan, newest_plan):
            harness.worker.apply_plan_nowait(queued_plan)
            await trio.sleep(1)
        harness.other_workers[1].apply_plan_nowait(newer_plan)
        await trio.sleep(1)
        harness.other_workers[1].cancel_plan_nowait()
        await trio.sleep(100)
        assert harness.provider.sent_plans == [plan(), newest_plan]
        assert sum(isinstance(result, Failure) for result in harness.write_results) == 2


async def test_a_plan_that_waited_long_gives_way_to_a_newer_one(autojump_clock: MockClock) -> None:
    provider = ScriptedProvider(
        Capabilities(calls_per_s=2.5), prepare_delay_s=PREPARE_TIMEOUT_S + 1
    )
    async with running_zone_worker(provider) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        newer_plan = plan(make_change("api.example.org"))
        harness.worker.apply_plan_nowait(newer_plan)
        await trio.sleep(200)
        assert harness.provider.sent_plans == [newer_plan]
        assert isinstance(harness.write_results[0], Failure)
        assert harness.write_results[0].kind == "gated"


async def test_a_write_is_prepared_then_sent_under_the_token_of_the_lease(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=2.0)) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(5)
        assert harness.provider.calls == ["prepare example.org", "send example.org"]
        assert harness.provider.tokens == [lease().token]
        assert harness.provider.close_count == 1
        (event,) = harness.events
        assert isinstance(event, WriteEnded)
        assert isinstance(event.outcome.result, WriteReceipt)
        assert event.outcome.plan == plan()
        assert event.outcome.took_s == pytest.approx(2.0)
        assert harness.gate.in_flight_count == 0


async def test_nothing_runs_between_the_gate_and_the_send(autojump_clock: MockClock) -> None:
    """Another task that is ready to run does not get its turn between them."""
    execution_order: list[str] = []
    provider = ScriptedProvider()
    async with running_zone_worker(provider) as harness:

        async def other_task() -> None:
            execution_order.append("another task")

        async with trio.open_nursery() as nursery:
            provider.after_prepare = lambda: nursery.start_soon(other_task)
            provider.on_send = lambda: execution_order.append("send")
            harness.worker.apply_plan_nowait(plan())
            await trio.sleep(1)
        assert execution_order == ["send", "another task"]


@pytest.mark.parametrize("prepare_s", [0.0, 5.0])
async def test_a_recalled_plan_is_not_sent(autojump_clock: MockClock, prepare_s: float) -> None:
    """Whether it waits behind something else or is being prepared."""
    async with running_zone_worker(
        ScriptedProvider(prepare_delay_s=prepare_s, read_delay_s=2.0)
    ) as harness:
        if not prepare_s:
            harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        harness.worker.cancel_plan_nowait()
        await trio.sleep(10)
        assert harness.failure.kind == "gated"
        assert harness.provider.sent_plans == []
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(10)
        assert harness.provider.sent_plans == [plan()]


async def test_newer_plan_replaces_queued_plan_and_both_get_results(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=3.0)) as harness:
        first_plan, second_plan, third_plan = (plan(make_change(f"{n}.example.org")) for n in "abc")
        harness.worker.apply_plan_nowait(first_plan)
        await trio.sleep(1)
        harness.worker.apply_plan_nowait(second_plan)
        harness.worker.apply_plan_nowait(third_plan)
        await trio.sleep(20)
        assert harness.provider.sent_plans == [first_plan, third_plan]
        outcomes = [e.outcome for e in harness.events if isinstance(e, WriteEnded)]
        assert [outcome.plan for outcome in outcomes] == [second_plan, first_plan, third_plan]
        assert outcomes[0].result == Failure("gated", "replaced by a newer plan")
        assert all(isinstance(outcome.result, WriteReceipt) for outcome in outcomes[1:])


async def test_plan_outdated_by_previous_write_is_not_sent(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=3.0)) as harness:
        harness.worker.apply_plan_nowait(plan(make_change("a.example.org", "192.0.2.1")))
        await trio.sleep(1)
        harness.worker.apply_plan_nowait(
            plan(make_change("a.example.org", "192.0.2.2"), make_change("b.example.org"))
        )
        await trio.sleep(20)
        assert harness.provider.calls == ["prepare example.org", "send example.org"]
        assert isinstance(harness.write_results[0], WriteReceipt)
        assert harness.write_results[1] == OUTDATED


async def test_plan_unaffected_by_previous_write_is_sent(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=3.0)) as harness:
        harness.worker.apply_plan_nowait(plan(make_change("a.example.org", "192.0.2.1")))
        await trio.sleep(1)
        harness.worker.apply_plan_nowait(plan(make_change("b.example.org")))
        await trio.sleep(20)
        assert len(harness.provider.sent_plans) == 2


@pytest.mark.parametrize(
    ("error", "name"),
    [
        (OutcomeUnknown("no answer"), "a.example.org"),
        (OutcomeUnknown("no answer"), "b.example.org"),
        (ProviderTemporary("later"), "a.example.org"),
        (ProviderConflict("changed"), "a.example.org"),
    ],
)
async def test_plan_queued_behind_a_failed_write_is_planned_again(
    autojump_clock: MockClock, error: ProviderError, name: str
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=3.0)) as harness:
        harness.provider.send_errors.append(error)
        harness.worker.apply_plan_nowait(plan(make_change("a.example.org", "192.0.2.1")))
        await trio.sleep(1)
        harness.worker.apply_plan_nowait(plan(make_change(name, "192.0.2.2")))
        await trio.sleep(20)
        assert harness.provider.calls == ["prepare example.org", "send example.org"]
        assert harness.write_results[1] == OUTDATED


async def test_plan_is_outdated_by_a_write_that_ended_before_the_controller_saw_it(
    autojump_clock: MockClock,
) -> None:
    first_plan = plan(make_change("a.example.org", "192.0.2.1"))
    second_plan = plan(make_change("a.example.org", "192.0.2.2"))
    async with running_zone_worker() as harness:
        harness.worker.apply_plan_nowait(first_plan)
        await trio.sleep(1)
        unseen_ids = frozenset({first_plan.id})
        harness.worker.apply_plan_nowait(replace(second_plan, unseen_plan_ids=unseen_ids))
        await trio.sleep(1)
        assert harness.write_results[1] == OUTDATED
        harness.worker.apply_plan_nowait(second_plan)
        await trio.sleep(1)
        assert harness.provider.sent_plans == [first_plan, second_plan]


async def test_reads_and_writes_happen_in_sequence(autojump_clock: MockClock) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=1.0, read_delay_s=1.0)) as harness:
        harness.worker.apply_plan_nowait(plan())
        harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        harness.worker.apply_plan_nowait(plan(make_change("b.example.org")))
        await trio.sleep(0.5)
        assert harness.provider.calls == ["read example.org"]
        await trio.sleep(10)
        assert [call.split()[0] for call in harness.provider.calls] == ["read", "prepare", "send"]


async def test_reads_wait_for_the_write_under_way(autojump_clock: MockClock) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=1.0)) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(0.5)
        harness.worker.read_nowait(ReadZone(ZONE, frozenset()))
        await trio.sleep(10)
        assert [type(event) for event in harness.events] == [WriteEnded, ZoneRead]


@pytest.mark.parametrize(
    ("error", "failure_kind", "retry_after_s"),
    [
        (ProviderTemporary("later", 30.0), "temporary", 30.0),
        (ProviderRefusal("never"), "refused", None),
        (ProviderConflict("changed"), "conflict", None),
        (OutcomeUnknown("no answer"), "unknown", None),
        (FenceLost("another"), "fenced", None),
    ],
)
@pytest.mark.parametrize("failing_step", ["prepare", "send"])
async def test_provider_errors_map_to_failure_kinds(
    autojump_clock: MockClock,
    failing_step: str,
    error: ProviderError,
    failure_kind: str,
    retry_after_s: float | None,
) -> None:
    provider = ScriptedProvider(Capabilities(refused_s_max=9.0))
    getattr(provider, f"{failing_step}_errors").append(error)
    async with running_zone_worker(provider) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        assert harness.failure == Failure(
            harness.failure.kind, str(error), retry_after_s, 0.25, 9.0
        )
        assert harness.failure.kind == failure_kind
        assert provider.close_count == (1 if failing_step == "send" else 0)


async def test_preparing_that_hangs_ends_as_temporary_since_nothing_was_sent(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(prepare_delay_s=10_000)) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(PREPARE_TIMEOUT_S + 1)
        assert harness.failure.kind == "temporary"
        assert harness.provider.sent_plans == []


async def test_a_write_that_hangs_ends_as_unknown(autojump_clock: MockClock) -> None:
    """The write may have been applied, however long its preparation took."""
    async with running_zone_worker(
        ScriptedProvider(prepare_delay_s=PREPARE_TIMEOUT_S - 1, send_delay_s=10_000)
    ) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(PREPARE_TIMEOUT_S + SEND_TIMEOUT_S)
        assert harness.failure.kind == "unknown"
        assert harness.provider.close_count == 1


# -------------------------------------------------------------------------------- the gate


@pytest.mark.parametrize(
    "close_gate",
    [
        lambda b: b.gate.set_lease(None),
        lambda b: b.gate.set_lease(lease(term=1)),
        lambda b: b.gate.set_lease(lease(nonce="n2")),
        lambda b: b.gate.set_lease(lease(until_boot=b.clock.now().boot + LEASE_MARGIN_S / 2)),
        lambda b: setattr(b.gate, "closed_reason", "stopping"),
        lambda b: b.pauses_by_scope.update({"": Pause("", "why", "me", 0.0)}),
        lambda b: b.pauses_by_scope.update({ZONE: Pause(ZONE, "why", "me", 0.0)}),
        lambda b: b.pauses_by_scope.update(
            {"www.example.org": Pause("www.example.org", "why", "me", 0)}
        ),
    ],
    ids=["lost", "term", "nonce", "margin", "closed", "paused", "zone paused", "lb paused"],
)
@pytest.mark.parametrize("close_phase", ["before it is prepared", "while it is prepared"])
async def test_closed_gate_prevents_sending(
    autojump_clock: MockClock, close_gate: Callable[[ZoneWorkerHarness], None], close_phase: str
) -> None:
    async with running_zone_worker() as harness:
        if close_phase.startswith("while"):
            harness.provider.after_prepare = lambda: close_gate(harness)
        else:
            close_gate(harness)
            if harness.gate.lease is not None and harness.gate.lease.token.nonce == "n2":
                # Taken before anything was prepared, the new token is simply the active one.
                harness.worker.apply_plan_nowait(plan())
                await trio.sleep(1)
                assert len(harness.provider.sent_plans) == 1
                return
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        assert harness.provider.sent_plans == []
        assert harness.failure.kind == "gated"
        assert harness.failure.sentence
        assert harness.provider.close_count == (1 if close_phase.startswith("while") else 0)


async def test_system_suspend_expires_lease_before_send(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker() as harness:
        harness.gate.set_lease(lease(until_boot=harness.clock.now().boot + 5))
        harness.provider.after_prepare = lambda: harness.clock.suspend(10)
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        assert harness.provider.sent_plans == []
        assert harness.failure.kind == "gated"


async def test_pause_of_another_name_does_not_block_write(autojump_clock: MockClock) -> None:
    async with running_zone_worker() as harness:
        harness.pauses_by_scope["api.example.org"] = Pause("api.example.org", "why", "me", 0.0)
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        assert len(harness.provider.sent_plans) == 1


async def test_a_write_under_way_ends_with_the_lease_less_the_margin(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=100)) as harness:
        start_time = harness.clock.now()
        harness.gate.set_lease(lease(until_boot=start_time.boot + 4))
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(4 - LEASE_MARGIN_S - 0.01)
        assert harness.events == []
        await trio.sleep(0.02)
        assert harness.failure.kind == "unknown"
        assert harness.failure.is_cancelled


async def test_a_prolonged_lease_prolongs_the_write_but_not_beyond_its_own_limit(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=10_000)) as harness:
        start_time = harness.clock.now()
        harness.gate.set_lease(lease(until_boot=start_time.boot + 4))
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(2)
        harness.gate.set_lease(lease(until_boot=start_time.boot + 1000))
        await trio.sleep(10)
        assert harness.events == []
        await trio.sleep(SEND_TIMEOUT_S)
        assert harness.failure.kind == "unknown"
        assert not harness.failure.is_cancelled


@pytest.mark.parametrize("new_lease", [None, lease(nonce="n2")])
async def test_a_lost_lease_ends_the_write_at_once(
    autojump_clock: MockClock, new_lease: Lease | None
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=10)) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        assert harness.gate.in_flight_count == 1
        harness.gate.set_lease(new_lease)
        await harness.gate.wait_idle()
        await trio.testing.wait_all_tasks_blocked()
        assert harness.failure.kind == "unknown"
        assert harness.failure.is_cancelled


async def test_stall_beyond_the_lease_and_the_timeout_is_not_a_timeout(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=10_000)) as harness:
        harness.gate.set_lease(lease(until_boot=harness.clock.now().boot + 4))
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        autojump_clock.jump(2 * SEND_TIMEOUT_S)
        await trio.sleep(1)
        assert harness.failure.is_cancelled


async def test_stopping_waits_for_the_write_or_cuts_it_off(autojump_clock: MockClock) -> None:
    async with running_zone_worker(ScriptedProvider(send_delay_s=10)) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        harness.gate.close("stopping")
        with trio.move_on_after(2) as timeout_scope:
            await harness.gate.wait_idle()
        assert timeout_scope.cancelled_caught
        harness.gate.cancel_all()
        with trio.fail_after(1):
            await harness.gate.wait_idle()


# ------------------------------------------------------------------------------- in parts


def small_batch_provider(**errors_by_attribute: list[ProviderError | None]) -> ScriptedProvider:
    provider = ScriptedProvider(capabilities=Capabilities(batch_max=2))
    for name, scripted_errors in errors_by_attribute.items():
        getattr(provider, name).extend(scripted_errors)
    return provider


FIVE_CHANGES = tuple(make_change(f"{n}.example.org") for n in "abcde")


async def test_large_plan_is_sent_in_batches_each_based_on_the_previous(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(small_batch_provider()) as harness:
        harness.worker.apply_plan_nowait(plan(*FIVE_CHANGES, basis="as read"))
        await trio.sleep(1)
        assert [batch.changes for batch in harness.provider.sent_plans] == [
            FIVE_CHANGES[:2],
            FIVE_CHANGES[2:4],
            FIVE_CHANGES[4:],
        ]
        bases = [batch.basis for batch in harness.provider.sent_plans]
        assert bases == ["as read", "after write 1", "after write 2"]
        (result,) = harness.write_results
        assert isinstance(result, WriteReceipt)
        assert [rrset.key.name[0] for rrset in result.rrsets] == list("abcde")
        assert result.basis == "after write 3"


async def test_name_that_changes_address_family_is_not_empty_between_batches(
    autojump_clock: MockClock,
) -> None:
    first_change, name = FIVE_CHANGES[0], FIVE_CHANGES[1].key.name
    deletion = replace(FIVE_CHANGES[1], after=None, empties_because="it moves to IPv6")
    key = RRsetKey(name, "AAAA")
    addition = RRsetChange(key, None, RRset(key, 60, ("2001:db8::1",)), "a test", "health")
    async with running_zone_worker(small_batch_provider()) as harness:
        harness.worker.apply_plan_nowait(plan(first_change, deletion, addition))
        await trio.sleep(1)
        assert [batch.changes for batch in harness.provider.sent_plans] == [
            (first_change, addition),
            (deletion,),
        ]


def results_by_label(harness: ZoneWorkerHarness) -> list[tuple[str, str]]:
    """Return the parts of the only write: the first labels of its names, and its result."""
    (event,) = harness.events
    assert isinstance(event, WriteEnded)
    outcomes = event.outcome.split_by_result()
    assert {outcome.plan.id for outcome in outcomes} == {event.outcome.plan.id}
    return [
        (
            "".join(c.key.name[0] for c in outcome.plan.changes),
            getattr(outcome.result, "kind", "written"),
        )
        for outcome in outcomes
    ]


@pytest.mark.parametrize(
    ("accepted_batch_count", "expected_results"),
    [
        (0, [("ab", "refused"), ("cde", "gated")]),
        (1, [("ab", "written"), ("cd", "refused"), ("e", "gated")]),
    ],
)
async def test_failure_is_reported_only_for_the_batch_that_failed(
    autojump_clock: MockClock, accepted_batch_count: int, expected_results: list[tuple[str, str]]
) -> None:
    errors = [*[None] * accepted_batch_count, ProviderRefusal("too much")]
    async with running_zone_worker(small_batch_provider(send_errors=errors)) as harness:
        harness.worker.apply_plan_nowait(plan(*FIVE_CHANGES))
        await trio.sleep(1)
        assert len(harness.provider.sent_plans) == accepted_batch_count + 1
        assert results_by_label(harness) == expected_results


async def test_gate_closing_between_batches_reports_the_rest_as_not_sent(
    autojump_clock: MockClock,
) -> None:
    async with running_zone_worker(small_batch_provider()) as harness:
        harness.provider.on_send = lambda: setattr(harness.gate, "closed_reason", "stopping")
        harness.worker.apply_plan_nowait(plan(*FIVE_CHANGES))
        await trio.sleep(1)
        assert len(harness.provider.sent_plans) == 1
        assert results_by_label(harness) == [("ab", "written"), ("cd", "gated"), ("e", "gated")]


def make_rejecting_review(*names: str) -> Callable[[Plan], Awaitable[Rollback | None]]:
    """Name servers that do not load a zone with one of ``names``."""

    async def review(written_plan: Plan) -> Rollback | None:
        rollback_changes = [
            changed(c, before=c.after, after=None, empties_because="refused")
            for c in written_plan.changes
            if c.key.name in names
        ]
        return (
            Rollback(changed(written_plan, changes=tuple(rollback_changes)), "not loaded")
            if rollback_changes
            else None
        )

    return review


async def test_change_rejected_by_name_servers_is_rolled_back(
    autojump_clock: MockClock,
) -> None:
    """Rule 2.6 of `leadership.md`."""
    good_plan, bad_plan = plan(make_change("a.example.org")), plan(make_change("b.example.org"))
    async with running_zone_worker(review=make_rejecting_review("b.example.org")) as harness:
        harness.worker.apply_plan_nowait(good_plan)
        await trio.sleep(1)
        harness.worker.apply_plan_nowait(bad_plan)
        await trio.sleep(1)
        assert isinstance(harness.write_results[0], WriteReceipt)
        assert harness.write_results[1] == Failure("refused", "not loaded", jitter=0.25)
        assert harness.provider.sent_plans[:2] == [good_plan, bad_plan]
        (rollback_change,) = harness.provider.sent_plans[2].changes
        assert (rollback_change.before, rollback_change.after) == (bad_plan.changes[0].after, None)


async def test_rollback_is_not_sent_without_the_lease(autojump_clock: MockClock) -> None:
    """Rule 2.6 of `leadership.md`."""

    async def review(written_plan: Plan) -> Rollback | None:
        harness.gate.set_lease(None)
        return await make_rejecting_review("www.example.org")(written_plan)

    async with running_zone_worker(review=review) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(1)
        assert len(harness.provider.sent_plans) == 1
        assert harness.failure.sentence.startswith("not loaded; the rollback failed: not sent")


async def test_plan_queued_behind_rejected_plan_is_discarded(
    autojump_clock: MockClock,
) -> None:
    provider = ScriptedProvider(send_delay_s=1.0)
    async with running_zone_worker(
        provider, review=make_rejecting_review("www.example.org")
    ) as harness:
        harness.worker.apply_plan_nowait(plan())
        await trio.sleep(0.5)
        harness.worker.apply_plan_nowait(
            plan(make_change("www.example.org", "192.0.2.1", "192.0.2.2"))
        )
        await trio.sleep(5)
        assert [r.kind for r in harness.write_results if isinstance(r, Failure)] == [
            "refused",
            "gated",
        ]
        assert len(provider.sent_plans) == 2  # the first one, and its way back
