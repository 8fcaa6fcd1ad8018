"""Refuses a drain that would leave a load balancer too few addresses (`safety.md` 4.3).

Only addresses that are known to be healthy count as remaining. A drain that would leave none of
them, or nothing in DNS, is always refused. The operator can confirm any other drain.
"""

from __future__ import annotations

from collections.abc import Sequence, Set as AbstractSet

from dnslb.api.text import join_limited
from dnslb.decide.selection.balancer import Balancer
from dnslb.errors import CommandRefused, ConfirmationRequired
from dnslb.model.state.decision_settings import Settings

DrainedAddresses = Sequence[tuple[Balancer, AbstractSet[str]]]
"""The addresses that a drain selects in each load balancer."""


def check_endpoint_drain(
    drains: DrainedAddresses, settings: Settings, *, is_confirmed: bool
) -> None:
    """Raise `CommandRefused` if a drain of endpoints is unsafe in any of its load balancers.

    The message also names the load balancers in which the drain would be allowed.
    """
    refusals = []
    risks = []
    safe_names = []
    for balancer, addresses in drains:
        if refusal := _last_address_refusal(balancer, addresses):
            refusals.append(refusal)
        elif not is_confirmed and (risk := _describe_risk(balancer, addresses)):
            risks.append(risk)
        else:
            safe_names.append(balancer.lb.name)
    if refusals:
        raise CommandRefused(refusals[0] + _safe_names_advice(safe_names, settings))
    if risks:
        advice = f"use --yes to drain anyway{_safe_names_advice(safe_names, settings)}"
        raise ConfirmationRequired(risks[0], advice)


def check_site_drain(drains: DrainedAddresses) -> None:
    """Raise `ConfirmationRequired` if a site's drain is unsafe.

    Where nothing would remain, the site stays in DNS as a last resort, so that is no risk.
    """
    at_risk = [
        balancer
        for balancer, addresses in drains
        if not _last_address_refusal(balancer, addresses) and _describe_risk(balancer, addresses)
    ]
    problems = []
    if names := [balancer.lb.name for balancer in at_risk if balancer.healthy]:
        problems.append(
            f"{join_limited(names)} would have fewer healthy addresses than min-published"
        )
    if names := [balancer.lb.name for balancer in at_risk if not balancer.healthy]:
        problems.append(
            f"this drain would leave {join_limited(names)} with no known healthy address"
        )
    if problems:
        raise ConfirmationRequired(", and ".join(problems), "use --yes to drain the site anyway")


def _last_address_refusal(balancer: Balancer, addresses: AbstractSet[str]) -> str | None:
    """Return why the drain would leave clients no usable address, or None if it would not."""
    name = balancer.lb.name
    healthy = balancer.healthy
    if healthy and healthy <= addresses:
        return (
            f"draining {join_limited(sorted(healthy))} would leave {name} with no healthy "
            "endpoint; --yes cannot override this"
        )
    selected = set(balancer.choice.addresses)
    # An address that is no longer configured leaves DNS in any case.
    if not healthy and selected and selected <= balancer.dampers.keys() & addresses:
        return (
            f"this drain would leave {name} with no published address; --yes cannot override this"
        )
    return None


def _describe_risk(balancer: Balancer, addresses: AbstractSet[str]) -> str | None:
    """Return why a drain that leaves some address needs confirmation, or None if it does not."""
    lb = balancer.lb
    healthy = balancer.healthy
    withdrawn = _withdrawn_addresses(balancer, addresses)
    if not healthy:
        may_be_working = balancer.unknown or not withdrawn.issubset(balancer.dampers)
        if not (withdrawn and may_be_working):
            return None
        return f"this drain would leave {lb.name} with no address that is known to be healthy"
    remaining_count = len(healthy - addresses)
    loses_capacity = healthy & addresses or withdrawn & balancer.unknown
    if not loses_capacity or remaining_count >= lb.min_published_count:
        return None
    return (
        f"after this drain, {lb.name} would keep {remaining_count} of {len(healthy)} healthy "
        f"addresses, below min-published ({lb.policy.min_published_text})"
    )


def _withdrawn_addresses(balancer: Balancer, addresses: AbstractSet[str]) -> frozenset[str]:
    """Return the addresses that the drain may take out of DNS; all, if the records are unknown."""
    published = None if balancer.view is None else balancer.view.published
    in_service = frozenset(addresses) - balancer.excluded
    if published is None:
        return in_service
    return in_service.intersection((*published, *balancer.choice.addresses))


def _safe_names_advice(names: Sequence[str], settings: Settings) -> str:
    if len(names) == 1:
        name = settings.unambiguous_name(names[0])
        return f". To drain only from {name}, add --lb {name}"
    if not names:
        return ""
    shown_names = [*map(settings.unambiguous_name, names[:3]), *names[3:]]
    return f". The drain is safe for {join_limited(shown_names, 3)}; pick one with --lb"
