"""The part of a refused change that is tried next never leaves an RRset without addresses."""

from __future__ import annotations

from collections import Counter

from dnslb.decide.zones.partial_changes import reduce_changes
from dnslb.model.dns.records import Change, RRset, RRsetKey

KEY = RRsetKey("www.example.org", "A")
A, B, C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def change(before: tuple[str, ...], after: tuple[str, ...]) -> Change:
    return Change(KEY, RRset(KEY, 60, before), RRset(KEY, 60, after), "a test", "health")


def reduced_addresses(full_change: Change, **refusals: int) -> tuple[str, ...]:
    """Return the next part's addresses, for a name whose other IP version has enough."""
    counts = Counter({{"B": B, "C": C}[label]: count for label, count in refusals.items()})
    (partial_change,) = reduce_changes([full_change], counts, lambda changes: True)
    assert partial_change.after is not None
    return partial_change.after.values


def test_refused_addition_is_left_out_while_an_address_remains() -> None:
    assert reduced_addresses(change((A, B), (B, C)), C=1) == (B,)


def test_last_address_of_an_rrset_is_not_withdrawn_without_its_refused_replacement() -> None:
    assert reduced_addresses(change((A,), (B,)), B=1) == (B,)


def test_last_address_of_an_rrset_is_replaced_by_the_least_refused_one() -> None:
    assert reduced_addresses(change((A,), (B, C)), B=2, C=1) == (C,)
