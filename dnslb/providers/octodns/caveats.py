"""Describes what may impair a failover through an octoDNS class, although it works now. No I/O."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from dnslb.api.alert_entry import Severity
from dnslb.api.text import join_limited
from dnslb.model.balancers.loadbalancer import LoadBalancer, rtype_of
from dnslb.model.names import plain_name
from dnslb.providers.octodns.installation import install_command
from dnslb.providers.octodns.rate_limits import ZoneQuota
from dnslb.providers.octodns.worker_protocol import UnreviewedVersion
from dnslb.providers.octodns.write_behaviour import reviewed_version


class ProviderCaveat(NamedTuple):
    """The parts of an alert of the kind ``provider-caveat``."""

    severity: Severity
    subject: str
    sentence: str
    next_step: str


def version_caveat(installed: UnreviewedVersion) -> ProviderCaveat:
    class_name = installed.writer_class
    package = class_name.partition(".")[0].replace("_", "-")
    effect = "dnslb assumes that it reads and writes in the same way"
    if installed.risks:
        effect = f"dnslb's safeguards for it are off, so dnslb may {installed.risks}"
    sentence = (
        f"{package} {installed.version or 'of an unknown version'} is installed instead of the "
        f"reviewed version {reviewed_version(class_name)}; {effect}"
    )
    next_step = f"run {install_command(class_name)}, and restart dnslb"
    return ProviderCaveat("warning" if installed.risks else "info", package, sentence, next_step)


def quota_caveats(
    zone: str, lbs: Sequence[LoadBalancer], quota: ZoneQuota, largest_rrset_size: int
) -> Iterator[ProviderCaveat]:
    """Yield the quotas that a zone's load balancers exceed.

    ``largest_rrset_size`` is the most records seen in one RRset, which can show a raised quota.
    """
    limit = quota.records_per_rrset
    large_names = sorted(plain_name(lb.name) for lb in lbs if _largest_selection(lb) > limit)
    if large_names and largest_rrset_size <= limit:
        yield ProviderCaveat(
            "warning",
            f"record sets in {zone}",
            f"{join_limited(large_names, 3)} may need more than the {limit} records that the "
            "service allows in a record set, so it would refuse to publish some healthy addresses",
            f"use at most {limit} addresses for each IP version and priority, or have the "
            "quota raised",
        )
    rrset_count = sum(len(set(map(rtype_of, lb.addresses))) for lb in lbs)
    if rrset_count > quota.writes_per_minute:
        yield ProviderCaveat(
            "info",
            f"writes to {zone}",
            f"the service allows {quota.writes_per_minute} writes a minute in {zone}, so a "
            f"failover of all its {rrset_count} record sets would be throttled",
            "make names with the same servers CNAMEs of one load balancer, or split the zone",
        )


def _largest_selection(lb: LoadBalancer) -> int:
    """Return the most addresses that have the same record type and priority."""
    ranked_addresses = {(endpoint.priority, endpoint.address) for endpoint in lb.endpoints}
    counts = Counter((priority, rtype_of(address)) for priority, address in ranked_addresses)
    return max(counts.values(), default=0)
