"""A name server that lacks the current ownership marker gets a warning before any failover."""

from collections import Counter
from types import SimpleNamespace

import pytest
import trio

from dnslb.daemon.alerters.missed_markers import ROUND_INTERVAL_S, MissedMarkerAlerter
from dnslb.model.election.lease import FencingToken, Lease
from dnslb.providers.common.marker import format_marker
from dnslb.verify.answer_history import AnswerHistory
from dnslb.verify.periodic import DnsVerifier
from tests.fake_clock import FakeClock
from tests.verify.harness import NO_RESPONSE, NO_ROUTE, NS1, NS2, ZONE, VerifierHarness
from tests.verify.responses import make_response

TOKEN = FencingToken("example", 1, 2, "abc")
CURRENT = format_marker(TOKEN, ZONE, [f"www.{ZONE}"])
OLDER = format_marker(TOKEN._replace(term=1))
TIMEOUT_S = 60.0
SETTLED_S = TIMEOUT_S + 3 * ROUND_INTERVAL_S
SUBJECT = f"{ZONE} at {NS2}"


class Leader:
    """The alerter with the real verifier. It also stands in for the alerts and the DNS client."""

    def __init__(self, nursery, secondary_text, *, secondary=NS2, zones=(ZONE,)):
        self.texts = {(zone, NS1): CURRENT for zone in zones}
        self.texts |= {(zone, secondary): secondary_text for zone in zones}
        self.query_counts = Counter()
        self.warnings = {}
        self.has_warned = False
        self.open_subjects = []
        views = {zone: SimpleNamespace(name=zone, provider="") for zone in zones}
        self.value = SimpleNamespace(is_writer=True, lease=Lease("one", TOKEN), zones=views)
        watcher = VerifierHarness(NS1, secondary).watch
        verifier = DnsVerifier(watcher, self, AnswerHistory(FakeClock()), FakeClock())
        nursery.start_soon(MissedMarkerAlerter(self, verifier, self, "", lambda _: TIMEOUT_S).run)

    async def exchange(self, server, question, limit_s):
        self.query_counts[server] += 1
        text = self.texts[question.name.removeprefix("_dnslb."), server]
        if not isinstance(text, str):
            return text
        return make_response(question, *([f'{question.name}. 60 IN TXT "{text}"'] if text else []))

    def put(self, severity, kind, subject, sentence, next_step):
        assert (severity, kind) == ("warning", "not-published")
        self.warnings[subject] = sentence
        self.has_warned = True

    def clear(self, kind, subject):
        del self.warnings[subject]

    def in_open_incidents(self, kind):
        return dict.fromkeys(self.open_subjects)


@pytest.mark.parametrize("text", [OLDER, "", "v=spf1 -all"])
async def test_server_without_the_marker_is_reported_until_it_has_it(autojump_clock, nursery, text):
    leader = Leader(nursery, text)
    await trio.sleep(TIMEOUT_S)
    assert not leader.has_warned
    await trio.sleep(SETTLED_S - TIMEOUT_S)
    assert f"unlike {NS1}" in leader.warnings[SUBJECT]
    leader.texts[ZONE, NS2] = NO_RESPONSE
    await trio.sleep(SETTLED_S)
    assert [*leader.warnings] == [SUBJECT]
    leader.texts[ZONE, NS2] = CURRENT
    await trio.sleep(2 * ROUND_INTERVAL_S)
    assert not leader.warnings


@pytest.mark.parametrize("text", [CURRENT, NO_ROUTE])
async def test_confirmed_zone_costs_one_query_per_server_and_term(autojump_clock, nursery, text):
    leader = Leader(nursery, text)
    await trio.sleep(3600)
    assert (leader.query_counts, leader.has_warned) == ({NS1: 1, NS2: 1}, False)
    token = TOKEN._replace(term=3)
    leader.value.lease = Lease("one", token)
    leader.texts[ZONE, NS1] = format_marker(token)
    leader.texts[ZONE, NS2] = CURRENT
    await trio.sleep(SETTLED_S)
    assert [*leader.warnings] == [SUBJECT]


@pytest.mark.slow
async def test_marker_that_no_server_returns_is_no_fault_of_a_server(autojump_clock, nursery):
    leader = Leader(nursery, OLDER)
    leader.texts[ZONE, NS1] = OLDER
    await trio.sleep(3600)
    assert not leader.has_warned


async def test_silent_server_is_judged_once_it_responds(autojump_clock, nursery):
    leader = Leader(nursery, NO_RESPONSE)
    await trio.sleep(SETTLED_S)
    assert not leader.has_warned
    leader.texts[ZONE, NS2] = OLDER
    await trio.sleep(SETTLED_S)
    assert [*leader.warnings] == [SUBJECT]


@pytest.mark.parametrize(("text", "warns"), [("", False), (OLDER, True)])
async def test_guessed_server_may_serve_another_view(autojump_clock, nursery, text, warns):
    leader = Leader(nursery, text, secondary=NS2._replace(detected=True))
    await trio.sleep(SETTLED_S)
    assert leader.has_warned == warns


@pytest.mark.slow
async def test_server_that_works_through_many_zones_is_reported_only_for_the_rest(
    autojump_clock, nursery
):
    slow_zones = [f"z{number}.org" for number in range(10)]
    leader = Leader(nursery, OLDER, zones=[ZONE, *slow_zones])
    for zone in slow_zones:
        await trio.sleep(TIMEOUT_S / 2)
        leader.texts[zone, NS2] = CURRENT
    assert not leader.has_warned
    await trio.sleep(SETTLED_S)
    assert [*leader.warnings] == [SUBJECT]


async def test_new_leader_continues_the_warning_and_a_follower_drops_it(autojump_clock, nursery):
    leader = Leader(nursery, OLDER)
    leader.open_subjects = [SUBJECT]
    await trio.sleep(2 * ROUND_INTERVAL_S)
    assert [*leader.warnings] == [SUBJECT]
    leader.value.is_writer = False
    await trio.sleep(2 * ROUND_INTERVAL_S)
    assert not leader.warnings
