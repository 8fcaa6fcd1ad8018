"""Builds the alert for a released name below the domain of a ``[discover]`` table."""

from dnslb.api.alert_kinds import Kind
from dnslb.api.text import join_limited
from dnslb.decide.state.undeclared_names import DeletionStage, DeletionState
from dnslb.decide.status.explanations import format_time
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.views.status import AlertFacts, StatusAlert

_IMPACT = "its records stay in DNS without failover"
_DELETION_TEXT = f"{_IMPACT} until dnslb deletes them"
_STAGE_TEXTS: dict[DeletionStage, str] = {
    "inactive": f"{_IMPACT}, and none are deleted while the configuration of its table is invalid "
    "or is not the active one",
    "kept": f"{_IMPACT}, because its table does not set delete-after",
    "adopted": f"{_IMPACT}, because delete-after applies only to records that dnslb is known to "
    "have created",
    "untracked": f"{_IMPACT}, because delete-after applies only to names that left a source of the "
    "table while it was set",
    "scheduled": f"{_DELETION_TEXT} at {{}} (delete-after)",
    "unread": f"{_DELETION_TEXT}; that has been due since {{}}, and waits until all sources of its "
    "table have been read",
    "due": f"{_DELETION_TEXT}; that has been due since {{}} (see dnslbctl changes)",
}
_APPROVAL_TEXT = (
    f"{_IMPACT}; their deletion, due at {{}}, needs approval because more than half of the table's "
    "names disappeared within delete-after"
)


def undeclared_name_alert(name: str, deletion: DeletionState) -> StatusAlert:
    """Return the alert for an undeclared name. It is a notice if dnslb will delete the records."""
    needs_approval = deletion.tombstone is not None and deletion.tombstone.needs_approval
    stage_text = _APPROVAL_TEXT if needs_approval else _STAGE_TEXTS[deletion.stage]
    origin_text = "declared" if deletion.tombstone else "declared or configured"
    text = f"{name} is no longer {origin_text}; {stage_text.format(format_time(deletion.due_wall))}"
    advice = (
        f"if that is unintended, declare the name again; otherwise run dnslbctl release {name} to "
        "give up ownership and keep the records, or add --delete to remove them now"
    )
    is_routine = deletion.tombstone is not None and not needs_approval
    return StatusAlert.new("info" if is_routine else "warning", Kind.RELEASED, name, text, advice)


def stranded_name_alert(lb: LoadBalancer) -> StatusAlert:
    """Return the alert for one of the `failed_claimed_names`."""
    addresses = tuple(sorted(lb.addresses))
    text = (
        f"every address of {lb.name} in DNS is down ({join_limited(addresses)}), and it cannot "
        f"fail over: the namespace {lb.namespace} claims the name, but it is still reserved for "
        "the namespace that last declared it"
    )
    advice = (
        f"if the name is meant to move, run dnslbctl release {lb.name} to end the reservation; "
        f"otherwise remove it from the namespace {lb.namespace}, or restore its last declaration"
    )
    facts = AlertFacts(failed=addresses, namespace=lb.namespace)
    return StatusAlert.new("critical", Kind.RELEASED, lb.name, text, advice, facts)
