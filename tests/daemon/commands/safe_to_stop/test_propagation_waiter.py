"""``drain --wait`` judges what the name servers return now, on clocks that may be stepped.

The advice on when to stop a drained server makes the same calculation.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from copy import replace
from typing import Any

import pytest
import trio
import trio.lowlevel
from trio.testing import MockClock

from dnslb.api.messages import StopAdvice
from dnslb.control.stop_advice import fetch_stop_advice
from dnslb.daemon.commands.submit import DaemonOperations
from dnslb.daemon.coordinators.carried_caches import ENTRIES_MAX, with_caches
from dnslb.daemon.observe.event_log import EventLog
from dnslb.decide.events_and_actions import CommandReceived, Event, RespondToCommand
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.dns.records import OldTtl, RRsetKey
from dnslb.model.operator_commands import Command, CommandReply, OperatorState, Override
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.released_addresses import ReleasedAddress
from dnslb.model.state.replaced_instances import ReplacedInstance
from dnslb.model.state.stored_state import State
from dnslb.model.steering import Pool, SteeredName, SteeredView
from dnslb.model.views.status import ControllerStatus, ReleasedRRset
from dnslb.net.watchable import Watchable
from dnslb.verify.answer_history import AnswerHistory
from dnslb.verify.dns_query import Answer, NameServer, Question, Records
from dnslb.verify.periodic import DnsVerifier
from dnslb.verify.propagation import PropagationWatcher
from dnslb.verify.servers import ZoneServers
from tests.daemon.commands.deploy_rig import no_routes, no_unchecked_names
from tests.doubles.operations import (
    VERIFIED_ZONE,
    FakeOperations,
    ep,
    make_change,
    make_lb_view,
    make_status,
)
from tests.fake_clock import FakeClock
from tests.verify.harness import (
    NO_RESPONSE,
    NO_ROUTE,
    NS1,
    NS2,
    ZONE,
    FakeNameServers,
    FakeServerFinder,
    key,
)

WWW = "www.example.org"
DRAINED_IP = "192.0.2.1"
OTHER_IP = "192.0.2.2"
FORMER_IP = "192.0.2.9"
DRAIN = Override(WWW, f"tcp://{DRAINED_IP}:80", "drain", "new disk", "kim", 0.0, match="check")


class RecordedNameServers(FakeNameServers):
    def __init__(self, history: AnswerHistory) -> None:
        super().__init__(NS1, NS2)
        self._history = history

    async def query(self, server: NameServer, asked: Question, limit_s: float) -> Answer:
        answer = await super().query(server, asked, limit_s)
        self._history.record(server, asked, answer)
        return answer


class WaitRig:
    """A leader whose name servers have just confirmed the withdrawal of a drained address."""

    def __init__(
        self,
        *,
        reported_ttl: int = 60,
        unverified: str | None = None,
        released_s: float = 0.0,
        released_ttl: int = 120,
    ) -> None:
        self.clock = FakeClock()
        history = AnswerHistory(self.clock)
        self.servers = RecordedNameServers(history)
        self.servers.set_records((OTHER_IP,))
        self.finder = FakeServerFinder(NS1, NS2)
        watcher = PropagationWatcher(self.finder, self.servers, self.clock, 60.0)
        self.verifier = DnsVerifier(watcher, self.servers, history, self.clock)
        now = self.clock.now()
        withdrawal = make_change(
            state="published",
            before=(DRAINED_IP, OTHER_IP),
            after=(OTHER_IP,),
            ttl_before=reported_ttl,
            applied_wall=now.wall,
            published_wall=now.wall,
        )
        drained = ep(DRAIN.endpoint, override=DRAIN, counts_as="drained", published=False)
        status = make_status(
            make_lb_view(WWW, drained, ep(f"tcp://{OTHER_IP}:80")),
            at=now,
            changes=(withdrawal,),
            operator=OperatorState({DRAIN.key: DRAIN}),
            zones={ZONE: replace(VERIFIED_ZONE, unverified=unverified)},
        )
        if released_s:
            until_wall = now.wall + released_s
            released = ReleasedAddress(f"old.{ZONE}", DRAINED_IP, released_ttl, until_wall)
            status = replace(status, released_addresses=(released,))
        self._operations = DaemonOperations(
            Watchable(status),
            EventLog(),
            self.clock,
            self._accept,
            self._check_endpoints,
            self.verifier.query_now,
            self.verifier.refresh_servers_nowait,
            FakeOperations(status).forecast,
            pytest.fail,
            no_routes(),
            no_unchecked_names(),
        )

    async def _check_endpoints(self, monitors: object, since_mono: float) -> dict[Any, int]:
        """Return no votes, like an instance without its own agent."""
        return {}

    def _accept(self, event: Event) -> None:
        assert isinstance(event, CommandReceived)
        reply = RespondToCommand(event.ticket, True, "drained", (WWW,), (DRAINED_IP,))
        self._operations.deliver_reply(reply)

    async def wait(self, timeout_s: float = 1000.0, subject: str = DRAINED_IP) -> CommandReply:
        command = Command("drain", (subject,), "kim", "new disk", wait=True)
        return await self._operations.perform(command, timeout_s)

    async def run_job(self, kind: Any, reason: str) -> CommandReply:
        command = Command(kind, (DRAINED_IP,), "kim", reason, wait=True, keep_others=True)
        return await self._operations.perform(command, 1000.0)

    @asynccontextmanager
    async def tracking_drains(self) -> AsyncIterator[None]:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._operations.drain_tracker.run)
            yield
            nursery.cancel_scope.cancel()

    async def stop_advice(self, address: str = DRAINED_IP) -> str:
        return (await self.full_stop_advice(address))["sentence"]

    async def full_stop_advice(self, address: str = DRAINED_IP) -> StopAdvice:
        return (await fetch_stop_advice(self._operations, with_removed=True))[address]

    def renumber(self, *, is_published: bool = False) -> None:
        """Name the drained server web1, and remove another address that had a TTL of 300 s."""
        drained, other = self.status.loadbalancers[WWW].endpoints
        lb = make_lb_view(
            WWW,
            drained._replace(server_name="web1"),
            other,
            config=LoadBalancer(WWW, (drained.endpoint, other.endpoint)),
            owned_ttl=60,
        )
        if is_published:
            lb = replace(lb, published=(FORMER_IP, OTHER_IP))
        removal = replace(self.status.changes[0], before=(FORMER_IP, OTHER_IP), ttl_before=300)
        self.update_status(
            loadbalancers={WWW: lb},
            changes=(*self.status.changes, removal),
            withdrawn_by_rrset={key(): ((FORMER_IP, self.clock.now().wall + 900),)},
            server_by_address={DRAINED_IP: "web1"},
        )

    @property
    def status(self) -> ControllerStatus:
        return self._operations.status.value

    def update_status(self, **fields: Any) -> None:
        self._operations.status.set(replace(self.status, **fields))

    def replace_single_instance(self, owned: dict[RRsetKey, OwnedRRset]) -> ReplacedInstance:
        instance = with_caches(ReplacedInstance(), State(owned=owned), self.clock.now().wall)
        self._operations.observe_state(State(replaced_instances={"1": instance}))
        return instance

    def steer(self, answer: Answer, watched_ttl: int = 0) -> None:
        """Make the load balancer the pool of a steered name that has this answer."""
        steered = SteeredName(f"cdn.{ZONE}", (Pool(WWW),))
        view = SteeredView(steered, "unverified", "not checked", watched_ttl)
        status = self._operations.status
        status.set(replace(status.value, steered={steered.name: view}))
        self.servers.records_by_server[NS2][key("cdn")] = answer

    async def sync(self) -> None:
        await self._operations.perform(Command("sync", (WWW,), "kim"), 1.0)

    async def serve_once(self, ttl: int) -> None:
        """Let a name server return the address to one of the verifier's queries."""
        self.servers.fixed_response_by_server[NS2] = Records((DRAINED_IP, OTHER_IP), ttl)
        await self.verifier.query_now(ZONE, key())
        self.servers.fixed_response_by_server.clear()


def is_just_after(seconds: float) -> bool:
    """Return whether it is a second after ``seconds``, because resolvers round a TTL up."""
    return seconds + 1 <= trio.current_time() <= seconds + 2.5


@pytest.mark.parametrize("unverified", [None, "verification is off"])
@pytest.mark.parametrize(
    ("steps_s", "expected_s"), [((), 60), ((150,), 60), ((-30,), 90), ((-100, 300), 60)]
)
async def test_ttl_passes_in_both_boot_time_and_wall_time(
    autojump_clock: MockClock, unverified: str | None, steps_s: tuple[int, ...], expected_s: int
) -> None:
    rig = WaitRig(unverified=unverified)
    for step_s in steps_s:
        await trio.sleep(3)
        rig.clock.jump_wall(step_s)
        assert not (await rig.wait(1.0)).ok
    assert (await rig.wait()).ok
    assert is_just_after(expected_s)


async def test_ttl_counts_from_when_a_name_server_last_returned_the_address(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig()

    async def restore_old_zone() -> None:
        await trio.sleep(30)
        rig.servers.set_records((DRAINED_IP, OTHER_IP), servers=(NS2,))
        await trio.sleep(70)
        rig.servers.set_records((OTHER_IP,))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(restore_old_zone)
        assert (await rig.wait()).ok
    assert is_just_after(160)


@pytest.mark.parametrize(
    ("response", "expected_line"),
    [
        (Records((DRAINED_IP,), 60), f"{NS2}: still returns {DRAINED_IP} for {WWW}"),
        (NO_RESPONSE, f"{NS2}: {NO_RESPONSE}"),
    ],
)
async def test_earlier_confirmation_does_not_count_against_the_current_response(
    autojump_clock: MockClock, response: Answer, expected_line: str
) -> None:
    rig = WaitRig()
    await trio.sleep(500)
    rig.servers.fixed_response_by_server[NS2] = response
    reply = await rig.wait(10.0)
    assert (reply.ok, reply.sentences[-1]) == (False, expected_line)


async def test_name_server_without_a_route_is_skipped(autojump_clock: MockClock) -> None:
    rig = WaitRig()
    rig.servers.fixed_response_by_server[NS2] = NO_ROUTE
    assert (await rig.wait()).ok
    assert is_just_after(60)


@pytest.mark.parametrize("reported_ttl", [0, 60])
async def test_longer_ttl_that_a_name_server_returned_counts(
    autojump_clock: MockClock, reported_ttl: int
) -> None:
    rig = WaitRig(reported_ttl=reported_ttl)
    await rig.serve_once(ttl=300)
    assert (await rig.wait()).ok
    assert is_just_after(300)


async def test_placeholder_for_the_default_ttl_is_unknown(autojump_clock: MockClock) -> None:
    reply = await WaitRig(reported_ttl=0).wait()
    assert not reply.ok
    assert f"The provider reported no TTL for {WWW}" in reply.sentences[-1]


@pytest.mark.parametrize(
    ("released_s", "expected_text"),
    [(750, f"for the released name old.{ZONE}, so it allows"), (30, "resolvers may cache")],
)
async def test_allowance_for_an_unobserved_deletion_is_not_reported_as_a_cache_lifetime(
    autojump_clock: MockClock, released_s: int, expected_text: str
) -> None:
    rig = WaitRig(released_s=released_s, unverified="verification is off")
    assert expected_text in (await rig.wait(10.0)).sentences[-1]
    assert (await rig.wait()).ok
    assert is_just_after(max(released_s, 60))


@pytest.mark.parametrize(
    ("released_s", "expected_s"),
    [(700, 120), (3000, 2400), (90, 90)],
    ids=["its ttl", "a longer ttl was planned for", "the upper bound is earlier"],
)
async def test_ttl_of_a_released_name_counts_from_when_no_name_server_returns_the_address(
    autojump_clock: MockClock, released_s: int, expected_s: int
) -> None:
    rig = WaitRig(released_s=released_s)
    assert "resolvers may cache" in (await rig.wait(10.0)).sentences[-1]
    assert (await rig.wait(5000.0)).ok
    assert is_just_after(expected_s)


@pytest.mark.parametrize(
    ("answer", "released_ttl"),
    [(Records((DRAINED_IP,), 120), 120), (NO_RESPONSE, 120), (Records(), 0)],
    ids=["still returned", "no response", "unknown ttl"],
)
async def test_released_name_keeps_its_allowance_without_evidence(
    autojump_clock: MockClock, answer: Answer, released_ttl: int
) -> None:
    rig = WaitRig(released_s=700, released_ttl=released_ttl)
    rig.servers.records_by_server[NS2][key("old")] = answer
    assert "so it allows" in (await rig.wait(300.0)).sentences[-1]
    assert (await rig.wait()).ok
    assert is_just_after(700)


async def test_released_address_that_is_returned_again_restores_the_allowance(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig(released_s=700)

    async def return_address_later() -> None:
        await trio.sleep(100)
        rig.servers.set_records((DRAINED_IP,), key("old"), servers=(NS2,))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(return_address_later)
        assert (await rig.wait()).ok
    assert is_just_after(700)


@pytest.mark.parametrize(
    ("name", "served_ttl", "remaining_s", "expected_s"),
    [
        pytest.param(WWW, 0, 500, 500, id="running"),
        pytest.param(f"{WWW}@inside", 0, 500, 500, id="named with its provider"),
        pytest.param(WWW, 300, 0, 900, id="a name server may still serve it"),
        pytest.param(WWW, 0, -1, 60, id="expired"),
        pytest.param(f"api.{ZONE}", 0, 500, 60, id="another name"),
    ],
)
async def test_ttl_that_a_replaced_single_instance_lowered_counts(
    autojump_clock: MockClock, name: str, served_ttl: int, remaining_s: int, expected_s: int
) -> None:
    rig = WaitRig()
    old_ttl = OldTtl(served_ttl, rig.clock.now().wall + remaining_s)
    rrset = OwnedRRset(ZONE, 60, (DRAINED_IP,), old_ttl=old_ttl)
    rig.replace_single_instance({RRsetKey(name, "A"): rrset})
    assert (await rig.wait()).ok
    assert is_just_after(expected_s)


async def test_inherited_ttls_beyond_the_limit_still_count(autojump_clock: MockClock) -> None:
    rig = WaitRig()
    rrset = OwnedRRset(ZONE, 60, (DRAINED_IP,), old_ttl=OldTtl(0, rig.clock.now().wall + 500))
    keys = [*(key(f"n{number}") for number in range(2 * ENTRIES_MAX)), key()]
    assert len(rig.replace_single_instance(dict.fromkeys(keys, rrset)).old_ttls) == ENTRIES_MAX + 1
    assert (await rig.wait()).ok
    assert is_just_after(500)


@pytest.mark.parametrize(("label", "expected_s"), [("www", 60), ("old", 200)])
async def test_withdrawal_by_a_replaced_single_instance_waits_for_the_ttl_of_its_name(
    autojump_clock: MockClock, label: str, expected_s: int
) -> None:
    rig = WaitRig()
    withdrawn = ((DRAINED_IP, rig.clock.now().wall + 700),)
    rrset = OwnedRRset(ZONE, expected_s, (OTHER_IP,), withdrawn=withdrawn)
    rig.replace_single_instance({key(label): rrset})
    assert (await rig.wait()).ok
    assert is_just_after(expected_s)


async def test_sync_makes_the_wait_query_a_renumbered_name_server(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig()
    rig.finder.result = ZoneServers((NS2,))
    assert (await rig.wait()).ok
    rig.servers.fixed_response_by_server[NS2] = NO_RESPONSE
    rig.finder.result = ZoneServers((NS1,))
    assert not (await rig.wait(10.0)).ok
    await rig.sync()
    assert (await rig.wait(10.0)).ok


@pytest.mark.parametrize(
    ("answer", "watched_ttl", "expected_s"),
    [
        (Records((OTHER_IP,), 300), 0, 300),
        (Records((OTHER_IP,), 10), 0, 60),
        (Records(ttl=300, cname=WWW), 0, 60),
        (NO_RESPONSE, 200, 200),
    ],
)
async def test_wait_covers_the_ttl_of_a_steered_name_that_returns_addresses(
    autojump_clock: MockClock, answer: Answer, watched_ttl: int, expected_s: int
) -> None:
    rig = WaitRig()
    rig.steer(answer, watched_ttl)
    reply = await rig.wait()
    assert reply.ok
    assert is_just_after(expected_s)
    assert f"the steered name cdn.{ZONE} is not verified" in str(reply)


@pytest.mark.parametrize("timeout_s", [20, 100])
async def test_wait_fails_while_a_steered_name_returns_the_address(
    autojump_clock: MockClock, timeout_s: int
) -> None:
    rig = WaitRig()
    rig.steer(Records((DRAINED_IP,), 60))
    reply = await rig.wait(timeout_s)
    assert not reply.ok
    assert f"still returns {DRAINED_IP} for cdn.{ZONE}" in str(reply)


@pytest.mark.parametrize(("served_ttl", "expected"), [(60, "51s"), (120, "1m51s")])
async def test_server_is_safe_to_stop_when_the_wait_ends(
    autojump_clock: MockClock, served_ttl: int, expected: str
) -> None:
    rig = WaitRig()
    await rig.serve_once(served_ttl)
    async with rig.tracking_drains():
        await rig.stop_advice()
        await trio.sleep_until(10.5)
        assert await rig.stop_advice() == f"safe to stop in {expected}"
        assert (await rig.wait()).ok
        assert await rig.stop_advice() == "safe to stop"


@pytest.mark.parametrize("response", [Records((DRAINED_IP,), 60), NO_RESPONSE])
async def test_safe_to_stop_is_revoked_if_a_name_server_stops_confirming_it(
    autojump_clock: MockClock, response: Answer
) -> None:
    rig = WaitRig()
    async with rig.tracking_drains():
        await trio.sleep(100)
        assert await rig.stop_advice() == "safe to stop"
        rig.servers.fixed_response_by_server[NS2] = response
        await trio.sleep(70)
        assert (await rig.stop_advice()).startswith("do not stop yet: ")


@pytest.mark.parametrize(
    ("response", "subject"), [(Records((DRAINED_IP,), 60), DRAINED_IP), (NO_RESPONSE, "")]
)
async def test_advice_has_the_address_as_its_subject_if_a_name_server_still_returns_it(
    autojump_clock: MockClock, response: Answer, subject: str
) -> None:
    rig = WaitRig()
    rig.servers.fixed_response_by_server[NS2] = response
    async with rig.tracking_drains():
        await trio.sleep(100)
        advice = await rig.full_stop_advice()
    assert advice["sentence"].startswith(f"do not stop yet: {NS2}: ")
    assert advice["subject"] == subject


async def test_old_response_of_the_name_servers_does_not_show_that_it_is_safe_to_stop(
    autojump_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def hang(server: NameServer, asked: Question, limit_s: float) -> None:
        await trio.sleep_forever()

    rig = WaitRig()
    async with rig.tracking_drains():
        await trio.sleep(100)
        assert await rig.stop_advice() == "safe to stop"
        monkeypatch.setattr(rig.servers, "query", hang)
        await trio.sleep(70)
        assert (await rig.stop_advice()).startswith("do not stop yet: ")


async def test_countdown_restarts_if_the_address_was_in_dns_between_two_requests(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig()
    async with rig.tracking_drains():
        await trio.sleep(100)
        assert await rig.stop_advice() == "safe to stop"
        wall = rig.clock.now().wall
        withdrawal = replace(rig.status.changes[0], applied_wall=wall, published_wall=wall)
        rig.update_status(changes=(withdrawal,))
        assert (await rig.stop_advice()).startswith("safe to stop in 1m")


@pytest.mark.parametrize(
    ("endpoint_fields", "expected"),
    [
        ({"published": True}, "still in DNS for api.example.org"),
        ({"published": False}, "not drained in api.example.org"),
        (
            {
                "published": False,
                "counts_as": "drained",
                "override": replace(DRAIN, expires_wall=1.0),
            },
            "the drain expires too soon; extend it",
        ),
    ],
)
async def test_server_is_not_safe_to_stop_while_another_name_may_use_it(
    autojump_clock: MockClock, endpoint_fields: dict[str, Any], expected: str
) -> None:
    rig = WaitRig()
    api = make_lb_view("api.example.org", ep(DRAIN.endpoint, **endpoint_fields))
    rig.update_status(loadbalancers={**rig.status.loadbalancers, api.name: api})
    async with rig.tracking_drains():
        await trio.sleep(100)
        assert await rig.stop_advice() == f"do not stop: {expected}"


async def test_server_is_not_safe_to_stop_if_dnslb_cannot_know(autojump_clock: MockClock) -> None:
    rig = WaitRig(unverified="verification is off")
    async with rig.tracking_drains():
        await trio.sleep(100)
        assert (await rig.stop_advice()).startswith("the TTL has passed, but the change could not")
        rig.update_status(lease=None)
        assert (await rig.stop_advice()).startswith("clients may still use it")


async def test_no_countdown_if_the_drain_expires_before_the_ttl_ends(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig()
    drain = replace(DRAIN, expires_wall=rig.clock.now().wall + 30)
    endpoint = ep(DRAIN.endpoint, published=False, counts_as="drained", override=drain)
    api = make_lb_view("api.example.org", endpoint)
    rig.update_status(loadbalancers={**rig.status.loadbalancers, api.name: api})
    async with rig.tracking_drains():
        await trio.sleep(10)
        assert await rig.stop_advice() == "do not stop: the drain expires too soon; extend it"


async def test_named_server_waits_for_an_address_that_it_may_have_had(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig()
    rig.renumber()
    async with rig.tracking_drains():
        await trio.sleep(250.5)
        assert await rig.stop_advice() == "safe to stop in 51s"
        assert await rig.stop_advice(FORMER_IP) == "may be cached for 51s"
        assert (await rig.wait(subject="web1")).sentences[-1] == "web1: safe to stop"
        assert is_just_after(300)
        assert await rig.stop_advice(FORMER_IP) == "clients no longer get it"


@pytest.mark.parametrize(
    ("subject", "expected_s"), [("site:fra", 300), ("web1.example.net", 300), (DRAINED_IP, 60)]
)
async def test_only_a_drain_by_name_waits_for_removed_addresses(
    autojump_clock: MockClock, subject: str, expected_s: int
) -> None:
    rig = WaitRig()
    rig.renumber()
    async with rig.tracking_drains():
        reply = await rig.wait(subject=subject)
    assert reply.ok
    assert is_just_after(expected_s)
    assert reply.sentences[-1].endswith("safe to stop") == (expected_s == 300)


async def test_named_server_is_not_safe_while_a_removed_address_is_in_dns(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig()
    rig.renumber(is_published=True)
    assert not (await rig.wait(subject="web1")).ok
    assert (await rig.stop_advice()).startswith(f"do not stop: {FORMER_IP} may be its former")
    assert await rig.stop_advice(FORMER_IP) == f"do not stop: still in DNS for {WWW}"


@pytest.mark.parametrize("subject", [DRAINED_IP, "web1", "web1.example.net", "site:fra"])
async def test_released_name_fails_the_wait_however_the_server_is_named(
    autojump_clock: MockClock, subject: str
) -> None:
    rig = WaitRig()
    rig.update_status(
        released_rrsets={key("old"): ReleasedRRset(ZONE, 60, frozenset([DRAINED_IP]))}
    )
    reply = await rig.wait(subject=subject)
    assert not reply.ok
    assert f"still in DNS for old.{ZONE}" in reply.sentences[-1]


async def test_wait_succeeds_with_a_hint_about_the_other_family(autojump_clock: MockClock) -> None:
    rig = WaitRig()
    endpoints = (*rig.status.loadbalancers[WWW].endpoints, ep("tcp://[2001:db8::1]:80"))
    rig.update_status(loadbalancers={WWW: make_lb_view(WWW, *endpoints)})
    reply = await rig.wait()
    assert reply.ok
    assert reply.sentences[-2].startswith(f"no name server returns the address for {WWW} ")
    assert reply.sentences[-1].endswith("drain the server's other addresses too")
    assert reply.sentences[-1] == await rig.stop_advice()


@pytest.mark.parametrize("kind", ["drain", "force-down"])
async def test_hidden_drain_outlasts_a_short_override(autojump_clock: MockClock, kind: Any) -> None:
    rig = WaitRig()
    short = replace(DRAIN, kind=kind, reason="patching", expires_wall=rig.clock.now().wall + 30)
    drained, other = rig.status.loadbalancers[WWW].endpoints
    rig.update_status(
        loadbalancers={WWW: make_lb_view(WWW, drained._replace(override=short), other)},
        operator=OperatorState({short.key: short}, hidden_overrides=(DRAIN,)),
    )
    async with rig.tracking_drains():
        await trio.sleep(10.5)
        assert await rig.stop_advice() == "safe to stop in 51s"


@pytest.mark.parametrize(("owner", "expected_s"), [("web1", 300), ("web2", 60)])
async def test_removed_address_that_still_has_a_server_delays_only_that_one(
    autojump_clock: MockClock, owner: str, expected_s: int
) -> None:
    rig = WaitRig()
    rig.renumber()
    rig.update_status(server_by_address={DRAINED_IP: "web1", FORMER_IP: owner})
    assert (await rig.wait(subject="web1")).ok
    assert is_just_after(expected_s)


async def test_short_drain_explains_why_a_longer_one_does_not_count(
    autojump_clock: MockClock,
) -> None:
    rig = WaitRig()
    short = replace(DRAIN, reason="short", expires_wall=rig.clock.now().wall + 5)
    rig.update_status(operator=OperatorState({short.key: short}, hidden_overrides=(DRAIN,)))
    reply = await rig.run_job("drain", "short")
    assert not reply.ok
    assert "a longer --for. Other jobs' drains do not count" in reply.sentences[-1]


@pytest.mark.parametrize("is_proxied", [False, True])
async def test_clear_of_a_standby_does_not_wait_for_caches(
    autojump_clock: MockClock, is_proxied: bool
) -> None:
    rig = WaitRig()
    await rig.serve_once(300)
    standby = ep(DRAIN.endpoint, published=False)
    rig.update_status(
        loadbalancers={WWW: make_lb_view(WWW, standby, ep(f"tcp://{OTHER_IP}:80"))},
        operator=OperatorState(),
        old_ttls={key(): OldTtl(0, rig.clock.now().wall + 500)},
        zones={ZONE: replace(VERIFIED_ZONE, proxied_lbs=frozenset([WWW] if is_proxied else []))},
    )
    assert (await rig.run_job("clear", "deployment")).ok
    assert trio.current_time() < 1
