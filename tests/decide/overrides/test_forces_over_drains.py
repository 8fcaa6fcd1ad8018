"""A force never destroys another operator's drain, which applies again when the force ends."""

import json
from copy import replace

import pytest

from dnslb.api.codec import to_time
from dnslb.api.servers import summarize_server
from dnslb.control.request_parsing import parse_command
from dnslb.control.serializers import active_command_messages, override_message
from dnslb.control.servers import server_use
from dnslb.decide.events_and_actions import CommandReceived, RespondToCommand
from dnslb.decide.status.explanations import format_clear_command
from dnslb.model.command_stamp import Stamp
from dnslb.model.state.decision_settings import Settings
from tests.decide.controller_sim import ControllerSim, make_balancer
from tests.decide.overrides.harness import (
    API,
    IP_1,
    IP_2,
    IP_3,
    WWW,
    reload,
    restart,
    settle,
    start,
    with_sites,
)

LBS = [make_balancer(name, IP_1, IP_2, IP_3) for name in (API, WWW)]
SITES_LB = with_sites(WWW, {IP_1: "ams", IP_2: "fra", IP_3: "fra"})
NAMED_LB = replace(SITES_LB, server_names=((IP_1, "web1"),))
SUBJECTS = [IP_1, f"tcp://{IP_1}:80", "site:ams", "web1"]


def send(
    sim: ControllerSim,
    kind: str,
    subject: str = IP_1,
    *,
    by: str = "ann",
    stamp: Stamp | None = None,
    **fields: object,
) -> RespondToCommand:
    """Send a command with the defaults of the API."""
    body = json.dumps({"kind": kind, "subjects": [subject], **fields}).encode()
    command, _ = parse_command(body, by, sim.now.wall)
    sim.feed(CommandReceived(0, replace(command, stamp=stamp)))
    return sim.responses_by_ticket[0]


def drain(sim: ControllerSim, subject: str = IP_1, **fields: object) -> None:
    assert send(sim, "drain", subject, by="kim", reason="disk", **fields).ok


def suspended_by_name(sim: ControllerSim) -> dict[str | None, bool]:
    entries = active_command_messages(sim.status)
    return {entry["lb"]: "suspended" in entry for entry in entries if entry["kind"] == "drain"}


@pytest.mark.slow
@pytest.mark.parametrize("subject", SUBJECTS)
@pytest.mark.parametrize("kind", ["force-up", "force-down"])
@pytest.mark.parametrize("end", ["expiry", "clear"])
def test_drain_applies_again_when_the_force_ends(subject, kind, end):
    sim = start(NAMED_LB)
    drain(sim, subject)
    reply = send(sim, kind, subject, reason="test", for_seconds=600)
    assert f'drained by kim (reason "disk"), which applies again when the {kind} ends' in (
        reply.sentence
    )
    assert "replaces" not in reply.sentence
    sim = settle(restart(sim, NAMED_LB))
    assert (IP_1 in sim.dns(WWW)) == (kind == "force-up")
    assert [*suspended_by_name(sim).values()] == [kind == "force-up"]
    view = sim.status.loadbalancers[WWW].endpoints[0]
    assert (view.override.kind, override_message(view.override)["over_drain"]) == (kind, True)
    assert '(reason "test"), and drained once that ends' in view.reason
    if end == "expiry":
        sim.wait(601)
    else:
        assert "stays drained by kim" in send(sim, "clear", subject, reason="test").sentence
    assert IP_1 not in settle(sim).dns(WWW)
    assert [*suspended_by_name(sim).values()] == [False]


def test_force_up_in_one_name_leaves_the_drain_in_effect_elsewhere():
    later_lb = make_balancer("later.example.org", IP_1, IP_2, IP_3)
    sim = start(*LBS)
    drain(sim)
    send(sim, "force-up", lb=WWW, reason="test")
    settle(reload(sim, *LBS, later_lb))
    assert suspended_by_name(sim) == {API: False, WWW: True, later_lb.name: False}
    assert [IP_1 in sim.dns(name) for name in (API, WWW, later_lb.name)] == [False, True, False]
    views = sim.status.loadbalancers.values()
    server = summarize_server(IP_1, [server_use(lb, lb.endpoints[0], to_time) for lb in views])
    assert server["cause"].startswith(f'in {WWW}: forced up by ann (reason "test"), and drained')


@pytest.mark.parametrize(
    ("by", "reason", "is_kept"),
    [("ann", "disk", True), ("kim", "test", True), ("kim", "disk", False)],
)
def test_force_replaces_only_a_drain_with_its_own_author_and_reason(by, reason, is_kept):
    sim = start(SITES_LB)
    drain(sim)
    reply = send(sim, "force-up", by=by, reason=reason)
    assert bool(suspended_by_name(sim)) == is_kept
    assert ("this replaces the drain by kim" in reply.sentence) != is_kept


def test_drain_outlasts_a_series_of_forces():
    sim = start(SITES_LB)
    drain(sim)
    for kind in ("force-up", "force-down", "force-up", "force-up"):
        send(sim, kind, reason=kind)
        assert (IP_1 in settle(sim).dns(WWW)) == (kind == "force-up")
    send(sim, "clear", reason="force-up")
    assert [record.reason for record in sim.state.overrides.values()] == ["disk"]


@pytest.mark.slow
@pytest.mark.parametrize("step_s", [0, -3600])
@pytest.mark.parametrize("reason", ["disk", "deployment"])
def test_later_of_a_drain_and_a_force_up_wins_whatever_the_clock_does(step_s, reason):
    sim = start(SITES_LB)
    drain(sim)
    sim.now = sim.now._replace(wall=sim.now.wall + step_s)
    send(sim, "force-up", reason="test")
    assert IP_1 in settle(sim).dns(WWW)
    sim.now = sim.now._replace(wall=sim.now.wall + step_s)
    assert send(sim, "drain", reason=reason).ok
    assert IP_1 not in settle(sim).dns(WWW)


def test_clear_of_a_third_job_does_not_call_a_suspended_drain_effective():
    sim = start(SITES_LB)
    drain(sim)
    send(sim, "force-up", reason="test")
    send(sim, "drain", reason="deployment")
    reply = send(sim, "clear", reason="deployment")
    assert 'is drained by kim (reason "disk") once the force-up ends' in reply.sentence
    assert IP_1 in settle(sim).dns(WWW)


def test_suspended_drain_does_not_exempt_another_drain_from_the_safety_check():
    sim = start(make_balancer(WWW, IP_1, IP_2))
    drain(sim)
    send(sim, "force-up", reason="test")
    drain(settle(sim), IP_2)
    assert not send(settle(sim), "drain", reason="deployment").ok


@pytest.mark.slow
def test_drain_of_a_check_that_is_gone_is_suspended_too():
    sim = start(make_balancer(WWW, IP_1, IP_2, IP_3))
    drain(sim, f"tcp://{IP_1}:80")
    reload(sim, make_balancer(WWW, f"tcp://{IP_1}:81", IP_2, IP_3))
    assert "applies again" in send(sim, "force-up", reason="test", for_seconds=600).sentence
    assert IP_1 in settle(sim).dns(WWW)
    assert suspended_by_name(sim) == {WWW: True}
    sim.wait(601)
    assert IP_1 not in settle(sim).dns(WWW)


def test_drain_applies_again_when_the_forced_check_is_gone():
    sim = start(make_balancer(WWW, IP_1, IP_2, IP_3))
    drain(sim)
    send(sim, "force-up", reason="test")
    reload(settle(sim), make_balancer(WWW, f"tcp://{IP_1}:81", IP_2, IP_3))
    assert IP_1 not in settle(sim).dns(WWW)
    assert suspended_by_name(sim) == {WWW: False}


def test_force_up_of_one_check_does_not_suspend_the_drain_of_another():
    sim = start(make_balancer(WWW, IP_1, f"tcp://{IP_1}:81", IP_2, IP_3))
    drain(sim, f"tcp://{IP_1}:80")
    reply = send(sim, "force-up", f"tcp://{IP_1}:81", reason="test")
    assert "stays drained by kim" in reply.sentence
    assert IP_1 not in settle(sim).dns(WWW)
    assert suspended_by_name(sim) == {WWW: False}


def test_force_stops_mentioning_a_drain_that_has_expired():
    sim = start(SITES_LB)
    drain(sim, for_seconds=300)
    send(sim, "force-up", reason="test")
    sim.wait(301)
    assert "drained" not in settle(sim).status.loadbalancers[WWW].endpoints[0].reason


@pytest.mark.slow
def test_advice_for_a_forgotten_force_up_keeps_the_drain():
    sim = start(SITES_LB)
    drain(sim)
    send(sim, "force-up", reason="check is wrong")
    sim.wait(2 * 86_400)
    assert sim.alert_kinds() == ["endless-force-up"]
    force = sim.status.loadbalancers[WWW].endpoints[0].override
    assert format_clear_command(force, Settings()).endswith(" --reason 'check is wrong'")


def test_delayed_force_up_does_not_suspend_a_later_drain():
    def stamp() -> Stamp:
        sim.wait(1)
        return Stamp.make(sim.status.operator.revision, sim.status.lease.token, sim.now.boot)

    sim = start(SITES_LB)
    send(sim, "force-up", reason="test", stamp=stamp())
    early_stamp = stamp()
    drain(sim, stamp=stamp())
    assert "superseded" in send(sim, "force-up", reason="test", stamp=early_stamp).sentence
    assert IP_1 not in settle(sim).dns(WWW)
