"""Explains a refused declaration to the team that wrote it. No I/O."""

from collections.abc import Mapping, Sequence

from dnslb.api.text import join_words
from dnslb.discovery.events.report import Report
from dnslb.discovery.kubernetes.source_url import parse_url
from dnslb.discovery.refusal import Refusal, RefusalKind
from dnslb.model.balancers.discovered_names import NameTable, table_of

_OTHER_HOST = "Use another host."
_ADVICE: Mapping[RefusalKind, str] = {
    "wildcard": "List each host that you need instead.",
    "reserved": _OTHER_HOST,
    "invalid-host": "Correct the host.",
    "invalid": "Correct the object; dnslb reads it again at once.",
    "unusable-address": "Ask the owner of the ingress controller or Gateway about that address.",
    "configured": _OTHER_HOST,
    "taken": "Use another host: the ingress controller may send the owner's requests to this "
    "object. To move the name here, remove it from the other namespace in every cluster.",
    "taken-by-file": "Use another host, or ask the DNS operator to give that file's targets the "
    "label of your namespace.",
    "recently-taken": "The name does not fail over to this object meanwhile. Wait, or ask the DNS "
    "operator to run dnslbctl release for it, which ends the reservation now.",
    "table-limit": "Remove hosts that you no longer need, or ask the DNS operator to raise it.",
    "capacity": "Remove hosts that you no longer need, or ask the DNS operator.",
    "no-listener": "Use a host that a listener's hostname matches, or correct spec.parentRefs.",
    "rejected": "See status.parents, and check the Gateway's listeners and their allowedRoutes.",
    "listener-certificate": "Check the listener's TLS Secret. An HTTP-01 challenge can issue it "
    "only once the name is in DNS, so attach the route to the HTTP listener too (spec.parentRefs).",
    "missing-parent": "Check the name and the namespace in spec.parentRefs.",
    "unreadable-parent": "Refer to a Gateway directly, or ask the DNS operator to allow that.",
    "ambiguous-listener": "Name each listener in spec.parentRefs, with sectionName.",
    "pending": "If this lasts, check spec.parentRefs, and that the Gateway's controller runs.",
    "no-address": "If this lasts, check the ingressClassName (or the Gateway), and that its "
    "controller is running and has a load balancer address.",
}
_TEAM_REASONS: Mapping[RefusalKind, str] = {
    "wildcard": "dnslb does not publish wildcard hosts",
    "configured": "the DNS operator has configured this name",
    "taken": "the name belongs to another namespace",
    "recently-taken": "the name is reserved for another namespace",
    "capacity": "dnslb has no room for more names or addresses",
}
"""Replaces the reasons that are worded for the operator, and may name other teams."""
_NO_HOST = Report(
    "Ignored",
    "this object declares no name, because it lists no host. Set spec.hostnames in an HTTPRoute, "
    "even if its listener has a hostname, or spec.rules[].host in an Ingress.",
)


def ignored_report(host: str, source: str, tables: Sequence[NameTable]) -> Report | None:
    """Return the report for a host that is below no table's domain, if its team expects a name.

    It does if it has labelled the object for dnslb, or the host is the domain itself. The host is
    "" for an object that lists none.
    """
    if not host:
        return _NO_HOST if parse_url(source).selector else None
    if table_of(host, tables) is not None:
        return None
    domains = [table.domain for table in tables if source in table.sources]
    if not (host in domains or parse_url(source).selector):
        return None
    text = f"not published, because dnslb manages only hosts below {join_words(domains)}."
    return Report("Ignored", f"{text} If you want it to manage this one, use a host there.")


def refusal_report(refusal: Refusal) -> Report:
    reason = _TEAM_REASONS.get(refusal.kind, refusal.reason)
    if refusal.ending:
        reason += f" {refusal.ending}"
    # The name may be in DNS all the same, through another object or from an earlier declaration.
    effect = "this declaration is not in effect"
    if refusal.kind == "unusable-address":
        effect = "an address is left out"
    elif refusal.is_kept:
        effect = "the previous addresses and settings stay in effect"
    elif refusal.awaits_controller:
        effect = "this declaration is not in effect yet"
    elif not refusal.name:
        effect = "this object declares no name"
    text = f"{effect}, because {reason}. {_ADVICE[refusal.kind]}"
    return Report("Pending" if refusal.awaits_controller else "Refused", text)
