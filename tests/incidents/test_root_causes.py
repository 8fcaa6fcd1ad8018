"""One cause with many effects raises one alert."""

import pytest

from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.incidents.root_causes import link_to_root_causes
from dnslb.model.dns.records import Failure
from dnslb.model.views.status import AlertFacts, ZoneView
from tests.decide.controller_sim import ControllerSim, make_balancer, settings
from tests.doubles.operations import make_alert

FAILING_ZONE_VIEWS = {
    "a.org": ZoneView("a.org", None, None, False, 1, "fails", None, provider="x"),
    "b.org": ZoneView("b.org", None, None, False, 1, "fails", None, provider="y"),
}


@pytest.mark.parametrize(
    ("alert_specs", "expected_roots"),
    [
        (
            "no-quorum-of-agents agents, agent-silent a1, unknown www, released old",
            "agents old",
        ),
        ("agent-suspect a1, unknown www, disagreement api", "a1"),
        ("agent-suspect a1, agent-suspect a2, unknown www", "a1 a2 www"),
        (
            "disagreements verdicts, disagreement a, degraded a, unknown b, degraded c",
            "verdicts b c",
        ),
        ("disagreements verdicts, disagreement a, disagreement b, agent-suspect a1", "a1"),
        ("raft-no-leader m1, raft-refused m2, raft-refused m3, raft-address m1", "m1 m1"),
        ("raft-no-leader m1, raft-silent m3, agent-silent m3", "m1"),
        ("raft-silent m3, raft-refused m3, raft-refused m4", "m3 m4"),
        ("raft-silent m3, agent-silent m3, raft-no-reserve cluster, agent-silent a4", "m3 a4"),
        ("raft-silent m2, raft-silent m3, raft-no-reserve cluster", "m2 m3 cluster"),
        ("agent-silent a1, unknown www, zone-error a.org", "a1 www a.org"),
        ("zone-errors zones at x, zone-error a.org, zone-error b.org", "zones at x b.org"),
        ("resigned dnslb, zone-error a.org, released old", "dnslb old"),
        (
            "broken-zone-file a.org, not-published a.org at ns1, not-published b.org at ns1",
            "a.org b.org at ns1",
        ),
        (
            "broken-zone-file a.org (x), old-zone-served a.org (x), old-zone-served b.org (y)",
            "a.org (x) b.org (y)",
        ),
        (
            (
                "reload-failed file-reload-command (x), old-zone-served a.org (x), "
                "not-published a.org at ns1, not-published b.org at ns1"
            ),
            "file-reload-command (x) b.org at ns1",
        ),
    ],
)
def test_alerts_explained_by_a_root_cause_are_grouped_under_it(
    alert_specs: str, expected_roots: str
) -> None:
    alerts = [
        make_alert("info", kind, subject)
        for kind, _, subject in (text.partition(" ") for text in alert_specs.split(", "))
    ]
    root_subjects = [
        alert.subject
        for alert in link_to_root_causes(alerts, FAILING_ZONE_VIEWS)
        if alert.part_of is None
    ]
    assert " ".join(root_subjects) == expected_roots


def test_rejected_credentials_explain_the_zones_with_the_same_error() -> None:
    facts = AlertFacts(provider_error="no such user")
    credentials_alert = make_alert(kind="credentials-rejected", subject="autodns")._replace(
        facts=facts
    )
    zone_alerts = [make_alert(kind="zone-error", subject=name) for name in ("a.org", "b.org")]
    zone_alerts[0] = zone_alerts[0]._replace(facts=facts)
    alerts = link_to_root_causes([credentials_alert, *zone_alerts], FAILING_ZONE_VIEWS)
    assert [alert.part_of for alert in alerts] == [None, "autodns", None]


def test_readiness_alert_explains_the_zone_alert_with_the_same_error() -> None:
    readiness_alert = make_alert(kind="not-ready", subject="www.a.org")
    readiness_alert = readiness_alert._replace(facts=AlertFacts(provider_error="a.org is frozen"))
    zone_alerts = [
        make_alert(kind="zone-error", subject=name)._replace(facts=AlertFacts(provider_error=error))
        for name, error in (("a.org", "www.a.org: a.org is frozen"), ("b.org", "timeout"))
    ]
    alerts = link_to_root_causes([readiness_alert, *zone_alerts], FAILING_ZONE_VIEWS)
    assert [alert.part_of for alert in alerts] == [None, "www.a.org", None]


def test_unreachable_name_server_alert_groups_only_its_own_zones() -> None:
    server_alert = make_alert(kind="server-silent", subject="the DNS server (x)")
    zone_alerts = [make_alert(kind="zone-error", subject=name) for name in ("a.org", "b.org")]
    propagation_alert = make_alert(kind="not-published", subject="a.org at ns2.example.org")
    alerts = link_to_root_causes(
        [server_alert, *zone_alerts, propagation_alert], FAILING_ZONE_VIEWS
    )
    assert [alert.part_of for alert in alerts] == [
        None,
        server_alert.subject,
        None,
        server_alert.subject,
    ]


def test_several_failing_zones_of_one_provider_raise_one_alert() -> None:
    lbs = [make_balancer(f"www.{zone}", "192.0.2.1") for zone in ("a.org", "b.org", "c.org")]
    sim = ControllerSim(settings(*lbs), zones=("a.org", "b.org", "c.org")).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.refuse_reads("the provider answered 503")
    sim.feed(SettingsChanged(settings(*lbs)))
    sim.command("sync")
    (group_alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-errors"]
    assert group_alert.sentence == "3 zones cannot be read or written: the provider answered 503"
    assert {alert.severity for alert in sim.status.attention} == {"warning"}
    sim.wait(400)
    (group_alert,) = [alert for alert in sim.status.attention if alert.kind == "zone-errors"]
    assert group_alert.severity == "critical"
    sim.refuse_reads(None)
    sim.command("sync")
    assert sim.status.attention == ()


def test_zone_alert_carries_the_server_that_does_not_respond() -> None:
    sim = ControllerSim(settings(make_balancer("www.example.org", "192.0.2.1")))
    sim.read_failures.append(Failure("temporary", "any text", silent_server="192.0.2.53:53"))
    sim.start()
    (alert,) = (candidate for candidate in sim.status.attention if candidate.kind == "zone-error")
    assert alert.facts == AlertFacts(server="192.0.2.53:53", provider_error="any text")
