"""The alerts and pages of an installation that has a zone for each customer."""

from dataclasses import replace

import pytest

from dnslb.advice import many_zones
from dnslb.api.alert_kinds import Kind
from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.decide.events_and_actions import (
    PublicationChecked,
    SettingsChanged,
    ZonesPossiblyChanged,
)
from dnslb.incidents.incident_log import IncidentLog
from dnslb.incidents.problems import problems_by_key
from dnslb.incidents.recovery import STARTUP_GRACE_S
from dnslb.incidents.root_causes import link_to_root_causes
from dnslb.model.dns.records import RRsetKey, ServerLag, VerificationReport
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.views.status import StatusAlert
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

ZONES = ("c1.example", "c2.example", "c3.example")
A, B, C, D = (f"192.0.2.{n}" for n in range(1, 5))
SECONDARY = "192.0.2.53"


def customers(*names: str, kind: str = "bind") -> ControllerSim:
    lbs = [make_balancer(name, A, B, C, D) for name in names]
    config = settings(*lbs, kind=kind, unverified=None, agents=("a1",), guard=GuardSettings(1.0))
    sim = ControllerSim(config, ZONES).start()
    sim.vote_all("up")
    sim.wait(70)
    return sim


def report_lag(sim: ControllerSim, zone: str, server: str, failed_address: str) -> None:
    key = RRsetKey(zone, "A")
    lag = ServerLag(server, False, "returns old records", (str(key),), 1, sim.now.wall, True)
    served_ips = ((key, (A, failed_address)),)
    sim.feed(PublicationChecked(VerificationReport(zone, lagging=(lag,), served_ips=served_ips)))


def alerts_of(sim: ControllerSim, kind: str) -> list[StatusAlert]:
    return [alert for alert in sim.status.attention if alert.kind == kind]


def count_pages(sim: ControllerSim, log: IncidentLog) -> int:
    """Return the number of critical messages in the next 20 s."""
    count = 0
    sim.vote_all({})
    for _ in range(20):
        sim.wait(1)
        alerts = tuple(link_to_root_causes(sim.status.attention, sim.status.zones))
        log.update(problems_by_key(replace(sim.status, attention=alerts)), sim.now)
        for message in list(log.due_messages(sim.now)):
            log.record_delivery(message, sim.now)
            count += message.incident.severity == "critical"
    return count


@pytest.mark.slow
@pytest.mark.parametrize(
    ("server", "address", "further_pages"),
    [
        (f"ns.c1.example ({SECONDARY})", B, 0),
        (f"ns.c2.example ({SECONDARY})", B, 0),
        ("ns.c1.example (192.0.2.54)", B, 1),
        (f"ns.c1.example ({SECONDARY})", C, 1),
    ],
)
def test_further_lagging_zone_pages_only_for_another_server_or_name_server(
    server: str, address: str, further_pages: int
) -> None:
    sim = customers(*ZONES)
    log = IncidentLog((), sim.now.advanced_by(-STARTUP_GRACE_S))
    sim.vote_all({B: "down", C: "down"})
    report_lag(sim, ZONES[0], f"ns.c1.example ({SECONDARY})", B)
    assert count_pages(sim, log) == 1
    report_lag(sim, ZONES[1], server, address)
    assert count_pages(sim, log) == further_pages
    assert len(alerts_of(sim, "failover-blocked")) == 2


@pytest.mark.slow
@pytest.mark.parametrize(
    ("kind", "zone_count", "is_named"), [("bind", 3, True), ("bind", 2, False), ("exec", 3, False)]
)
def test_one_lagging_zone_among_many_names_the_rates_of_bind(
    monkeypatch: pytest.MonkeyPatch, kind: str, zone_count: int, is_named: bool
) -> None:
    monkeypatch.setattr(many_zones, "FEW_ZONES_MAX", 2)
    sim = customers(*ZONES[:zone_count], kind=kind)
    sim.vote_all({B: "down"})
    report_lag(sim, ZONES[0], SECONDARY, B)
    sim.wait(2)
    for alert_kind in ("not-published", "failover-blocked"):
        (alert,) = alerts_of(sim, alert_kind)
        assert ("notify-rate" in alert.next and "serial-query-rate" in alert.next) == is_named


def break_zones(sim: ControllerSim, *zones: str) -> None:
    sim.refuse_reads("the server does not have this zone")
    sim.feed(ZonesPossiblyChanged(zones))
    sim.wait(30)


def keep_first_name(sim: ControllerSim) -> None:
    sim.feed(SettingsChanged(replace(sim.settings, loadbalancers=sim.settings.loadbalancers[:1])))


@pytest.mark.slow
def test_errors_in_zones_with_only_released_names_are_warnings_until_the_release() -> None:
    sim = customers(*ZONES)
    keep_first_name(sim)
    break_zones(sim, *ZONES[1:])
    assert "critical" not in {alert.severity for alert in sim.status.attention}
    for zone, alert in zip(ZONES[1:], alerts_of(sim, "zone-error"), strict=True):
        assert alert.next.endswith(f"dnslbctl release {zone}")
        assert sim.command("release", zone).ok
    assert alerts_of(sim, "zone-error") == []


def test_severity_of_a_zone_error_follows_the_configuration() -> None:
    sim = customers(*ZONES[:2])
    break_zones(sim, ZONES[1])
    keep_first_name(sim)
    assert [alert.severity for alert in alerts_of(sim, "zone-error")] == ["warning"]
    sim.feed(SettingsChanged(sim.settings))
    assert [alert.severity for alert in alerts_of(sim, "zone-error")] == ["critical"]


def test_zone_error_is_critical_while_one_name_is_still_configured() -> None:
    sim = customers(ZONES[0], f"www.{ZONES[0]}")
    keep_first_name(sim)
    break_zones(sim, ZONES[0])
    assert [alert.severity for alert in alerts_of(sim, "zone-error")] == ["critical"]


@pytest.mark.parametrize("kind", [Kind.BROKEN_ZONE_FILE, Kind.NOT_LOADED, Kind.OLD_ZONE_SERVED])
def test_zone_file_error_pages_only_for_a_zone_with_a_configured_name(kind: Kind) -> None:
    sim = customers(*ZONES[:2], kind="file")
    keep_first_name(sim)
    registry = ActiveAlerts(lambda: sim.now.wall, lambda: None)
    for zone in ZONES[:2]:
        registry.put("critical", kind, zone, "the file does not load", "fix it")
    configured, released = (a for a in registry.merge_into(sim.status).attention if a.kind == kind)
    assert (configured.subject, configured.severity) == (ZONES[0], "critical")
    assert released.severity == "warning"
    assert released.next.endswith(f"dnslbctl release {ZONES[1]}")
