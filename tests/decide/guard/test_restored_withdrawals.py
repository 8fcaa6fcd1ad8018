"""The guard counts only the addresses that are withdrawn and not restored (`guard.md` 4.4)."""

import pytest

from dnslb.decide.events_and_actions import LeaseChanged
from dnslb.model.dns.records import Failure
from tests.decide.controller_sim import ControllerSim, make_balancer, settings

NAMES = [f"n{i}.example.org" for i in range(4)]
HALF = [f"10.0.{i}.{j}" for i in range(3) for j in (1, 2)]
"""Six of the twelve addresses, which is all that the limit allows."""
SEVENTH = "10.0.3.1"


def healthy_sim(**policy: object) -> ControllerSim:
    lbs = [
        make_balancer(name, *(f"10.0.{i}.{j}" for j in (1, 2, 3)), **policy)
        for i, name in enumerate(NAMES)
    ]
    sim = ControllerSim(settings(*lbs)).start()
    sim.vote_all("up")
    sim.wait(70)
    return sim


def fail_half(sim: ControllerSim) -> None:
    sim.vote_all(dict.fromkeys(HALF, "down"))
    sim.wait(5)


@pytest.mark.slow
@pytest.mark.parametrize("event", ["none", "lease loss", "restart", "drain"])
def test_restored_addresses_leave_the_limit_to_the_next_failure(event: str) -> None:
    sim = healthy_sim()
    fail_half(sim)
    sim.vote_all("up")
    sim.wait(10)
    if event == "lease loss":
        sim.feed(LeaseChanged(None))
        sim.feed(LeaseChanged(sim.make_lease()))
    elif event == "restart":
        sim = ControllerSim(sim.settings, records=sim.records, state=sim.state, now=sim.now).start()
        sim.vote_all("up")
    elif event == "drain":
        assert all(sim.command("drain", address).ok for address in HALF)
    sim.wait(5)
    sim.vote_all({SEVENTH: "down"})
    assert (SEVENTH in sim.dns(NAMES[3]), sim.held_ids()) == (False, [])


@pytest.mark.slow
@pytest.mark.parametrize("failback", ["auto", "manual"])
def test_withdrawals_that_are_not_written_yet_use_up_the_limit(failback: str) -> None:
    sim = healthy_sim(failback=failback)
    sim.refuse_writes(Failure("temporary", "HTTP 500"))
    fail_half(sim)
    sim.vote_all({SEVENTH: "down"})
    sim.refuse_writes(None)
    sim.wait(20)
    assert [len(sim.dns(name)) for name in NAMES] == [1, 1, 1, 3]


def test_recovered_addresses_use_up_the_limit_until_they_are_written() -> None:
    sim = healthy_sim()
    fail_half(sim)
    sim.holds_writes = True
    sim.vote_all("up")
    sim.vote_all({SEVENTH: "down"})
    assert len(sim.held_ids()) == 1


def hold_seventh(sim: ControllerSim) -> str:
    fail_half(sim)
    sim.vote_all({SEVENTH: "down"})
    (change_id,) = sim.held_ids()
    return change_id


@pytest.mark.slow
def test_recovery_does_not_end_the_hold_of_an_unshared_address() -> None:
    sim = healthy_sim()
    change_id = hold_seventh(sim)
    sim.vote_all({HALF[0]: "up"})
    sim.wait(15)
    assert ([len(sim.dns(name)) for name in NAMES], sim.held_ids()) == ([2, 1, 1, 3], [change_id])
