"""Shows the judge made-up deploys, and compares the simulated loop with the manual's."""

import re

import pytest

from tests.repository import ROOT
from tests.scorecard.case import parse_case
from tests.scorecard.deploy import FLAGS_BY_COMMAND, JOB_FLAGS
from tests.scorecard.judge import judge
from tests.scorecard.observation import Deploy, Message, Observation, Step, Write
from tests.scorecard.world import Change

WEB1, WEB2 = "192.0.2.1", "192.0.2.2"
LOOP = (
    Step("drain", 1, 0, 61, 0),
    Step("clear", 1, 76, 85, 0),
    Step("drain", 2, 85, 146, 0),
    Step("clear", 2, 161, 170, 0),
)
WRITES = (
    Write(0, "s1", (WEB2,)),
    Write(80, "s1", (WEB1, WEB2)),
    Write(85, "s1", (WEB1,)),
    Write(165, "s1", (WEB1, WEB2)),
)


def faults_of(event, steps=LOOP, *, writes=WRITES, changes=(), messages=()):
    drains = [step for step in steps if step.command == "drain" and step.exit_code == 0]
    deploy = Deploy(tuple(steps), tuple(changes), tuple(step.server for step in drains))
    case = parse_case(f"two/ipv4/1/{event}")
    return judge(Observation(case, list(writes), list(messages), ended_at=800, deploy=deploy))


def stopped_at(index):
    return [*LOOP[:index], LOOP[index]._replace(exit_code=1)]


def test_healthy_release_may_change_dns_but_must_not_notify():
    assert not faults_of("deploy")
    warning = [
        Message(70, "1", "firing", "warning", ""),
        Message(90, "1", "resolved", "warning", ""),
    ]
    assert faults_of("deploy", messages=warning) == ("several-incidents",)


@pytest.mark.parametrize("index", range(len(LOOP)))
def test_healthy_release_must_pass_every_step(index):
    assert faults_of("deploy", stopped_at(index)) == ("needless-stop",)


@pytest.mark.parametrize(
    ("steps", "faults"),
    [
        pytest.param(stopped_at(0), ("needless-stop",), id="before the release"),
        pytest.param(stopped_at(1), (), id="first clear"),
        pytest.param(stopped_at(2), (), id="second drain"),
        pytest.param(stopped_at(3), ("missed-stop",), id="second clear"),
        pytest.param(LOOP, ("missed-stop",), id="never"),
    ],
)
def test_broken_release_must_reach_exactly_one_server(steps, faults):
    assert faults_of("broken-deploy", steps) == faults


@pytest.mark.parametrize(("ended_at", "faults"), [(61, ()), (59, ("unsafe-drain",))])
def test_drain_must_outlast_cached_answers(ended_at, faults):
    assert faults_of("deploy", [LOOP[0]._replace(ended_at=ended_at), *LOOP[1:]]) == faults


def test_drain_is_unsafe_if_the_server_stays_in_dns_or_briefly_returns():
    assert faults_of("deploy", writes=[]) == ("unsafe-drain",)
    writes = sorted([*WRITES, Write(30, "s1", (WEB1, WEB2)), Write(31, "s1", (WEB2,))])
    assert faults_of("deploy", writes=writes) == ("unsafe-drain",)


def test_refused_drain_is_not_unsafe():
    assert faults_of("deploy", stopped_at(0), writes=[]) == ("needless-stop",)


@pytest.mark.parametrize(("duration_s", "faults"), [(61, ()), (62, ("late-exit",))])
def test_clear_must_keep_to_its_timeout(duration_s, faults):
    last_step = LOOP[-1]._replace(ended_at=LOOP[-1].started_at + duration_s)
    assert faults_of("deploy", [*LOOP[:-1], last_step]) == faults


@pytest.mark.parametrize(("duration_s", "faults"), [(10, ()), (10.5, ("late-exit",))])
def test_clear_without_wait_must_return_within_ten_seconds(duration_s, faults):
    last_step = LOOP[-1]._replace(ended_at=LOOP[-1].started_at + duration_s)
    assert faults_of("no-wait-deploy", [*LOOP[:-1], last_step]) == faults


@pytest.mark.parametrize(("returned_at", "faults"), [(170, ()), (169, ("wrong-answer",))])
def test_clients_are_judged_by_what_the_release_did(returned_at, faults):
    changes = [Change(61, (1,), "error", "s1"), Change(200, (1,), "up", "s1")]
    writes = [WRITES[0], Write(returned_at, "s1", (WEB1, WEB2))]
    assert faults_of("broken-deploy", stopped_at(1), writes=writes, changes=changes) == faults


def test_loop_has_the_commands_of_the_manual():
    page = (ROOT / "docs/guides/servers.md").read_text()
    page = page.replace("--reason $run", JOB_FLAGS)
    assert dict(re.findall(r"dnslbctl (\w+) \$server (.+)", page)) == FLAGS_BY_COMMAND
