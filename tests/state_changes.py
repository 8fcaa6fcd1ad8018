"""Short ways to build the state changes of operators' commands."""

from dnslb.model.names import plain_name
from dnslb.model.override_records import Coverage, OverrideRecord, records_to_rows
from dnslb.model.state.stored_state import update_rows


def set_overrides(*overrides):
    """Return the change that stores each `Override` as the record of a command with ``--lb``."""
    records = tuple(
        OverrideRecord(
            kind=override.kind,
            selector=override.endpoint,
            lb=plain_name(override.lb),
            reason=override.reason,
            by=override.by,
            created_wall=override.created_wall,
            expires_wall=override.expires_wall,
            covered=(Coverage(override.lb, override.endpoint, override.match),),
        )
        for override in overrides
    )
    return update_rows(overrides=records_to_rows(records))


def set_pause(pause):
    return update_rows(pauses={pause.scope: pause})


def approve(approval):
    return update_rows(approvals={approval.held_id: approval})
