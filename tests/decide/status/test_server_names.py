"""Alerts, events and previews count machines, and suggest commands for whole machines."""

from dataclasses import replace

import pytest

from dnslb.control.command_preview import build_preview
from dnslb.daemon.notify.delivery import build_payload
from dnslb.incidents.labels import named_addresses
from dnslb.incidents.notification import Notification
from dnslb.model.operator_commands import Command
from dnslb.model.state.notified_incidents import Incident
from tests.decide.auto_check_servers import auto_checked_balancer, report_responses
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.dnslbctl.shared_servers import MACHINES, named_servers
from tests.doubles.forecasts import forecast_from_status

V4, V6 = WEB2 = MACHINES["web2"]
LABEL = f"web2 ({V4}, {V6})"
FIRST_NAME = "n000.example.org"


def alerts_of(sim, kind):
    return tuple(alert for alert in sim.status.attention if alert.kind == kind)


def payload_of(sim, kind):
    alerts = alerts_of(sim, kind)
    message = Notification(Incident("1", "warning", 0.0, "", (), ""), "firing", alerts)
    message = replace(message, server_by_address=named_addresses(alerts, sim.status))
    return build_payload(message, "a", 0.0)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name_count", "failed", "start"),
    [
        (6, WEB2, f"1 of 3 servers is failing: {LABEL}. "),
        (6, [V6], f"web2 ({V6}) is failing. "),
        (1, WEB2, f"{LABEL} is failing. "),
        (1, [V6], f"web2 ({V6}) in {FIRST_NAME} failed and was withdrawn"),
    ],
)
def test_outage_counts_machines_and_lists_their_failed_addresses(name_count, failed, start):
    sim = named_servers(name_count, *failed)
    (alert,) = alerts_of(sim, "outage")
    assert alert.sentence.startswith(start)
    assert alert.subject in failed
    assert payload_of(sim, "outage")["server_names"] == dict.fromkeys(failed, "web2")


@pytest.mark.slow
def test_held_withdrawals_are_approved_by_name():
    (alert,) = alerts_of(named_servers(6, *WEB2, *MACHINES["web3"], max_withdraw=0.0), "outage")
    assert alert.next.endswith("dnslbctl approve --withdrawals web2 web3")


def test_explanation_names_the_machine_that_stays_in_dns():
    view = named_servers(1, *WEB2, min_published=6).status.loadbalancers[FIRST_NAME]
    assert f"{LABEL} stays in DNS (min-published" in view.sentence


def test_pause_names_the_failed_machine_once():
    sim = named_servers(1)
    assert sim.command("pause").ok
    sim.vote_all(dict.fromkeys(WEB2, "down"))
    sim.wait(10)
    assert alerts_of(sim, "paused")[0].sentence.startswith(f"{LABEL} failed but is still in DNS")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subject", "lb", "command"),
    [
        ("web2", None, "dnslbctl drain web2 "),
        ("web2", FIRST_NAME, f"dnslbctl --lb {FIRST_NAME} drain web2 "),
        (V4, FIRST_NAME, f"dnslbctl --lb {FIRST_NAME} drain tcp://{V4}:80 "),
    ],
)
def test_expiring_drain_is_shown_once_and_extended_with_its_own_reach(subject, lb, command):
    sim = named_servers()
    assert sim.command("drain", subject, lb=lb, expires_wall=sim.now.wall + 600).ok
    sim.wait(560)
    text = payload_of(sim, "ending-drain")["text"]
    assert text.startswith("warning: drain expires soon (web2) [a]\n")
    assert text.count("next: ") == text.count(command) == 1


@pytest.mark.slow
def test_preview_names_the_machine():
    status = named_servers().status
    commands = [Command("drain", ("web2",), "kim", "test")]
    forecast = forecast_from_status(status, commands)
    preview = build_preview(commands, forecast, status.server_by_address)
    assert preview["summary"][0]["text"] == "web2 is withdrawn from 6 names"
    assert {"text": "web2 is withdrawn from DNS immediately"} in preview["effects"]


@pytest.mark.parametrize(
    ("balancer", "label"),
    [
        (auto_checked_balancer(V4), f"web2 ({V4})"),
        (make_balancer(FIRST_NAME, V4, f"http://{V4}:80/"), f"web2 ({V4}, http://{V4}:80/)"),
    ],
    ids=["auto-detected", "two-checks"],
)
def test_log_names_the_machine_whose_page_fails_while_its_port_is_open(balancer, label):
    sim = ControllerSim(settings(replace(balancer, server_names=((V4, "web2"),)))).start()
    for status in ("200", "200", "200", "502"):
        report_responses(sim, {V4: (status, status)})
        sim.wait(5, keep_fresh=False)
    *_, message = (text for kind, text in sim.log if kind == "verdict")
    assert message.startswith(f"{label}: ")
    assert "HTTP 502" in message
