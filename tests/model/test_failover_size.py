"""The estimate of the largest failover covers what the controller really stores."""

import pytest

from dnslb.decide.watchdog.timer_rows import ROWS_MAX
from dnslb.election.state_codec import SavedState, to_bytes
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import (
    UNCONFIRMED_MAX,
    Flaps,
    GuardState,
    HeldWithdrawals,
    OwnedRRset,
    WithdrawalWindow,
)
from dnslb.model.state.failover_size import failover_bytes_max
from dnslb.model.state.stored_failures import StoredFailure, failure_key
from dnslb.model.state.stored_state import State
from dnslb.model.state.table_rows import HoldReason
from tests.decide.controller_sim import ControllerSim, make_balancer, make_endpoint, settings

PREFIXES = ["192.0.2.", "2001:db8:1111:2222:3333:4444:5555:"]
LONG_AGE_S = 0.1 + 0.2
"""A number with as many digits as a float can have."""
LONG_WALL = 1_700_000_000 + 1 / 3


def balancer_of(label: str, addresses: list[str]) -> LoadBalancer:
    urls = [f"tcp://[{a}]:80" if ":" in a else f"tcp://{a}:80" for a in addresses]
    return make_balancer(f"{label}.example.org", *map(make_endpoint, urls), failback="manual")


def healthy_state(names: list[str], addresses: tuple[str, ...]) -> State:
    rrset = OwnedRRset("example.org", 60, addresses)
    return State(owned={RRsetKey(name, rtype_of(addresses[0])): rrset for name in names})


def fullest_state(names: list[str], addresses: tuple[str, ...]) -> State:
    """Return a state in which each address is in every row and list that a failover fills."""
    keys = [RRsetKey(name, rtype_of(addresses[0])) for name in names]
    pairs = [(name, address) for name in names for address in addresses]
    rrset = OwnedRRset(
        "example.org",
        60,
        addresses,
        intended=addresses,
        earlier=(addresses,) * UNCONFIRMED_MAX,
        withdrawn=tuple((address, LONG_WALL) for address in addresses),
    )
    guard = GuardState(
        window=WithdrawalWindow(LONG_AGE_S, dict.fromkeys(names, len(addresses)), frozenset(pairs)),
        held=dict.fromkeys(keys, HeldWithdrawals(1, LONG_AGE_S, frozenset(addresses))),
        flaps=dict.fromkeys(pairs, Flaps(10, LONG_AGE_S, LONG_AGE_S, 10)),
        withdrawal_ages=dict.fromkeys(pairs, LONG_AGE_S),
        kept_out=frozenset(pairs),
    )
    failure = StoredFailure(
        LONG_WALL,
        age_s=LONG_AGE_S,
        renewal_s=LONG_AGE_S,
        down_s=LONG_AGE_S,
        late_s=LONG_AGE_S,
        paused_s=LONG_AGE_S,
        unchecked_s=LONG_AGE_S,
    )
    return State(
        owned=dict.fromkeys(keys, rrset),
        guard=guard,
        hold_reasons={str(episode): HoldReason(failed=addresses) for episode in range(len(names))},
        failures={failure_key(*pair): failure for pair in pairs[:ROWS_MAX]},
    )


@pytest.mark.slow
@pytest.mark.parametrize("prefix", PREFIXES)
@pytest.mark.parametrize(("name_count", "address_count"), [(5, 50), (200, 50), (1000, 2)])
def test_estimate_covers_the_fullest_state(
    name_count: int, address_count: int, prefix: str
) -> None:
    addresses = [f"{prefix}{i}" for i in range(1, address_count + 1)]
    lbs = [balancer_of(f"w{i}", addresses) for i in range(name_count)]
    names = [lb.name for lb in lbs]

    healthy_bytes = len(to_bytes(SavedState(healthy_state(names, tuple(addresses)))))
    fullest_bytes = len(to_bytes(SavedState(fullest_state(names, tuple(addresses)))))

    assert fullest_bytes - healthy_bytes < failover_bytes_max(lbs)


@pytest.mark.slow
@pytest.mark.parametrize("label", ["w", "w" * 60])
@pytest.mark.parametrize("prefix", PREFIXES)
def test_estimate_covers_addresses_that_fail_and_flap(label: str, prefix: str) -> None:
    addresses = [f"{prefix}{i}" for i in range(1, 9)]
    lb = balancer_of(label, addresses)
    sim = ControllerSim(settings(lb)).start()
    sim.vote_all("up")
    sim.wait(5)
    sizes = [len(to_bytes(SavedState(sim.state)))]
    for vote in ("down", "up", "down", "up", "down"):
        sim.vote_all(dict.fromkeys(addresses[1:], vote))
        sim.wait(7.123456789)
        sizes.append(len(to_bytes(SavedState(sim.state))))
    estimate_bytes = failover_bytes_max([lb]) - failover_bytes_max([])
    assert estimate_bytes / 5 < max(sizes) - sizes[0] < estimate_bytes
