"""Finds what would keep a valid ``[steer]`` table from working as its author expects."""

from collections.abc import Collection, Iterator, Mapping, Sequence

from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.grouping import group_pairs
from dnslb.model.steering import FAMILY_BY_RTYPE, SteeredName

_COUNTRY_CODES = """
    AD AE AF AG AI AL AM AO AQ AR AS AT AU AW AX AZ BA BB BD BE BF BG BH BI BJ BL BM BN BO BQ BR
    BS BT BV BW BY BZ CA CC CD CF CG CH CI CK CL CM CN CO CR CU CV CW CX CY CZ DE DJ DK DM DO DZ
    EC EE EG EH ER ES ET FI FJ FK FM FO FR GA GB GD GE GF GG GH GI GL GM GN GP GQ GR GS GT GU GW
    GY HK HM HN HR HT HU ID IE IL IM IN IO IQ IR IS IT JE JM JO JP KE KG KH KI KM KN KP KR KW KY
    KZ LA LB LC LI LK LR LS LT LU LV LY MA MC MD ME MF MG MH MK ML MM MN MO MP MQ MR MS MT MU MV
    MW MX MY MZ NA NC NE NF NG NI NL NO NP NR NU NZ OM PA PE PF PG PH PK PL PM PN PR PS PT PW PY
    QA RE RO RS RU RW SA SB SC SD SE SG SH SI SJ SK SL SM SN SO SR SS ST SV SX SY SZ TC TD TF TG
    TH TJ TK TL TM TN TO TR TT TV TW TZ UA UG UM US UY UZ VA VC VE VG VI VN VU WF WS XK YE YT ZA
    ZM ZW
"""
"""ISO 3166-1, and XK, which GeoIP databases use for Kosovo."""
# These two are from the Route 53 Developer Guide, on quotas and on geolocation records.
_ROUTE53_RECORDS_MAX = 100
_ROUTE53_UNSUPPORTED_COUNTRIES = frozenset(("BV", "CX", "EH", "HM"))
_LUA_INSTRUCTIONS_MAX = 1000
"""The default of PowerDNS's ``lua-records-exec-limit``."""
_LUA_INSTRUCTIONS_PER_TEST = 6
"""An estimate for one call of ``netmask``, ``country`` or ``continent``, without its items."""


def find_warnings(
    steered: SteeredName, lbs_by_name: Mapping[str, LoadBalancer], provider_types: Collection[str]
) -> Iterator[str]:
    """Yield the warnings about one table, for ``check``, a reload and ``dnslb steer``."""
    if steered.pools and steered.name in lbs_by_name:
        yield f"{steered.name} is not steered or watched while it also has an [lb] table"
    lbs = [lb for pool in steered.used_pools if not (lb := lbs_by_name[pool.name]).fault]
    # A sole pool has all servers, like any other load balancer.
    if len(steered.pools) > 1:
        yield from _check_failover(lbs)
        yield from _check_families(lbs)
    if unknown := sorted(_countries(steered).difference(_COUNTRY_CODES.split())):
        yield (
            f"unknown country code {join_limited(unknown)} in clients, which matches nobody; use "
            "ISO 3166 codes"
        )
    if "route53" in provider_types:
        yield from _check_route53_limits(steered)
    if "powerdns" in provider_types:
        yield from _check_powerdns_limits(steered)


def _countries(steered: SteeredName) -> set[str]:
    return {clients.value for clients in steered.all_clients if clients.kind == "country"}


def _check_failover(lbs: Sequence[LoadBalancer]) -> Iterator[str]:
    for lb in lbs:
        priorities = {endpoint.priority for endpoint in lb.configured_endpoints}
        if len(priorities) < 2 and not lb.standby_pool and lb.policy.when_all_down != "fallback":
            yield (
                f"the pool {lb.name} has no standby, and keeps its clients even if all its servers "
                "are down; add another pool's servers with priority = 1"
            )
        if lb.min_published_count > 1 or (lb.sources and lb.policy.min_share):
            yield (
                f"the pool {lb.name} has min-published = {lb.policy.min_published_text}, so it can "
                "keep a failed address in DNS although other pools are healthy"
            )


def _check_families(lbs: Sequence[LoadBalancer]) -> Iterator[str]:
    """Compare each set of addresses that a pool can publish with those of the other pools."""
    static_lbs = [lb for lb in lbs if not (lb.sources or lb.policy.is_cname)]
    for rtype, family in FAMILY_BY_RTYPE.items():
        pools_with_family = {
            lb.name
            for lb in static_lbs
            if rtype in map(rtype_of, (*lb.addresses, *lb.policy.fallback))
        }
        for lb in static_lbs:
            if pools_with_family - {lb.name} and (tier := _tier_without(lb, rtype)):
                yield (
                    f"the pool {lb.name} has no {family} address {tier}, but another pool can "
                    "publish one, and clients are then not split as configured; give all pools "
                    "and their standbys the same address families"
                )


def _tier_without(lb: LoadBalancer, rtype: str) -> str | None:
    """Describe the first of a pool's priorities, or its fallback, that lacks a record type."""
    rtypes_by_priority = group_pairs((e.priority, rtype_of(e.address)) for e in lb.endpoints)
    for priority, rtypes in sorted(rtypes_by_priority.items()):
        if rtype not in rtypes:
            return f"at priority {priority}"
    has_static_fallback = lb.policy.when_all_down == "fallback" and not lb.policy.fallback_names
    if has_static_fallback and rtype not in map(rtype_of, lb.policy.fallback):
        return "in its fallback"
    return None


def _check_route53_limits(steered: SteeredName) -> Iterator[str]:
    if (count := len(steered.all_clients)) > _ROUTE53_RECORDS_MAX:
        yield (
            f"the pools have {count} items in clients, but Route 53 allows {_ROUTE53_RECORDS_MAX} "
            "records with the same name and type; replace countries with their continents"
        )
    if unsupported := sorted(_countries(steered) & _ROUTE53_UNSUPPORTED_COUNTRIES):
        yield (
            f"Route 53 accepts no geolocation record for {join_limited(unsupported)}; remove such "
            "countries from clients"
        )


def _check_powerdns_limits(steered: SteeredName) -> Iterator[str]:
    tests = {
        (pool.name, clients.kind, clients.prefix_length)
        for pool in steered.pools
        for clients in pool.clients or ()
    }
    instructions = len(tests) * _LUA_INSTRUCTIONS_PER_TEST + len(steered.all_clients)
    if instructions > _LUA_INSTRUCTIONS_MAX:
        yield (
            f"the record may need about {instructions} Lua instructions, but by default PowerDNS "
            f"fails a query after {_LUA_INSTRUCTIONS_MAX}; raise lua-records-exec-limit on every "
            "name server, or use fewer different prefix lengths in clients"
        )
