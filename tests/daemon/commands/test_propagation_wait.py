"""Waiting for a drain or a restore to reach the name servers and to outlast resolver caches."""

from __future__ import annotations

from dataclasses import replace

import pytest

from dnslb.daemon.commands.propagation_wait import (
    blocking_reason,
    describe_propagation,
    effective_at_wall,
    too_late_error,
)
from dnslb.decide.events_and_actions import RespondToCommand
from dnslb.decide.status.change_history import FINISHED_CHANGES_MAX
from dnslb.model.operator_commands import Command, OperatorState, Override, Pause
from dnslb.model.views.status import ChangeView, EndpointView, Status
from tests.doubles.operations import NOW_WALL, VERIFIED_ZONE, change, ep, lb, make_status

WWW, A, B = "www.example.org", "192.0.2.1", "192.0.2.2"
DRAIN, CLEAR = (Command(kind, (A,), "kim", wait=True) for kind in ("drain", "clear"))
OVERRIDE = Override(WWW, f"tcp://{A}:80", "drain", "new disk", "kim", NOW_WALL - 100)
RESPONSE = RespondToCommand(1, True, "done", (WWW,), (A,))
START_WALL = NOW_WALL - 5000
WITHDRAWAL = change(
    state="published", before=(A, B), after=(B,), ttl_before=60, applied_wall=NOW_WALL - 20
)
CONFIRMED_CHANGE = replace(WITHDRAWAL, published_wall=NOW_WALL - 10)
VERIFIED_ZONES = {"example.org": VERIFIED_ZONE}


def endpoint(**fields: object) -> EndpointView:
    return ep(f"tcp://{A}:80", **fields)  # type: ignore[arg-type]


def drained_status(
    *changes: ChangeView, published: tuple[str, ...] = (B,), **fields: object
) -> Status:
    view = endpoint(override=OVERRIDE, counts_as="drained", published=A in published)
    www = lb(WWW, view, ep(f"tcp://{B}:80"), published=published, desired=(B,), ttl=300)
    operator_state = OperatorState(overrides={OVERRIDE.key: OVERRIDE})
    return make_status(www, **{"changes": changes, "operator": operator_state, **fields})


def wait_end_wall(status: Status) -> float | None:
    return effective_at_wall(status, DRAIN, RESPONSE, START_WALL)


def test_drain_wait_ends_when_cached_responses_have_expired() -> None:
    applied = replace(WITHDRAWAL, state="applied")
    assert wait_end_wall(drained_status(published=(A, B))) is None, "not written"
    lagging = replace(VERIFIED_ZONE, is_answered=False)
    assert wait_end_wall(drained_status(applied, zones={"example.org": lagging})) is None, (
        "not answered"
    )
    assert wait_end_wall(drained_status(CONFIRMED_CHANGE)) == NOW_WALL + 50, (
        "the TTL that DNS had, not the configured one"
    )
    later = change(state="applied", before=(B,), after=(B, "192.0.2.3"), applied_wall=NOW_WALL)
    assert wait_end_wall(drained_status(later, CONFIRMED_CHANGE)) == NOW_WALL + 50, (
        "another change says nothing of it"
    )


def test_drain_of_a_proxied_name_waits_for_the_proxy_and_not_for_the_ttl() -> None:
    status = drained_status(
        CONFIRMED_CHANGE,
        zones={"example.org": replace(VERIFIED_ZONE, proxied_lbs=frozenset({WWW}))},
    )
    assert wait_end_wall(status) == NOW_WALL
    (line,) = describe_propagation(status, DRAIN, RESPONSE)
    assert line.endswith("a proxied name does not wait for a TTL")


def test_older_responses_may_have_a_longer_ttl() -> None:
    lower = replace(CONFIRMED_CHANGE, after=(A, B), ttl_before=3600, published_wall=NOW_WALL - 600)
    assert wait_end_wall(drained_status(CONFIRMED_CHANGE, lower)) == NOW_WALL + 3000


def test_without_verification_ttl_counts_from_the_write() -> None:
    unverified_zone = replace(VERIFIED_ZONE, is_answered=False, unverified="-verify-servers is off")
    applied = replace(WITHDRAWAL, state="applied")
    unseen = drained_status(applied, zones={"example.org": unverified_zone})
    assert wait_end_wall(unseen) == NOW_WALL + 40
    message = too_late_error(unseen, RESPONSE, 40, is_over=False)
    assert "the change could not be verified on the name servers" in message
    seen = too_late_error(
        drained_status(CONFIRMED_CHANGE, zones=VERIFIED_ZONES), RESPONSE, 49.5, is_over=False
    )
    assert seen == (
        "it is not yet safe to stop, because resolvers may cache the address for another 50s, "
        "longer than --timeout allows"
    )


def test_withdrawal_missing_from_history_waits_one_ttl_from_history_start() -> None:
    assert wait_end_wall(drained_status()) == START_WALL + 300
    others = [
        replace(
            CONFIRMED_CHANGE, before=(B,), applied_wall=NOW_WALL - 9, published_wall=NOW_WALL - 9
        )
    ] * FINISHED_CHANGES_MAX
    assert wait_end_wall(drained_status(*others)) == NOW_WALL - 9 + 300, (
        "what was before that is forgotten"
    )


def test_endpoint_is_back_when_healthy_and_served_by_name_servers() -> None:
    def since(
        view: EndpointView, *changes: ChangeView, zones: object = VERIFIED_ZONES, **fields: object
    ) -> float | None:
        www = lb(WWW, view, ep(f"tcp://{B}:80"), **fields)
        return effective_at_wall(
            make_status(www, changes=changes, zones=zones), CLEAR, RESPONSE, START_WALL
        )

    recovery = replace(CONFIRMED_CHANGE, before=(B,), after=(A, B))
    assert since(endpoint(), recovery) == NOW_WALL - 10
    unsure = {"example.org": replace(VERIFIED_ZONE, unconfirmed_names=frozenset({WWW}))}
    assert since(endpoint(), recovery, zones=unsure) is None, "its withdrawal may be under way"
    assert since(endpoint(counts_as="dead")) is None, "published, since all are dead"
    assert since(endpoint(published=False), recovery, desired=(A, B)) is None
    standby = endpoint(published=False)
    assert since(standby, desired=(B,)) == START_WALL + 60, (
        "others go first, so it need not be in DNS"
    )


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        (drained_status(published=(A, B)), None),
        (drained_status(published=(A, B), operator=OperatorState()), "cleared by another command"),
        (
            drained_status(replace(WITHDRAWAL, state="held"), published=(A, B)),
            "change c0ffee01 is held",
        ),
        (drained_status(change(state="held", before=(A, B), after=(A,)), published=(A, B)), None),
    ],
)
def test_wait_reports_when_operator_action_is_required(
    status: Status, expected: str | None
) -> None:
    reason = blocking_reason(status, DRAIN, RESPONSE)
    assert reason == expected if expected is None else expected in str(reason)


def test_expired_drain_is_distinguished_from_cleared_drain() -> None:
    drain = replace(DRAIN, expires_wall=NOW_WALL + 40)
    assert too_late_error(drained_status(CONFIRMED_CHANGE), RESPONSE, 49.5, is_over=True).endswith(
        "a longer --for"
    )
    over = drained_status(published=(A, B), operator=OperatorState())
    reason = blocking_reason(over, replace(drain, expires_wall=NOW_WALL), RESPONSE)
    assert str(reason).endswith("a longer --for")
    assert "another command" in str(blocking_reason(over, drain, RESPONSE))


def test_a_pause_matters_until_the_change_is_written() -> None:
    paused = OperatorState({OVERRIDE.key: OVERRIDE}, {"": Pause("", "audit", "eve", NOW_WALL)})
    reason = blocking_reason(drained_status(published=(A, B), operator=paused), DRAIN, RESPONSE)
    assert 'paused by eve (reason "audit")' in str(reason)
    assert blocking_reason(drained_status(operator=paused), DRAIN, RESPONSE) is None
    assert "still drained by kim" in str(blocking_reason(drained_status(), CLEAR, RESPONSE))
