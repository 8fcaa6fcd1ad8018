"""When `dnslb plan` has seen enough to tell."""

from __future__ import annotations

from dataclasses import replace

from dnslb.cli.plan import is_settled
from dnslb.model.status import Status
from tests.doubles.operations import ep, lb, picture


def seen(*states: str) -> Status:
    """A living endpoint beside one that is up and counts as given."""
    others = [ep("tcp://192.0.2.2:80", counts_as=state) for state in states]
    return picture(lb("www.example.org", ep("tcp://192.0.2.1:80"), *others))


def test_plan_waits_for_a_passing_endpoint_that_is_not_yet_up() -> None:
    assert is_settled(seen("living"))
    assert not is_settled(seen("dead"))
    assert not is_settled(seen("unknown"))


def test_plan_waits_while_the_write_gate_is_closed() -> None:
    assert not is_settled(replace(seen("living"), gate="after a stall"))


def test_plan_does_not_wait_for_a_down_endpoint() -> None:
    assert is_settled(picture(lb("www.example.org", ep("tcp://192.0.2.1:80", "down"))))
