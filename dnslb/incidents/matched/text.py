"""Words an alert for a receiver with ``match``, from the facts of one of its own names. No I/O.

An alert's own text is never used. It may quote other names, as may anything that an operator, a
provider or a server has written: the reason for a drain, an error, a redirect or a certificate.
"""

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_title
from dnslb.api.server_names import server_labels
from dnslb.api.text import join_limited
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.views.status import AlertFacts, LoadBalancerView, Severity, StatusAlert

_SHOWN_MAX = 3


def own_alert(
    kind: str, severity: Severity, since_wall: float, view: LoadBalancerView
) -> StatusAlert:
    """Return an alert of this kind that is about the name of ``view`` alone."""
    title = alert_title(kind, severity)
    headline = f"{view.name} is down" if kind == Kind.ALL_DOWN else f"{view.name}: {title}"
    return StatusAlert(
        severity,
        kind,
        view.name,
        since_wall,
        "; ".join((headline, *describe_name(view))),
        f"dnslbctl why {view.name}",
        facts=AlertFacts(shown_subject=view.name),
    )


def own_cause(view: LoadBalancerView, address: str) -> Reason | None:
    """Return why an address has failed this name's check, without any text from the server."""
    reason = next((r for down, r in view.check_errors if down.address == address), None)
    return None if reason is None else reason.without_quotations()


def describe_name(view: LoadBalancerView) -> list[str]:
    """Return clauses about a name's health and its records, without any text from a server."""
    clauses = _describe_health(view)
    if view.published is not None and not view.is_unserved:
        clauses.append(f"DNS has {_describe_servers(view.published, view) or 'no address'}")
    return clauses


def _describe_health(view: LoadBalancerView) -> list[str]:
    if view.state == "unknown":
        return ["its health is unknown"]
    clauses = [f"{view.healthy_count} of {view.total} endpoints healthy"]
    if failed := tuple(down.address for down in view.down_addresses):
        causes = dict.fromkeys(str(cause) for a in failed if (cause := own_cause(view, a)))
        cause_text = f" ({join_limited([*causes], _SHOWN_MAX)})" if causes else ""
        clauses.append(f"{_describe_servers(failed, view)} failed{cause_text}")
    if view.excluded:
        clauses.append(f"drained or forced down: {_describe_servers((*view.excluded,), view)}")
    return clauses


def _describe_servers(addresses: tuple[str, ...], view: LoadBalancerView) -> str:
    labels = server_labels(sorted(addresses), view.server_by_address, with_addresses="if-partial")
    return join_limited(labels, _SHOWN_MAX) if labels else ""
