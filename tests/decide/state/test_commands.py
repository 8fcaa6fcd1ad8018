"""Operator commands are validated against the current state, then refused or recorded."""

import shlex
from dataclasses import replace

import pytest

from dnslb.decide.events_and_actions import DeadlineReached, SettingsChanged
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

WWW = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"
SHARED_URL = "http://10.0.0.1:8080/ready"


def test_drain_affects_only_one_of_two_addresses_that_share_a_health_check() -> None:
    """An override applies to an endpoint, not to others that share its monitor."""
    sim = ControllerSim(
        settings(make_balancer(WWW, make_endpoint(SHARED_URL, A), make_endpoint(SHARED_URL, B)))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    response = sim.command("drain", A)
    assert response.ok
    assert response.sentence == f"{A} in {WWW} is drained"
    assert sim.dns(WWW) == (B,)
    assert not sim.command("drain", B, is_confirmed=True).ok
    assert sim.command("clear", A).ok
    assert sim.command("drain", SHARED_URL, is_confirmed=True).ok is False
    sim.wait(5)
    assert sim.dns(WWW) == (A, B)


def test_refused_drain_lists_the_load_balancers_where_it_would_succeed() -> None:
    names = ["www.example.org", "api.example.org"]
    lbs = [make_balancer(name, f"tcp://{A}:80", f"tcp://{B}:80") for name in names]
    mail = make_balancer("mail.example.org", f"tcp://{A}:25", f"tcp://{B}:25")
    sim = ControllerSim(settings(mail, *lbs)).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("drain", A, lb=mail.name).ok
    message = sim.command("drain", B).sentence
    assert message.endswith(
        ". The drain is safe for api.example.org, www.example.org; pick one with --lb"
    )
    assert sim.command("drain", B, lb=names[0]).ok
    assert sim.dns(names[0]) == (A,)


@pytest.mark.slow
def test_second_drain_extends_the_expiry_of_the_first() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.vote_all("up")
    sim.wait(5)
    start_wall = sim.now.wall
    assert sim.command("drain", A, expires_wall=start_wall + 60).ok
    assert sim.command("drain", f"tcp://{A}:80", lb=WWW, expires_wall=start_wall + 600).ok
    expiries = {o.lb: o.expires_wall for o in sim.state.operator.overrides.values()}
    assert expiries == {WWW: start_wall + 600, "": start_wall + 60}, "later names keep the first"
    for wait_s, addresses in ((100, (B,)), (600, (A, B))):
        sim.wait(wait_s)
        assert sim.dns(WWW) == addresses


@pytest.mark.slow
def test_drained_endpoint_is_not_counted_as_down() -> None:
    """Alert rules use this number to detect that a name has lost endpoints."""
    sim = ControllerSim(settings(make_balancer(WWW, A, B, "192.0.2.3"))).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("drain", A).ok
    sim.vote_all({B: "down"})
    lb_view = sim.status.loadbalancers[WWW]
    assert (lb_view.healthy_count, lb_view.down_count, lb_view.total) == (1, 1, 3)


def test_rejected_change_stays_listed_and_is_marked_as_dropped() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A)))
    sim.publish(WWW, "198.51.100.1")
    sim.start().vote_all("up")
    sim.wait(5)
    (held_id,) = sim.held_ids()
    assert [change.dropped for change in sim.status.changes] == [False]
    assert sim.command("drop", held_id).ok
    assert [change.dropped for change in sim.status.changes] == [True]


@pytest.mark.slow
@pytest.mark.parametrize("url", [f"tcp://{A}:80", f"{SHARED_URL}?a=b"])
@pytest.mark.parametrize("removed_part", ["endpoint", "load balancer"])
def test_override_of_an_endpoint_removed_from_the_config_can_be_cleared(
    url: str, removed_part: str
) -> None:
    """Otherwise its alert would stay forever, and recommend a command that is refused."""
    two_endpoint_lb = make_balancer(WWW, make_endpoint(url, A), make_endpoint(f"tcp://{B}:80"))
    other_lb = make_balancer("api.example.org", "192.0.2.9")
    sim = ControllerSim(settings(two_endpoint_lb, other_lb, download_interval_s=86400.0)).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("drain", A).ok
    remaining_lbs = [make_balancer(WWW, B)] if removed_part == "endpoint" else []
    sim.settings = settings(*remaining_lbs, other_lb, download_interval_s=86400.0)
    sim.feed(SettingsChanged(sim.settings))
    sim.now = sim.now.advanced_by(7 * 86400)
    sim.feed(DeadlineReached())
    (alert,) = [alert for alert in sim.status.attention if alert.kind == "endless-drain"]
    args = shlex.split(alert.next)
    assert args[:4] == ["dnslbctl", "--lb", WWW, "clear"]
    assert sim.command("clear", args[4], lb=args[2]).ok
    assert not sim.state.operator.overrides


@pytest.mark.slow
@pytest.mark.parametrize(
    "spelling",
    [
        "2001:DB8:0::1",
        " [2001:db8::1]",
        "HTTPS://[2001:DB8::1]",
        "[2001:DB8::1]:443",
        "https://[2001:DB8::1]:443=2001:db8:0::1",
    ],
)
def test_commands_accept_every_spelling_of_an_endpoint(spelling: str) -> None:
    sim = ControllerSim(
        settings(make_balancer(WWW, make_endpoint("https://[2001:db8::1]:443"), A))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    response = sim.command("drain", spelling)
    assert response.sentence == f"2001:db8::1 in {WWW} is drained"
    assert sim.command("clear", spelling).ok


@pytest.mark.slow
def test_repeated_clear_or_release_succeeds_but_an_unknown_name_fails() -> None:
    """A deployment can be repeated."""
    fra_endpoint = replace(make_endpoint(f"tcp://{A}:80"), site="fra")
    www_lb, old_lb = make_balancer(WWW, fra_endpoint, B), make_balancer("old.example.org", B)
    sim = ControllerSim(settings(www_lb, old_lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    assert sim.command("drain", A).ok
    responses = [sim.command("clear", A) for _ in range(2)]
    assert [response.ok for response in responses] == [True, True]
    assert responses[1].sentence.startswith(f"no override to clear for {A}")
    for bad_subject in ("192.0.2.9", "site:ham", WWW):
        assert not sim.command("clear", bad_subject).ok
    assert not sim.command("clear", A, lb="api.example.org").ok
    assert not sim.command("clear", A, lb=old_lb.name).ok

    assert sim.command("drain", "site:fra").ok
    assert "dnslbctl clear site:fra" in sim.command("clear", A).sentence
    assert [sim.command("clear", "site:fra").ok for _ in range(2)] == [True, True]

    assert sim.command("resume").ok
    assert sim.command("resume", WWW).ok
    assert not sim.command("resume", "wwww.example.org").ok
    assert sim.command("pause", "example.org").ok
    assert "dnslbctl resume example.org" in sim.command("resume", WWW).sentence
    assert sim.command("pause", WWW).ok
    response = sim.command("resume", WWW)
    assert response.ok
    assert "dnslbctl resume example.org" in response.sentence

    sim.feed(SettingsChanged(settings(www_lb)))
    assert [sim.command("release", old_lb.name).ok for _ in range(2)] == [True, True]
    assert not sim.command("release", "odl.example.org").ok


def test_sync_reads_only_the_named_zones_and_rejects_unknown_names() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A), make_balancer("www.example.net", A)))
    sim.zones = ("example.org", "example.net")
    sim.start()
    sim.vote_all("up")
    sim.wait(5)
    sim.holds_reads = True
    response = sim.command("sync", "example.com")
    assert not response.ok
    assert response.sentence == "example.com is not a load balancer or zone that dnslb manages"
    response = sim.command("sync", WWW)
    assert (response.ok, response.sentence) == (
        True,
        f"requested a sync of {WWW}",
    )
    assert [read.zone for read in sim.pending_reads] == ["example.org"]
    assert sim.command("sync").ok
    assert sorted(read.zone for read in sim.pending_reads) == ["example.net", "example.org"]


def test_drain_reports_that_it_removes_the_expiry_of_an_earlier_drain() -> None:
    sim = ControllerSim(
        settings(make_balancer(WWW, make_endpoint(SHARED_URL, A), make_endpoint(SHARED_URL, B)))
    ).start()
    sim.vote_all("up")
    sim.wait(5)
    assert "replaces" not in sim.command("drain", A, expires_wall=4e9).sentence
    assert "which would have expired at 2096-10-02" in sim.command("drain", A).sentence
    assert "replaces" not in sim.command("drain", A).sentence


def test_second_pause_reports_the_pause_that_it_replaces() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, make_endpoint(SHARED_URL, A)))).start()
    assert sim.command("pause", reason="audit").sentence == "DNS updates paused"
    assert sim.command("pause", reason="move").sentence == (
        'DNS updates were already paused by kim (reason "audit"); replaced that pause'
    )


def test_command_with_a_partial_name_suggests_the_full_name() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, make_endpoint(SHARED_URL, A)))).start()
    assert sim.command("learn", "www").sentence.endswith(f"full name; did you mean {WWW}?")
