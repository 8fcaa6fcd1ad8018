"""The part of a refused change that is tried next never leaves an RRset without addresses."""

from collections import Counter

from dnslb.decide.zones.partial_changes import reduce_changes
from dnslb.model.dns.records import RRset, RRsetChange, RRsetKey

RRSET_KEY = RRsetKey("www.example.org", "A")
IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


def make_change(old_ips: tuple[str, ...], new_ips: tuple[str, ...]) -> RRsetChange:
    return RRsetChange(
        RRSET_KEY, RRset(RRSET_KEY, 60, old_ips), RRset(RRSET_KEY, 60, new_ips), "a test", "health"
    )


def reduced_addresses(full_change: RRsetChange, **refusal_counts: int) -> tuple[str, ...]:
    """Return the next part's addresses, for a name whose other IP version has enough."""
    refusals_by_ip = Counter(
        {{"B": IP_B, "C": IP_C}[label]: count for label, count in refusal_counts.items()}
    )
    (partial_change,) = reduce_changes([full_change], refusals_by_ip, lambda changes: True)
    assert partial_change.after is not None
    return partial_change.after.values


def test_refused_addition_is_left_out_while_an_address_remains() -> None:
    assert reduced_addresses(make_change((IP_A, IP_B), (IP_B, IP_C)), C=1) == (IP_B,)


def test_last_address_of_an_rrset_is_not_withdrawn_without_its_refused_replacement() -> None:
    assert reduced_addresses(make_change((IP_A,), (IP_B,)), B=1) == (IP_B,)


def test_last_address_of_an_rrset_is_replaced_by_the_least_refused_one() -> None:
    assert reduced_addresses(make_change((IP_A,), (IP_B, IP_C)), B=2, C=1) == (IP_C,)
