"""The history checker accepts exactly the histories that some command ordering explains."""

import pytest

from tests.system.raft_admin.command_history import CommandRecord, Outcome, find_violations

pytestmark = pytest.mark.slow

DRAIN_RECORD = CommandRecord("a", "drain", 2, 3, "acknowledged")


@pytest.mark.parametrize(
    ("began_at", "ended_at", "outcome", "valid_final_values"),
    [
        (0, 1, "unknown", {"drain"}),
        (0, 1, "acknowledged", {"drain"}),
        (0, 2.5, "unknown", {"drain", None}),
        (0, 4, "acknowledged", {"drain", None}),
        (0, 4, "superseded", {"drain"}),
        (4, 5, "acknowledged", {None}),
        (4, 5, "unknown", {"drain", None}),
        (4, 5, "refused", {"drain"}),
        (4, 5, "superseded", set()),
        (0, 4, "unordered", {"drain"}),
        (4, 5, "unordered", set()),
    ],
)
def test_final_values_that_a_clear_around_a_drain_explains(
    began_at: float, ended_at: float, outcome: Outcome, valid_final_values: set[str | None]
) -> None:
    records = [DRAIN_RECORD, CommandRecord("a", None, began_at, ended_at, outcome)]
    assert {
        value for value in ("drain", None, "other") if not any(find_violations(records, value))
    } == valid_final_values
