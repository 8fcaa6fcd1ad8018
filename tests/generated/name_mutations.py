"""Breaks one rule for discovered names at a time; the oracles must detect each.

Run it in a process of its own: `python -m tests.generated.name_mutations`.
"""

from __future__ import annotations

import sys

from dnslb.decide.state.undeclared_names import Tombstone
from tests.generated.page_mutations import Mutation, count_undetected
from tests.generated.scenario import Name, Scenario, Step

_ADMISSION_MODULE = "dnslb.discovery.names.admission"
_UNDECLARED_MODULE = "dnslb.decide.state.undeclared_names"
_original_tombstone_encode = Tombstone.encode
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

MUTATIONS = {
    "all namespaces are merged": Mutation(
        f"{_ADMISSION_MODULE}._belongs_to", lambda *_: True, "rival"
    ),
    "max-names is ignored": Mutation(
        f"{_ADMISSION_MODULE}._Quota.try_reserve", lambda *_: None, "foreign"
    ),
    "an invalid object takes effect": Mutation(
        "dnslb.discovery.kubernetes.declaring_objects._path_error", lambda path: "", "rival"
    ),
    "records are deleted at once": Mutation(
        f"{_UNDECLARED_MODULE}.UndeclaredNames._remaining_s", lambda *_: 0.0, "has not passed"
    ),
    "a mass deletion is not held": Mutation(
        f"{_UNDECLARED_MODULE}.Tombstone.encode",
        lambda tombstone: _original_tombstone_encode(tombstone._replace(needs_approval=False)),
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

if __name__ == "__main__":
    sys.exit(
        count_undetected(SCENARIO, MUTATIONS)
        + count_undetected(NEW_NAME_SCENARIO, NEW_NAME_MUTATIONS)
    )
