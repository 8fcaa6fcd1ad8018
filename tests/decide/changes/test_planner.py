"""Which changes the planner allows, given ownership, the guard, pauses and the startup gate."""

import pytest

from dnslb.decide.changes.zone_plan import ZoneDraft
from dnslb.model.dns.records import RRset, RRsetChange, RRsetKey
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW = "www.example.org"
IP_A, IP_B, IP_C, IP_D = "192.0.2.1", "192.0.2.2", "192.0.2.3", "192.0.2.4"


@pytest.mark.slow
def test_held_withdrawal_of_a_healthy_standby_keeps_one_change_id() -> None:
    """A primary comes up for the first time, and the guard holds the standby's withdrawal."""
    standbys = [make_endpoint(f"tcp://{a}:80", priority=1) for a in (IP_B, IP_C)]
    sim = ControllerSim(
        settings(make_balancer(WWW, make_endpoint(f"tcp://{IP_A}:80"), *standbys, max_withdraw=0.5))
    )
    sim.start()
    sim.vote_all({IP_A: "down", IP_B: "up", IP_C: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_B, IP_C)
    sim.wait(61)
    sim.vote_all({IP_A: "up"})
    sim.wait(5)
    assert sim.dns(WWW) == (IP_A, IP_C)
    (held_id,) = sim.held_ids()
    sim.wait(600)
    assert sim.held_ids() == [held_id]
    assert sim.command("approve", held_id).ok
    assert sim.dns(WWW) == (IP_A,)


def test_a_record_is_not_withdrawn_while_the_aaaa_record_is_unmanaged() -> None:
    """A would be withdrawn because AAAA is healthy, but the AAAA record is unmanaged and held."""
    ipv6 = "2001:db8::1"
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, ipv6, when_all_down="none")))
    sim.publish(WWW, IP_A)
    sim.publish(WWW, "2001:db8::bad", rtype="AAAA")
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({IP_A: "down"})
    sim.wait(1)
    assert sim.dns(WWW) == (IP_A,)
    assert sim.dns(WWW, "AAAA") == ("2001:db8::bad",)
    assert set(sim.alert_kinds()) >= {"held-first-contact", "would-empty"}
    assert sim.command("approve", *sim.held_ids()).ok
    assert not sim.dns(WWW)
    assert sim.dns(WWW, "AAAA") == (ipv6,)


def test_new_reason_for_an_in_flight_change_causes_no_second_write() -> None:
    """Health elsewhere changes while the write is in flight, and the write is sent only once."""
    standby = make_endpoint(f"tcp://{IP_C}:80", priority=1)
    lb = make_balancer(
        WWW, make_endpoint(f"tcp://{IP_A}:80"), make_endpoint(f"tcp://{IP_B}:80"), standby
    )
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.holds_writes = True
    sim.vote_all({IP_A: "down"})
    sim.vote_all({IP_C: "down"})
    assert len(sim.queued_plans) == 1
    sim.finish_writes()
    assert sim.dns(WWW) == (IP_B,)
    assert "zone-error" not in sim.alert_kinds()


def test_approval_stays_valid_when_one_held_address_is_forced_down() -> None:
    """The ID covers only what is held, not addresses that are withdrawn anyway."""
    sim = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B, IP_C, IP_D, max_withdraw=0.25))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({IP_A: "down", IP_B: "down", IP_C: "down"})
    sim.holds_writes = True
    assert sim.command("force-down", IP_B).ok
    assert sim.dns(WWW) == (IP_B, IP_C, IP_D)
    assert sim.command("approve", *sim.held_ids()).ok
    planned_rrset = sim.queued_plans[-1].changes[0].after
    assert planned_rrset is not None
    assert planned_rrset.values == (IP_D,)


def test_a_plan_with_a_name_that_is_not_ours_is_never_sent(monkeypatch: pytest.MonkeyPatch) -> None:
    """The plan validates itself, whatever bug produced it."""
    sim = ControllerSim(
        settings(make_balancer("www.example.org", "192.0.2.1", "192.0.2.2"))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.publish("mail.example.org", "198.51.100.25")
    old_records_by_key = dict(sim.records)

    def make_foreign_change(*_: object) -> RRsetChange:
        key = RRsetKey("mail.example.org", "A")
        old_rrset = RRset(key, 60, ("198.51.100.25",))
        return RRsetChange(key, old_rrset, RRset(key, 60, ("192.0.2.1",)), "a defect", "health")

    monkeypatch.setattr(ZoneDraft, "to_change", make_foreign_change)
    sim.vote_all({"192.0.2.1": "down"})
    sim.wait(60)
    assert sim.records == old_records_by_key
    assert "plan-refused" in sim.alert_kinds()


def test_a_dry_run_sends_nothing_even_with_a_lease() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B), dry_run=True)).start()
    sim.vote_all("up")
    sim.wait(60)
    assert (sim.applied_plans, sim.records) == ([], {})
    assert [change.after for change in sim.status.changes] == [(IP_A, IP_B)]
