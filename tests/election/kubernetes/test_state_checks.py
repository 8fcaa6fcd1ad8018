"""The holder's checks of the ConfigMap, under faults and timing that need a simulated clock."""

import pytest
import trio
from trio.testing import MockClock

from dnslb.election.kubernetes.api_codec import ObjectKind
from dnslb.election.kubernetes.state_store import STATE_ALERT_KIND
from dnslb.errors import KubernetesRefusal, KubernetesTemporary
from tests.conformance.state_store import DRAIN, PAUSE, running_store, state_after
from tests.doubles.kubernetes_api.direct import CallFault
from tests.doubles.kubernetes_api.kinds import CONFIG_MAPS
from tests.election.kubernetes import elector_harness
from tests.election.kubernetes.memory_api import InMemoryApiServer
from tests.election.kubernetes.state_store_harness import NAME, NAMESPACE, ConfigMapStoreHarness

FORBIDDEN_ERROR = KubernetesRefusal("403.", 403)


@pytest.mark.parametrize("error", [FORBIDDEN_ERROR, None], ids=["refused", "no response"])
async def test_idle_holder_that_cannot_update_alerts_and_hands_over(
    autojump_clock: MockClock, error: KubernetesRefusal | None
) -> None:
    holder = ConfigMapStoreHarness().add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        holder.api_client.call_faults = [CallFault("update", error) for _ in range(20)]
        await trio.sleep(60)
        assert holder.handover_count == 1
        assert ("critical", STATE_ALERT_KIND) in holder.alerts.raised_alerts


async def test_one_failed_probe_raises_no_alert(
    autojump_clock: MockClock,
) -> None:
    holder = ConfigMapStoreHarness().add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        holder.api_client.call_faults = [CallFault("update", KubernetesTemporary("503."))]
        await trio.sleep(300)
        assert holder.api_client.call_faults == []
        assert (holder.alerts.raised_alerts, holder.handover_count) == ([], 0)
        assert len(holder.api_client.calls) < 30


@pytest.mark.slow
async def test_holder_with_the_only_copy_of_the_state_keeps_the_lease(
    autojump_clock: MockClock,
) -> None:
    harness = ConfigMapStoreHarness()
    holder = harness.add_holder("a")
    async with running_store(holder.store):
        await holder.take_lease()
        await holder.store.propose((DRAIN,))
        holder.api_client.call_faults = [CallFault("create", FORBIDDEN_ERROR) for _ in range(1000)]
        harness.objects.delete(CONFIG_MAPS, NAMESPACE, NAME)
        await trio.sleep(300)
        assert holder.handover_count == 0
        assert "do not restart this instance" in holder.alerts.next_steps_by_kind[STATE_ALERT_KIND]
        holder.api_client.call_faults.clear()
        await trio.sleep(3)
        assert holder.alerts.active_alerts_by_kind == {}
    async with running_store(harness.add_holder("b").store) as published_states:
        assert published_states[0][0] == state_after(DRAIN)


async def test_deletion_is_noticed_within_seconds_without_a_watch(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def deny_watch(kind: ObjectKind, name: str) -> None:
        raise FORBIDDEN_ERROR

    harness = ConfigMapStoreHarness()
    holder = harness.add_holder("a")
    monkeypatch.setattr(holder.api_client, "watch", deny_watch)
    async with running_store(holder.store):
        await holder.take_lease()
        await trio.sleep(100)
        harness.objects.delete(CONFIG_MAPS, NAMESPACE, NAME)
        await trio.sleep(3)
        assert harness.objects.get(CONFIG_MAPS, NAMESPACE, NAME)["data"]
        assert holder.alerts.active_alerts_by_kind[STATE_ALERT_KIND][0] == "warning"


async def test_state_written_after_the_clock_was_set_back_is_not_taken_for_a_backup(
    autojump_clock: MockClock,
) -> None:
    harness = ConfigMapStoreHarness()
    holder, follower = harness.add_holder("a"), harness.add_holder("b")
    async with running_store(holder.store), running_store(follower.store) as published_states:
        await holder.take_lease()
        await published_states.wait_for_state(await holder.store.propose((DRAIN,)))
        harness.clock.jump_wall(-3600.0)
        await holder.store.propose((PAUSE,))
        await trio.sleep(1)
        assert published_states[-1][0] == state_after(DRAIN, PAUSE)


async def test_claim_that_gets_no_response_raises_a_critical_alert(
    autojump_clock: MockClock,
) -> None:
    member = elector_harness.Member(InMemoryApiServer(), "a")
    member.term_store.delay_s = 1000.0
    async with elector_harness.running_members(member):
        await trio.sleep(30)
        severity, message = member.alerts.active_alerts_by_kind["lease-state"]
        assert severity == "critical"
        assert "timed out after 10 s" in message


@pytest.mark.slow
async def test_writing_resumes_soon_after_a_long_outage_of_the_configmap(
    autojump_clock: MockClock,
) -> None:
    member = elector_harness.Member(InMemoryApiServer(), "a")
    member.term_store.is_broken = True
    async with elector_harness.running_members(member):
        await trio.sleep(500)
        member.term_store.is_broken = False
        await elector_harness.wait_holder(member, timeout_s=12)
        assert not member.alerts.active_alerts_by_kind
