"""A TTL that the provider substitutes for ours is accepted, and repeated repairs back off."""

from functools import partial

import pytest

from dnslb.decide.events_and_actions import SettingsChanged, WriteEnded, ZonesPossiblyChanged
from dnslb.election.state_codec import SavedState, from_bytes, to_bytes
from dnslb.model.dns.records import (
    Plan,
    RRset,
    RRsetKey,
    WriteOutcome,
    WriteReceipt,
    ZoneReading,
)
from dnslb.model.state.decision_settings import Settings
from tests.decide.changes.ttl_setup import RefusedTtlSim
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
WWW_KEY = RRsetKey(WWW, "A")
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


class MinimumTtlSim(ControllerSim):
    """A provider that silently raises TTLs to ``ttl_min``."""

    ttl_min = 120

    def _write(self, plan: Plan) -> WriteEnded:
        event = super()._write(plan)
        for key, (ttl, values) in self.records.items():
            self.records[key] = (max(ttl, self.ttl_min), values)
        if not isinstance(event.outcome.result, WriteReceipt):
            return event
        stored_rrsets = tuple(
            RRset(key, *ttl_and_values) for key, ttl_and_values in self.records.items()
        )
        return WriteEnded(WriteOutcome(plan, WriteReceipt(stored_rrsets)))


def make_settings(
    ttl: int = 60, drift_policy: str = "restore", keeps_ttl: bool = False
) -> Settings:
    return settings(
        make_balancer(WWW, IP_A, IP_B, IP_C, ttl=ttl, keeps_ttl=keeps_ttl), drift=drift_policy
    )


def start_healthy(sim: ControllerSim) -> ControllerSim:
    sim.start().vote_all("up")
    sim.wait(700)
    return sim


def restart_sim(sim: ControllerSim, new_settings: Settings) -> ControllerSim:
    state = from_bytes(to_bytes(SavedState(sim.state)), "state.json").state
    return start_healthy(MinimumTtlSim(new_settings, records=sim.records, state=state))


@pytest.mark.slow
@pytest.mark.parametrize("keeps_ttl", [False, True])
@pytest.mark.parametrize("drift_policy", ["restore", "hold", "report"])
def test_raised_ttl_is_not_drift_even_after_a_restart(drift_policy: str, keeps_ttl: bool) -> None:
    sim = start_healthy(
        MinimumTtlSim(make_settings(drift_policy=drift_policy, keeps_ttl=keeps_ttl))
    )
    assert (len(sim.applied_plans), sim.alert_kinds()) == (1, [])
    sim = restart_sim(sim, sim.settings)
    assert (sim.applied_plans, sim.alert_kinds()) == ([], [])
    sim.vote_all({IP_A: "down"})
    sim.wait(700)
    assert (len(sim.applied_plans), sim.records[WWW_KEY]) == (1, (120, (IP_B, IP_C)))


@pytest.mark.parametrize("keeps_ttl", [False, True])
def test_long_ttl_that_the_provider_imposes_is_reported_as_such(keeps_ttl: bool) -> None:
    sim = MinimumTtlSim(make_settings(keeps_ttl=keeps_ttl))
    sim.ttl_min = 3600
    (alert,) = start_healthy(sim).status.attention
    assert (alert.severity, alert.kind) == ("info", "long-ttl")
    assert "3600 s" in alert.sentence
    assert "the provider allows no lower TTL" in alert.sentence


@pytest.mark.parametrize(("ttl", "write_count"), [(3600, 0), (7200, 1)])
def test_ttl_is_lowered_only_to_the_minimum_of_the_zone(
    monkeypatch: pytest.MonkeyPatch, ttl: int, write_count: int
) -> None:
    monkeypatch.setattr(
        "tests.decide.controller_sim.ZoneReading", partial(ZoneReading, ttl_min=3600)
    )
    records = {WWW_KEY: (ttl, (IP_A, IP_B, IP_C))}
    sim = ControllerSim(make_settings(keeps_ttl=True), records=records)
    sim.start().vote_all("up")
    sim.wait(5)
    (alert,) = sim.status.attention
    assert alert.next.startswith("to accept this, set ttl = 3600 ")
    assert (len(sim.applied_plans), sim.records[WWW_KEY][0]) == (write_count, 3600)


@pytest.mark.slow
def test_refused_default_ttl_blocks_neither_a_withdrawal_nor_a_return() -> None:
    records = {WWW_KEY: (3600, (IP_A, IP_B, IP_C))}
    sim = start_healthy(RefusedTtlSim(make_settings(keeps_ttl=True), records=records))
    assert sim.alert_kinds() == ["zone-error"]
    sim.vote_all({IP_A: "down"})
    sim.wait(10)
    assert sim.records[WWW_KEY] == (3600, (IP_B, IP_C))
    sim.vote_all({IP_A: "up"})
    sim.wait(400)
    assert sim.records[WWW_KEY] == (3600, (IP_A, IP_B, IP_C))


@pytest.mark.slow
def test_raised_ttl_is_not_drift_if_the_write_response_was_lost() -> None:
    sim = MinimumTtlSim(make_settings(drift_policy="hold"))
    sim.lose_responses(is_applied=True)
    start_healthy(sim)
    assert (len(sim.applied_plans), sim.alert_kinds()) == (1, [])


@pytest.mark.slow
def test_raised_ttl_is_not_drift_if_the_leader_stopped_during_the_write() -> None:
    sim = start_healthy(MinimumTtlSim(make_settings(drift_policy="hold"), holds_writes=True))
    sim._write(sim.queued_plans.pop())
    sim = restart_sim(sim, sim.settings)
    assert len(sim.applied_plans) <= 1
    assert sim.alert_kinds() == []


def test_ttl_that_was_configured_during_a_restart_is_written() -> None:
    sim = restart_sim(start_healthy(MinimumTtlSim(make_settings())), make_settings(ttl=600))
    assert (len(sim.applied_plans), sim.records[WWW_KEY][0]) == (1, 600)


@pytest.mark.slow
def test_next_change_requests_the_configured_ttl_again() -> None:
    sim = MinimumTtlSim(make_settings())
    start_healthy(sim)
    sim.ttl_min = 30
    sim.vote_all({IP_A: "down"})
    sim.wait(700)
    assert (len(sim.applied_plans), sim.records[WWW_KEY]) == (2, (60, (IP_B, IP_C)))


@pytest.mark.slow
def test_configuring_the_stored_ttl_writes_nothing() -> None:
    sim = start_healthy(MinimumTtlSim(make_settings()))
    sim.feed(SettingsChanged(make_settings(ttl=120)))
    sim.wait(700)
    assert len(sim.applied_plans) == 1


def test_externally_changed_ttl_is_still_drift() -> None:
    sim = start_healthy(MinimumTtlSim(make_settings(drift_policy="report")))
    sim.publish(WWW, IP_A, IP_B, IP_C, ttl=3600)
    sim.wait(400)
    assert sim.alert_kinds() == ["drift"]


def revert_repeatedly(sim: ControllerSim, *values: str, duration_s: int) -> None:
    """Let another writer put the same record back every five seconds."""
    for _ in range(duration_s // 5):
        sim.publish(WWW, *values, ttl=3600)
        sim.feed(ZonesPossiblyChanged(("example.org",)))
        sim.wait(5)


@pytest.mark.slow
def test_repeated_external_edit_backs_off_repairs_and_alerts_until_it_stops() -> None:
    sim = start_healthy(ControllerSim(make_settings()))
    revert_repeatedly(sim, IP_A, IP_B, IP_C, duration_s=600)
    assert len(sim.applied_plans) < 10
    sim.wait(400)
    assert sim.records[WWW_KEY] == (60, (IP_A, IP_B, IP_C))
    assert "rival-writer" in sim.alert_kinds()
    sim.wait(900)
    assert "rival-writer" not in sim.alert_kinds()


@pytest.mark.slow
def test_failure_and_recovery_do_not_wait_for_the_back_off() -> None:
    sim = start_healthy(ControllerSim(make_settings()))
    revert_repeatedly(sim, IP_A, IP_B, IP_C, duration_s=400)
    sim.vote_all({IP_A: "down"})
    sim.wait(3)
    assert sim.dns(WWW) == (IP_B, IP_C)
    revert_repeatedly(sim, IP_A, IP_B, IP_C, duration_s=5)
    assert sim.dns(WWW) == (IP_B, IP_C)
    revert_repeatedly(sim, IP_B, IP_C, duration_s=5)
    sim.vote_all({IP_A: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_B, IP_C)
