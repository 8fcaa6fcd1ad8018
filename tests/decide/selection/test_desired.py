"""Verdicts and policy to the wanted set: precedence, priorities, the unknown and the all-down."""

from __future__ import annotations

from itertools import product

from dnslb.decide.selection.desired import (
    AddressCandidate,
    AddressHistory,
    DesiredAddresses,
    choose_addresses,
)
from dnslb.model.balancers.loadbalancer import Policy

A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def candidate(
    address: str, state: str, *said: str, priority: int = 0, lived: float = 0.0
) -> AddressCandidate:
    """``state``: living, dead or unknown. ``said``: "out" (not published), "drained", "forced"."""
    return AddressCandidate(
        address,
        priority,
        lives=state == "living",
        unsure=state == "unknown",
        drained="drained" in said,
        forced="forced" in said,
        published="out" not in said,
        lived_mono=lived,
    )


def wanted(*candidates: AddressCandidate, **policy: object) -> DesiredAddresses:
    published = [c.address for c in candidates if c.published]
    return choose_addresses(Policy(**policy), candidates, published)  # type: ignore[arg-type]


def test_preferred_priority_in_unknown_state_does_not_displace_a_healthy_one() -> None:
    """Its withdrawal was held; then its agents fell silent: that is no reason to withdraw."""
    unknown, living = candidate(A, "unknown"), candidate(B, "living", priority=1)
    decided = wanted(unknown, living)
    assert decided.addresses == (A, B)
    assert "priority 0 endpoints is unknown" in decided.sentence


def test_preferred_priority_in_unknown_state_stays_published() -> None:
    assert wanted(candidate(A, "unknown"), candidate(B, "living", "out", priority=1)).addresses == (
        A,
    )


def test_healthy_preferred_priority_is_published_alone() -> None:
    living, worse = candidate(A, "living", "out"), candidate(B, "living", priority=1)
    assert wanted(living, worse).addresses == (A,)


def test_force_down_and_drain_work_while_no_agent_reports() -> None:
    """The very hour in which operators steer by hand."""
    assert wanted(candidate(A, "dead", "forced"), candidate(B, "unknown")).addresses == (B,)
    assert wanted(candidate(A, "dead", "drained"), candidate(B, "unknown")).addresses == (B,)


def test_force_down_does_not_withdraw_the_last_published_address() -> None:
    """Nothing else is in DNS, and nobody knows of anything else that lives."""
    forced, other = candidate(A, "dead", "forced"), candidate(B, "unknown", "out")
    assert wanted(forced, other).addresses == (A,)


def test_explanation_names_a_published_address_of_unknown_health() -> None:
    """It stays in DNS, so "1 of 2 addresses healthy" would not explain the answer."""
    decided = wanted(candidate(A, "living"), candidate(B, "unknown"))
    assert decided.sentence == (
        f"1 of 2 addresses healthy; {B} stays in DNS while its health is unknown"
    )


def test_explanation_never_claims_dns_is_unchanged_when_an_address_is_withdrawn() -> None:
    states, said = ("living", "dead", "unknown"), ((), ("out",), ("drained",), ("forced",))
    of_each = [
        [candidate(a, state, *more, priority=priority) for state, more in product(states, said)]
        for priority, a in enumerate((A, B, C))
    ]
    for candidates in product(*of_each):
        published = [*(c.address for c in candidates if c.published), "192.0.2.9"]
        decided = choose_addresses(Policy(), candidates, published)
        if not {*published} <= {*decided.addresses}:
            assert "DNS is unchanged" not in decided.sentence, (candidates, decided)
            assert "records are kept" not in decided.sentence, (candidates, decided)


SIX, SEVEN = "2001:db8::6", "2001:db8::7"


def test_min_published_percentage_applies_per_address_family() -> None:
    """The last that lived stay; a number would be satisfied by the other family."""
    four = [
        candidate(A, "living"),
        candidate(B, "dead", lived=1.0),
        candidate(C, "dead", lived=2.0),
    ]
    six = [candidate(SIX, "dead", lived=3.0), candidate(SEVEN, "dead", lived=4.0)]
    decided = wanted(*four, *six, min_published=0.5)
    assert decided.addresses == (A, C, SEVEN)
    assert decided.sentence.endswith(f"{C}, {SEVEN} stay in DNS (min-published = 50%)")
    assert wanted(*four, *six, min_published=1).addresses == (A,)
    assert wanted(*four, *six, min_published=1.0).addresses == (A, B, C, SIX, SEVEN)
    assert wanted(*four, *six, min_published=0.0).addresses == (A,)


def test_min_published_percentage_ignores_drained_and_standby_addresses() -> None:
    living, dead = candidate(A, "living"), candidate(B, "dead", lived=1.0)
    drained = candidate(C, "dead", "drained")
    spare = candidate("192.0.2.4", "living", "out", priority=1)
    assert wanted(living, dead, drained, spare, min_published=0.5).addresses == (A,)
    assert wanted(living, dead, drained, spare, min_published=0.6).addresses == (A, B)


def test_unchecked_address_is_counted_separately() -> None:
    unchecked = candidate(B, "unknown", "out")._replace(is_unchecked=True)
    decided = wanted(candidate(A, "living"), unchecked)
    assert decided.sentence == "1 of 2 addresses healthy, 1 not checked yet"


def test_kept_address_is_named_if_it_is_not_the_one_that_is_down() -> None:
    decided = choose_addresses(Policy(), [candidate(A, "dead", "out")], [B])
    assert decided.sentence == (
        f"the only address is down, so DNS keeps {B}, which is not among the endpoints "
        "(when-all-down = keep)"
    )


def test_restored_address_is_not_described_as_kept() -> None:
    down = [candidate(A, "dead"), candidate(B, "dead")]
    decided = choose_addresses(Policy(), down, [A, B], AddressHistory(lost={A: 5.0}))
    assert decided.sentence == (
        "0 of 2 addresses healthy; they stay in DNS as a last resort (when-all-down = keep)"
    )
