"""A decision that touches every name of a large installation, for tests of the state stores."""

import random

from dnslb.model.dns.records import RRsetKey
from dnslb.model.state.decision_rows import (
    Flaps,
    GuardState,
    LbAddress,
    OwnedRRset,
    WithdrawalWindow,
)
from dnslb.model.state.stored_state import RecordDecisions

SHARED_ADDRESS = "192.0.2.1"


def mass_withdrawal(name_count: int, elapsed_s: float = 0.0) -> RecordDecisions:
    """Build the decision for a failed address that many names share, and that has flapped
    in all.
    """
    rng = random.Random(name_count)
    lb_names = [f"www.{rng.getrandbits(40):010x}.example" for _ in range(name_count)]
    lb_addresses: list[LbAddress] = [(lb, SHARED_ADDRESS) for lb in lb_names]
    return RecordDecisions(
        {
            RRsetKey(lb, "A"): OwnedRRset(lb[4:], 60, (SHARED_ADDRESS, "192.0.2.2"), ("192.0.2.2",))
            for lb in lb_names
        },
        GuardState(
            window=WithdrawalWindow(elapsed_s, dict.fromkeys(lb_names, 2), frozenset(lb_addresses)),
            flaps={member: Flaps(3, None, 1.25 + elapsed_s) for member in lb_addresses},
            withdrawal_ages=dict.fromkeys(lb_addresses, elapsed_s),
        ),
        {"": "place"},
    )
