"""Which state survives a restart, and the effects of a failed commit."""

import pytest

from dnslb.decide.events_and_actions import LeaseChanged
from dnslb.decide.state.store_client import StoreClient
from dnslb.model.current_time import Now
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import OwnedRRset
from dnslb.model.state.decision_settings import GuardSettings
from dnslb.model.state.stored_state import State
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

WWW = "www.example.org"
A, B = "192.0.2.1", "192.0.2.2"
LBS = [
    make_balancer(f"w{i}.example.org", *[f"198.51.100.{10 * i + j}" for j in range(1, 5)])
    for i in range(5)
]
FIRST_DOWN_VOTES = {lb.addresses[j]: "down" for lb in LBS for j in (0, 1)}
LATER_DOWN_VOTES = {lb.addresses[2]: "down" for lb in LBS}


def published_count(sim: ControllerSim) -> int:
    return sum(len(values) for _, values in sim.records.values())


@pytest.mark.slow
def test_a_new_lease_does_not_reset_the_withdrawal_window() -> None:
    """However long the process has run: the memory's age counts from when it was composed."""
    sim = ControllerSim(settings(*LBS)).start()
    sim.vote_all("up")
    sim.wait(3600)
    sim.vote_all(FIRST_DOWN_VOTES)
    assert published_count(sim) == 10
    sim.wait(1)
    sim.feed(LeaseChanged(None))
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    sim.vote_all(LATER_DOWN_VOTES)
    sim.wait(1)
    assert published_count(sim) == 10
    assert len(sim.held_ids()) == 5


@pytest.mark.slow
def test_a_new_lease_does_not_reset_flaps() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B), guard=GuardSettings(1.0))).start()
    sim.vote_all("up")
    sim.wait(3600)
    for _ in range(3):
        sim.vote_all({A: "down"})
        sim.wait(1)
        sim.vote_all({A: "up"})
        sim.wait(30)
    flap_count = sim.status.loadbalancers[WWW].endpoints[0].flap_count
    assert flap_count == 2
    sim.feed(LeaseChanged(None))
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    sim.vote_all({A: "down"})
    sim.wait(1)
    assert sim.status.loadbalancers[WWW].endpoints[0].flap_count == flap_count + 1


@pytest.mark.slow
def test_full_disk_blocks_writes_without_a_crash_until_space_is_available() -> None:
    """No write to DNS meanwhile, no crash after a thousand failures; then it goes on by itself."""
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.commit_errors.extend(["no space left on device"] * 2000)
    sim.vote_all({A: "down"})
    for _ in range(1100):
        assert not sim.command("pause").ok
    sim.wait(120)
    assert sim.dns(WWW) == (A, B)
    assert "state-store" in sim.alert_kinds()
    sim.commit_errors.clear()
    sim.wait(5)
    assert sim.dns(WWW) == (B,)
    assert "state-store" not in sim.alert_kinds()


def test_any_successful_commit_resolves_the_store_alert() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.commit_errors.append("no space left on device")
    response = sim.command("drain", A)
    assert not response.ok
    assert "no space left on device" in response.sentence
    assert "state-store" in sim.alert_kinds()
    assert sim.command("drain", A).ok
    assert "state-store" not in sim.alert_kinds()


def test_commit_failure_under_an_old_lease_raises_no_alert_and_blocks_nothing() -> None:
    """In a cluster, losing the lease fails every pending commit, even with a working disk."""
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.commit_errors.extend(["Another leader decided otherwise"] * 6)
    sim.vote_all({A: "down"})
    sim.wait(18)  # The sixth attempt is after 17 s.
    assert "state-store" in sim.alert_kinds()
    sim.holds_commits = True
    assert not sim.commit_errors
    sim.wait(40)
    sim.feed(LeaseChanged(None))
    assert "state-store" not in sim.alert_kinds()
    sim.commit_errors.append("Another leader decided otherwise")
    sim.finish_commits()
    assert "state-store" not in sim.alert_kinds()
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    assert "state-store" not in sim.alert_kinds()
    assert sim.dns(WWW) == (B,)


def test_new_lease_waits_for_the_pending_commit_of_this_instance() -> None:
    """A slow disk, and the lease lost and gained meanwhile: what was held stays held."""
    ip_c, ip_d = "192.0.2.3", "192.0.2.4"
    sim = ControllerSim(settings(make_balancer(WWW, A, B, ip_c, ip_d, max_withdraw=0.5))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.vote_all({A: "down", B: "down"})
    sim.holds_commits = True
    sim.vote_all({ip_c: "down"})
    held_ids = sim.held_ids()
    assert len(held_ids) == len(sim.pending_commits) == 1
    sim.feed(LeaseChanged(None))
    sim.wait(61)
    sim.feed(LeaseChanged(sim.make_lease(term=1, nonce="n2")))
    sim.wait(1)
    assert len(sim.pending_commits) == 1
    sim.finish_commits()
    sim.wait(1)
    assert sim.dns(WWW) == (ip_c, ip_d)
    assert sim.held_ids() == held_ids


def test_command_with_an_uncertain_commit_reports_an_unknown_outcome() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.vote_all("up")
    sim.wait(5)
    sim.commit_errors.append("it may or may not be in force")
    sim.is_commit_uncertain = True
    response = sim.command("drain", A)
    assert (response.ok, response.sentence) == (False, "it may or may not be in force")


def test_commits_that_no_write_awaits_are_throttled_on_a_slow_store() -> None:
    """With thousands of zones each commit is slow, and competes with DNS writes for the CPU."""
    store, now = StoreClient(), Now(1000.0, 1000.0, 1_700_000_000.0)
    store.load(State(), 0.0, now, force=True)

    def set_owned_address(address: str) -> None:
        store.decisions.set_owned(RRsetKey(WWW, "A"), OwnedRRset("example.org", 60, (address,)))

    set_owned_address(A)
    (commit,) = store.propose_decisions((), now, is_urgent=False)
    now = now.advanced_by(1.0)
    store.on_committed(commit.ticket, State(), now)
    set_owned_address(B)
    assert store.propose_decisions((), now, is_urgent=False) == []
    deadline = store.next_due_mono(now)
    assert deadline is not None
    assert now.mono + 5 < deadline < now.mono + 20
    assert store.propose_decisions((), now.advanced_by(deadline - now.mono), is_urgent=False)


def test_commit_that_a_write_awaits_is_not_throttled() -> None:
    store, now = StoreClient(), Now(1000.0, 1000.0, 1_700_000_000.0)
    store.load(State(), 0.0, now, force=True)
    for address in (A, B):
        store.decisions.set_owned(RRsetKey(WWW, "A"), OwnedRRset("example.org", 60, (address,)))
        commits = list(store.propose_decisions((), now))
        assert len(commits) == 1
        now = now.advanced_by(1.0)
        store.on_committed(commits[0].ticket, State(), now)


def test_retry_of_a_failed_commit_stores_the_intent_before_the_write() -> None:
    sim = ControllerSim(settings(make_balancer(WWW, A, B))).start()
    sim.vote_all("up")
    sim.wait(20)
    # The result of the write would store the RRset again, and so hide an empty retry.
    sim.holds_writes = True
    sim.commit_errors.append("the disk is full")
    sim.vote_all({B: "down"})
    assert sim.state.owned[RRsetKey(WWW, "A")].intended is None
    sim.wait(10)
    assert sim.state.owned[RRsetKey(WWW, "A")].intended == (A,)
