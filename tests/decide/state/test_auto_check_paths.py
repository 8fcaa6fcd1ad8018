"""What DNS does for auto-detected checks with ``path`` and ``options-path``."""

from __future__ import annotations

from collections.abc import Mapping

from dnslb.decide.events_and_actions import ReportArrived, SettingsChanged
from dnslb.model.balancers.auto_checks import (
    checks_before_detection,
    is_options_check,
    template_endpoint,
)
from dnslb.model.balancers.loadbalancer import LoadBalancer, Policy
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.auto_check_servers import WWW, result
from tests.decide.world import World, settings
from tests.reasons import decoded

A, B = "192.0.2.1", "192.0.2.2"


def site(path: str = "/", options_path: str = "") -> LoadBalancer:
    servers = [template_endpoint(WWW, address, path) for address in (A, B)]
    visits = checks_before_detection(servers, options_path)
    return LoadBalancer(WWW, visits.checks, Policy(returns_at_once=True), visits=visits)


def publishing(lb: LoadBalancer) -> World:
    world = World(settings(lb))
    world.publish(WWW, A, B)
    return world.start()


def see(world: World, statuses: Mapping[str, tuple[str, str]]) -> None:
    """Report for 15 s each address's status codes for GET and for OPTIONS."""
    for _ in range(3):
        for agent in 3 * world.settings.agents:
            monitors, now = world.status.monitors, world.now
            said = [
                result(one, (statuses[one.host][is_options_check(one)],) * 2)
                for one in monitors.monitors
            ]
            votes = bytes(DOWN if text else UP for text in said)
            reasons = decoded({i: text for i, text in enumerate(said) if text})
            world.feed(
                ReportArrived(Report(agent, monitors, votes, now.mono, now.wall, reasons=reasons))
            )
        world.wait(5, keep_fresh=False)


def test_failed_options_request_withdraws_a_server_whose_page_is_cached() -> None:
    world = publishing(site(options_path="/api/x"))
    see(world, {A: ("200", "404"), B: ("200", "501")})
    assert world.dns(WWW) == (A, B)
    see(world, {A: ("200", "405"), B: ("200", "502")})
    assert world.dns(WWW) == (A,)
    requests = [one.asks for one in world.status.loadbalancers[WWW].endpoints]
    assert requests == [f"https://{WWW}/", f"https://{WWW}/api/x"]
    assert world.status.loadbalancers[WWW].endpoints[1].reason.startswith("OPTIONS request: ")


def test_misspelled_path_is_reported_and_leaves_dns_unchanged() -> None:
    world = publishing(site("/helth"))
    see(world, {A: ("404", ""), B: ("404", "")})
    assert world.dns(WWW) == (A, B)
    (alert,) = [one for one in world.status.attention if one.kind == "visitors"]
    assert "404" in alert.sentence
    assert alert.next.startswith("set path to a page that works")


def test_adding_a_path_keeps_drains_and_the_detected_check() -> None:
    world = publishing(site())
    see(world, {A: ("200", ""), B: ("200", "")})
    assert world.command("drain", B, lb=WWW).ok
    world.feed(SettingsChanged(settings(site("/health", "/health"))))
    see(world, {A: ("200", "405"), B: ("200", "405")})
    assert f"https://{A}:443/health" in [one.url for one in world.status.monitors.monitors]
    assert world.dns(WWW) == (A,)


def test_changed_front_page_still_advises_learn_while_options_succeeds() -> None:
    world = publishing(site(options_path="/api/x"))
    see(world, {A: ("200", "404"), B: ("200", "404")})
    see(world, {A: ("404", "404"), B: ("404", "404")})
    assert any(f"dnslbctl learn {WWW}" in one.next for one in world.status.attention)
