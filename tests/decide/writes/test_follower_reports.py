"""A follower reports what the leader did, and not what it intended."""

import pytest

from dnslb.control.served_records import served_dns_message
from dnslb.decide.events_and_actions import LeaseChanged, StateLoaded
from dnslb.decide.selection.ipv6_loss import LAST_IPV6_WAIT_S
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, IP_A, IP_B, IPV6 = "www.example.org", "192.0.2.1", "192.0.2.2", "2001:db8::1"


def start_leader_and_follower(*extra_names: str) -> tuple[ControllerSim, ControllerSim]:
    leader = ControllerSim(
        settings(*(make_balancer(name, IP_A, IP_B, IPV6) for name in (WWW, *extra_names)))
    ).start()
    leader.vote_all("up")
    leader.wait(5)
    follower = ControllerSim(
        settings(make_balancer(WWW, IP_A, IP_B, IPV6)), state=leader.state
    ).start(with_lease=False)
    follower.vote_all("up")
    return leader, follower


def sync_and_get_reports(leader: ControllerSim, follower: ControllerSim) -> list[str]:
    follower.feed(StateLoaded(leader.state, 0.0))
    return [text for kind, text in follower.log if kind == "elsewhere"]


@pytest.mark.parametrize("address", [IP_B, IPV6])
def test_follower_logs_a_withdrawal_only_once_the_provider_has_accepted_it(address: str) -> None:
    leader, follower = start_leader_and_follower()
    leader.refuse_writes(Failure("refused", "the zone is frozen"))
    leader.vote_all({address: "down"})
    leader.wait(LAST_IPV6_WAIT_S + 5)
    assert leader.refused_write_count
    assert sync_and_get_reports(leader, follower) == []
    leader.refuse_writes(None)
    leader.command("sync")
    leader.wait(5)
    (text,) = sync_and_get_reports(leader, follower)
    assert f"withdraws {address}" in text


def test_follower_does_not_claim_that_an_address_of_an_unconfirmed_write_is_absent() -> None:
    leader = ControllerSim(settings(make_balancer(WWW, IP_A, IP_B)), holds_writes=True).start()
    leader.vote_all("up")
    leader.wait(5)
    follower = ControllerSim(leader.settings, state=leader.state).start(with_lease=False)
    follower.vote_all("up")
    follower.wait(5)
    follower.vote_all({IP_A: "down"})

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
    _, follower = start_leader_and_follower("api.example.org")
    assert "released" not in follower.alert_kinds()
    follower.feed(LeaseChanged(follower.make_lease(term=1)))
    assert "released" in follower.alert_kinds()


@pytest.mark.parametrize("is_leader", [False, True], ids=["follower", "leader that cannot read"])
def test_no_alert_claims_what_an_unread_and_unmanaged_rrset_has(is_leader: bool) -> None:
    old_sim = ControllerSim(settings(make_balancer(WWW, IP_A, IPV6)))
    old_sim.publish(WWW, IP_A, IP_B)
    old_sim.start().vote_all("up")
    old_sim.wait(5)
    assert old_sim.alert_kinds().count("held-first-contact") == 1
    sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state)
    sim.refuse_reads("timed out")
    sim.start(with_lease=is_leader).vote_all({IP_A: "down", IPV6: "up"})
    sim.wait(10)
    messages_by_kind = {alert.kind: alert.sentence for alert in sim.status.attention}
    assert messages_by_kind["family-down"] == f"{WWW} has no available IPv4 address: {IP_A} is down"
    assert "in DNS" not in messages_by_kind["outage"]
    assert sim.status.loadbalancers[WWW].published is None


def test_follower_knows_that_an_rrset_which_the_leader_deleted_is_absent() -> None:
    leader, follower = start_leader_and_follower()
    leader.vote_all({IPV6: "down"})
    leader.wait(LAST_IPV6_WAIT_S + 5)
    follower.feed(StateLoaded(leader.state, 0.0))
    follower.vote_all({IPV6: "down"})
    assert follower.status.loadbalancers[WWW].published == (IP_A, IP_B)
