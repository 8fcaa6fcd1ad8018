"""Receivers with `match`, with the controller's real alerts and the JSON that they would get."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest
import trio

from dnslb.config.tables.notify import NotifyConfig
from dnslb.config.tables.receivers import Receiver
from dnslb.daemon.notify.delivery import build_payload
from dnslb.decide.events_and_actions import SettingsChanged
from dnslb.election.state_codec import notifier_state_from_bytes, notifier_state_to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.dns.records import Failure
from dnslb.model.state.notifier_state import NotifierState
from tests.daemon.notify.notifier_harness import FakeLocalStore, FakeStore, NotifierHarness
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

pytestmark = pytest.mark.slow

SHOP, RIVAL = "shop.example.org", "rival.example.org"
WEB1, WEB2, OWN, FOREIGN = "192.0.2.1", "192.0.2.2", "192.0.2.3", "198.51.100.7"
OPS = Receiver(1, "ops", ("ops",))
ACME = Receiver(2, "acme", ("acme",), match="customer=acme")
GLOBEX = Receiver(3, "globex", ("globex",), match="customer=globex")
CONFIG = NotifyConfig(to=(OPS, ACME, GLOBEX))
PAGE, WARNING = "firing critical", "firing warning"
RESOLUTION = "resolved critical"


def website(name: str, customer: str, *addresses: str) -> LoadBalancer:
    servers = {WEB1: "web1", FOREIGN: "vault9"}
    return replace(
        make_balancer(name, *addresses),
        labels=(("customer", customer),),
        server_names=tuple((a, servers[a]) for a in addresses if a in servers),
    )


def shop(*addresses: str) -> LoadBalancer:
    return website(SHOP, "acme", *addresses)


def rival(*addresses: str) -> LoadBalancer:
    return website(RIVAL, "globex", *addresses)


class Installation:
    """A controller, and the notifiers of the instances that are running."""

    def __init__(self, *balancers: LoadBalancer, config: NotifyConfig = CONFIG) -> None:
        self.sim = ControllerSim(settings(*balancers)).start()
        self.sim.vote_all("up")
        self.sim.wait(70)
        self.config = config
        self.store = FakeStore()
        self._members: list[NotifierHarness] = []

    @asynccontextmanager
    async def member(self, *, is_leader: bool = True) -> AsyncIterator[NotifierHarness]:
        clock = SimpleNamespace(now=lambda: self.sim.now)
        member = NotifierHarness(self.store, FakeLocalStore(), is_leader, self.config, clock)
        self._members.append(member)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(member.notifier.run)
            await self.wait(2)
            yield member
            nursery.cancel_scope.cancel()
        self._members.remove(member)

    def vote(self, vote: str, *addresses: str) -> None:
        self.sim.vote_all(dict.fromkeys(addresses, vote))

    async def wait(self, seconds: int) -> None:
        for second in range(seconds):
            if second % 20 == 19:
                self.sim.vote_all({})
            self.sim.wait(1)
            for member in self._members:
                member.status.set(member.alerts.merge_into(self.sim.status))
                member.notifier.observe_status(member.status.value)
                if not member.is_leader:
                    member.notifier.tracker.set_stored_incidents(self.store.state.incidents)
            await trio.sleep(1)


def payloads(member: NotifierHarness, receiver: str) -> list[dict]:
    return [build_payload(message, "n1", 0.0) for message in member.inboxes[receiver].messages]


def received(member: NotifierHarness, receiver: str) -> list[str]:
    """Return the state and severity of each message, except those about a failed receiver."""
    messages = (p for p in payloads(member, receiver) if "notification failed" not in p["title"])
    return [f"{payload['state']} {payload['severity']}" for payload in messages]


def assert_nothing_foreign(member: NotifierHarness) -> None:
    text = json.dumps(payloads(member, "acme"))
    assert SHOP in text
    assert [word for word in ("rival", "globex", FOREIGN, "vault9") if word in text] == []


async def test_shared_outage_is_one_incident_in_which_others_are_only_counted(autojump_clock):
    installation = Installation(shop(WEB1, WEB2), rival(WEB1, WEB2, FOREIGN))
    async with installation.member() as leader:
        installation.vote("down", WEB1, WEB2, FOREIGN)
        await installation.wait(60)
        installation.sim.vote_all("up")
        await installation.wait(90)
    for receiver in ("ops", "acme", "globex"):
        assert received(leader, receiver) == [PAGE, RESOLUTION]
    assert len({p["id"] for name in leader.inboxes for p in payloads(leader, name)}) == 1
    page, resolution = payloads(leader, "acme")
    failure = f"web1, {WEB2} failed (connection refused)"
    assert page["text"].splitlines() == [
        f"critical: all endpoints down ({SHOP}) [n1]",
        f"  {SHOP} is down; 0 of 2 endpoints healthy; {failure}; DNS has web1, {WEB2}",
        f"  next: dnslbctl why {SHOP}",
        "  kind: all-down",
        "The incident also has alerts about 1 other name.",
        "runbook: dnslb explain all-down",
    ]
    assert (page["affects_clients"], page["server_names"]) == (True, {WEB1: "web1"})
    assert resolution["duration_seconds"] == pytest.approx(60, abs=2)
    assert RIVAL in payloads(leader, "ops")[0]["text"]
    assert_nothing_foreign(leader)
    assert installation.store.state.incidents == ()


@pytest.mark.parametrize(
    "reason",
    [
        Reason("certificate", f"it is valid only for {RIVAL}"),
        Reason("certificate-name", f": {RIVAL}"),
        Reason("external-redirect", status=301, leads_to=f"https://{RIVAL}"),
        Reason("status", f" from {FOREIGN}", 502, redirected_to=f"https://{RIVAL}/"),
        Reason("other", f"exit 2: cannot reach {FOREIGN}"),
    ],
    ids=lambda reason: reason.kind,
)
async def test_no_message_quotes_a_server_or_an_operator(autojump_clock, monkeypatch, reason):
    monkeypatch.setattr(
        "tests.decide.controller_sim.decode_reasons", lambda texts: dict.fromkeys(texts, reason)
    )
    config = replace(CONFIG, failovers=True, remind_every_s=60.0)
    installation = Installation(shop(WEB1, WEB2, OWN), rival(WEB1, WEB2, FOREIGN), config=config)
    async with installation.member() as leader:
        assert installation.sim.command("drain", OWN, reason="moving to globex").ok
        installation.vote("down", WEB1)
        await installation.wait(70)
        installation.vote("down", WEB2, FOREIGN, OWN)
        await installation.wait(120)
        installation.sim.vote_all("up")
        await installation.wait(130)
    assert {"event info", WARNING, PAGE, RESOLUTION} <= set(received(leader, "acme"))
    assert any(payload["reminder"] for payload in payloads(leader, "acme"))
    assert_nothing_foreign(leader)


async def test_blocked_failover_does_not_quote_the_provider(autojump_clock):
    installation = Installation(shop(WEB1, WEB2), rival(WEB1, FOREIGN))
    async with installation.member() as leader:
        installation.sim.refuse_writes(Failure("temporary", f"the record of {RIVAL} is invalid"))
        installation.vote("down", WEB1)
        await installation.wait(90)
    assert RIVAL in json.dumps(payloads(leader, "ops"))
    assert payloads(leader, "acme")[-1]["title"] == f"failover blocked ({SHOP})"
    assert_nothing_foreign(leader)


async def test_failovers_of_other_names_are_not_sent(autojump_clock):
    config = replace(CONFIG, failovers=True)
    installation = Installation(shop(WEB1, WEB2, OWN), rival(WEB1, WEB2, FOREIGN), config=config)
    async with installation.member() as leader:
        installation.vote("down", FOREIGN)
        await installation.wait(45)
        assert (received(leader, "acme"), received(leader, "globex")) == ([], ["event info"])
        installation.vote("down", WEB1)
        await installation.wait(10)
    (failover,) = payloads(leader, "acme")
    assert failover["text"].startswith("web1 is down (connection refused); 2 of 3 servers remain")
    assert_nothing_foreign(leader)


async def test_receiver_is_not_paged_for_the_outage_of_another_name(autojump_clock):
    installation = Installation(shop(WEB1, OWN), rival(WEB1))
    async with installation.member() as leader:
        installation.vote("down", WEB1)
        await installation.wait(70)
        assert (received(leader, "acme"), received(leader, "globex")) == ([WARNING], [PAGE])
        assert not payloads(leader, "acme")[0]["affects_clients"]
        installation.vote("down", OWN)
        await installation.wait(60)
        assert received(leader, "acme")[-1] == PAGE
        installation.sim.vote_all("up")
        await installation.wait(90)
    assert received(leader, "globex") == [PAGE, RESOLUTION]
    last_by_id = {payload["id"]: payload["state"] for payload in payloads(leader, "acme")}
    assert set(last_by_id.values()) == {"resolved"}
    assert_nothing_foreign(leader)


async def test_name_that_joins_later_notifies_only_its_own_receiver(autojump_clock):
    late_shop = website(SHOP, "acme", f"tcp://{WEB1}:81")
    installation = Installation(late_shop, rival(WEB1))
    async with installation.member() as leader:
        installation.vote("down", f"tcp://{WEB1}:80")
        await installation.wait(35)
        assert (received(leader, "ops"), received(leader, "acme")) == ([PAGE], [])
        installation.vote("down", WEB1)
        await installation.wait(40)
    for receiver in ("ops", "acme", "globex"):
        assert received(leader, receiver) == [PAGE]
    (page,) = payloads(leader, "acme")
    assert (page["id"], page["worsened"]) == (payloads(leader, "ops")[0]["id"], False)


async def test_own_name_that_gets_worse_in_an_open_page_pages_again(autojump_clock):
    ipv6 = "2001:db8::1"
    installation = Installation(shop(WEB1, ipv6), rival(WEB1, FOREIGN))
    async with installation.member() as leader:
        installation.vote("down", WEB1)
        await installation.wait(60)
        installation.vote("down", ipv6)
        await installation.wait(60)
    first, second = payloads(leader, "acme")
    assert (first["title"], first["worsened"]) == (f"address family down ({SHOP})", False)
    assert (second["title"], second["worsened"]) == (f"all endpoints down ({SHOP})", True)
    assert first["id"] == second["id"]
    assert received(leader, "globex") == [WARNING]


async def test_own_recovery_resolves_while_another_name_stays_down(autojump_clock):
    installation = Installation(shop(WEB1, OWN), rival(WEB1))
    async with installation.member() as leader:
        installation.vote("down", WEB1, OWN)
        await installation.wait(60)
        installation.sim.feed(SettingsChanged(settings(shop(OWN), rival(WEB1))))
        installation.vote("up", OWN)
        await installation.wait(90)
        assert received(leader, "acme") == [PAGE, RESOLUTION]
        assert received(leader, "ops") == received(leader, "globex") == [PAGE]
        installation.vote("down", OWN)
        await installation.wait(60)
    assert received(leader, "acme") == [PAGE, RESOLUTION, PAGE]


async def test_relabelled_name_moves_to_its_new_receiver_without_a_recovery(autojump_clock):
    installation = Installation(shop(WEB1))
    async with installation.member() as leader:
        installation.vote("down", WEB1)
        await installation.wait(60)
        installation.sim.feed(SettingsChanged(settings(website(SHOP, "globex", WEB1))))
        await installation.wait(5)
    assert received(leader, "ops") == received(leader, "globex") == [PAGE]
    _, resolution = payloads(leader, "acme")
    assert resolution["ended"] is None
    assert "This does not confirm a recovery" in resolution["text"]
    assert_nothing_foreign(leader)


async def test_recovery_of_one_name_is_no_end_for_another_that_was_relabelled(autojump_clock):
    own_rival = website(RIVAL, "acme", WEB2)
    installation = Installation(shop(WEB1), own_rival)
    async with installation.member() as leader:
        installation.vote("down", WEB1, WEB2)
        await installation.wait(60)
        installation.vote("up", WEB2)
        await installation.wait(10)
        installation.sim.feed(SettingsChanged(settings(website(SHOP, "globex", WEB1), own_rival)))
        await installation.wait(90)
    assert received(leader, "acme") == [PAGE, RESOLUTION]
    assert payloads(leader, "acme")[-1]["ended"] is None


async def test_relabelled_name_does_not_end_with_an_alert_of_an_earlier_stage(autojump_clock):
    installation = Installation(shop(WEB1))
    async with installation.member() as leader:
        for vote, seconds in (("down", 60), ("unknown", 30), ("up", 7), ("down", 20)):
            installation.vote(vote, WEB1)
            await installation.wait(seconds)
        installation.sim.feed(SettingsChanged(settings(website(SHOP, "globex", WEB1))))
        await installation.wait(5)
    assert received(leader, "acme") == [PAGE, RESOLUTION]
    assert payloads(leader, "acme")[-1]["ended"] is None


@pytest.mark.parametrize("recovers_first", [False, True])
async def test_next_leader_repeats_only_what_a_match_lacks(autojump_clock, recovers_first):
    installation = Installation(shop(WEB1), rival(WEB1))
    async with installation.member() as leader:
        leader.inboxes["acme"].is_broken = True
        installation.vote("down", WEB1)
        await installation.wait(400)
    stored = NotifierState(incidents=installation.store.state.incidents)
    assert notifier_state_from_bytes(notifier_state_to_bytes(stored), "test") == stored
    if recovers_first:
        installation.sim.vote_all("up")
    async with installation.member() as successor:
        await installation.wait(10)
        installation.sim.vote_all("up")
        await installation.wait(200)
    assert received(successor, "ops") == received(successor, "globex") == [RESOLUTION]
    assert received(successor, "acme") == [PAGE, RESOLUTION]
    assert_nothing_foreign(successor)
    assert installation.store.state.incidents == ()


async def test_delivery_to_a_match_neither_satisfies_the_heartbeat_nor_a_follower(autojump_clock):
    installation = Installation(shop(WEB1))
    async with installation.member() as leader, installation.member(is_leader=False) as follower:
        leader.inboxes["ops"].is_broken = True
        installation.vote("down", WEB1)
        await installation.wait(70)
        assert received(leader, "acme") == [PAGE]
        assert leader.notifier.has_undelivered_page()
        assert (received(follower, "ops"), received(follower, "acme")) == ([PAGE], [])


async def test_broken_matched_receiver_is_reported_only_to_the_operator(autojump_clock):
    installation = Installation(shop(WEB1), rival(FOREIGN))
    async with installation.member() as leader, installation.member(is_leader=False) as follower:
        leader.inboxes["acme"].is_broken = True
        installation.vote("down", WEB1)
        await installation.wait(120)
        assert not leader.notifier.has_undelivered_page()
    assert "notify test --config FILE --label customer=acme" in payloads(leader, "ops")[-1]["text"]
    assert payloads(leader, "globex") == payloads(follower, "ops") == []


async def test_late_page_stays_a_page_if_only_a_match_accepts_warnings(autojump_clock):
    config = NotifyConfig(to=(replace(OPS, severity="critical"), ACME))
    installation = Installation(shop(WEB1), config=config)
    async with installation.member() as leader:
        leader.inboxes["ops"].is_broken = True
        installation.vote("down", WEB1)
        await installation.wait(40)
        installation.sim.vote_all("up")
        await installation.wait(10)
        leader.inboxes["ops"].is_broken = False
        await installation.wait(90)
    assert received(leader, "ops") == [PAGE, RESOLUTION]


async def test_critical_filter_applies_to_the_receivers_own_names(autojump_clock):
    config = NotifyConfig(to=(OPS, replace(ACME, severity="critical")))
    installation = Installation(shop(WEB1, OWN), rival(WEB1), config=config)
    async with installation.member() as leader:
        installation.vote("down", WEB1)
        await installation.wait(70)
        installation.sim.vote_all("up")
        await installation.wait(90)
    assert (received(leader, "ops"), received(leader, "acme")) == ([PAGE, RESOLUTION], [])
    assert installation.store.state.incidents == ()


async def test_follower_that_stands_in_notifies_the_match_once(autojump_clock):
    installation = Installation(shop(WEB1), rival(WEB1))
    async with installation.member(is_leader=False) as member:
        merge_into = member.alerts.merge_into
        member.alerts.merge_into = lambda s: replace(merge_into(s), has_lasting_leader=False)
        installation.vote("down", WEB1)
        await installation.wait(60)
        assert received(member, "acme") == [PAGE]
        member.alerts.merge_into = merge_into
        member.is_leader = True
        await installation.wait(30)
        installation.sim.vote_all("up")
        await installation.wait(200)
    assert received(member, "ops") == received(member, "acme") == [PAGE, RESOLUTION]
    assert_nothing_foreign(member)


async def test_changed_match_gets_nothing_of_the_old_names(autojump_clock):
    installation = Installation(shop(WEB1), rival(FOREIGN))
    async with installation.member() as leader:
        installation.vote("down", FOREIGN)
        await installation.wait(60)
        config = NotifyConfig(to=(OPS, replace(GLOBEX, match="customer=acme")))
        (warning,) = leader.notifier.reconfigure(config)
        assert f"all endpoints down ({RIVAL})" in warning
        installation.sim.vote_all("up")
        await installation.wait(90)
    assert received(leader, "globex") == [PAGE]
    assert installation.store.state.incidents == ()


def start_maintenance(installation: Installation, seconds: float) -> None:
    sim = installation.sim
    assert sim.command("maintenance", SHOP, expires_wall=sim.now.wall + seconds).ok


async def test_first_outage_pages_within_a_minute_of_the_end_under_a_new_leader(autojump_clock):
    installation = Installation(shop(WEB1, WEB2))
    async with installation.member() as old_leader:
        start_maintenance(installation, 200)
        installation.vote("down", WEB1, WEB2)
        await installation.wait(195)
    async with installation.member() as leader:
        await installation.wait(2)
        assert received(old_leader, "ops") == received(leader, "ops") == []
        await installation.wait(60)
        assert received(leader, "ops") == received(leader, "acme") == [PAGE]


async def test_customer_learns_that_its_part_of_a_page_ended_for_maintenance(autojump_clock):
    installation = Installation(shop(WEB1, WEB2), rival(WEB1, WEB2))
    async with installation.member() as leader:
        installation.vote("down", WEB1, WEB2)
        await installation.wait(60)
        start_maintenance(installation, 100)
        await installation.wait(99)
        assert received(leader, "acme") == [PAGE, RESOLUTION]
        assert payloads(leader, "acme")[-1]["in_maintenance"]
        assert received(leader, "ops") == received(leader, "globex") == [PAGE]
        await installation.wait(60)
        assert received(leader, "acme") == [PAGE, RESOLUTION, PAGE]
        assert received(leader, "ops") == [PAGE, PAGE]


async def test_unstable_name_that_is_healthy_at_its_maintenance_has_recovered(autojump_clock):
    installation = Installation(shop(WEB1, WEB2))
    async with installation.member() as leader:
        for down_s in (40, 15, 15, 15):
            installation.vote("down", WEB1, WEB2)
            await installation.wait(down_s)
            installation.vote("up", WEB1, WEB2)
            await installation.wait(15)
        await installation.wait(85)
        assert "unstable" in installation.sim.alert_kinds()
        assert RESOLUTION not in received(leader, "acme")
        start_maintenance(installation, 100)
        await installation.wait(5)
    for receiver in ("ops", "acme"):
        (text,) = (
            payload["text"]
            for payload in payloads(leader, receiver)
            if (payload["state"], payload["severity"]) == ("resolved", "critical")
        )
        assert "; lasted " in text
        assert "not recovered" not in text
        assert "does not confirm" not in text


async def test_acknowledgement_does_not_delay_the_page_of_a_name_that_joins(autojump_clock):
    late_shop = website(SHOP, "acme", f"tcp://{WEB1}:81")
    config = replace(CONFIG, remind_every_s=60.0)
    installation = Installation(late_shop, rival(WEB1), config=config)
    sim = installation.sim
    async with installation.member() as leader:
        installation.vote("down", f"tcp://{WEB1}:80")
        await installation.wait(35)
        (page,) = payloads(leader, "ops")
        assert sim.command("ack", page["id"], expires_wall=sim.now.wall + 3600).ok
        installation.vote("down", WEB1)
        await installation.wait(3)
        assert received(leader, "acme") == [PAGE]
        await installation.wait(70)
    assert received(leader, "acme") == [PAGE, PAGE]
    assert received(leader, "globex") == [PAGE]
