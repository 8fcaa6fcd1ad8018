"""Every alert is logged when it fires and when it resolves, within the rate limits."""

import random
from dataclasses import replace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from dnslb.daemon.alert_log.throttle import (
    BURST_LINES,
    INFO_DELAY_S,
    STABLE_PERIOD_S,
    AlertChange,
    AlertLogThrottle,
)
from dnslb.daemon.alert_log.writer import AlertLog
from dnslb.daemon.observe.event_log import EventLog
from dnslb.decide.status.alert_list import AlertCollector
from dnslb.decide.status.change_history import ChangeHistory
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.root_causes import link_to_outages
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.model.operator_commands import Approval
from dnslb.model.state.decision_settings import Settings
from dnslb.model.views.status import (
    AlertFacts,
    ChangeView,
    DownAddress,
    LoadBalancerState,
    LoadBalancerView,
    LogEntry,
    Severity,
    StatusAlert,
    ZoneView,
)
from tests.daemon.alert_log.harness import AlertLogHarness
from tests.doubles.operations import ep, make_lb_view

WWW, API = "www.example.org", "api.example.org"


def make_alert(
    severity: Severity, kind: str, subject: str = WWW, text: str = "it failed"
) -> StatusAlert:
    return StatusAlert(severity, kind, subject, 0.0, text, "fix it")


def summarize_log_lines(lines: list[dict[str, Any]]) -> list[str]:
    return [f"{line['level']} {line['msg']}" for line in lines]


@pytest.mark.parametrize(
    ("severity", "level", "title"),
    [("critical", "error", "no leader"), ("warning", "warning", "upgrade incomplete")],
)
def test_alert_is_logged_once_at_its_severity_and_when_it_resolves(
    severity: Severity, level: str, title: str
) -> None:
    alert_log, raft_alert = AlertLogHarness(), make_alert(severity, "raft-no-leader", "m1")
    (firing_line,) = alert_log.publish(raft_alert)
    assert summarize_log_lines([firing_line]) == [f"{level} alert firing: it failed"]
    identity_fields = {"kind": "raft-no-leader", "subject": "m1", "severity": severity}
    assert firing_line["fields"] == {**identity_fields, "state": "firing", "next": "fix it"}
    assert alert_log.publish(raft_alert, after_s=86400) == []
    (resolved_line,) = alert_log.publish()
    assert summarize_log_lines([resolved_line]) == [f"info alert resolved: {title}"]
    assert resolved_line["fields"] == {**identity_fields, "state": "resolved"}


def test_resolved_line_has_the_title_and_subject_instead_of_the_text() -> None:
    alert_log = AlertLogHarness()
    alert_log.publish(
        make_alert("critical", "outage", "192.0.2.1")._replace(facts=AlertFacts(names=(WWW,)))
    )
    assert summarize_log_lines(alert_log.publish()) == [f"info alert resolved: outage ({WWW})"]


def failing_lb(name: str, state: LoadBalancerState, *addresses: str) -> LoadBalancerView:
    down_addresses = tuple(DownAddress(address, "", 1, 0.0, False) for address in addresses)
    return make_lb_view(name, state=state, down_addresses=down_addresses)


@pytest.mark.parametrize(
    ("www_down_ips", "api_down_ips", "label"),
    [
        (["192.0.2.1"], ["192.0.2.1"], f"192.0.2.1 in {API} and {WWW}"),
        (["192.0.2.1", "192.0.2.2"], ["192.0.2.1", "192.0.2.2"], f"192.0.2.2 in {API} and {WWW}"),
        (["192.0.2.2"], ["192.0.2.1"], f"{API} and {WWW}"),
    ],
)
def test_resolved_line_names_only_an_address_that_failed_in_all_its_names(
    www_down_ips: list[str], api_down_ips: list[str], label: str
) -> None:
    views_by_lb = {
        WWW: failing_lb(WWW, "degraded", *www_down_ips),
        API: failing_lb(API, "degraded", *api_down_ips),
    }
    alert_log = AlertLogHarness(loadbalancers=views_by_lb)
    alert_log.publish(
        make_alert("warning", "outage", "192.0.2.2")._replace(facts=AlertFacts(names=(API, WWW)))
    )
    alert_log.status = replace(
        alert_log.status, loadbalancers={WWW: make_lb_view(WWW), API: make_lb_view(API)}
    )
    assert summarize_log_lines(alert_log.publish()) == [
        f"info alert resolved: endpoint failure ({label})"
    ]


def test_outage_title_omits_a_name_that_is_only_degraded() -> None:
    views_by_lb = {
        WWW: failing_lb(WWW, "down", "192.0.2.1"),
        API: failing_lb(API, "degraded", "192.0.2.1"),
    }
    alert_log = AlertLogHarness(loadbalancers=views_by_lb)
    outage_alert = make_alert("critical", "outage", "192.0.2.1")._replace(
        facts=AlertFacts(names=(WWW, API), covers=frozenset({WWW, API}))
    )
    alert_log.publish(outage_alert)
    alerts = tuple(link_to_outages([outage_alert, make_alert("critical", "all-down")]))
    incidents = IncidentLog((), Now(0, 0, 0))
    for second in range(10):
        incidents.update(
            problems_by_key(replace(alert_log.status, attention=alerts)), Now(second, 0, 0)
        )
    assert [incident.title for incident in incidents.incidents] == [f"outage ({WWW})"]
    alert_log.status = replace(
        alert_log.status, loadbalancers={WWW: make_lb_view(WWW), API: make_lb_view(API)}
    )
    assert summarize_log_lines(alert_log.publish()) == [f"info alert resolved: outage ({WWW})"]


def outage_of_www(subject: str, text: str = "it failed") -> StatusAlert:
    return make_alert("critical", "outage", subject, text)._replace(facts=AlertFacts(names=(WWW,)))


@pytest.mark.parametrize("leader_subject", ["192.0.2.2", f"192.0.2.1 of {WWW}"])
def test_outage_stays_one_alert_when_the_leader_has_another_subject(leader_subject: str) -> None:
    lb_view = failing_lb(WWW, "down", "192.0.2.1", "192.0.2.2")
    alert_log = AlertLogHarness(loadbalancers={WWW: lb_view})
    lines = alert_log.publish(outage_of_www("192.0.2.1"))
    for subject in (leader_subject, "192.0.2.1", leader_subject):
        lines += alert_log.publish(outage_of_www(subject), after_s=3)
    lines += alert_log.publish(outage_of_www(leader_subject, "it is kept"), after_s=3)
    alert_log.status = replace(alert_log.status, loadbalancers={WWW: make_lb_view(WWW)})
    lines += alert_log.publish()
    assert summarize_log_lines(lines) == [
        "error alert firing: it failed",
        "error alert updated: it is kept",
        f"info alert resolved: outage ({WWW})",
    ]
    assert {line["fields"]["subject"] for line in lines} == {"192.0.2.1"}


def test_each_logged_outage_ends_whatever_its_subjects_were() -> None:
    rng = random.Random(1)
    addresses = ["192.0.2.1", "192.0.2.2", "192.0.2.3"]
    alert_log = AlertLogHarness(loadbalancers={WWW: failing_lb(WWW, "down", *addresses)})
    reasons = ["", "the leader changed"]
    alert_log.log = AlertLog(lambda: alert_log.now_mono, lambda *_: rng.choice(reasons))
    lines = []
    for _ in range(500):
        alerts = (
            outage_of_www(subject)._replace(severity=rng.choice(["critical", "warning", "info"]))
            for subject in rng.sample(addresses, rng.choice([0, 1, 1, 1, 2]))
        )
        lines += alert_log.publish(*alerts, after_s=rng.choice([0.1, 3, 700]))
    for _ in range(2):
        lines += alert_log.publish(after_s=STABLE_PERIOD_S)
    last_states = {line["fields"]["subject"]: line["fields"]["state"] for line in lines}
    assert last_states == dict.fromkeys(addresses, "resolved")


@pytest.mark.parametrize("down_ips", [["192.0.2.2"], ["192.0.2.1", "192.0.2.2"]])
def test_outage_with_other_failures_is_a_new_alert(down_ips: list[str]) -> None:
    alert_log = AlertLogHarness(loadbalancers={WWW: failing_lb(WWW, "down", "192.0.2.1")})
    alert_log.publish(outage_of_www("192.0.2.1"))
    lb_view = failing_lb(WWW, "down", *down_ips)
    alert_log.status = replace(alert_log.status, loadbalancers={WWW: lb_view})
    lines = alert_log.publish(outage_of_www("192.0.2.2"))
    states = [(line["fields"]["subject"], line["fields"]["state"]) for line in lines]
    assert states == [("192.0.2.2", "firing"), ("192.0.2.1", "resolved")]


def test_recovery_of_a_name_that_dns_does_not_serve_resolves_its_alert() -> None:
    lb_view = make_lb_view(WWW, ep("http://192.0.2.1:80"), state="unknown", is_unserved=True)
    alert_log = AlertLogHarness(loadbalancers={WWW: lb_view})
    alert_log.publish(make_alert("critical", "all-down"))
    assert summarize_log_lines(alert_log.publish()) == [
        f"info alert resolved: all endpoints down ({WWW})"
    ]


def test_alert_of_a_rejection_that_is_still_recorded_is_closed_not_resolved() -> None:
    alert_log = AlertLogHarness()
    operator_state = replace(
        alert_log.status.operator, rejections={"c1": Approval("c1", "kim", 0.0)}
    )
    alert_log.status = replace(alert_log.status, operator=operator_state)
    alert_log.publish(make_alert("info", "dropped", "c1"))
    alert_log.publish(make_alert("info", "dropped", "c1"), after_s=INFO_DELAY_S)
    assert summarize_log_lines(alert_log.publish()) == [
        "info alert closed: change rejected (change c1); the change is not needed at the moment"
    ]


def test_resolved_line_reports_that_the_name_was_removed() -> None:
    alert_log = AlertLogHarness(loadbalancers={WWW: make_lb_view(WWW, ep("http://192.0.2.1:80"))})
    alert_log.publish(make_alert("critical", "all-down"))
    alert_log.log.observe(replace(alert_log.status, loadbalancers={}, attention=()))
    (end_line,) = alert_log.take_lines()
    assert end_line["msg"].endswith(f"; {WWW} was removed from the configuration")


def test_held_change_with_a_new_id_is_logged_as_replaced() -> None:
    alert_log = AlertLogHarness()
    alert_log.publish(make_alert("critical", "held-withdrawal", "c1"))
    _, end_line = alert_log.publish(
        make_alert("critical", "held-withdrawal", "c2", "it spread; see why")
    )
    assert end_line["msg"] == "alert replaced: held change c1 is now change c2"


def test_alert_that_shutdown_clears_is_not_logged_as_resolved() -> None:
    alert_log = AlertLogHarness()
    alert_log.publish(make_alert("critical", "zone-error"))
    alert_log.log.stop()
    assert alert_log.publish() == []


@pytest.mark.parametrize(
    ("old_alert_key", "new_alert_key", "text"),
    [
        (("no-zone", WWW), ("zone-unknown", WWW), f"zone not found ({WWW})|zone lookup failed"),
        (("degraded", WWW), ("all-down", WWW), f"degraded ({WWW})|all endpoints down"),
        (
            ("raft-refused", "m3"),
            ("raft-silent", "m3"),
            "connection failed (m3)|member unreachable",
        ),
        (
            ("raft-no-reserve", "cluster"),
            ("raft-silent", "m3"),
            "no failure tolerance|member unreachable (m3)",
        ),
        (
            ("zone-error", "example.org"),
            ("server-silent", "the DNS server"),
            "zone error (example.org)|DNS server unreachable",
        ),
    ],
)
def test_alert_that_another_takes_over_is_logged_as_replaced(
    old_alert_key: tuple[str, str], new_alert_key: tuple[str, str], text: str
) -> None:
    alert_log = AlertLogHarness(
        loadbalancers={WWW: replace(make_lb_view(WWW, ep("http://192.0.2.1:80")), zone=None)}
    )
    alert_log.publish(make_alert("critical", *old_alert_key))
    _, end_line = alert_log.publish(make_alert("critical", *new_alert_key, "it spread"))
    assert end_line["msg"] == "alert replaced: " + text.replace("|", ", now reported as: ")


def test_recovery_is_not_mistaken_for_a_replacement() -> None:
    alert_log, degraded_alert = AlertLogHarness(), make_alert("warning", "degraded")
    alert_log.publish(make_alert("critical", "all-down"))
    assert (
        summarize_log_lines(alert_log.publish(degraded_alert))[-1]
        == f"info alert resolved: all endpoints down ({WWW})"
    )
    alert_log.publish(degraded_alert, make_alert("warning", "family-down"))
    assert summarize_log_lines(alert_log.publish(degraded_alert)) == [
        f"info alert resolved: address family down ({WWW})"
    ]


@pytest.mark.parametrize(
    ("kind", "state", "obstacle"),
    [
        ("all-down", "unknown", f"the health of {WWW} is unknown"),
        ("outage", "unknown", "the health of 192.0.2.1 is unknown"),
        ("outage", "degraded", "the health of 192.0.2.1 is unknown"),
        ("no-zone", "healthy", f"the zone lookup for {WWW} is failing"),
    ],
)
def test_alert_that_cannot_be_evaluated_is_closed_not_resolved(
    kind: str, state: LoadBalancerState, obstacle: str
) -> None:
    lb_view = make_lb_view(WWW, ep("http://192.0.2.1:80", "unknown"), state=state, zone=None)
    alert_log, lookup_alert = (
        AlertLogHarness(loadbalancers={WWW: lb_view}),
        make_alert("warning", "zone-unknown", "a.org"),
    )
    critical_alert = make_alert("critical", kind, "192.0.2.1" if kind == "outage" else WWW)
    critical_alert = critical_alert._replace(facts=AlertFacts(names=(WWW,)))
    alert_log.publish(lookup_alert, critical_alert)
    (closed_line,) = alert_log.publish(lookup_alert)
    assert closed_line["msg"].startswith("alert closed: ")
    assert closed_line["msg"].endswith(f" ({WWW}); cannot be checked while {obstacle}")
    assert closed_line["fields"]["state"] == "resolved"


def test_lower_severity_is_reported_if_the_text_is_unchanged() -> None:
    alert_log = AlertLogHarness()
    alert_log.publish(make_alert("warning", "unknown"))
    assert summarize_log_lines(alert_log.publish(make_alert("info", "unknown"))) == [
        "info alert updated: severity lowered from warning to info; it failed"
    ]


def test_alert_that_ends_with_the_lease_is_logged_as_closed() -> None:
    alert_log, lease = AlertLogHarness(), Lease("here", FencingToken("owner", 1, 0, "n1"))
    zone_alert, agent_alert = (
        make_alert("critical", "zone-error", "example.org"),
        make_alert("warning", "agent-silent"),
    )
    alert_log.publish(zone_alert, agent_alert, lease=lease)
    (closed_line,) = alert_log.publish(agent_alert)
    assert closed_line["msg"] == (
        "alert closed: zone error (example.org); "
        "the next leader raises it again if it still applies"
    )
    (resolved_line,) = alert_log.publish(after_s=10)
    assert resolved_line["msg"].startswith("alert resolved: ")


def test_former_leaders_alert_is_closed_and_its_return_is_not_flapping() -> None:
    alert_log, zone_alert = AlertLogHarness(), make_alert("critical", "zone-error", "example.org")
    alert_log.log = AlertLog(
        lambda: alert_log.now_mono, lambda kind, _: "the leader changed" * (kind == zone_alert.kind)
    )
    for _ in range(4):
        assert summarize_log_lines(alert_log.publish(zone_alert, after_s=5)) == [
            "error alert firing: it failed"
        ]
        (closed_line,) = summarize_log_lines(alert_log.publish())
        assert closed_line == ("info alert closed: zone error (example.org); the leader changed")
    alert_log.publish(make_alert("critical", "raft-no-leader"))
    assert alert_log.publish()[0]["msg"].startswith("alert resolved: ")


def test_alert_of_a_rejected_change_is_closed_not_resolved() -> None:
    alert_log = AlertLogHarness()
    alert_log.publish(make_alert("warning", "held-first-contact", "4b3235b0"))
    operator_state = replace(
        alert_log.status.operator, rejections={"4b3235b0": Approval("4b3235b0", "kim", 0.0)}
    )
    alert_log.status = replace(alert_log.status, operator=operator_state)
    assert summarize_log_lines(alert_log.publish()) == [
        "info alert closed: unmanaged record (change 4b3235b0); the change was rejected"
    ]


def test_brief_info_alert_is_not_logged_unless_it_escalates() -> None:
    alert_log = AlertLogHarness()
    assert alert_log.publish(make_alert("info", "unknown")) + alert_log.publish(after_s=1) == []
    assert alert_log.publish(make_alert("info", "unknown"), after_s=INFO_DELAY_S) == []
    assert summarize_log_lines(alert_log.publish(make_alert("warning", "unknown"))) == [
        "warning alert firing: it failed"
    ]


async def test_delayed_line_is_written_without_a_new_status(autojump_clock: MockClock) -> None:
    alert_log = AlertLogHarness()
    alert_log.publish(make_alert("info", "paused"))
    alert_log.now_mono += INFO_DELAY_S
    with trio.move_on_after(5):
        await alert_log.log.run()
    assert summarize_log_lines(alert_log.take_lines()) == ["info alert firing: it failed"]


def test_changed_text_is_logged_at_growing_intervals() -> None:
    alert_log = AlertLogHarness()
    log_times_s = [
        second
        for second in range(1500)
        if alert_log.publish(
            make_alert("warning", "zone-error", text=f"failed {second} times"), after_s=1
        )
    ]
    assert log_times_s == [0, 10, 70, 370, 1270]


def test_flapping_alert_stays_firing_until_it_is_stable() -> None:
    alert_log, agent_alert = AlertLogHarness(), make_alert("warning", "agent-silent")
    lines = []
    for _ in range(500):
        lines += alert_log.publish(agent_alert, after_s=2) + alert_log.publish(after_s=2)
    assert [line["fields"]["state"] for line in lines] == ["firing", "resolved"] * 2 + ["firing"]
    assert "flapping" in lines[-1]["msg"]
    assert [
        line["level"] for line in alert_log.publish(agent_alert._replace(severity="critical"))
    ] == ["error"]
    pause_alert = make_alert("info", "paused")
    assert alert_log.publish(pause_alert) == []
    resolved_line = f"info alert resolved: agent not reporting ({WWW})"
    assert resolved_line in summarize_log_lines(
        alert_log.publish(pause_alert, after_s=STABLE_PERIOD_S)
    )


def test_mass_failure_is_rate_limited_and_delays_no_other_kind_or_severity() -> None:
    alert_log = AlertLogHarness()
    flood_alerts = [make_alert("warning", "zone-error", f"zone{n}") for n in range(100)]
    lines = alert_log.publish(*flood_alerts, make_alert("warning", "zone-error", "more"))
    assert [line["fields"].get("subject") for line in lines[BURST_LINES:]] == ["more", None]
    assert (lines[-1]["level"], lines[-1]["fields"]["delayed"]) == ("warning", 100 - BURST_LINES)
    flood_alerts += [make_alert("warning", "zone-error", "more")]
    flood_alerts += [
        make_alert("critical", "zone-error", "late"),
        make_alert("warning", "raft-silent", "m2"),
    ]
    assert [line["fields"]["subject"] for line in alert_log.publish(*flood_alerts)] == [
        "late",
        "m2",
    ]
    later_lines = [alert_log.publish(*flood_alerts, after_s=1) for _ in range(100 - BURST_LINES)]
    subjects = [line["fields"].get("subject") for lines in later_lines for line in lines]
    assert [subject for subject in subjects if subject] == [
        f"zone{n}" for n in range(BURST_LINES, 100)
    ]


def test_active_alert_is_not_resolved_when_more_than_100_change_their_order() -> None:
    # Held changes move to the end of their list whenever their zone is planned again.
    held_alerts = [make_alert("critical", "held-withdrawal", f"c{n}") for n in range(150)]
    alert_log, alert_list, history = (
        AlertLogHarness(),
        AlertCollector(),
        ChangeHistory(lambda *_: None, lambda _: 0),
    )
    lines = []
    for ordered_alerts in (held_alerts, held_alerts[10:] + held_alerts[:10]):
        listed_alerts = alert_list.update(
            ordered_alerts, history, {}, Settings(), Now(0, 0, 0), waits_for_agents=False
        )
        lines += alert_log.publish(*listed_alerts, after_s=1)
    assert lines
    assert [line for line in lines if line["fields"].get("state") == "resolved"] == []


@pytest.mark.parametrize("seed", range(5))
def test_log_converges_on_the_active_alerts_and_never_understates_one(seed: int) -> None:
    rng, changes = random.Random(seed), AlertLogThrottle()
    severities: list[Severity] = ["info", "warning", "critical"]
    active_alerts_by_subject: dict[str, StatusAlert] = {}
    logged_alerts_by_subject: dict[str, StatusAlert] = {}
    for second in range(400):
        subject = f"name{rng.randrange(6)}"
        if second < 300 and active_alerts_by_subject.pop(subject, None) is None:
            active_alerts_by_subject[subject] = make_alert("info", "kind", subject)
        if second < 300 and subject in active_alerts_by_subject:
            active_alerts_by_subject[subject] = make_alert(rng.choice(severities), "kind", subject)
        for line in changes.advance(active_alerts_by_subject.values(), second):
            assert isinstance(line, AlertChange)
            if line.transition == "resolved":
                del logged_alerts_by_subject[line.alert.subject]
            else:
                logged_alerts_by_subject[line.alert.subject] = line.alert
        critical_names = {
            name for name, a in active_alerts_by_subject.items() if a.severity == "critical"
        }
        assert all(logged_alerts_by_subject[name].severity == "critical" for name in critical_names)
    assert logged_alerts_by_subject == active_alerts_by_subject


def test_held_change_has_the_fields_of_its_event_also_when_it_resolves() -> None:
    old_ips, new_ips = ("192.0.2.1", "192.0.2.2"), ("192.0.2.1",)
    held_change = ChangeView(
        "c1", "example.org", RRsetKey(WWW, "A"), old_ips, new_ips, 60, "", "health", "held", 0.0
    )
    alert_log = AlertLogHarness(changes=(held_change,))
    (firing_line,) = alert_log.publish(make_alert("critical", "held-withdrawal", "c1"))
    subject_fields = {"lb": WWW, "address": "192.0.2.2"}
    event_fields = {"event": "held", "id": "c1", "addresses": "192.0.2.2"}
    assert firing_line["fields"].items() >= (subject_fields | event_fields).items()
    EventLog().append(LogEntry(0.0, "held", "held c1: it failed", {}))
    (resolved_line,) = alert_log.publish()
    assert resolved_line["fields"].items() >= subject_fields.items()


def test_zone_is_not_mistaken_for_the_load_balancer_at_its_apex() -> None:
    apex = "example.org"
    alert_log = AlertLogHarness(
        loadbalancers={apex: make_lb_view(apex, ep("http://192.0.2.1:80"))},
        zones={apex: ZoneView(apex, None, None, False, 0, None, None)},
    )
    zone, name = alert_log.publish(
        make_alert("warning", "not-published", f"{apex} at 192.0.2.53"),
        make_alert("warning", "drift", f"{apex} A"),
    )
    assert not {"lb", "address"} & zone["fields"].keys()
    assert (zone["fields"]["event"], zone["fields"]["server"]) == ("not-published", "192.0.2.53")
    assert name["fields"]["lb"] == apex
