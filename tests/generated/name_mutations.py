"""Breaks one rule for discovered names at a time; the oracles must detect each.

Run it in a process of its own: `python -m tests.generated.name_mutations`.
"""

import sys
from dataclasses import replace

from dnslb.decide.guard.withdrawal_guard import WithdrawalGuard
from dnslb.decide.health.claimed_names import claimed_names
from dnslb.decide.state.undeclared_names import UndeclaredNames
from dnslb.discovery.kubernetes import declaring_objects
from tests.generated.page_mutations import Mutation, count_undetected
from tests.generated.scenario import Name, Scenario, Step

_ADMISSION_MODULE = "dnslb.discovery.names.admission"
_UNDECLARED_MODULE = "dnslb.decide.state.undeclared_names"
_original_decode = declaring_objects._decode_declaration
_original_tombstone_changes = UndeclaredNames.tombstone_changes_for
NAME_A, NAME_B = "a.apps.example.org", "b.apps.example.org"
SCENARIO = Scenario(
    1,
    tuple(Name(f"{label}.apps", (1, 2), source="ingress", check="http") for label in "abcd"),
    (
        Step("start", wait=8),
        Step("intrude", target=NAME_A, how="rival", wait=8),
        Step("intrude", target=NAME_A, how="excess", wait=8),
        Step("spoil", target=NAME_A, how="path", wait=8),
        Step("undeclare", target=NAME_A, wait=15),
        Step("undeclare", target=NAME_B, how="most", wait=15),
    ),
    delete_after=10,
    name_limit="max-names",
)


def _decode_without_bad_path(source, raw_json, blank):
    return _original_decode(source, bytes(raw_json).replace(rb"no path\r\n", b""), blank)


def _tombstones_without_approval(*args):
    changes = _original_tombstone_changes(*args)
    return {name: row and row._replace(needs_approval=False) for name, row in changes.items()}


MUTATIONS = {
    "all namespaces are merged": Mutation(
        f"{_ADMISSION_MODULE}._belongs_to", lambda *_: True, "rival"
    ),
    "max-names is ignored": Mutation(
        f"{_ADMISSION_MODULE}._Quota.try_reserve", lambda *_: None, "foreign"
    ),
    "an invalid object takes effect": Mutation(
        f"{declaring_objects.__name__}._decode_declaration", _decode_without_bad_path, "rival"
    ),
    "records are deleted at once": Mutation(
        f"{_UNDECLARED_MODULE}.UndeclaredNames._remaining_s", lambda *_: 0.0, "has not passed"
    ),
    "a mass deletion is not held": Mutation(
        f"{_UNDECLARED_MODULE}.UndeclaredNames.tombstone_changes_for",
        _tombstones_without_approval,
        "nobody approved",
    ),
}

# Server 1 never passes, and server 2 fails after its name was published.
NEW_NAME_SCENARIO = Scenario(
    1,
    tuple(Name(f"n{server}.apps", (server,), source="ingress", check="http") for server in (1, 2)),
    (
        Step("fail", 1, how="refused", wait=0),
        Step("start", wait=40),
        Step("fail", 2, how="refused", wait=50),
    ),
)
NEW_NAME_MUTATIONS = {
    "a name that never worked pages": Mutation(
        "dnslb.decide.state.new_names.NewNames.is_new", lambda *_: False, "false-alarm"
    ),
    "a name that has worked stays new": Mutation(
        "dnslb.decide.selection.balancer.Balancer._has_entered_service", lambda *_: False, "silent"
    ),
}

_TEMPLATE = Name("", (), source="ingress", check="http")
RIVAL_NAME, NAME_C = "r0.apps.example.org", "c.apps.example.org"
RIVALS_SCENARIO = Scenario(
    2,
    (
        replace(_TEMPLATE, label="a.apps", servers=(1, 2)),
        replace(_TEMPLATE, label="b.apps", servers=(3,)),
        replace(_TEMPLATE, label="c.apps", servers=(4, 5, 6, 7)),
        *(
            replace(_TEMPLATE, label=f"r{i}.apps", servers=(11, 12, 13), team="blog")
            for i in range(7)
        ),
    ),
    (
        Step("start", wait=8),
        Step("copy_names", target=NAME_A, wait=0),
        Step("fail", 11, how="refused", wait=0),
        Step("fail", 12, how="refused", wait=5),
        Step("relocate", 21, RIVAL_NAME, wait=12),
        Step("fail", 1, how="refused"),
        Step("evacuate", target=NAME_C, wait=8),
        *(Step("fail", server, how="refused", wait=0) for server in (4, 5, 6)),
        Step("wait", wait=30),
        Step("undeclare", target=NAME_B, wait=8),
        Step("seize", target=NAME_B, wait=0),
        Step("declare", wait=15),
    ),
    ipv6=(3,),
    guard=True,
)
"""One team spends the whole withdrawal budget and moves away, while the other needs a failover."""

_GUARD_MODULE = "dnslb.decide.guard.withdrawal_guard"
_original_apply_limits = WithdrawalGuard.apply_limits


def _apply_limits_without_moves(guard: WithdrawalGuard, withdrawals, *arguments):
    guard.exclude_from_total = lambda _: None
    counted_withdrawals = [withdrawal._replace(moved=frozenset()) for withdrawal in withdrawals]
    return _original_apply_limits(guard, counted_withdrawals, *arguments)


RIVALS_MUTATIONS = {
    "the failures of a team that has left still count": Mutation(
        f"{_GUARD_MODULE}.WithdrawalGuard.exclude_from_total", lambda *_: None, NAME_A
    ),
    "a failed address that is no longer declared stays held": Mutation(
        "dnslb.decide.selection.balancer.Balancer.failed_removed", (), f"stuck: {NAME_C}"
    ),
    "an undeclared name is not reserved": Mutation(
        "dnslb.decide.state.name_reservations.NameReservations.change_for", lambda *_: None, "rival"
    ),
    "a claimed name pages although it is healthy": Mutation(
        "dnslb.decide.status.status_builder.failed_claimed_names",
        lambda settings, _: {lb.name: lb for lb in claimed_names(settings)},
        "false-alarm: released",
    ),
    "an edit of a released name is overwritten": Mutation(
        "dnslb.decide.writes.released_records.ReleasedRecordWatcher._give_up_if_edited",
        lambda *_: None,
        "taken",
    ),
    "a declaration gets half of a name": Mutation(
        "dnslb.decide.changes.holds._values_to_take_over", lambda *_: [], "taken"
    ),
}

MOVES_SCENARIO = replace(
    RIVALS_SCENARIO,
    steps=(
        Step("start", wait=8),
        Step("relocate", 21, RIVAL_NAME, wait=10),
        *(Step("fail", server, how="refused", wait=0) for server in (4, 5, 6)),
        Step("fail", 1, how="refused"),
    ),
)
MOVES_MUTATIONS = {
    "a declared move spends the shared budget": Mutation(
        f"{_GUARD_MODULE}.WithdrawalGuard.apply_limits", _apply_limits_without_moves, NAME_C
    ),
}

if __name__ == "__main__":
    sys.exit(
        count_undetected(SCENARIO, MUTATIONS)
        + count_undetected(NEW_NAME_SCENARIO, NEW_NAME_MUTATIONS)
        + count_undetected(RIVALS_SCENARIO, RIVALS_MUTATIONS)
        + count_undetected(MOVES_SCENARIO, MOVES_MUTATIONS)
    )
