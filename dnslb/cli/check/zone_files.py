"""The part of ``dnslb check`` that compares the load balancers with the zone files."""

import os
from collections.abc import Iterator

from dnslb.config.config import Config
from dnslb.decide.status.explanations import missing_zone_next_step
from dnslb.errors import ProviderError
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.names import plain_name
from dnslb.providers.zonefile.disk import ZoneFileLocator
from dnslb.providers.zonefile.edit import unloadable_rrset_errors


def find_unservable_lbs(config: Config) -> Iterator[tuple[LoadBalancer, str]]:
    """Yield each load balancer whose records a name server would refuse to load, with the reason.

    The daemon still runs, but does not write these load balancers.
    """
    if config.file is None:
        return
    locator = ZoneFileLocator(config.file.directory, dict(config.file.zones))
    for lb in config.loadbalancers:
        for reason in unloadable_rrset_errors(locator, lb):
            yield lb, reason


def lbs_without_zone(config: Config) -> Iterator[tuple[LoadBalancer, str]]:
    """Yield each load balancer or template that currently has no zone file, with advice.

    The daemon still runs, and keeps looking for the file.
    """
    if config.file is None:
        return
    locator = ZoneFileLocator(config.file.directory, dict(config.file.zones))
    for lb in config.lbs_and_templates:
        try:
            zone = locator.zone_of(name := plain_name(lb.name))
        except ProviderError as error:
            yield lb, str(error)
            continue
        if zone is None:
            yield lb, f"there is no zone file for it; {missing_zone_next_step(name, 'file')}"
        elif not os.path.lexists(path := locator.path(zone)):
            yield lb, f"its zone file {path} does not exist"
