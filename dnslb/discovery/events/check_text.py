"""Explains a failing health check to the team whose application it reaches. No I/O."""

from collections import Counter
from collections.abc import Sequence

from dnslb.api.text import join_limited
from dnslb.discovery.kubernetes.declaring_objects import PATH_ANNOTATION
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.checks.monitor import HTTP_PROTOCOLS, Monitor
from dnslb.model.path_tokens import abbreviate_path, split_parameters
from dnslb.model.views.status import ControllerStatus, EndpointView

_ADDRESSES_SHOWN_MAX = 3
_PATH = f"the annotation {PATH_ANNOTATION} to a path"
_CERTIFICATE_ADVICE = (
    "The check needs a trusted, unexpired certificate for this host. Check that the TLS Secret "
    "exists and covers the host, and that spec.tls (or the Gateway's listener) refers to it. "
    "For a private CA, ask the DNS operator to configure it."
)


def describe_checks(
    endpoints: Sequence[EndpointView], status: ControllerStatus, *, has_path_passed: bool = False
) -> tuple[str, str]:
    """Return why the first of these endpoints does not pass its check, and what to do about it.

    The first text starts with the addresses that have the same result.
    """
    reasons = [_usual_reason(endpoint, status) for endpoint in endpoints]
    reason = reasons[0]
    addresses = [
        describe_address(endpoint)
        for endpoint, other_reason in zip(endpoints, reasons, strict=True)
        if other_reason == reason
    ]
    monitor = endpoints[0].endpoint.monitor
    address_list = join_limited([*dict.fromkeys(addresses)], _ADDRESSES_SHOWN_MAX)
    text = f"{address_list} ({_describe_request(monitor)})"
    if reason is None:
        return text, "Ask the DNS operator to run dnslbctl why for this name."
    if path_advice := _path_advice(reason):
        return f"{text}: {reason}", _with_pod_advice(path_advice, reason, has_path_passed)
    return f"{text}: {reason}", _advice(reason, monitor)


def describe_address(endpoint: EndpointView) -> str:
    address = endpoint.endpoint.address.removesuffix(".")
    return f"{address} at site {endpoint.endpoint.site}" if endpoint.endpoint.site else address


def _describe_request(monitor: Monitor) -> str:
    target = f"{monitor.protocol.upper()} on port {monitor.port}"
    if monitor.protocol not in HTTP_PROTOCOLS:
        return target
    return f"{target}, path {abbreviate_path(_without_query(monitor.path)) or '/'}"


def _without_query(url: str) -> str:
    """Remove the part of a URL that may have a token."""
    return split_parameters(url)[0]


def _usual_reason(endpoint: EndpointView, status: ControllerStatus) -> Reason | None:
    """Return the reason that most agents give, without anything that the team must not see."""
    reasons: Counter[Reason] = Counter()
    for agent in status.agents:
        if agent.fresh and agent.report is not None:
            index = agent.report.monitors.index_of.get(endpoint.endpoint.monitor)
            if index is not None and index in agent.report.reasons:
                reasons[agent.report.reasons[index]] += 1
    if not reasons:
        return None
    reason = reasons.most_common(1)[0][0]
    # Other details advise the operator, or list the hosts of another team's certificate.
    has_public_detail = reason.kind in ("other", "certificate", "not-checked", "unresolved")
    # A diagnosis follows a semicolon, and recommends settings that only the operator has.
    return reason._replace(
        detail=reason.detail.partition("; ")[0] if has_public_detail else "",
        redirected_to=_without_query(reason.redirected_to),
    )


def _path_advice(reason: Reason) -> str:
    """Return the words that follow "Set", if another path may pass the check; otherwise ""."""
    if reason.kind == "external-redirect" or 300 <= reason.status < 400:
        return f"{_PATH} that returns 200 without a redirect"
    if reason.status in (401, 403):
        return f"{_PATH} that returns 200 without a login"
    if 400 <= reason.status < 500:
        return f"{_PATH} that this object routes and that returns 200"
    if reason.kind in ("no-match", "default-page"):
        return f"{_PATH} that returns the content that the DNS operator expects"
    return ""


def _with_pod_advice(path_advice: str, reason: Reason, has_path_passed: bool) -> str:
    """Return the advice about the path and about the pods, the likelier cause first."""
    note = ""
    if reason.status == 404:
        note = " Some ingress controllers return 404 for a Service without ready pods."
    if not has_path_passed:
        return f"Set {path_advice}.{note}"
    return (
        "Check that the backend Service has ready pods, and what their last rollout changed."
        f"{note} If the application works, set {path_advice}."
    )


def _advice(reason: Reason, monitor: Monitor) -> str:
    if reason.kind.startswith("certificate"):
        return _CERTIFICATE_ADVICE
    if reason.status >= 500:
        return (
            "Check that the backend Service exists, has the port that this object names, and has "
            "ready pods, and read their logs."
        )
    if reason.kind in ("refused", "timeout"):
        return (
            "Check that the application responds, and that the ingress controller or Gateway "
            f"accepts connections on port {monitor.port}."
        )
    if monitor.protocol in ("https", "tls"):
        return "Check that this host has a certificate, and that the request works with curl."
    return "Check that the same request works from outside the cluster."
