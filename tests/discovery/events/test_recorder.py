"""The recorder turns the controller's status into Events, in simulated time."""

import json
from contextlib import asynccontextmanager

import pytest
import trio

from dnslb.daemon.alerters.registry import ActiveAlerts
from dnslb.decide.events_and_actions import EndpointsDiscovered, LeaseChanged
from dnslb.discovery.declaring_object import DeclaringObject
from dnslb.discovery.events.recorder import EventNotice, EventRecorder
from dnslb.discovery.events.writer import REFUSAL_RETRY_S, WRITE_INTERVAL_S
from dnslb.discovery.refusal import Refusal
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.current_time import Now
from dnslb.net.clock import Clock
from dnslb.net.kubernetes.request_response_types import ApiResponse
from tests.decide.controller_sim import ControllerSim, settings
from tests.doubles.name_tables import (
    DOMAIN,
    FRA_SOURCE,
    make_declaration,
    make_name_table,
    stored_declarations,
)

WEB = f"web.{DOMAIN}"
IP_A, IP_B = "192.0.2.1", "192.0.2.2"
TABLE = make_name_table(FRA_SOURCE, check="http:80/ready%3Ftoken=hunter2")
(SOURCE,) = TABLE.sources
WEB_OBJECT = DeclaringObject("shop", "Ingress shop/web", (WEB,), (), uid="first")
FORBIDDEN = ApiResponse(403, b'{"message": "events is forbidden"}')
TERMINATING = ApiResponse(403, b'{"details": {"causes": [{"reason": "NamespaceTerminating"}]}}')


class TrioClock(Clock):
    def now(self) -> Now:
        return Now(trio.current_time(), trio.current_time(), 1_700_000_000.0)


class Cluster:
    """A simulated controller with one declared name, and an API server that keeps its Events."""

    def __init__(self, **options):
        self.sim = ControllerSim(settings(name_tables=(TABLE,), **options)).start()
        self.objects = [WEB_OBJECT]
        self.refusals = []
        self.events = []
        self.request_count = 0
        self.responses_by_namespace = {}
        self.alerts = ActiveAlerts(lambda: 0.0, lambda: None)

    def declare(self, vote="up"):
        declaration = make_declaration(FRA_SOURCE, IP_A, IP_B)
        self.sim.feed(EndpointsDiscovered(stored_declarations(WEB, declaration)))
        self.vote(vote)

    def vote(self, votes):
        self.sim.vote_all(votes)
        self.sim.wait(15)

    def refuse(self, *keys, kind="taken"):
        labels = [f"Ingress {key}" for key in keys]
        self.objects = [WEB_OBJECT._replace(label=label) for label in labels]
        self.refusals = [
            Refusal(SOURCE, label, WEB, "blog uses most", False, kind) for label in labels
        ]

    async def send(self, request, body):
        await trio.lowlevel.checkpoint()
        self.request_count += 1
        if response := self.responses_by_namespace.get(request.namespace):
            return response
        self.events.append(json.loads(body))
        return ApiResponse(201, body)

    @asynccontextmanager
    async def recording(self):
        recorder = EventRecorder(
            SOURCE,
            lambda: (self.objects, self.refusals),
            lambda: self.sim.status,
            self.send,
            EventNotice(self.alerts),
            TrioClock(),
            self.sim.state.declarations,
        )
        async with trio.open_nursery() as nursery:
            nursery.start_soon(recorder.run)
            yield
            nursery.cancel_scope.cancel()

    async def new_events(self, wait_s=5):
        await trio.sleep(wait_s)
        events, self.events = self.events, []
        return events

    async def new_reasons(self, wait_s=5):
        return [event["reason"] for event in await self.new_events(wait_s)]

    def notices(self):
        alerts = self.alerts.merge_into(self.sim.status).attention
        return [alert.sentence for alert in alerts if alert.kind == "endpoints-from"]


@pytest.mark.slow
async def test_each_stage_of_a_name_gets_one_event(autojump_clock):
    cluster = Cluster()
    async with cluster.recording():
        cluster.declare("down")
        (event,) = await cluster.new_events()
        assert (event["type"], event["reason"]) == ("Warning", "CheckFailed")
        assert "path /ready)" in event["message"]
        cluster.vote("up")
        assert await cluster.new_reasons() == ["Published"]
        cluster.vote({IP_A: "down"})
        assert await cluster.new_reasons() == ["FailedOver"]
        cluster.sim.command("pause")
        cluster.vote("up")
        assert await cluster.new_reasons() == ["Held"]
        cluster.sim.command("resume")
        cluster.vote("up")
        assert await cluster.new_reasons() == ["Published"]
        cluster.objects = []
        cluster.sim.feed(EndpointsDiscovered(stored_declarations(WEB)))
        (event,) = await cluster.new_events()
        assert (event["reason"], event["involvedObject"]["uid"]) == ("Released", "first")
        assert await cluster.new_reasons(600) == []


async def test_address_that_was_never_in_dns_is_no_failover(autojump_clock):
    cluster = Cluster()
    async with cluster.recording():
        cluster.declare({IP_A: "down", IP_B: "up"})
        assert await cluster.new_reasons() == ["CheckFailed"]


@pytest.mark.parametrize(("vote", "reasons"), [("up", ["Published"]), ("down", ["CheckFailed"])])
async def test_new_leader_reports_a_name_once_its_health_is_known(autojump_clock, vote, reasons):
    cluster = Cluster()
    cluster.declare()
    old_sim = cluster.sim
    cluster.sim = ControllerSim(old_sim.settings, records=old_sim.records, state=old_sim.state)
    cluster.sim.start()
    async with cluster.recording():
        assert await cluster.new_reasons() == []
        cluster.vote(vote)
        assert await cluster.new_reasons() == reasons


async def test_recreated_object_gets_its_own_event(autojump_clock):
    cluster = Cluster()
    async with cluster.recording():
        cluster.declare()
        await cluster.new_events()
        cluster.objects = [WEB_OBJECT._replace(uid="second")]
        (event,) = await cluster.new_events()
        assert event["involvedObject"]["uid"] == "second"


@pytest.mark.parametrize("is_dry_run", [False, True])
async def test_nothing_is_written_without_the_lease_or_in_a_dry_run(autojump_clock, is_dry_run):
    cluster = Cluster(dry_run=is_dry_run)
    if not is_dry_run:
        cluster.sim.feed(LeaseChanged(None))
    cluster.refuse("a/web")
    async with cluster.recording():
        assert await cluster.new_events() == []


@pytest.mark.parametrize("kind", ["taken", "capacity"])
async def test_refusal_does_not_name_another_team(autojump_clock, kind):
    cluster = Cluster()
    cluster.refuse("a/web", kind=kind)
    async with cluster.recording():
        (event,) = await cluster.new_events()
    assert "blog" not in event["message"]


async def test_rate_is_bounded(autojump_clock):
    cluster = Cluster()
    cluster.refuse(*(f"team{number}/web" for number in range(100)))
    async with cluster.recording():
        assert 0 < len(await cluster.new_events(10)) <= 10 / WRITE_INTERVAL_S


async def test_forbidden_namespace_has_one_notice_delays_no_other_and_is_tried_again(
    autojump_clock,
):
    cluster = Cluster()
    cluster.refuse("a/web", "a/api", "b/web", "c/web")
    cluster.responses_by_namespace = {"a": FORBIDDEN, "b": FORBIDDEN}
    async with cluster.recording():
        (event,) = await cluster.new_events(10)
        assert (event["involvedObject"]["namespace"], cluster.request_count) == ("c", 3)
        (notice,) = cluster.notices()
        assert "events is forbidden" in notice
        cluster.responses_by_namespace = {}
        assert len(await cluster.new_events(REFUSAL_RETRY_S)) == 3
        assert cluster.notices() == []


async def test_namespace_that_is_being_deleted_needs_no_notice(autojump_clock):
    cluster = Cluster()
    cluster.refuse("a/web")
    cluster.responses_by_namespace = {"a": TERMINATING}
    async with cluster.recording():
        await trio.sleep(100)
        assert (cluster.request_count, cluster.notices()) == (1, [])


async def test_event_outlasts_a_failing_api_server(autojump_clock):
    cluster = Cluster()
    cluster.refuse("a/web")
    cluster.responses_by_namespace = {"a": ApiResponse(503, b"overloaded")}
    async with cluster.recording():
        await trio.sleep(60)
        assert len(cluster.notices()) == 1
        cluster.responses_by_namespace = {}
        assert await cluster.new_reasons(120) == ["Refused"]
        assert cluster.notices() == []


async def test_unlabelled_objects_hear_only_about_the_domain_itself(autojump_clock):
    cluster = Cluster()
    cluster.objects = [WEB_OBJECT._replace(hosts=("www.example.net", DOMAIN))]
    async with cluster.recording():
        (event,) = await cluster.new_events()
    assert event["message"].startswith(f"{DOMAIN}: not published")


@pytest.mark.parametrize(
    ("reason", "expected_texts"),
    [
        (
            Reason("certificate", "it is self-signed and not trusted; set ca to trust it"),
            ("and not trusted. ", "For a private CA, ask the DNS operator"),
        ),
        (Reason("status", status=503), ("HTTP 503", "the port that this object names")),
    ],
)
async def test_failed_check_gets_advice_that_a_team_can_follow(
    autojump_clock, reason, expected_texts
):
    cluster = Cluster()
    cluster.declare("down")
    for agent in cluster.sim.status.agents:
        cluster.sim.vote(agent.name, "down", reasons={0: reason, 1: reason})
    async with cluster.recording():
        (event,) = await cluster.new_events()
    assert [text for text in expected_texts if text not in event["message"]] == []
    assert "set ca to trust it" not in event["message"]


async def test_published_event_reports_a_passing_check_only_if_it_passes(autojump_clock):
    cluster = Cluster()
    async with cluster.recording():
        cluster.declare("down")
        await cluster.new_events()
        cluster.vote("up")
        (event,) = await cluster.new_events()
        assert event["message"].endswith(f"DNS has {IP_A}, {IP_B}. The health check passes.")
        assert cluster.sim.command("force-up", IP_A).ok
        cluster.vote({IP_A: "down"})
        (event,) = await cluster.new_events()
        assert "passes" not in event["message"]
