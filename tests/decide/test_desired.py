"""Verdicts and policy to the wanted set: precedence, priorities, the unknown and the all-down."""

from __future__ import annotations

from itertools import product

from dnslb.decide.desired import Candidate, Desired, decide
from dnslb.model.loadbalancer import Policy

A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def candidate(
    address: str, state: str, *said: str, priority: int = 0, lived: float = 0.0
) -> Candidate:
    """``state``: living, dead or unknown. ``said``: "out" (not published), "drained", "forced"."""
    return Candidate(
        address,
        priority,
        lives=state == "living",
        unsure=state == "unknown",
        drained="drained" in said,
        forced="forced" in said,
        published="out" not in said,
        lived_mono=lived,
    )


def wanted(*candidates: Candidate, **policy: object) -> Desired:
    published = [c.address for c in candidates if c.published]
    return decide(Policy(**policy), candidates, published)  # type: ignore[arg-type]


def test_an_unknown_better_priority_does_not_displace_a_living_one() -> None:
    """Its withdrawal was held; then its agents fell silent: that is no reason to withdraw."""
    unknown, living = candidate(A, "unknown"), candidate(B, "living", priority=1)
    decided = wanted(unknown, living)
    assert decided.addresses == (A, B)
    assert "priority 0 is unknown" in decided.sentence


def test_an_unknown_better_priority_is_not_given_up() -> None:
    assert wanted(candidate(A, "unknown"), candidate(B, "living", "out", priority=1)).addresses == (
        A,
    )


def test_a_living_better_priority_is_published_alone() -> None:
    living, worse = candidate(A, "living", "out"), candidate(B, "living", priority=1)
    assert wanted(living, worse).addresses == (A,)


def test_force_down_works_while_the_agents_are_silent() -> None:
    """The very hour in which operators steer by hand."""
    assert wanted(candidate(A, "dead", "forced"), candidate(B, "unknown")).addresses == (B,)
    assert wanted(candidate(A, "dead", "drained"), candidate(B, "unknown")).addresses == (B,)


def test_force_down_of_the_last_published_address_leaves_it() -> None:
    """Nothing else is in DNS, and nobody knows of anything else that lives."""
    forced, other = candidate(A, "dead", "forced"), candidate(B, "unknown", "out")
    assert wanted(forced, other).addresses == (A,)


def test_an_address_that_nobody_can_check_is_named() -> None:
    """It stays in DNS, so "1 of 2 addresses healthy" would not explain the answer."""
    decided = wanted(candidate(A, "living"), candidate(B, "unknown"))
    assert decided.sentence == f"1 of 2 addresses healthy; {B} is unknown and stays in DNS"


def test_no_sentence_says_that_all_stays_while_an_address_leaves() -> None:
    states, said = ("living", "dead", "unknown"), ((), ("out",), ("drained",), ("forced",))
    of_each = [
        [candidate(a, state, *more, priority=priority) for state, more in product(states, said)]
        for priority, a in enumerate((A, B, C))
    ]
    for candidates in product(*of_each):
        published = [*(c.address for c in candidates if c.published), "192.0.2.9"]
        decided = decide(Policy(), candidates, published)
        if not {*published} <= {*decided.addresses}:
            assert "DNS is unchanged" not in decided.sentence, (candidates, decided)
            assert "records are kept" not in decided.sentence, (candidates, decided)


SIX, SEVEN = "2001:db8::6", "2001:db8::7"


def test_a_share_is_kept_of_each_family() -> None:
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


def test_a_share_counts_neither_what_a_person_took_out_nor_other_priorities() -> None:
    living, dead = candidate(A, "living"), candidate(B, "dead", lived=1.0)
    drained = candidate(C, "dead", "drained")
    spare = candidate("192.0.2.4", "living", "out", priority=1)
    assert wanted(living, dead, drained, spare, min_published=0.5).addresses == (A,)
    assert wanted(living, dead, drained, spare, min_published=0.6).addresses == (A, B)
