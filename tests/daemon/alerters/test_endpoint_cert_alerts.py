"""Expiring endpoint certificates raise one alert a day, until all agents see renewed ones."""

from dataclasses import replace

import pytest

from dnslb.daemon.alerters.endpoint_cert_alerts import CertificateExpiryAlerter
from dnslb.model.balancers.loadbalancer import EndpointSpec, LoadBalancer
from dnslb.model.balancers.monitor_list import MonitorList
from dnslb.model.checks.monitor import Monitor
from dnslb.model.votes.health import DOWN, UP, Report

MONITORS = MonitorList(tuple(Monitor("https", f"192.0.2.{i}", 443) for i in range(1, 6)))
DAY_S = 86_400.0


class FakeAlerts:
    """Implements `dnslb.ports.Alerts`."""

    def __init__(self) -> None:
        self.messages_by_subject: dict[str | None, str] = {}
        self.severity = ""

    def put(self, severity: str, kind: str, subject: str, sentence: str, next_step: str) -> None:
        self.messages_by_subject[subject] = sentence
        self.severity = severity

    def clear(self, kind: str, subject: str | None = None) -> None:
        del self.messages_by_subject[subject]


def make_report(
    agent: str, expiry_by_index: dict[int, float], *, is_complete: bool = True
) -> Report:
    votes = bytes([UP]) * len(MONITORS)
    return Report(
        agent, MONITORS, votes, 0.0, 0.0, complete=is_complete, cert_expiries=expiry_by_index
    )


def test_expiry_alerts_are_grouped_by_day_and_resolve_on_renewal() -> None:
    alerts = FakeAlerts()
    certificates = CertificateExpiryAlerter(alerts)
    agents = ["a", "b"]
    certificates.add_report(make_report("a", {4: 2 * DAY_S, 0: DAY_S, 1: DAY_S + 9}), agents)
    certificates.add_report(make_report("b", {0: DAY_S, 2: DAY_S, 3: DAY_S}), agents)
    certificates.add_report(make_report("stranger", {0: 5 * DAY_S}), agents)
    urls = [f"https://192.0.2.{i}:443" for i in (1, 3, 4, 2)]
    expected_messages_by_subject = {
        "1970-01-02": f"the certificate chain of {', '.join(urls)} expires on 1970-01-02",
        "1970-01-03": "the certificate chain of https://192.0.2.5:443 expires on 1970-01-03",
    }
    assert alerts.messages_by_subject == expected_messages_by_subject
    certificates.add_report(make_report("a", {}, is_complete=False), agents)  # it has restarted
    assert alerts.messages_by_subject == expected_messages_by_subject
    certificates.add_report(make_report("a", {}), agents)
    assert list(alerts.messages_by_subject) == ["1970-01-02"]
    certificates.add_report(make_report("a", {}), ["a"])  # b has left the configuration
    assert alerts.messages_by_subject == {}


def test_own_client_certificate_has_an_alert_until_it_is_renewed() -> None:
    alerts = FakeAlerts()
    certificates = CertificateExpiryAlerter(alerts)
    certificates.set_client_expiries({"/a.pem": DAY_S})
    assert "/a.pem has the expiry date 1970-01-02 00:00Z" in alerts.messages_by_subject["/a.pem"]
    certificates.set_client_expiries({})
    assert alerts.messages_by_subject == {}


def test_websites_on_one_address_are_named_with_their_own_dates_earliest_first() -> None:
    days_by_name = {"a.example": 12.5, "b.example": 2.0, "c.example": 12.0}
    checks = [
        Monitor("https", address, 443, "/", host_header=name)
        for name in days_by_name
        for address in ("192.0.2.1", "192.0.2.2")
    ]
    expiries = {i: days_by_name[check.host_header or ""] * DAY_S for i, check in enumerate(checks)}
    report = Report("a", MonitorList(tuple(checks)), bytes([UP]) * 6, 0.0, 0.0, complete=True)
    alerts = FakeAlerts()
    CertificateExpiryAlerter(alerts).add_report(replace(report, cert_expiries=expiries), ["a"])
    at = "(at 192.0.2.1, 192.0.2.2)"
    assert list(alerts.messages_by_subject.values()) == [
        f"the certificate chain of b.example {at} expires on 1970-01-03",
        f"the certificate chain of c.example {at}, a.example {at} expires on 1970-01-13",
    ]


@pytest.mark.parametrize(
    ("expiries", "votes", "now_wall", "severity"),
    [
        ({0: DAY_S, 1: DAY_S}, [UP, UP], DAY_S + 1, "critical"),
        ({0: DAY_S}, [UP, DOWN], DAY_S + 1, "critical"),
        ({0: DAY_S}, [UP, UP], DAY_S + 1, "warning"),
        ({0: DAY_S}, [DOWN, UP], DAY_S + 1, "warning"),
        ({0: DAY_S, 1: DAY_S}, [UP, UP], 40 * DAY_S, "warning"),
    ],
)
def test_expiry_pages_only_if_recent_and_no_working_server_has_a_current_certificate(
    expiries: dict[int, float], votes: list[int], now_wall: float, severity: str
) -> None:
    checks = [Monitor("tcp", f"192.0.2.{i}", 993, service="imaps") for i in (1, 2)]
    lb = LoadBalancer("mail.example.org", tuple(EndpointSpec(m, m.host) for m in checks))
    alerts = FakeAlerts()
    certificates = CertificateExpiryAlerter(alerts, lambda _: [lb])
    report = Report("a", MonitorList.of([lb]), bytes(votes), 0.0, 0.0, cert_expiries=expiries)
    certificates.add_report(report, ["a"])
    assert alerts.severity == "warning"
    certificates.add_report(replace(report, arrived_wall=now_wall), ["a"])
    assert alerts.severity == severity
    assert "expired on 1970-01-02" in alerts.messages_by_subject["1970-01-02"]
