"""The table of states in `dnslb.decide.coordination.writer_role`."""

from collections.abc import Callable
from dataclasses import replace

import pytest

from dnslb.decide.coordination.writer_role import LeaseTransition, WriterRole
from dnslb.decide.watchdog.leadership import UNATTENDED_AFTER_S
from dnslb.model.election.lease import FencingToken, Lease

LEASE = Lease("a", FencingToken("owner", epoch=1, term=1, nonce="n"))
NEXT_LEASE = Lease("a", LEASE.token._replace(term=3))
LATER_MONO = UNATTENDED_AFTER_S + 1.0


def leading() -> WriterRole:
    role = WriterRole()
    role.history.start(0.0)
    assert role.set_lease(LEASE, 0.0) is LeaseTransition.ACQUIRED
    assert not role.advance(0.0)
    return role


def interrupted() -> WriterRole:
    role = leading()
    assert role.set_lease(None, 0.0) is LeaseTransition.LOST
    assert not role.advance(0.0)
    return role


def following() -> WriterRole:
    role = interrupted()
    assert role.advance(LATER_MONO)
    return role


def fenced_out() -> WriterRole:
    role = leading()
    role.fence_out(LEASE.token, "the marker has a newer token")
    assert role.set_lease(None, 0.0) is LeaseTransition.LOST
    assert role.advance(0.0)
    return role


@pytest.mark.parametrize(
    ("make_role", "with_last_token", "with_another_token"),
    [
        (leading, None, LeaseTransition.SUPERSEDED),
        (interrupted, LeaseTransition.REGAINED, LeaseTransition.SUPERSEDED),
        (following, LeaseTransition.RECLAIMED, LeaseTransition.ACQUIRED),
        (fenced_out, None, LeaseTransition.ACQUIRED),
    ],
)
def test_transition_depends_on_the_state_and_the_token(
    make_role: Callable[[], WriterRole],
    with_last_token: LeaseTransition | None,
    with_another_token: LeaseTransition,
) -> None:
    assert make_role().set_lease(LEASE, LATER_MONO) is with_last_token
    assert make_role().set_lease(NEXT_LEASE, LATER_MONO) is with_another_token


def test_fenced_out_instance_leads_again_only_with_another_token() -> None:
    role = fenced_out()
    role.set_lease(LEASE, 1.0)
    assert not role.is_leader
    role.set_lease(NEXT_LEASE, 2.0)
    assert role.is_leader
    assert role.fenced_out is None


def test_single_instance_never_regains_its_lease() -> None:
    single_lease = replace(LEASE, runs=frozenset({"n"}))
    assert interrupted().set_lease(single_lease, 1.0) is LeaseTransition.SUPERSEDED


def test_lease_is_not_regained_after_the_zones_have_moved() -> None:
    role = interrupted()
    role.forget_token()
    assert role.set_lease(LEASE, 1.0) is LeaseTransition.SUPERSEDED
