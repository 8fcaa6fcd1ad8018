"""Auto-detected checks: what is detected, by which instance, and what is published meanwhile."""

from __future__ import annotations

import pytest

from dnslb.decide.events_and_actions import LeaseChanged, SettingsChanged
from tests.decide.auto_check_servers import (
    CLOSED,
    REFUSED,
    WWW,
    Responses,
    auto_checked_balancer,
    report_responses,
)
from tests.decide.controller_sim import ControllerSim, balancer, settings

A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def report_for(sim: ControllerSim, responses_by_address: Responses, seconds: float = 5.0) -> None:
    """Let all agents report these responses, also for the checks that are derived from them."""
    for _ in range(3):
        report_responses(sim, responses_by_address)
    for _ in range(int(seconds // 5)):
        sim.wait(5, keep_fresh=False)
        report_responses(sim, responses_by_address)


def published_sim(*addresses: str, **options: object) -> ControllerSim:
    sim = ControllerSim(settings(auto_checked_balancer(*addresses), **options))
    sim.publish(WWW, *addresses)
    return sim.start()


def monitor_urls(sim: ControllerSim) -> list[str]:
    return [monitor.url for monitor in sim.status.monitors.monitors]


def test_dns_is_unchanged_until_a_check_is_auto_detected_and_then_follows_health() -> None:
    sim = published_sim(A, B)
    assert monitor_urls(sim)[:2] == [f"https://{A}:443/", f"http://{A}:80/"]
    report_for(sim, {A: (REFUSED, REFUSED), B: (REFUSED, REFUSED)}, 60)
    assert sim.dns(WWW) == (A, B)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "visitors"]
    assert "192.0.2.1: https connection refused" in alert.sentence
    assert "smtp://192.0.2.1" in alert.next
    report_for(sim, {A: ("200", "200"), B: ("200", "200")})
    assert monitor_urls(sim) == [
        f"https://{A}:443/",
        f"tcp://{A}:443",
        f"https://{B}:443/",
        f"tcp://{B}:443",
    ]
    assert "visitors" not in sim.alert_kinds()
    report_for(sim, {A: ("200", "200"), B: ("502", "200")})
    assert sim.dns(WWW) == (A,)


def test_status_shows_one_endpoint_per_address_regardless_of_its_checks() -> None:
    sim = published_sim(A, B)
    url = f"https://{WWW}/"

    def endpoint_states() -> list[tuple[str, str, str]]:
        view = sim.status.loadbalancers[WWW]
        healthy_views = [
            endpoint_view for endpoint_view in view.endpoints if endpoint_view.counts_as == "living"
        ]
        assert (view.living, view.total) == (len(healthy_views), 2)
        return [
            (endpoint_view.endpoint.address, endpoint_view.asks, endpoint_view.verdict.state)
            for endpoint_view in view.endpoints
        ]

    assert endpoint_states() == [(A, url, "unknown"), (B, url, "unknown")]
    for response, state in (("200", "up"), ("502", "down"), ("200", "up"), (CLOSED, "down")):
        report_for(sim, {A: ("200", "200"), B: (response, "200")})
        assert endpoint_states() == [(A, url, "up"), (B, url, state)]


def test_server_that_was_never_healthy_is_unknown_and_stays_published() -> None:
    """Safety rule 4.14."""
    sim = published_sim(A, B)
    report_for(sim, {A: ("200", "200"), B: (REFUSED, REFUSED)}, 60)
    assert sim.dns(WWW) == (A, B)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "visitors"]
    assert alert.sentence.startswith(f"{B} never passed the health check of {WWW}")
    assert sim.command("drain", B, lb=WWW).ok
    assert sim.dns(WWW) == (A,)


def test_once_healthy_server_that_fails_is_withdrawn_even_by_a_new_leader() -> None:
    sim = published_sim(A, B)
    report_for(sim, {A: ("200", "200"), B: (REFUSED, REFUSED)}, 10)
    report_for(sim, {A: ("200", "200"), B: ("200", "200")}, 10)
    successor = ControllerSim(sim.settings, state=sim.state, records=sim.records)
    successor.start()
    report_for(successor, {A: ("200", "200"), B: (REFUSED, REFUSED)})
    assert successor.dns(WWW) == (A,)


def test_one_agent_alone_cannot_determine_the_auto_detected_check() -> None:
    """Safety rule 4.14."""
    sim = published_sim(A)
    report_responses(sim, {A: ("200", "200")}, "a1")
    assert f"http://{A}:80/" in monitor_urls(sim)
    report_responses(sim, {A: ("200", "200")}, "a2")
    assert f"http://{A}:80/" not in monitor_urls(sim)


def test_status_404_from_all_servers_counts_as_down_until_the_learn_command() -> None:
    sim = published_sim(A, B)
    report_for(sim, {A: ("200", "200"), B: ("200", "200")})
    report_for(sim, {A: ("404", "404"), B: ("404", "404")}, 120)
    assert sim.status.loadbalancers[WWW].state == "down"
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "visitors"]
    assert alert.next.endswith(f"dnslbctl learn {WWW}")
    assert sim.command("learn", WWW).ok
    report_for(sim, {A: ("404", "404"), B: ("404", "404")})
    assert sim.status.loadbalancers[WWW].state == "healthy"
    assert sim.dns(WWW) == (A, B)


def test_temporary_certbot_listener_does_not_change_the_auto_detected_check() -> None:
    """Certbot listens on port 80 of a mail server for a few seconds."""
    sim = published_sim(A, B)
    mail_responses, certbot_responses = (REFUSED, REFUSED), (REFUSED, "200")
    report_for(sim, {A: mail_responses, B: mail_responses})
    report_for(sim, {A: certbot_responses, B: mail_responses}, 20)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "visitors"]
    assert "started to respond" in alert.sentence
    report_for(sim, {A: mail_responses, B: mail_responses}, 60)
    assert f"http://{A}:80/" in monitor_urls(sim)
    assert sim.dns(WWW) == (A, B)
    report_for(sim, {A: certbot_responses, B: certbot_responses}, 40)
    assert f"https://{A}:443/" in monitor_urls(sim)
    assert "visitors" not in sim.alert_kinds()
    report_for(sim, {A: certbot_responses, B: mail_responses})
    assert sim.dns(WWW) == (A,)


def test_check_moves_from_http_to_https_once_all_servers_serve_https() -> None:
    sim = published_sim(A, B)
    report_for(sim, {A: (REFUSED, "200"), B: (REFUSED, "200")})
    assert f"tcp://{A}:80" in monitor_urls(sim)
    report_for(sim, {A: ("200", REFUSED), B: (REFUSED, "200")}, 60)
    assert f"tcp://{A}:80" in monitor_urls(sim)
    report_for(sim, {A: ("200", REFUSED), B: ("200", REFUSED)}, 25)
    assert f"tcp://{A}:80" in monitor_urls(sim)
    report_for(sim, {A: ("200", REFUSED), B: ("200", REFUSED)}, 15)
    assert f"tcp://{A}:443" in monitor_urls(sim)
    assert sim.status.loadbalancers[WWW].state == "healthy"


def test_auto_detected_https_check_never_downgrades_to_http() -> None:
    """Safety rule 4.14."""
    sim = published_sim(A)
    report_for(sim, {A: ("200", "200")})
    report_for(sim, {A: (REFUSED, "200")}, 300)
    assert sim.status.loadbalancers[WWW].state == "down"
    assert sim.dns(WWW) == (A,)


def test_auto_detected_check_never_starts_accepting_an_error_status() -> None:
    """Rule 4.14 of `safety.md`."""
    sim = published_sim(A)
    report_for(sim, {A: (REFUSED, "200")})
    report_for(sim, {A: ("404", "502")}, 300)
    assert sim.status.loadbalancers[WWW].state == "down"


def test_only_the_port_is_checked_if_agents_do_not_trust_the_certificate() -> None:
    sim = published_sim(A, B)
    tls_error = "certificate: it is self-signed, not issued by our CA"
    report_for(sim, {A: (tls_error, REFUSED), B: (tls_error, REFUSED)})
    assert sim.status.loadbalancers[WWW].state == "healthy"
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "visitors"]
    assert "ca = " in alert.next
    report_for(sim, {A: (tls_error, REFUSED), B: (REFUSED, REFUSED)})
    assert sim.dns(WWW) == (A,)
    report_for(sim, {A: ("200", REFUSED), B: (REFUSED, REFUSED)})
    assert f"https://{A}:443/" in monitor_urls(sim)


def test_override_survives_a_change_of_the_auto_detected_check() -> None:
    sim = published_sim(A, B, adopt_existing=True)
    report_for(sim, {A: (REFUSED, REFUSED), B: (REFUSED, REFUSED)})
    response = sim.command("drain", A)
    assert (response.ok, response.sentence) == (True, f"{A} in {WWW} is drained")
    assert sim.dns(WWW) == (B,)
    report_for(sim, {A: ("200", "200"), B: ("200", "200")})
    assert sim.dns(WWW) == (B,)
    assert sim.command("clear", f"https://{A}").sentence == f"override cleared for {A} in {WWW}"
    report_for(sim, {A: ("200", "200"), B: ("200", "200")})
    assert sim.dns(WWW) == (A, B)


@pytest.mark.parametrize("is_leader", [True, False])
def test_only_the_leader_stores_auto_detected_checks(is_leader: bool) -> None:
    sim = published_sim(A)
    if not is_leader:
        sim.feed(LeaseChanged(None))
    report_for(sim, {A: ("200", "200")})
    assert bool(sim.state.checkpoint.ways) is is_leader


def test_auto_detected_check_is_forgotten_when_the_name_stops_using_it() -> None:
    sim = published_sim(A)
    report_for(sim, {A: ("200", "200")})
    assert sim.state.checkpoint.ways[WWW].lived == (A,)
    sim.feed(SettingsChanged(settings(balancer(WWW, A))))
    assert sim.state.checkpoint.ways == {}
    assert not sim.command("learn", WWW).ok


def test_failure_to_store_an_auto_detected_check_is_reported_and_retried() -> None:
    sim = published_sim(A)
    sim.commit_errors.extend(["b did not say that it would understand it"] * 2)
    report_for(sim, {A: ("200", "200")}, 0)
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "visitors"]
    assert "b did not say" in alert.sentence
    assert alert.next.startswith("fix the storage error")
    report_for(sim, {A: ("200", "200")}, 20)
    assert sim.status.loadbalancers[WWW].state == "healthy"


def test_five_hundred_names_on_a_server_share_its_checks() -> None:
    names = [f"n{i}.example.org" for i in range(500)]
    sim = ControllerSim(settings(*(auto_checked_balancer(A, name=name) for name in names))).start()
    report_responses(sim, {A: ("200", "200")})
    monitors = sim.status.monitors.monitors
    assert [m.url for m in monitors if m.protocol == "tcp"] == [f"tcp://{A}:443"]
    https_check_rates = [1 / m.interval_s for m in monitors if m.protocol == "https"]
    assert len(https_check_rates) == 500
    assert sum(https_check_rates) <= 1.0
