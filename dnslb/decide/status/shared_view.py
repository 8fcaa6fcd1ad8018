"""Describes an evaluation once, for all the names of its group."""

from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from dnslb.decide.health.addresses import BalancerHealth
from dnslb.decide.health.failure_clocks import failing_since
from dnslb.decide.health.votes import VoteTally
from dnslb.decide.selection.balancer import Balancer, EvaluationResult
from dnslb.decide.selection.context import EvaluationContext
from dnslb.decide.selection.inputs import AddressCandidate
from dnslb.decide.selection.never_passed import has_withdrawn_most
from dnslb.decide.status import explanations
from dnslb.decide.status.address_families import awaits_first_ipv4, find_ipv4_loss, has_lost_ipv6
from dnslb.decide.status.endpoint_views import AddressStatus, address_statuses
from dnslb.decide.status.health_change_log import DescribedChange, describe_change
from dnslb.decide.status.lost_replicas import find_lost_replicas
from dnslb.decide.status.selection_text import SelectionExplainer, describe_exempt_cordons
from dnslb.decide.status.unsupported_checks import describe_unsupported_checks
from dnslb.decide.status.zone_view import describe_unserved
from dnslb.model.checks.check_failure_reason import Reason
from dnslb.model.explanation import Explanation, format_explanation
from dnslb.model.views.ipv4_loss import Ipv4Loss, only_ipv4
from dnslb.model.views.status import (
    Decision,
    DownAddress,
    LoadBalancerState,
    LoadBalancerView,
    SiteCounts,
)
from dnslb.model.votes.health import UNKNOWN


class AddressesInDns(NamedTuple):
    """The addresses that a name's records have, or may have."""

    published: tuple[str, ...] | None
    """None if an endpoint's RRset is neither read nor stored."""
    unconfirmed: frozenset[str]
    """The addresses that stored writes may have added or removed, until the zone is read."""


class SharedView(NamedTuple):
    """The description of an evaluation, from which each name of its group gets a view."""

    view: LoadBalancerView
    """A view that lacks the fields that `BalancerPresenter._own_view` sets."""
    decision: Decision
    """The entry for the history of each name whose decision has changed."""
    status_by_address: Mapping[str, AddressStatus]
    health_changes: Sequence[DescribedChange]
    names_a_check: bool
    """Whether the explanation may have a check's URL, and so suits no other name."""


class _Texts(NamedTuple):
    """The fields of a view that explain its selection."""

    explanation: Explanation
    sentence: str
    cordon_note: str


def describe_evaluation(
    balancer: Balancer, result: EvaluationResult, context: EvaluationContext, in_dns: AddressesInDns
) -> SharedView:
    """Return what a group's views have in common. Read only what its `GroupKey` covers."""
    lb = balancer.lb
    health = balancer.health
    selection = balancer.choice
    cordons = describe_exempt_cordons(lb, result.states.exempt_cordons) if lb.cordoned else ""
    unsupported_text = ""
    if UNKNOWN in health.states:
        unsupported_text = describe_unsupported_checks(lb, health.indexes, context.votes)
    explanation = _explain_selection(balancer, result, cordons, unsupported_text)
    sentence = format_explanation(explanation)
    texts = _Texts(explanation, sentence, cordons)
    view = _common_view(balancer, result, context, in_dns, texts)
    statuses = address_statuses(balancer, result.states, context)
    health_changes = [describe_change(c, health, context.votes) for c in result.health_changes]
    decision = Decision(context.now.wall, selection.addresses, selection.rule, sentence)
    return SharedView(view, decision, statuses, health_changes, bool(unsupported_text))


def _common_view(
    balancer: Balancer,
    result: EvaluationResult,
    context: EvaluationContext,
    in_dns: AddressesInDns,
    texts: _Texts,
) -> LoadBalancerView:
    lb = balancer.lb
    health = balancer.health
    selection = balancer.choice
    recurrence = balancer.recurrence
    primaries = balancer.primaries
    failbacks = balancer.awaiting_failback
    votes = context.votes
    candidates = _reported_candidates(balancer, result.states.candidates, votes)
    healthy_count, total, failures = _count_endpoints(health, candidates)
    if in_dns.unconfirmed:
        failures = [f._replace(is_unconfirmed=f.address in in_dns.unconfirmed) for f in failures]
    addresses_in_use = {*selection.addresses, *(context.dns_addrs or ())}
    down_since = health.down_since_by_address(context.failures) if context.failures else {}
    suspects = (c.address for c in candidates if c.is_suspect)
    return LoadBalancerView(
        name=lb.name,
        config=lb,
        zone=balancer.zone,
        state=_reported_state(result.overall_state, failures),
        healthy_count=healthy_count,
        total=total,
        disputed=(),
        desired=selection.addresses,
        published=in_dns.published,
        rule=selection.rule,
        sentence=describe_unserved(balancer.dns_issue) if balancer.dns_issue else texts.sentence,
        explanation=texts.explanation,
        frozen=None,
        history=(),
        ttl=0,
        build=tuple,
        ipv4_loss=_certain_ipv4_loss(balancer, result, addresses_in_use, in_dns, context),
        kept_ipv4=selection.kept_ipv4,
        withheld_addresses=selection.withheld_addresses,
        has_lost_ipv6=any(c.state == "unhealthy" and not c.is_ipv4 for c in candidates)
        and has_lost_ipv6(candidates, addresses_in_use),
        suspect_ipv6=tuple([a for a in suspects if a in selection.addresses]),
        has_unpaired_failure=any(map(_is_unpaired_failure, candidates)),
        rival_primaries=primaries.lasting_conflict if primaries else (),
        selected_primaries=primaries.rivals_among(selection.addresses) if primaries else (),
        stale_primaries=primaries.stale_primaries if primaries else (),
        cordon_note=texts.cordon_note,
        last_resort_addresses=_last_resort_ips(balancer, candidates),
        awaited=selection.awaited_addresses if result.is_replacement_overdue else (),
        is_unserved=bool(balancer.dns_issue),
        awaits_new_addresses=result.awaits_first_health,
        awaits_page_checks=balancer.pending_pages.is_on_schedule,
        lacks_website_results=balancer.pending_pages.lacks_website_results,
        awaits_rollout=_awaits_rollout(health, votes),
        only_awaits_up_after=result.overall_state == "degraded" and _are_rising(candidates),
        is_new=context.is_new_name,
        down_count=sum([failure.endpoints for failure in failures]),
        sites=_count_by_site(lb.site_by_ip, candidates) if lb.site_by_ip else {},
        down_addresses=tuple(failures),
        lost_most_without_pass=bool(failures)
        and has_withdrawn_most(balancer.published_without_pass, candidates),
        down_since=down_since,
        removed_down_since=health.removed_down_since(context.failures) if lb.removed else {},
        passing_removed=balancer.passing_removed,
        failing_since=failing_since(context.failures),
        check_errors=_check_errors(health, failures, votes) if failures else (),
        recently_removed=context.recently_removed,
        flapping=health.flap_counts(context.now.mono) if balancer.has_flap_history else (),
        repeated_outages=recurrence.repeated_outages if recurrence else None,
        repeated_failures=recurrence.repeated_failures if recurrence else (),
        healthy=balancer.healthy | failbacks if failbacks else balancer.healthy,
        excluded=balancer.excluded - failbacks if failbacks else balancer.excluded,
    )


def _certain_ipv4_loss(
    balancer: Balancer,
    result: EvaluationResult,
    addresses_in_use: set[str],
    in_dns: AddressesInDns,
    context: EvaluationContext,
) -> Ipv4Loss | None:
    if only_ipv4(in_dns.unconfirmed & balancer.unknown):
        return None  # That address may be serving.
    is_dns_known = in_dns.published is not None
    candidates = result.states.candidates
    loss = find_ipv4_loss(balancer, candidates, addresses_in_use, is_dns_known=is_dns_known)
    if loss is not None and awaits_first_ipv4(balancer, candidates, loss, context.outages):
        return None
    return loss


def _explain_selection(
    balancer: Balancer, result: EvaluationResult, cordon_text: str, unsupported_text: str
) -> Explanation:
    # A check that too few agents can run is not waiting for its first result.
    unchecked = () if unsupported_text else result.states.unchecked
    servers = balancer.lb.server_by_address
    explainer = SelectionExplainer(result.inputs, balancer.choice, unchecked, servers)
    parts = list(explainer.explain())
    if unsupported_text:
        parts.append(f"; {unsupported_text}")
    if balancer.pending_pages.is_on_schedule and balancer.choice.rule == "unknown":
        parts.append("; waiting for the first website checks")
    if cordon_text:
        parts.append(f"; {cordon_text}")
    if balancer.awaiting_failback:
        parts.append(
            f"; {explanations.describe_pending_failback(sorted(balancer.awaiting_failback))}"
        )
    return tuple(parts)


def _reported_candidates(
    balancer: Balancer, candidates: Sequence[AddressCandidate], votes: VoteTally
) -> Sequence[AddressCandidate]:
    """Once `enough` addresses are healthy, treat the others as drained, to raise no alert.

    Failures that leave a single server are still reported.
    """
    if not 0 < balancer.lb.enough <= len(balancer.healthy):
        return candidates
    _, _, failures = _count_endpoints(balancer.health, candidates)
    errors = _check_errors(balancer.health, failures, votes)
    reported = balancer.healthy | find_lost_replicas(balancer.lb, errors, balancer.excluded)
    return [c if c.address in reported else c._replace(state="drained") for c in candidates]


def _reported_state(state: LoadBalancerState, failures: Sequence[DownAddress]) -> LoadBalancerState:
    """Return the state to show. A name that has lost its last replica is degraded."""
    return "degraded" if state == "healthy" and failures else state


def _is_unpaired_failure(candidate: AddressCandidate) -> bool:
    """Return whether an address leaves DNS although it may work, so that it is no failed server."""
    return candidate.inferred_failure == "possible-owner-down"


def _count_endpoints(
    health: BalancerHealth, candidates: Sequence[AddressCandidate]
) -> tuple[int, int, list[DownAddress]]:
    """Return the numbers of healthy and of all endpoints, and the addresses that are down."""
    healthy_count = 0
    total = 0
    down = []
    for address, c in zip(health.addresses, candidates, strict=True):
        total += address.endpoint_count
        if c.state == "healthy":
            healthy_count += address.endpoint_count
        elif c.state == "unhealthy" and not _is_unpaired_failure(c):
            site = health.lb.site_by_ip.get(c.address, "")
            damper = address.damper
            entry = DownAddress(
                c.address,
                site,
                address.endpoint_count,
                damper.last_ok_mono,
                c.is_in_dns,
                is_continued=damper.has_continued_failure,
            )
            down.append(entry)
    return healthy_count, total, down


def _count_by_site(
    site_by_ip: Mapping[str, str], candidates: Iterable[AddressCandidate]
) -> Mapping[str, SiteCounts]:
    """Count a load balancer's addresses per site; ``site_by_ip`` maps addresses to their sites."""
    site_counts: dict[str, SiteCounts] = {}
    for c in candidates:
        if (site := site_by_ip.get(c.address)) is not None:
            total, n_up, n_down, published_count = site_counts.get(site, SiteCounts())
            n_up = n_up + (c.state == "healthy")
            n_down = n_down + (c.state == "unhealthy")
            site_counts[site] = SiteCounts(total + 1, n_up, n_down, published_count + c.is_in_dns)
    return site_counts


def _awaits_rollout(health: BalancerHealth, votes: VoteTally) -> bool:
    """Return whether a rollout explains every address that has a check without a majority."""
    if UNKNOWN not in health.states:
        return False
    return all(
        any(votes.awaits_rollout(health.indexes[p]) for p in address.positions)
        for address in health.addresses
        if any(health.states[p] == UNKNOWN for p in address.positions)
    )


def _check_errors(
    health: BalancerHealth, failures: Sequence[DownAddress], votes: VoteTally
) -> tuple[tuple[DownAddress, Reason], ...]:
    """Return the failed addresses for which a check has given a reason, each with the first."""
    failure_by_address = {failure.address: failure for failure in failures}
    errors: dict[DownAddress, Reason] = {}
    for endpoint, index in zip(health.lb.endpoints, health.indexes, strict=True):
        failure = failure_by_address.get(endpoint.address)
        if failure is None or failure in errors:
            continue
        if (reason := votes.details.down_reason(index)) and reason.kind != "presumed":
            errors[failure] = reason
    return tuple(errors.items())


def _are_rising(candidates: Sequence[AddressCandidate]) -> bool:
    """Return whether some addresses wait for `up-after`, and the rest are healthy or drained."""
    unsettled = [c for c in candidates if c.state not in ("healthy", "drained")]
    return bool(unsettled) and all(candidate.up_after_s for candidate in unsettled)


def _last_resort_ips(balancer: Balancer, candidates: Sequence[AddressCandidate]) -> tuple[str, ...]:
    if not balancer.overrides.active:
        return ()
    reserves = (c for c in candidates if c.last_resort == "site-drained" and c.state == "healthy")
    return tuple(c.address for c in reserves if c.address in balancer.choice.addresses)
