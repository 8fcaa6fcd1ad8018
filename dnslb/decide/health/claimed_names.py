"""Checks the records of a reserved name for which another namespace waits (`votes.md` 3.19).

Such a name is still in use, but cannot fail over. Its checks only decide whether to page.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from itertools import accumulate

from dnslb.decide.health.lingering_names import count_endpoints
from dnslb.decide.health.votes import VoteTally
from dnslb.model.balancers.discovered_names import (
    Declaration,
    DeclaredNames,
    expand_name,
    source_id,
    table_of,
)
from dnslb.model.balancers.limits import ENDPOINTS_MAX, ETCD_ENDPOINTS_MAX
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.cname import CNAME
from dnslb.model.names import plain_name
from dnslb.model.state.decision_settings import Settings
from dnslb.model.votes.health import DOWN


def with_claimed_names(
    settings: Settings,
    claims_by_name: DeclaredNames,
    get_published: Callable[[str], Collection[str]],
) -> Settings:
    """Add the claimed names to `Settings.lingering`, within the limit on endpoints."""
    lbs = list(_claimed_loadbalancers(settings, claims_by_name, get_published))
    if not lbs:
        return settings
    room = ETCD_ENDPOINTS_MAX if settings.keeps_monitor_list else ENDPOINTS_MAX
    room -= count_endpoints((*settings.loadbalancers, *settings.lingering))
    totals = accumulate(len(lb.endpoints) for lb in lbs)
    fitting_lbs = (lb for lb, total in zip(lbs, totals, strict=True) if total <= room)
    return replace(settings, lingering=(*settings.lingering, *fitting_lbs))


def _claimed_loadbalancers(
    settings: Settings,
    claims_by_name: DeclaredNames,
    get_published: Callable[[str], Collection[str]],
) -> Iterator[LoadBalancer]:
    """Yield each claimed name with the claimant's checks, applied to the addresses in DNS.

    These have no ``table``, because they are not declared.
    """
    for name in sorted(claims_by_name):
        table = table_of(name, settings.name_tables)
        if table is None:
            continue
        for template in table.templates:
            lb_name = name + template.name.removeprefix(plain_name(template.name))
            ids = {source_id(source.place) for source in template.sources}
            claims = [claim for claim in claims_by_name[name] if claim.source in ids]
            if not claims or lb_name in settings.by_name:
                continue
            declarations = [_claim_for(value, claims) for value in sorted(get_published(lb_name))]
            for lb in expand_name(name, [template], declarations):
                yield replace(lb, table="")


def _claim_for(value: str, claims: Sequence[Declaration]) -> Declaration:
    """Return a declaration of one value in DNS, like the claim that has it, or else the first."""
    for claim in claims:
        for target in claim.targets:
            if value in (target.dns_value, f"{target.name}."):
                return claim._replace(targets=(target,))
    target = claims[0].targets[0]
    if rtype_of(value) == CNAME:
        return claims[0]._replace(targets=(target._replace(name=value.removesuffix(".")),))
    return claims[0]._replace(targets=(target._replace(host=value, address=""),))


def claimed_names(settings: Settings) -> list[LoadBalancer]:
    """Return the load balancers that `with_claimed_names` has added."""
    return [lb for lb in settings.lingering if not lb.table]


def failed_claimed_names(settings: Settings, votes: VoteTally) -> dict[str, LoadBalancer]:
    """Return the claimed names whose addresses in DNS are all down."""
    votes = votes.without_presumptions or votes
    index_of = votes.details.monitors.index_of
    failed = {}
    for lb in claimed_names(settings):
        indexes = [index_of.get(endpoint.monitor) for endpoint in lb.endpoints]
        if indexes and all(index is not None and votes.states[index] == DOWN for index in indexes):
            failed[lb.name] = lb
    return failed
