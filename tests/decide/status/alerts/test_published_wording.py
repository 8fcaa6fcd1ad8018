"""How alerts describe what is in DNS at a name."""

from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.decide.status.alerts.balancers import published_suffix
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.decide.status.alerts.outage_setup import (
    WWW,
    fail_endpoints,
    healthy_sim,
    outage_texts,
    sim_with_many_lbs,
)


def test_unread_records_are_not_reported_as_missing() -> None:
    lb_view = healthy_sim(make_balancer(WWW, "192.0.2.1")).status.loadbalancers[WWW]
    assert published_suffix(replace(lb_view, published=None)) == ""
    assert "no record of its own" in published_suffix(replace(lb_view, published=()))


@pytest.mark.slow
def test_restore_is_reported_as_partial_while_a_foreign_address_awaits_approval() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, *[f"192.0.{i}.{j}" for i in range(1, 10) for j in range(3)])
    sim.publish("lb0.example.org", "198.51.100.1")
    sim.command("sync")
    assert "198.51.100.1" in sim.dns("lb0.example.org")
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "drift-restored"]
    assert "partly restored" in alert.sentence
    assert alert.sentence.endswith("does not remove 198.51.100.1 without approval")


@pytest.mark.slow
def test_outage_alert_reports_rejected_withdrawals() -> None:
    sim = sim_with_many_lbs()
    fail_endpoints(sim, *[f"192.0.{i}.{j}" for i in range(10) for j in range(3)][:26])
    for held_id in list(sim.held_ids()):
        sim.command("drop", held_id)
    (message,) = outage_texts(sim)
    assert "lb7.example.org and lb8.example.org were rejected by an operator. " in message


def test_outage_alert_reports_a_flapping_address() -> None:
    sim = healthy_sim(make_balancer(WWW, "192.0.2.1", "192.0.2.2"))
    for vote in ("down", "up", "down"):
        sim.vote_all({"192.0.2.1": vote})
        sim.wait(4)
    (message,) = outage_texts(sim)
    assert message.startswith(f"192.0.2.1 in {WWW} failed again and was withdrawn from DNS")


def test_unknown_health_raises_no_alert_during_a_normal_start() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, "192.0.2.1"))).start()
    assert "unknown" not in sim.alert_kinds()
    sim.wait(20)
    assert "unknown" in sim.alert_kinds()


def test_address_that_several_names_never_published_is_reported_with_the_names() -> None:
    lbs = [make_balancer(f"lb{i}.example.org", "192.0.2.1", "192.0.2.2") for i in range(2)]
    sim = ControllerSim(settings(*lbs)).start()
    sim.vote_all({"192.0.2.1": "down", "192.0.2.2": "up"})
    sim.wait(5)
    assert outage_texts(sim) == [
        (
            "192.0.2.1 in lb0.example.org and lb1.example.org has been down since checks began "
            "and is not in DNS. Too few working servers remain for lb0.example.org and "
            "lb1.example.org"
        )
    ]


def test_name_added_by_a_reload_raises_a_warning_only_if_its_checks_are_overdue() -> None:
    www_lb, api_lb = make_balancer(WWW, "192.0.2.1"), make_balancer("api.example.org", "192.0.2.2")

    def unknown_alert_severities() -> list[str]:
        return [alert.severity for alert in sim.status.attention if alert.kind == "unknown"]

    sim = healthy_sim(www_lb)
    sim.wait(30)
    sim.settings = settings(www_lb, api_lb)
    sim.feed(SettingsChanged(sim.settings))
    assert unknown_alert_severities() == ["info"]
    sim.wait(11)
    assert unknown_alert_severities() == ["warning"]
    sim.vote_all("up")
    assert "(up-after)" in sim.status.loadbalancers[api_lb.name].sentence
    assert unknown_alert_severities() == ["info"]


def test_wait_for_a_new_address_is_a_warning_while_a_published_address_is_down() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, "192.0.2.1", "192.0.2.2", up_after_s=600.0)))
    sim.publish(WWW, "192.0.2.1")
    sim.start()
    sim.vote_all({"192.0.2.1": "down", "192.0.2.2": "up"})
    sim.wait(30)
    assert sim.dns(WWW) == ("192.0.2.1",)
    assert [alert.severity for alert in sim.status.attention if alert.kind == "unknown"] == [
        "warning"
    ]
