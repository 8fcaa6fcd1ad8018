"""A follower reports what the leader did, and not what it intended."""

from __future__ import annotations

import pytest

from dnslb.control.served_records import served_dns_message
from dnslb.decide.events_and_actions import LeaseChanged, StateLoaded
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, balancer, settings

WWW, A, B, V6 = "www.example.org", "192.0.2.1", "192.0.2.2", "2001:db8::1"


def leader_and_follower(*extra_addresses: str) -> tuple[ControllerSim, ControllerSim]:
    leader = ControllerSim(
        settings(*(balancer(name, A, B, V6) for name in (WWW, *extra_addresses)))
    ).start()
    leader.vote_all("up")
    leader.wait(5)
    follower = ControllerSim(settings(balancer(WWW, A, B, V6)), state=leader.state).start(
        lease=False
    )
    follower.vote_all("up")
    return leader, follower


def follower_reports(leader: ControllerSim, follower: ControllerSim) -> list[str]:
    follower.feed(StateLoaded(leader.state, 0.0))
    return [text for kind, text in follower.log if kind == "elsewhere"]


@pytest.mark.parametrize("address", [B, V6])
def test_follower_logs_a_withdrawal_only_once_the_provider_has_accepted_it(address: str) -> None:
    leader, follower = leader_and_follower()
    leader.refuse_writes(Failure("refused", "the zone is frozen"))
    leader.vote_all({address: "down"})
    leader.wait(5)
    assert leader.refused_writes
    assert follower_reports(leader, follower) == []
    leader.refuse_writes(None)
    leader.command("sync")
    leader.wait(5)
    (text,) = follower_reports(leader, follower)
    assert f"withdraws {address}" in text


def test_follower_does_not_claim_that_an_address_of_an_unconfirmed_write_is_absent() -> None:
    leader = ControllerSim(settings(balancer(WWW, A, B)), hold_writes=True).start()
    leader.vote_all("up")
    leader.wait(5)
    follower = ControllerSim(leader.settings, state=leader.state).start(lease=False)
    follower.vote_all("up")
    follower.wait(5)
    follower.vote_all({A: "down"})

    def outage_text() -> str:
        return next(alert.sentence for alert in follower.status.attention if alert.kind == "outage")

    assert "failed and may be in DNS, because a write is not confirmed" in outage_text()
    impact = served_dns_message(follower.status)["impact"]
    assert impact["sentence"].endswith(f"may have added a failed address to {WWW}")
    leader.finish_writes()
    leader.wait(5)
    follower.feed(StateLoaded(leader.state, 0.0))
    assert "failed but is still in DNS" in outage_text()


def test_only_the_leader_calls_a_name_released() -> None:
    _, follower = leader_and_follower("api.example.org")
    assert "released" not in follower.kinds()
    follower.feed(LeaseChanged(follower.lease(term=1)))
    assert "released" in follower.kinds()


@pytest.mark.parametrize("is_leader", [False, True], ids=["follower", "leader that cannot read"])
def test_no_alert_claims_what_an_unread_and_unmanaged_rrset_has(is_leader: bool) -> None:
    old_sim = ControllerSim(settings(balancer(WWW, A, V6)))
    old_sim.publish(WWW, A, B)
    old_sim.start().vote_all("up")
    old_sim.wait(5)
    assert old_sim.kinds().count("held-first-contact") == 1
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state)
    sim.refuse_reads("timed out")
    sim.start(lease=is_leader).vote_all({A: "down", V6: "up"})
    sim.wait(10)
    messages = {alert.kind: alert.sentence for alert in sim.status.attention}
    assert messages["family-down"] == f"{WWW}: all IPv4 addresses are down"
    assert "in DNS" not in messages["outage"]
    assert sim.status.loadbalancers[WWW].published is None


def test_follower_knows_that_an_rrset_which_the_leader_deleted_is_absent() -> None:
    leader, follower = leader_and_follower()
    leader.vote_all({V6: "down"})
    leader.wait(5)
    follower.feed(StateLoaded(leader.state, 0.0))
    follower.vote_all({V6: "down"})
    assert follower.status.loadbalancers[WWW].published == (A, B)
