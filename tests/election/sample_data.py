"""Sample changes to the stored state."""

from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import Approval, Override, Pause
from dnslb.model.state.decision_rows import (
    Flaps,
    GuardState,
    HeldWithdrawals,
    OwnedRRset,
    WithdrawalWindow,
)
from dnslb.model.state.stored_state import RecordDecisions, StateChange
from tests.state_changes import approve, set_overrides, set_pause

RRSET_KEY = RRsetKey("www.example.org", "A")
STATE_CHANGES: tuple[StateChange, ...] = (
    set_overrides(Override("www.example.org", "tcp://192.0.2.1:80", "drain", "r", "kim", 1.0)),
    set_pause(Pause("", "audit", "kim", 1.0, 9.0)),
    approve(Approval("abcd", "kim", 1.0)),
    RecordDecisions(
        {RRSET_KEY: OwnedRRset("example.org", 60, ("192.0.2.1",), ("192.0.2.2",))},
        GuardState(
            WithdrawalWindow(
                1.0, {"www.example.org": 2}, frozenset({("www.example.org", "192.0.2.2")})
            ),
            {RRSET_KEY: HeldWithdrawals(3, 2.0, frozenset({"192.0.2.3"}))},
            {("www.example.org", "192.0.2.1"): Flaps(1, 5.0, 6.0)},
            3,
        ),
    ),
)
