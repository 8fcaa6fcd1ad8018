"""One cause is one alert in text and notifications, and a page is enough to act on."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.control.alert_facts import linked_alert_message
from dnslb.control.client_impact import flapping_message
from dnslb.control.served_records import served_dns_message
from dnslb.daemon.notify.delivery import build_payload
from dnslb.daemon.notify.incidents import IncidentLog
from dnslb.daemon.notify.problems import problems_in
from dnslb.decide.events_and_actions import PublicationChecked, SettingsChanged
from dnslb.decide.status.alerts.root_causes import link_to_root_causes
from dnslb.decide.status.explanations import RCODE_KEY_REFUSED
from dnslb.model.dns.records import Failure, ServerLag, VerificationReport
from dnslbctl.pages.alerts import alerts_page, root_cause_alerts
from dnslbctl.text.output import Terminal
from tests.decide.auto_check_servers import REFUSED, report, visited
from tests.decide.world import World, balancer, check_commands, endpoint, settings

WWW, A, B = "www.example.org", "192.0.2.1", "192.0.2.2"


def linked(world):
    rows = link_to_root_causes(world.status.attention, world.status.zones)
    return replace(world.status, attention=tuple(rows))


def shown(world):
    status = linked(world)
    rows = [linked_alert_message(row, status.loadbalancers) for row in status.attention]
    return root_cause_alerts({"attention": rows})


def impact(world):
    return served_dns_message(linked(world))["impact"]


def unmanaged(count):
    names = [f"n{i:04}.example.org" for i in range(count)]
    world = World(settings(*(balancer(name, A) for name in names)))
    for name in names:
        world.publish(name, B)
    world.start().vote_all("up")
    world.wait(5)
    return world


def healthy(**options):
    world = World(settings(balancer(WWW, A, B), **options)).start()
    world.vote_all("up")
    world.wait(20)
    return world


def firing(world):
    log = IncidentLog((), world.now)
    problems = problems_in(linked(world))
    for seconds in range(60):
        log.update(problems, world.now.later(seconds))
    (message,) = log.due(world.now)
    return log, message


@pytest.mark.parametrize("count", [60, 1000])
def test_alike_alerts_fit_on_one_screen_with_their_count(count):
    world = unmanaged(count)
    (row,) = shown(world)
    lines = alerts_page([row], row["since"], Terminal(width=80, colour=False, unicode=True))
    assert len(lines) <= 20
    assert f"and {count - 3} more" in lines[0]
    assert f"{count:,} alerts" in row["sentence"]
    check_commands(row["next"])
    text = build_payload(firing(world)[1], "one", 0.0)["text"]
    assert text.count("next:") == 1
    assert f"{count:,} alerts" in text


def test_one_command_approves_the_whole_group():
    world = unmanaged(60)
    ids = shown(world)[0]["next"].partition("dnslbctl approve ")[2].split()
    assert world.command("approve", *ids).ok
    assert world.held() == []


def test_two_alerts_and_different_causes_stay_apart():
    assert len(shown(unmanaged(2))) == 2
    one = shown(unmanaged(1))[0]
    rows = [{**one, "subject": f"s{i}", "group": {"cause": f"c{i % 2}"}} for i in range(6)]
    assert [row["group"]["count"] for row in root_cause_alerts({"attention": rows})] == [3, 3]


def test_outage_names_the_failure_and_the_drained_server_that_would_end_it():
    world = healthy()
    assert world.command("drain", A, reason="kernel update").ok
    world.vote_all({B: "down"})
    (row,) = [row for row in shown(world) if row["severity"] == "critical"]
    assert f"Last check of {B}: connection refused" in row["sentence"]
    assert f'{A} is healthy, but drained by kim (reason "kernel update")' in row["sentence"]
    assert f"dnslbctl clear {A} --lb {WWW}" in row["next"]
    world.vote_all({A: "down"})
    assert all("dnslbctl clear" not in row["next"] for row in shown(world))


def test_outage_advises_clearing_the_site_if_the_site_is_overridden():
    lb = balancer(WWW, replace(endpoint(f"tcp://{A}:80"), site="fra"), B)
    world = World(settings(lb)).start()
    world.vote_all("up")
    world.wait(20)
    assert world.command("force-down", "site:fra").ok
    world.vote_all({B: "down"})
    (row,) = [row for row in shown(world) if row["severity"] == "critical"]
    assert "run dnslbctl clear site:fra" in row["next"]


def test_incident_resolves_under_its_title_after_a_restart():
    world = healthy()
    world.vote_all("down")
    log, message = firing(world)
    log.delivered(message, world.now)
    title = build_payload(message, "one", 0.0)["title"]
    assert title == f"outage ({WWW})"
    restarted = IncidentLog(log.incidents, world.now)
    for seconds in (0, 500):
        restarted.update({}, world.now.later(seconds))
    resolved = build_payload(next(restarted.due(world.now)), "two", 0.0)
    assert (resolved["state"], resolved["title"]) == ("resolved", title)
    assert title in resolved["text"]


def test_rejected_key_is_one_alert_although_verification_fails_too():
    world = healthy(unverified=None)
    world.refuse_writes(Failure("refused", "the server rejected the TSIG key"))
    world.vote_all({A: "down"})
    world.wait(20)
    lag = ServerLag("ns1", True, "rejects the key", (), 1, 0.0, True, rcode=RCODE_KEY_REFUSED)
    world.feed(PublicationChecked(VerificationReport("example.org", lagging=(lag,))))
    assert "not-published" in world.kinds()
    assert [row["kind"] for row in shown(world) if row["severity"] != "info"] == ["zone-error"]


def test_impact_follows_what_clients_get():
    world = healthy(unverified=None)
    assert impact(world)["level"] == "none"
    world.feed(PublicationChecked(VerificationReport("example.org", silent=True)))
    assert "no name server of example.org gives" in impact(world)["sentence"]
    world.feed(PublicationChecked(VerificationReport("example.org")))
    world.refuse_writes(Failure("temporary", "busy"))
    world.vote_all({A: "down"})
    assert impact(world) == {
        "level": "affected",
        "sentence": f"clients are affected: some clients of {WWW} get the failed address {A}",
    }
    world.vote_all("down")
    assert f"{WWW} has no healthy server" in impact(world)["sentence"]


def test_impact_includes_a_published_address_that_never_passed_its_check():
    world = World(settings(visited(A, B)))
    world.publish(WWW, A, B)
    world.start()
    for _ in range(7):
        report(world, {A: (REFUSED, REFUSED), B: (REFUSED, "200")})
        world.wait(5, keep_fresh=False)
    assert impact(world)["sentence"].endswith(f"clients of {WWW} get the failed address {A}")


def test_impact_includes_a_failed_address_that_is_no_longer_configured():
    world = healthy()
    world.slow = True
    world.feed(SettingsChanged(settings(balancer(WWW, B))))
    assert impact(world)["sentence"].endswith(f"{A}, which is not one of its endpoints")
    world.vote_all({A: "down"})
    world.wait(31)
    assert impact(world)["sentence"].endswith(f"clients of {WWW} get the failed address {A}")


def test_without_a_majority_the_impact_reports_what_the_remaining_agent_sees():
    world = healthy()
    for agent in ("a2", "a3"):
        world.vote(agent, {}, cut_off=True)
    assert impact(world)["sentence"].endswith("a1 reports that no check is failing")
    world.vote("a1", {A: "down"})
    assert impact(world)["sentence"].endswith(f"a1 reports failed checks of {A} (in DNS for {WWW})")


def test_flapping_address_is_reported():
    world = healthy()
    assert flapping_message(world.status) is None
    for state in ("down", "up", "down"):
        world.vote_all({A: state})
        world.wait(5)
    assert flapping_message(world.status) == {"addresses": 1, "name": WWW, "address": A}
