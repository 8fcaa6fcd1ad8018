"""Says whether clients are affected, once for `status`, the console and notifications. No I/O."""

from collections.abc import Iterator, Sequence
from itertools import islice

from dnslb.api import messages
from dnslb.api.alert_kinds import Kind, awaits_upgrade, entry_of
from dnslb.api.alert_titles import alert_title
from dnslb.api.server_names import (
    group_by_server,
    server_labels,
    server_list,
)
from dnslb.api.text import join_limited, plural
from dnslb.model.views.ipv4_loss import describe_ipv4_effect
from dnslb.model.views.status import ControllerStatus, LoadBalancerView, StatusAlert
from dnslb.model.votes.health import DOWN

_SHOWN_MAX = 3


def client_impact(status: ControllerStatus, failed_in_dns: messages.DeadInDns) -> messages.Impact:
    """Return the impact on clients; ``failed_in_dns`` has the failed addresses that DNS returns.

    Planned downtime is mentioned last, and does not count for the level.
    """
    if any(awaits_upgrade(alert.kind, alert.severity) for alert in status.attention):
        sentence = "not known to this member until the upgrade is complete"
        return {"level": "possible", "sentence": sentence}
    planned = [*_describe_planned_downtime(status)]
    if effects := [*_describe_certain_effects(status, failed_in_dns)]:
        text = f"clients are affected: {'; '.join([*effects, *planned])}"
        return {"level": "affected", "sentence": text}
    if possible_effect := next(_describe_possible_effects(status), None):
        text = f"clients may be affected: {'; '.join([possible_effect, *planned])}"
        return {"level": "possible", "sentence": text}
    text = "none known: no address in DNS fails a check"
    if planned:
        text = f"none known, apart from {planned[0]}"
    if any(map(_may_stop_failover, status.attention)):
        text += ", but a server that fails now may not be withdrawn"
    return {"level": "none", "sentence": text}


def _has_planned_failure(lb: LoadBalancerView) -> bool:
    """Return whether a name in maintenance is down, wholly or for some of its clients."""
    if lb.maintenance is None or lb.is_new:
        return False
    keeps_failed_address = not lb.down_since.keys().isdisjoint(lb.desired)
    return bool(lb.state == "down" or lb.ipv4_loss or lb.has_lost_ipv6 or keeps_failed_address)


def _describe_planned_downtime(status: ControllerStatus) -> Iterator[str]:
    if lbs := [*filter(_has_planned_failure, status.loadbalancers.values())]:
        subject = _names_with_verb([lb.name for lb in lbs], "is", "are")
        extent = "down" if all(lb.state == "down" for lb in lbs) else "at least partly down"
        yield f"planned downtime: {subject} {extent} for maintenance"


def _may_stop_failover(alert: StatusAlert) -> bool:
    is_obstacle = entry_of(alert.kind).stops_failover and not alert.facts.allows_failover
    return is_obstacle and alert.severity != "info"


def _names_with_verb(names: Sequence[str], verb: str, plural_form: str) -> str:
    return f"{join_limited(sorted(names), _SHOWN_MAX)} {verb if len(names) == 1 else plural_form}"


def _in_service(status: ControllerStatus) -> list[LoadBalancerView]:
    """Return the load balancers, except for planned downtime and names that never had a client."""
    lbs = status.loadbalancers.values()
    return [lb for lb in lbs if not (lb.is_new or _has_planned_failure(lb))]


def _alert_subjects(status: ControllerStatus, kind: Kind) -> list[str]:
    return [alert.subject for alert in status.attention if alert.kind == kind]


def _has_no_healthy_server(lb: LoadBalancerView) -> bool:
    if lb.state != "down":
        return False
    return lb.is_unserved or set(lb.passing_removed).isdisjoint(lb.published or ())


def _describe_certain_effects(
    status: ControllerStatus, failed_in_dns: messages.DeadInDns
) -> Iterator[str]:
    down_names = [lb.name for lb in _in_service(status) if _has_no_healthy_server(lb)]
    released = (alert for alert in status.attention if alert.kind == Kind.RELEASED)
    down_names += (alert.subject for alert in released if alert.facts.failed)
    if down_names:
        yield f"{_names_with_verb(down_names, 'has', 'have')} no healthy server in DNS"
    ipv4_names = {lb.name for lb in _in_service(status) if lb.ipv4_loss and not lb.is_unserved}
    if ipv4_names := ipv4_names.difference(down_names):
        losses = (status.loadbalancers[name].ipv4_loss for name in ipv4_names)
        yield describe_ipv4_effect(join_limited(sorted(ipv4_names), _SHOWN_MAX), losses)
    if text := _describe_failed_addresses(status, failed_in_dns):
        yield text
    expired = (alert for alert in status.attention if alert.kind == Kind.SIGNATURES_ENDED)
    if zones := [alert.subject for alert in expired if alert.severity == "critical"]:
        yield f"validating resolvers cannot resolve {join_limited(zones, _SHOWN_MAX)}"


def _describe_failed_addresses(status: ControllerStatus, failed_in_dns: messages.DeadInDns) -> str:
    """Describe the failed addresses that some clients get, or return "" if there are none."""
    lbs = status.loadbalancers
    failures = [
        (failure["name"], failure["addresses"])
        for failure in failed_in_dns["of"]
        if not _has_no_healthy_server(lbs[failure["name"]])
    ]
    if not failed_in_dns["names"]:
        # Only the watchdog counts addresses that were removed or fail an unproven check.
        alerts = (alert for alert in status.attention if alert.subject in lbs)
        failures = [(r.subject, [*r.facts.failed]) for r in alerts if r.facts.failed]
    if not failures:
        return ""
    name, addresses = failures[0]
    labels = server_labels(addresses, status.server_by_address)
    noun = "server" if len(labels) == 1 else "servers"
    if status.server_by_address.keys().isdisjoint(addresses):
        noun = "address" if len(labels) == 1 else "addresses"
    text = f"some clients of {name} get the failed {noun} {join_limited(labels, _SHOWN_MAX)}"
    if lbs[name].failing_since.keys().isdisjoint(addresses) and not failed_in_dns["names"]:
        text += " (last seen down)"
    omitted_name_count = failed_in_dns["names"] - len(failed_in_dns["of"]) + len(failures) - 1
    if omitted_name_count:
        text += f", and DNS has failed addresses for {plural(omitted_name_count, 'more name')}"
    return text


def _describe_possible_effects(status: ControllerStatus) -> Iterator[str]:
    """Yield the reasons why dnslb cannot rule out an impact, the most serious first."""
    lbs = _in_service(status)
    if zones := [zone.name for zone in status.zones.values() if zone.silent]:
        yield f"no name server of {join_limited(zones, _SHOWN_MAX)} gives dnslb a usable response"
    if _alert_subjects(status, Kind.SERVER_SILENT):
        yield "the DNS server does not respond to dnslb, and may not be answering clients either"
    if not status.has_all_names:
        yield f"dnslb has yet to evaluate {plural(status.unevaluated_count, 'name')}"
    yield from _describe_unknown_names(status, lbs)
    if not _alert_subjects(status, Kind.NO_PROVIDER):
        yield from _describe_uncertain_records(status)
    if degraded_lbs := [lb_view for lb_view in lbs if lb_view.has_lost_ipv6]:
        yield f"{degraded_lbs[0].name} has no healthy IPv6 address"
    if names := sorted(lb.name for lb in lbs if lb.suspect_ipv6):
        yield f"the AAAA record of {join_limited(names, _SHOWN_MAX)} may lead to a failed server"
    certificates = (alert for alert in status.attention if alert.kind == Kind.CERTIFICATE_EXPIRES)
    if any(alert.severity == "critical" for alert in certificates):
        yield "all working servers of a name have an expired certificate"
    for alert in status.attention:
        if alert.severity != "info" and entry_of(alert.kind).may_affect_clients:
            yield alert_title(alert.kind, alert.severity)
    yield from _describe_new_names(status)
    yield from _describe_unconfirmed_failures(lbs)


def _describe_unknown_names(
    status: ControllerStatus, lbs: Sequence[LoadBalancerView]
) -> Iterator[str]:
    """Yield the names for which dnslb does not know the health of what clients get."""
    if unknown_lbs := [lb for lb in lbs if lb.state == "unknown" and not lb.is_unserved]:
        names_text = join_limited(sorted(lb_view.name for lb_view in unknown_lbs), _SHOWN_MAX)
        yield f"the health of {names_text} is unknown{_minority_votes_text(status, unknown_lbs)}"
    if unserved_names := [lb_view.name for lb_view in lbs if lb_view.is_unserved]:
        yield f"DNS does not serve dnslb's records for {join_limited(unserved_names, _SHOWN_MAX)}"
    if names := sorted(lb.name for lb in lbs if lb.serves_unknown_ipv4):
        yield f"the health of the IPv4 addresses of {join_limited(names, _SHOWN_MAX)} is unknown"


def _describe_unconfirmed_failures(lbs: Sequence[LoadBalancerView]) -> Iterator[str]:
    for lb in (lb for lb in lbs if lb.healthy_count + lb.down_count < lb.total):
        for endpoint in lb.endpoints:
            if (
                endpoint.published
                and endpoint.verdict.state == "unknown"
                and endpoint.verdict.downs
            ):
                (label,) = server_labels([endpoint.endpoint.address], lb.server_by_address)
                yield (
                    f"{label} is in DNS for {lb.name} and "
                    "fails a check, but its health counts as unknown"
                )


def _describe_new_names(status: ControllerStatus) -> Iterator[str]:
    if new_names := [lb.name for lb in status.loadbalancers.values() if lb.is_new and lb.published]:
        yield f"{_names_with_verb(new_names, 'is', 'are')} in DNS, but not healthy yet"


def _describe_uncertain_records(status: ControllerStatus) -> Iterator[str]:
    lb_views = _in_service(status)
    if unconfirmed_names := [lb.name for lb in lb_views if _may_have_gained_failure(lb)]:
        names_text = join_limited(unconfirmed_names, _SHOWN_MAX)
        yield f"an unconfirmed write may have added a failed address to {names_text}"
    if empty_names := {lb_view.name for lb_view in lb_views if lb_view.published == ()}:
        ids = _alert_subjects(status, Kind.HELD_WILDCARD)
        wildcard_lbs = {change.key.name for change in status.changes if ids and change.id in ids}
        if bare_names := [*(empty_names - wildcard_lbs)]:
            predicates = "has no addresses of its own", "have no addresses of their own"
            yield f"{_names_with_verb(bare_names, *predicates)} in DNS"
        yield f"{_names_with_verb([*wildcard_lbs], 'is', 'are')} still answered by a wildcard"
    for lb in lb_views:
        extra_ips = lb.published != lb.desired and {*(lb.published or ())} - {*lb.desired}
        if extra_ips and (strays := extra_ips.difference(e.endpoint.address for e in lb.endpoints)):
            address = join_limited([min(strays)])
            yield f"{lb.name} points to {address}, which is not one of its endpoints"
    if unread_count := sum(lb_view.published is None for lb_view in lb_views):
        yield f"the records of {plural(unread_count, 'name')} have not been read"


def _may_have_gained_failure(lb: LoadBalancerView) -> bool:
    return any(address.is_unconfirmed and not address.published for address in lb.down_addresses)


def _minority_votes_text(status: ControllerStatus, unknown_lbs: Sequence[LoadBalancerView]) -> str:
    """Describe what the reporting agents see, if they are too few for a majority."""
    agents = [agent for agent in status.agents if agent.fresh]
    if not agents or 2 * len(agents) > len(status.agents):
        return ""
    agent_names = [agent.name for agent in agents]
    prefix = f" without a majority of agents; {_names_with_verb(agent_names, 'reports', 'report')}"
    if not any(DOWN in agent.votes for agent in agents):
        return f"{prefix} that no check is failing"
    failures = (
        f"{server_list([endpoint.endpoint.address], lb.server_by_address)} "
        f"({'in' if endpoint.published else 'may be in' if lb.published is None else 'not in'} "
        f"DNS for {lb.name})"
        for lb in unknown_lbs
        for endpoint in lb.endpoints
        if endpoint.verdict.downs
    )
    examples = [*islice(dict.fromkeys(islice(failures, 100)), _SHOWN_MAX + 1)]
    tail = " and more" if len(examples) > _SHOWN_MAX else ""
    return f"{prefix} failed checks of {', '.join(examples[:_SHOWN_MAX])}{tail}" if examples else ""


def flapping_message(status: ControllerStatus) -> messages.Flapping | None:
    """Count the flapping addresses and name the worst, or return None if there is none."""
    flaps = [(n, lb.name, a) for lb in status.loadbalancers.values() for a, n in lb.flapping]
    if not flaps:
        return None
    _, name, address = max(flaps)
    servers = {server for _, _, server in flaps}
    message: messages.Flapping = {
        "addresses": len(flaps),
        "servers": len(servers),
        "name": name,
        "address": address,
    }
    if status.server_by_address:
        message["machines"] = len(group_by_server(servers, status.server_by_address))
    return message
