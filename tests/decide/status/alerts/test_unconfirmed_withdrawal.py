"""No alert claims that DNS has an address which a write without a response may have removed."""

import pytest

from tests.decide.controller_sim import ControllerSim
from tests.decide.interruptions import (
    WWW,
    A,
    B,
    blocked_sentences,
    healthy_sim,
    successor_of,
)
from tests.decide.status.alerts.outage_setup import outage_texts

pytestmark = pytest.mark.slow

UNCERTAIN_TEXT = f"{A} in {WWW} failed and may be in DNS, because a write is not confirmed"


def sim_with_lost_response(*, is_applied: bool) -> ControllerSim:
    sim = healthy_sim()
    sim.lose_responses(is_applied)
    sim.refuse_reads("timeout")
    sim.vote_all({A: "down"})
    sim.wait(40)
    return sim


@pytest.mark.parametrize("is_applied", [False, True])
def test_address_may_be_in_dns_after_a_withdrawal_without_a_response(is_applied):
    sim = sim_with_lost_response(is_applied=is_applied)
    assert outage_texts(sim)[0].startswith(UNCERTAIN_TEXT)
    assert blocked_sentences(sim)[0].startswith(f"{A} is down but may still be in {WWW}")


def test_read_that_shows_the_address_ends_the_doubt():
    sim = sim_with_lost_response(is_applied=False)
    sim.holds_writes = True
    sim.refuse_reads(None)
    sim.wait(50)
    assert "is still in DNS" in outage_texts(sim)[0]
    assert blocked_sentences(sim)[0].startswith(f"{A} is down but not withdrawn from {WWW}")


def test_read_that_lacks_the_address_ends_the_alert():
    sim = sim_with_lost_response(is_applied=True)
    sim.refuse_reads(None)
    sim.wait(50)
    assert "was withdrawn from DNS" in outage_texts(sim)[0]
    assert blocked_sentences(sim) == []


def test_next_process_has_the_same_doubt_until_it_reads_the_zone():
    sim = successor_of(sim_with_lost_response(is_applied=True))
    sim.refuse_reads("timeout")
    sim.start().vote_all({A: "down", B: "up"})
    sim.wait(5)
    assert "may be in DNS, because a write is not confirmed" in outage_texts(sim)[0]


def test_total_outage_does_not_list_records_that_a_write_may_have_changed():
    sim = sim_with_lost_response(is_applied=True)
    sim.vote_all({B: "down"})
    sim.wait(5)
    assert f"has {A}" not in " ".join(outage_texts(sim))
