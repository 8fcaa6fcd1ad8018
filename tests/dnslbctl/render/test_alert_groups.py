"""One cause is one alert in text and notifications, and a page is enough to act on."""

from dataclasses import replace

import pytest

from dnslb.control.alert_facts import alert_message_with_facts
from dnslb.control.client_impact import flapping_message
from dnslb.control.served_records import served_dns_message
from dnslb.daemon.notify.delivery import build_payload
from dnslb.decide.events_and_actions import PublicationChecked, SettingsChanged
from dnslb.decide.status.explanations import RCODE_KEY_REFUSED
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.problems import problems_by_key
from dnslb.model.dns.records import Failure, ServerLag, VerificationReport
from dnslbctl.render.alerts import alerts_page, root_cause_alerts
from dnslbctl.text.output import Terminal
from tests.decide.auto_check_servers import REFUSED_MESSAGE, auto_checked_balancer, report_responses
from tests.decide.controller_sim import (
    ControllerSim,
    assert_commands_are_valid,
    make_balancer,
    make_endpoint,
    settings,
)
from tests.dnslbctl.render.alert_setup import (
    WWW,
    A,
    B,
    start_healthy_sim,
    start_unmanaged_sim,
    status_with_linked_alerts,
)


def displayed_alerts(sim):
    status = status_with_linked_alerts(sim)
    alerts = [alert_message_with_facts(alert, status.loadbalancers) for alert in status.attention]
    return root_cause_alerts({"attention": alerts})


def client_impact(sim):
    return served_dns_message(status_with_linked_alerts(sim))["impact"]


def open_incident(sim):
    log = IncidentLog((), sim.now)
    problems = problems_by_key(status_with_linked_alerts(sim))
    for elapsed_s in range(60):
        log.update(problems, sim.now.advanced_by(elapsed_s))
    (notification,) = log.due_messages(sim.now)
    return log, notification


@pytest.mark.slow
@pytest.mark.parametrize("alert_count", [60, 1000])
def test_alike_alerts_fit_on_one_screen_with_their_count(alert_count):
    sim = start_unmanaged_sim(alert_count)
    (alert,) = displayed_alerts(sim)
    lines = alerts_page([alert], alert["since"], Terminal(width=80, colour=False, unicode=True))
    assert len(lines) <= 20
    assert f"and {alert_count - 3} more" in lines[0]
    assert f"{alert_count:,} alerts" in alert["sentence"]
    assert_commands_are_valid(alert["next"])
    text = build_payload(open_incident(sim)[1], "one", 0.0)["text"]
    assert text.count("next:") == 1
    assert f"{alert_count:,} alerts" in text


@pytest.mark.slow
def test_one_command_approves_the_whole_group():
    sim = start_unmanaged_sim(5)
    change_ids = displayed_alerts(sim)[0]["next"].partition("dnslbctl approve ")[2].split()
    assert sim.command("approve", *change_ids).ok
    assert sim.held_ids() == []


def test_suggested_command_lists_no_ids_if_there_are_more_than_five():
    sim = start_unmanaged_sim(6)
    (alert,) = displayed_alerts(sim)
    assert not any(change_id in alert["next"] for change_id in sim.held_ids())
    assert sim.command("approve", *alert["about"]["held"]).ok
    assert sim.held_ids() == []


def test_two_alerts_and_different_causes_stay_apart():
    assert len(displayed_alerts(start_unmanaged_sim(2))) == 2
    template_alert = displayed_alerts(start_unmanaged_sim(1))[0]
    alerts = [
        {**template_alert, "subject": f"s{i}", "group": {"cause": f"c{i % 2}"}} for i in range(6)
    ]
    assert [alert["group"]["count"] for alert in root_cause_alerts({"attention": alerts})] == [3, 3]


def test_outage_names_the_failure_and_the_drained_server_that_would_end_it():
    sim = start_healthy_sim()
    assert sim.command("drain", A, reason="kernel update").ok
    sim.vote_all({B: "down"})
    (outage_alert,) = [alert for alert in displayed_alerts(sim) if alert["severity"] == "critical"]
    assert f"Last check of {B}: connection refused" in outage_alert["sentence"]
    assert (
        f'{A} is healthy, but drained by kim (reason "kernel update")' in outage_alert["sentence"]
    )
    assert f"dnslbctl clear {A} --lb {WWW}" in outage_alert["next"]
    sim.vote_all({A: "down"})
    assert all("dnslbctl clear" not in alert["next"] for alert in displayed_alerts(sim))


def test_outage_advises_clearing_the_site_if_the_site_is_overridden():
    lb = make_balancer(WWW, replace(make_endpoint(f"tcp://{A}:80"), site="fra"), B)
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(20)
    assert sim.command("force-down", "site:fra").ok
    sim.vote_all({B: "down"})
    (outage_alert,) = [alert for alert in displayed_alerts(sim) if alert["severity"] == "critical"]
    assert "run dnslbctl clear site:fra" in outage_alert["next"]


def test_incident_resolves_under_its_title_after_a_restart():
    sim = start_healthy_sim()
    sim.vote_all("down")
    log, message = open_incident(sim)
    log.record_delivery(message, sim.now)
    title = build_payload(message, "one", 0.0)["title"]
    assert title == f"outage ({WWW})"
    restarted_log = IncidentLog(log.incidents, sim.now)
    for elapsed_s in range(125):
        restarted_log.update({}, sim.now.advanced_by(elapsed_s))
    resolved_payload = build_payload(next(restarted_log.due_messages(sim.now)), "two", 0.0)
    assert (resolved_payload["state"], resolved_payload["title"]) == ("resolved", title)
    assert title in resolved_payload["text"]


def test_rejected_key_is_one_alert_although_verification_fails_too():
    sim = start_healthy_sim(unverified=None)
    sim.refuse_writes(Failure("refused", "the server rejected the TSIG key"))
    sim.vote_all({A: "down"})
    sim.wait(20)
    lag = ServerLag("ns1", True, "rejects the key", (), 1, 0.0, True, rcode=RCODE_KEY_REFUSED)
    sim.feed(PublicationChecked(VerificationReport("example.org", lagging=(lag,))))
    assert "not-published" in sim.alert_kinds()
    assert [alert["kind"] for alert in displayed_alerts(sim) if alert["severity"] != "info"] == [
        "zone-error"
    ]


def test_impact_follows_what_clients_get():
    sim = start_healthy_sim(unverified=None)
    assert client_impact(sim)["level"] == "none"
    sim.feed(PublicationChecked(VerificationReport("example.org", silent=True)))
    assert "no name server of example.org gives" in client_impact(sim)["sentence"]
    sim.feed(PublicationChecked(VerificationReport("example.org")))
    sim.refuse_writes(Failure("temporary", "busy"))
    sim.vote_all({A: "down"})
    assert client_impact(sim) == {
        "level": "affected",
        "sentence": f"clients are affected: some clients of {WWW} get the failed address {A}",
    }
    sim.vote_all("down")
    assert f"{WWW} has no healthy server" in client_impact(sim)["sentence"]


def test_impact_includes_a_published_address_whose_family_never_passed_its_check():
    ipv6 = "2001:db8::1"
    sim = ControllerSim(settings(auto_checked_balancer(A, ipv6)))
    sim.publish(WWW, A)
    sim.publish(WWW, ipv6, rtype="AAAA")
    sim.start()
    for _ in range(7):
        report_responses(
            sim, {A: (REFUSED_MESSAGE, REFUSED_MESSAGE), ipv6: (REFUSED_MESSAGE, "200")}
        )
        sim.wait(5, keep_fresh=False)
    assert client_impact(sim)["sentence"].endswith(f"clients of {WWW} get the failed address {A}")


def test_impact_includes_a_failed_address_that_is_no_longer_configured():
    sim = start_healthy_sim()
    sim.holds_writes = True
    sim.feed(SettingsChanged(settings(make_balancer(WWW, B))))
    assert client_impact(sim)["sentence"].endswith(f"{A}, which is not one of its endpoints")
    sim.vote_all({A: "down"})
    sim.wait(31)
    assert client_impact(sim)["sentence"].endswith(f"clients of {WWW} get the failed address {A}")


def test_without_a_majority_the_impact_reports_what_the_remaining_agent_sees():
    sim = start_healthy_sim()
    for agent in ("a2", "a3"):
        sim.vote(agent, {}, is_cut_off=True)
    assert client_impact(sim)["sentence"].endswith("a1 reports that no check is failing")
    sim.vote("a1", {A: "down"})
    assert client_impact(sim)["sentence"].endswith(
        f"a1 reports failed checks of {A} (in DNS for {WWW})"
    )


def test_flapping_address_is_reported():
    sim = start_healthy_sim()
    assert flapping_message(sim.status) is None
    for state in ("down", "up", "down"):
        sim.vote_all({A: state})
        sim.wait(5)
    assert flapping_message(sim.status) == {"addresses": 1, "servers": 1, "name": WWW, "address": A}


@pytest.mark.slow
@pytest.mark.parametrize("name_count", [2, 40])
def test_advice_for_several_names_behind_a_drain_restores_them_all(name_count):
    names = [f"n{index}.example.org" for index in range(name_count)]
    sim = ControllerSim(settings(*(make_balancer(name, A, B) for name in names))).start()
    sim.vote_all("up")
    sim.wait(70)
    assert sim.command("drain", A).ok
    sim.vote_all({B: "down"})
    (outage_alert,) = [alert for alert in displayed_alerts(sim) if alert["severity"] == "critical"]
    assert f"run dnslbctl clear {A}; " in outage_alert["next"]
