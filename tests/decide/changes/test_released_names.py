"""A removed load balancer's records stay until the operator decides about them."""

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.model.balancers.loadbalancer import LoadBalancer
from tests.decide.changes.released_name_setup import (
    KEPT_LB,
    OLD_NAME,
    REMOVED_LB,
    WWW,
    reload_with_names,
    sim_with_released_name,
)
from tests.decide.controller_sim import ControllerSim, make_balancer, settings


def test_released_records_stay_and_are_listed() -> None:
    sim = sim_with_released_name()
    sim.wait(1000)
    assert sim.dns(OLD_NAME) == ("192.0.2.2",)
    assert sim.dns(OLD_NAME, "AAAA") == ("2001:db8::2",)
    assert sim.status.released_names == (OLD_NAME,)
    assert sim.alert_kinds() == ["released"]


def test_release_of_a_short_name_suggests_the_full_name() -> None:
    sim = sim_with_released_name()
    for name in (WWW, OLD_NAME):
        reply = sim.command("release", name.partition(".")[0])
        assert not reply.ok
        assert reply.sentence == f"this command requires the full name; did you mean {name}?"


def test_alert_for_a_released_name_without_records_reports_no_addresses() -> None:
    sim = sim_with_released_name()
    sim.publish(OLD_NAME)
    sim.publish(OLD_NAME, rtype="AAAA")
    assert sim.command("sync").ok
    (alert,) = sim.status.attention
    assert alert.sentence.endswith("has no addresses in DNS")
    assert (
        alert.next == f"to give up ownership and clear this alert, run dnslbctl release {OLD_NAME}"
    )
    assert sim.command("release", OLD_NAME).ok
    assert sim.status.attention == ()


def test_delete_after_a_release_says_that_it_deleted_nothing() -> None:
    sim = sim_with_released_name()
    assert sim.command("release", OLD_NAME).ok
    reply = sim.command("release", OLD_NAME, delete=True)
    assert reply.ok
    assert "deleted nothing" in reply.sentence
    assert sim.dns(OLD_NAME)


def test_completed_deletion_does_not_apply_when_the_name_is_released_again() -> None:
    """The approval ends with the deletion. A name that is added and removed again is only
    released.
    """
    sim = sim_with_released_name()
    assert sim.command("release", OLD_NAME, delete=True).ok
    assert not sim.dns(OLD_NAME)
    assert not sim.dns(OLD_NAME, "AAAA")
    assert not sim.status.operator.deletions
    assert not sim.state.operator.deletions
    assert not sim.status.released_names
    reload_with_names(sim, WWW, OLD_NAME)
    sim.vote_all("up")
    sim.wait(5)
    assert sim.dns(OLD_NAME) == ("192.0.2.2",)
    reload_with_names(sim, WWW)
    sim.wait(5)
    assert sim.dns(OLD_NAME) == ("192.0.2.2",)
    assert sim.status.released_names == (OLD_NAME,)


def test_pending_deletion_is_cancelled_if_the_name_is_configured_again() -> None:
    sim = sim_with_released_name()
    assert sim.command("pause").ok
    assert sim.command("release", OLD_NAME, delete=True).ok
    reload_with_names(sim, WWW, OLD_NAME)
    sim.vote_all("up")
    sim.wait(5)
    assert not sim.state.operator.deletions
    assert sim.command("resume").ok
    reload_with_names(sim, WWW)
    sim.wait(5)
    assert sim.dns(OLD_NAME) == ("192.0.2.2",)


@pytest.mark.slow
def test_name_with_a_config_error_is_not_released() -> None:
    """Its records stay as they are, whatever is known of them (`guard.md` 3.4)."""
    invalid_lb = LoadBalancer(OLD_NAME, (), fault="its configuration has a mistake: x")
    sim = ControllerSim(settings(KEPT_LB, REMOVED_LB)).start()
    sim.vote_all("up")
    sim.wait(5)
    successor = ControllerSim(settings(KEPT_LB, invalid_lb), records=sim.records, state=sim.state)
    stateless_sim = ControllerSim(settings(KEPT_LB, invalid_lb), records=sim.records)
    for new_sim in (successor, stateless_sim):
        new_sim.start()
        new_sim.vote_all("up")
        new_sim.wait(1000)
        assert new_sim.dns(OLD_NAME) == ("192.0.2.2",)
        assert not new_sim.status.released_names
        assert not new_sim.command("release", OLD_NAME, delete=True).ok
        assert new_sim.dns(OLD_NAME, "AAAA") == ("2001:db8::2",)
        [alert] = [alert for alert in new_sim.status.attention if alert.subject == OLD_NAME]
        assert (alert.severity, alert.kind) == ("critical", "frozen")
        assert alert.next.startswith("fix the configuration")
    successor.settings = settings(KEPT_LB, make_balancer(OLD_NAME, "192.0.2.3"))
    successor.feed(SettingsChanged(successor.settings))
    successor.vote_all("up")
    successor.wait(5)
    assert successor.dns(OLD_NAME) == ("192.0.2.3",)


def test_a_pause_holds_a_deletion_back() -> None:
    sim = sim_with_released_name()
    assert sim.command("pause").ok
    assert sim.command("release", OLD_NAME, delete=True).ok
    sim.wait(5)
    assert sim.dns(OLD_NAME) == ("192.0.2.2",)
    assert sim.command("resume").ok
    assert sim.dns(OLD_NAME) == ()


def test_externally_changed_record_is_not_deleted() -> None:
    sim = sim_with_released_name()
    sim.publish(OLD_NAME, "203.0.113.9")
    assert sim.command("release", OLD_NAME, delete=True).ok
    sim.command("sync")
    assert sim.dns(OLD_NAME) == ("203.0.113.9",)
    assert "was not deleted" in " ".join(alert.sentence for alert in sim.status.attention)


def test_a_released_name_can_be_forgotten() -> None:
    sim = sim_with_released_name()
    assert sim.command("release", OLD_NAME).ok
    assert sim.dns(OLD_NAME) == ("192.0.2.2",)
    assert not sim.status.released_names
    assert not [key for key in sim.state.owned if key.name == OLD_NAME]


def test_pending_deletion_in_a_zone_that_no_longer_exists_can_be_cancelled() -> None:
    """The domain was given up, and with it its zone."""
    sim = sim_with_released_name()
    sim.refuse_reads("there is no such zone")
    sim.command("sync")
    assert sim.command("release", OLD_NAME, delete=True).ok
    sim.wait(100)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "released"]
    assert "not been deleted yet" in alert.sentence
    assert alert.next.endswith(f"run dnslbctl release {OLD_NAME}")
    assert sim.command("release", OLD_NAME).ok
    sim.wait(5)
    assert not sim.status.released_names
    assert not sim.state.operator.deletions


def test_a_configured_name_is_not_released() -> None:
    response = sim_with_released_name().command("release", WWW, delete=True)
    assert not response.ok
    assert "still configured" in response.sentence
