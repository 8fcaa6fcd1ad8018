"""The selection rules: priorities, unknown health, min-published and the all-down policy."""

import re
from collections.abc import Collection, Sequence
from itertools import product
from typing import NamedTuple

from dnslb.decide.selection.desired import ADDRESS_RULES, CNAME_RULES, choose_addresses
from dnslb.decide.selection.inputs import (
    AddressCandidate,
    AddressHistory,
    AddressState,
    SelectionInput,
)
from dnslb.decide.selection.result import DesiredAddresses, RuleEffect
from dnslb.decide.status.selection_text import OMISSION_TEXTS, SelectionExplainer
from dnslb.model.balancers.loadbalancer import Policy
from tests.repository import ROOT

IP_A, IP_B, IP_C = "192.0.2.1", "192.0.2.2", "192.0.2.3"


class Selection(NamedTuple):
    addresses: tuple[str, ...]
    sentence: str


def make_candidate(
    address: str,
    state: AddressState,
    *,
    is_published: bool = True,
    priority: int = 0,
    healthy_mono: float = 0.0,
) -> AddressCandidate:
    return AddressCandidate(address, priority, state, is_published, healthy_mono)


def select(
    *candidates: AddressCandidate,
    also_in_dns: Sequence[str] = (),
    history: AddressHistory | None = None,
    unchecked_ips: Collection[str] = (),
    **policy: object,
) -> Selection:
    published_ips = (*(c.address for c in candidates if c.is_in_dns), *also_in_dns)
    inputs = SelectionInput(
        Policy(**policy), candidates, published_ips, history or AddressHistory()
    )
    desired_addresses = choose_addresses(inputs)
    healthy_ips = frozenset(c.address for c in candidates if c.state == "healthy")
    explained_ips = {
        address
        for address, reason in desired_addresses.omission_reasons(healthy_ips).items()
        if reason in OMISSION_TEXTS
    }
    assert explained_ips == healthy_ips.difference(desired_addresses.addresses), (
        "OMISSION_TEXTS lacks a reason"
    )
    return Selection(
        desired_addresses.addresses,
        SelectionExplainer(inputs, desired_addresses, unchecked_ips).sentence(),
    )


def test_votes_document_lists_the_rules_in_the_order_of_the_code() -> None:
    page = (ROOT / "docs/internals/votes.md").read_text()
    documented_rules = re.findall(r"^\| `(\w+)` \| ([a-z, -]+) \|", page, re.MULTILINE)
    rules = (*ADDRESS_RULES, *CNAME_RULES)
    assert documented_rules == [
        (rule.__name__, ", ".join(conditions)) for rule, conditions in rules
    ]


def test_preferred_priority_in_unknown_state_does_not_displace_a_healthy_one() -> None:
    """This happens if the agents stop reporting while the standby's withdrawal is held."""
    unknown_primary, healthy_standby = (
        make_candidate(IP_A, "unknown"),
        make_candidate(IP_B, "healthy", priority=1),
    )
    selection = select(unknown_primary, healthy_standby)
    assert selection.addresses == (IP_A, IP_B)
    assert "priority 0 endpoints is unknown" in selection.sentence


def test_preferred_priority_in_unknown_state_stays_published() -> None:
    assert select(
        make_candidate(IP_A, "unknown"),
        make_candidate(IP_B, "healthy", is_published=False, priority=1),
    ).addresses == (IP_A,)


def test_omitted_address_has_the_reason_of_the_step_that_last_removed_it() -> None:
    desired_addresses = DesiredAddresses((IP_A,)).because(RuleEffect.BEST_PRIORITY)
    desired_addresses = desired_addresses._replace(addresses=(IP_A, IP_B)).because(
        RuleEffect.MIN_PUBLISHED
    )
    assert desired_addresses.omission_reasons(frozenset({IP_A, IP_B, IP_C})) == {
        IP_C: RuleEffect.BEST_PRIORITY
    }
    desired_addresses = desired_addresses._replace(addresses=(IP_A,)).because(RuleEffect.SIZE_LIMIT)
    assert desired_addresses.omission_reasons(frozenset({IP_A, IP_B, IP_C})) == {
        IP_B: RuleEffect.SIZE_LIMIT,
        IP_C: RuleEffect.BEST_PRIORITY,
    }


def test_healthy_preferred_priority_is_published_alone() -> None:
    primary, standby = (
        make_candidate(IP_A, "healthy", is_published=False),
        make_candidate(IP_B, "healthy", priority=1),
    )
    assert select(primary, standby).addresses == (IP_A,)


def test_force_down_and_drain_work_while_no_agent_reports() -> None:
    """That is when operators most need to steer manually."""
    assert select(
        make_candidate(IP_A, "forced-down"), make_candidate(IP_B, "unknown")
    ).addresses == (IP_B,)
    assert select(make_candidate(IP_A, "drained"), make_candidate(IP_B, "unknown")).addresses == (
        IP_B,
    )


def test_force_down_does_not_withdraw_the_last_published_address() -> None:
    """No other address is in DNS or known to be healthy."""
    forced_candidate, unknown_candidate = (
        make_candidate(IP_A, "forced-down"),
        make_candidate(IP_B, "unknown", is_published=False),
    )
    assert select(forced_candidate, unknown_candidate).addresses == (IP_A,)


def test_explanation_names_a_published_address_of_unknown_health() -> None:
    """It stays in DNS, so "1 of 2 addresses healthy" would not explain the records."""
    selection = select(make_candidate(IP_A, "healthy"), make_candidate(IP_B, "unknown"))
    assert selection.sentence == (
        f"1 of 2 addresses healthy; {IP_B} stays in DNS while its health is unknown"
    )


def test_explanation_never_claims_dns_is_unchanged_when_an_address_is_withdrawn() -> None:
    states: list[AddressState] = ["healthy", "unhealthy", "unknown", "drained", "forced-down"]
    variants_per_address = [
        [
            make_candidate(address, state, is_published=is_published, priority=priority)
            for state, is_published in product(states, (True, False))
        ]
        for priority, address in enumerate((IP_A, IP_B, IP_C))
    ]
    for candidates in product(*variants_per_address):
        published_ips = [*(c.address for c in candidates if c.is_in_dns), "192.0.2.9"]
        selection = select(*candidates, also_in_dns=["192.0.2.9"])
        if not {*published_ips} <= {*selection.addresses}:
            assert "DNS is unchanged" not in selection.sentence, (candidates, selection)
            assert "records are kept" not in selection.sentence, (candidates, selection)


IPV6_A, IPV6_B = "2001:db8::6", "2001:db8::7"


def test_min_published_percentage_applies_per_address_family() -> None:
    """The most recently healthy addresses stay; a number would count both families."""
    ipv4_candidates = [
        make_candidate(IP_A, "healthy"),
        make_candidate(IP_B, "unhealthy", healthy_mono=1.0),
        make_candidate(IP_C, "unhealthy", healthy_mono=2.0),
    ]
    ipv6_candidates = [
        make_candidate(IPV6_A, "unhealthy", healthy_mono=3.0),
        make_candidate(IPV6_B, "unhealthy", healthy_mono=4.0),
    ]
    selection = select(*ipv4_candidates, *ipv6_candidates, min_published=0.5)
    assert selection.addresses == (IP_A, IP_C, IPV6_B)
    assert selection.sentence.endswith(f"{IP_C}, {IPV6_B} stay in DNS (min-published = 50%)")
    assert select(*ipv4_candidates, *ipv6_candidates, min_published=1).addresses == (IP_A,)
    assert select(*ipv4_candidates, *ipv6_candidates, min_published=1.0).addresses == (
        IP_A,
        IP_B,
        IP_C,
        IPV6_A,
        IPV6_B,
    )
    assert select(*ipv4_candidates, *ipv6_candidates, min_published=0.0).addresses == (IP_A,)


def test_min_published_percentage_ignores_drained_and_standby_addresses() -> None:
    healthy_candidate, down_candidate = (
        make_candidate(IP_A, "healthy"),
        make_candidate(IP_B, "unhealthy", healthy_mono=1.0),
    )
    drained_candidate = make_candidate(IP_C, "drained")
    standby = make_candidate("192.0.2.4", "healthy", is_published=False, priority=1)
    assert select(
        healthy_candidate, down_candidate, drained_candidate, standby, min_published=0.5
    ).addresses == (IP_A,)
    assert select(
        healthy_candidate, down_candidate, drained_candidate, standby, min_published=0.6
    ).addresses == (IP_A, IP_B)


def test_unchecked_address_is_counted_separately() -> None:
    unchecked_candidate = make_candidate(IP_B, "unknown", is_published=False)
    selection = select(make_candidate(IP_A, "healthy"), unchecked_candidate, unchecked_ips=[IP_B])
    assert selection.sentence == "1 of 2 addresses healthy, 1 not checked yet"


def test_kept_address_is_named_if_it_is_not_the_one_that_is_down() -> None:
    selection = select(make_candidate(IP_A, "unhealthy", is_published=False), also_in_dns=[IP_B])
    assert selection.sentence == (
        f"the only address is down, so DNS keeps {IP_B}, which is not among the endpoints "
        "(when-all-down = keep)"
    )


def test_restored_address_is_not_described_as_kept() -> None:
    down_candidates = [make_candidate(IP_A, "unhealthy"), make_candidate(IP_B, "unhealthy")]
    selection = select(*down_candidates, history=AddressHistory(withdrawn_s={IP_A: 5.0}))
    assert selection.sentence == (
        "0 of 2 addresses healthy; they stay in DNS as a last resort (when-all-down = keep)"
    )
