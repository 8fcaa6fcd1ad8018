"""An address has one name and one log line per transition, and a change has one id."""

from dataclasses import replace

from msgspec import structs

from dnslb.decide.events_and_actions import (
    Action,
    Log,
    PublicationChecked,
    ReportArrived,
    StateLoaded,
)
from dnslb.decide.status.peer_changes import changes_between
from dnslb.model.dns.records import ConfirmedRRset, Failure, RRsetKey, VerificationReport
from dnslb.model.votes.health import DOWN, UP, Report
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW, IP_A, IP_B = "www.example.org", "192.0.2.1", "192.0.2.2"
TCP_URL, HTTP_URL = f"tcp://{IP_A}:25", f"http://{IP_A}:80"


class RecordingSim(ControllerSim):
    """A simulation that also keeps the fields of each event."""

    def __post_init__(self) -> None:
        super().__post_init__()
        self.fields_by_kind: dict[str, dict[str, object]] = {}

    def _execute(self, intent: Action):
        if isinstance(intent, Log):
            self.fields_by_kind[intent.entry.kind] = dict(intent.entry.fields)
        return super()._execute(intent)


def healthy_sim() -> RecordingSim:
    sim = RecordingSim(settings(make_balancer(WWW, TCP_URL, HTTP_URL, IP_B), unverified=None))
    sim.start().vote_all("up")
    sim.wait(5)
    sim.log.clear()
    return sim


def logged_transitions(sim: ControllerSim) -> list[str]:
    return [text.partition(" (2 of")[0] for kind, text in sim.log if kind == "verdict"]


def test_address_with_two_checks_logs_each_transition_once():
    sim = healthy_sim()
    sim.vote_all({IP_A: "down"})
    sim.vote_all({IP_A: "up"})
    assert logged_transitions(sim) == [f"{IP_A}: down", f"{IP_A}: up"]
    assert sim.fields_by_kind["verdict"] == {"lb": WWW}


def test_transition_names_the_check_that_failed_alone():
    sim = healthy_sim()
    monitors = sim.status.monitors
    for failing_urls in ({HTTP_URL}, {HTTP_URL, TCP_URL}, {TCP_URL}, set()):
        votes = bytes(DOWN if monitor.url in failing_urls else UP for monitor in monitors.monitors)
        for agent in sim.settings.agents:
            sim.feed(ReportArrived(Report(agent, monitors, votes, sim.now.mono, sim.now.wall)))
    assert logged_transitions(sim) == [f"{IP_A} ({HTTP_URL}): down", f"{IP_A}: up"]


def test_replies_add_the_check_only_if_the_address_has_several():
    sim = healthy_sim()
    assert sim.command("drain", f"tcp://{IP_B}:80").sentence == f"{IP_B} in {WWW} is drained"
    assert sim.command("clear", IP_B).sentence == f"override cleared for {IP_B} in {WWW}"
    assert sim.command("force-up", TCP_URL).sentence == f"{IP_A} ({TCP_URL}) in {WWW} is forced up"


def test_change_has_one_id_in_the_list_and_in_the_log_of_every_member():
    leader = healthy_sim()
    follower = RecordingSim(leader.settings, state=leader.state)
    follower.start(with_lease=False).vote_all("up")
    leader.refuse_writes(Failure("temporary", "busy"))
    leader.vote_all({IP_B: "down"})
    leader.refuse_writes(None)
    leader.wait(30)
    confirmed_rrsets = tuple(
        ConfirmedRRset(rrset, 1.0)
        for rrset in leader.expected_rrsets_by_zone["example.org"].values()
    )
    leader.feed(PublicationChecked(VerificationReport("example.org", confirmed_rrsets)))
    follower.feed(StateLoaded(leader.state, 0.0))
    logged_ids = [
        leader.fields_by_kind[kind]["id"] for kind in ("write-failed", "applied", "published")
    ]
    assert {*logged_ids, follower.fields_by_kind["elsewhere"]["id"]} == {
        leader.status.changes[0].id
    }


def test_follower_derives_the_same_id_if_the_provider_raised_the_ttl():
    sim, key = healthy_sim(), RRsetKey(WWW, "A")
    old_state = sim.state
    sim.vote_all({IP_B: "down"})
    sim.wait(5)
    raised_ttl_rrset = replace(sim.state.owned[key], ttl=3600, asked_ttl=60)
    (change,) = changes_between(
        old_state, structs.replace(old_state, owned={key: raised_ttl_rrset}), 0.0, ""
    )
    assert (change.id, change.ttl) == (sim.status.changes[0].id, 3600)


def test_approved_change_keeps_the_id_under_which_it_was_held():
    sim = RecordingSim(settings(make_balancer(WWW, IP_A)))
    sim.publish(WWW, IP_B)
    sim.start().vote_all("up")
    sim.wait(5)
    (held_id,) = sim.held_ids()
    sim.command("approve", held_id)
    sim.wait(5)
    assert sim.fields_by_kind["applied"]["held"] == held_id
    assert sim.fields_by_kind["applied"]["id"] == held_id
    assert [change.id for change in sim.status.changes if change.applied_wall] == [held_id]
