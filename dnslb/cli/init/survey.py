"""Gathers facts for ``dnslb init``: each name's zone and addresses, and which servers respond."""

import math
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path
from typing import Literal, NamedTuple

import trio

from dnslb.cli.init.cloudflare_route53_settings import (
    NATIVE_SERVICES,
    connect_native_provider,
    locate_native_zone,
)
from dnslb.cli.init.dns_queries import AuthoritativeLookup, ExistingRecords
from dnslb.cli.init.name_servers.local_servers import LocalNameServers
from dnslb.cli.init.pacing import ProbeSlots, Progress
from dnslb.cli.init.probes.cname_probe import TargetCheck, probe_target
from dnslb.cli.init.probes.service_check_presets import DNS_PORT, ServiceCheck, check_for_port
from dnslb.cli.init.probes.service_probe import choose_check, guess_service_path, responds_to_dns
from dnslb.cli.init.probes.web_probe import WebProber, WebProbeResult
from dnslb.cli.init.provider_read import read_names
from dnslb.cli.init.zone_location import ChosenProvider, ZoneLocation, find_location
from dnslb.errors import DnslbError
from dnslb.model.balancers.loadbalancer import address_of
from dnslb.model.cname import CNAME
from dnslb.model.grouping import group_by
from dnslb.model.names import is_within
from dnslb.net.concurrency import gather
from dnslb.net.tls import TlsFiles
from dnslb.sources.prober.checks.web.trust_store import TrustStore
from dnslb.sources.prober.one_off_trials import Trials

LOOKUP_TIMEOUT_S = 60.0
"""The time for looking up each hundred names."""
LOOKUPS_AT_ONCE_MAX = 10
SMTP_PORT = 25


class RequestedName(NamedTuple):
    """A name given on the command line, and the port that its clients use (0 for a website)."""

    name: str
    port: int = 0
    path: str = ""
    """The path to check on a website; "" lets ``dnslb init`` choose."""


@dataclass(frozen=True, slots=True)
class SurveyedName:
    """A DNS name, and everything that ``dnslb init`` has found out about it."""

    name: str
    location: ZoneLocation
    records: ExistingRecords
    port: int = 0
    """The port to check; 0 for a website."""
    port_source: Literal["given", "mail", "open"] = "given"
    """How the port was determined: given by the operator, implied by an MX record, or found open.
    """
    owner_id: str | None = None
    """The owner id of another dnslb that already manages the zone."""
    receives_mail: bool = False
    web: WebProbeResult | None = None
    """The result of probing the web servers; None if they were not probed."""
    path: str = ""
    """The path to check that the operator gave, if any."""
    service: ServiceCheck | None = None
    """The check for ``port``; None if the servers were not probed there."""
    has_no_service: bool = False
    """Whether no service was found behind the name: it does not seem to be a website, and none of
    the well-known ports responded.
    """
    target: TargetCheck | None = None
    """The check of the CNAME's target; None unless the name becomes a CNAME load balancer."""
    follows: str = ""
    """For an alias, the load balancer in the same configuration that it leads to, if any."""
    is_target_requested: bool = False
    """For an alias, whether its target was given to ``dnslb init`` too."""

    @property
    def service_check(self) -> ServiceCheck:
        """The check for ``port``, guessed from its number if the servers were not probed."""
        return self.service or check_for_port(self.port)

    def endpoint_for(self, address: str) -> str:
        """Return one of the name's addresses as the configuration lists it."""
        return self.service_check.url(address, self.port) if self.port else address

    @property
    def has_endpoints(self) -> bool:
        return bool(self.records.addresses) or self.target is not None

    @property
    def needs_health_path(self) -> bool:
        """Whether the web server answers ``/`` itself, so that guessing a path may help."""
        result = self.service if self.port else self.web
        app_check = None if result is None else result.app_check
        return app_check is not None and app_check.failure == "not-guessed"

    @property
    def is_uncheckable(self) -> bool:
        """Whether ``dnslb init`` has found no check that the name's servers could pass."""
        if self.target is not None:
            return bool(self.target.failure)
        if self.web is not None and self.web.auto_check is None and not self.port:
            return True
        return self.has_no_service or (self.service is not None and not self.service.is_usable)


async def look_up_names(
    requests: Sequence[RequestedName],
    local_servers: LocalNameServers,
    chosen_provider: ChosenProvider | None,
    overrides: Mapping[str, str] = {},
) -> list[SurveyedName]:
    """Find the zone and records of each name, from the provider or the name servers.

    ``overrides`` are the provider settings from the command line. Raises `DnslbError` if the lookup
    fails, or if the names need different providers.
    """
    locations: dict[str, ZoneLocation] = {}
    limiter = trio.CapacityLimiter(LOOKUPS_AT_ONCE_MAX)
    zone_progress = Progress("finding the zones", len(requests))
    timeout_s = LOOKUP_TIMEOUT_S * math.ceil(len(requests) / 100)

    async def store_location(name: str) -> None:
        async with limiter:
            location = None if chosen_provider else await locate_native_zone(name, overrides)
            locations[name] = location or await find_location(name, local_servers, chosen_provider)
        zone_progress.advance()

    with trio.move_on_after(timeout_s):
        async with trio.open_nursery() as nursery:
            for request in requests:
                nursery.start_soon(store_location, request.name)
        _check_single_provider([locations[request.name] for request in requests])
        if chosen_provider is None:
            locations |= await connect_native_provider(locations, overrides)
        names_by_zone = group_by(locations, lambda n: (locations[n].zone, locations[n].file))
        sites_by_name: dict[str, SurveyedName] = {}
        record_progress = Progress("reading the records", len(requests))
        for names in names_by_zone.values():
            sites_by_name |= await _read_zone_records(locations[names[0]], names)
            record_progress.advance(len(names))
        return [replace(sites_by_name[req.name], port=req.port, path=req.path) for req in requests]
    raise DnslbError(f"looking up the zones and records timed out after {timeout_s:g} s")


def _check_single_provider(locations: Sequence[ZoneLocation]) -> None:
    reference = locations[0]
    for entry in locations:
        if entry.provider_key != reference.provider_key:
            key_note = " with another key" * (entry.host_label == reference.host_label)
            raise DnslbError(
                f"{reference.zone} is hosted by {reference.host_label}, and {entry.zone} by "
                f"{entry.host_label}{key_note}: run dnslb init once for each, and merge the files "
                "(see Several providers in docs/reference/configuration.md)"
            )


async def _read_zone_records(
    location: ZoneLocation, names: Sequence[str]
) -> dict[str, SurveyedName]:
    """Read the records of names in one zone from the provider, or else by DNS queries."""
    sites: dict[str, SurveyedName] = {}
    if location.config is not None:
        try:
            for name, lookup in (await read_names(location.config, names)).items():
                resolved = replace(location, zone=lookup.zone)
                sites[name] = SurveyedName(name, resolved, lookup.records, owner_id=lookup.owner_id)
        except DnslbError:
            # A hosted DNS service may reject the credentials found in the environment. Fall back to
            # DNS queries then; `dnslb plan` reports the rejection later.
            if location.service is None or location.service.provider in NATIVE_SERVICES:
                raise
    lookup_in = cache(lambda zone: AuthoritativeLookup(zone, location.servers))
    progress = Progress("querying the name servers", len(names))
    for name in names:
        dns_lookup = lookup_in(sites[name].location.zone if name in sites else location.zone)
        site = sites.get(name) or SurveyedName(name, location, await dns_lookup.find_records(name))
        sites[name] = replace(site, receives_mail=await dns_lookup.is_mx_target(name))
        progress.advance()
    return sites


async def probe_names(
    sites: Sequence[SurveyedName], ca_file: Path | None = None, trials: Trials | None = None
) -> list[SurveyedName]:
    """Probe the servers behind each DNS name in ``sites``, and return the names with the results
    added. ``ca_file`` replaces the system's CAs.
    """
    names_by_address: dict[str, list[str]] = {}
    for site in sites:
        for address in site.records.addresses:
            names_by_address.setdefault(address, []).append(site.name)
    prober = WebProber(names_by_address, TrustStore(TlsFiles(ca_file)), trials)
    await prober.load_ca_certificates()
    return await _probe_each(sites, "probing the servers", lambda site: _probe_name(site, prober))


async def _probe_each(
    sites: Sequence[SurveyedName],
    stage: str,
    probe: Callable[[SurveyedName], Awaitable[SurveyedName]],
) -> list[SurveyedName]:
    """Run ``probe`` on all names, but only on a few of each server's at a time."""
    slots = ProbeSlots()
    progress = Progress(stage, len(sites))

    async def probe_in_turn(site: SurveyedName) -> SurveyedName:
        async with slots.reserve(site.records.addresses or [site.records.cname]):
            result = await probe(site)
        progress.advance()
        return result

    return await gather(sites, probe_in_turn)


async def _probe_name(site: SurveyedName, prober: WebProber) -> SurveyedName:
    addresses = site.records.addresses
    cname = site.records.cname
    # A target in the same zone is the operator's own name, whose addresses can fail over instead.
    is_external = address_of(cname, CNAME) and not is_within(cname.lower(), site.location.zone)
    if is_external and site.records.is_plain_cname:
        target = await probe_target(site.name, cname, site.port, site.path, prober.trust_store)
        return replace(site, target=target)
    if site.port or not addresses:
        return site
    web = await prober.probe(site.name, addresses, site.path)
    if site.path:
        return replace(site, web=web)
    # On a mail server, port 80 does not prove a website: an ACME client may be listening there
    # briefly.
    if site.receives_mail and not (web.auto_check and web.auto_check.protocol == "https"):
        return replace(site, port=SMTP_PORT, port_source="mail")
    # Do not look for other ports on a likely website, whose web server may only be down for now.
    is_website = site.name.startswith("www.") or site.name == site.location.zone
    if web.auto_check is not None or is_website:
        return replace(site, web=web)
    if port := await prober.find_open_port(addresses):
        return replace(site, port=port, port_source="open")
    if await responds_to_dns(addresses):
        return replace(site, port=DNS_PORT, port_source="open")
    is_closed = all(r.problem and r.problem.kind in ("refused", "timeout") for r in web.detections)
    return replace(site, web=web, has_no_service=is_closed)


async def choose_service_checks(
    sites: Sequence[SurveyedName], ca_file: Path | None = None, trials: Trials | None = None
) -> list[SurveyedName]:
    """Choose a health check for each name that was given with a port, and return all names with
    their checks. ``ca_file`` replaces the system's CAs.
    """
    prober = WebProber({}, TrustStore(TlsFiles(ca_file)), trials)
    if any(site.port for site in sites):
        await prober.load_ca_certificates()

    async def choose_for_site(site: SurveyedName) -> SurveyedName:
        if not (site.port and site.records.addresses):
            return site
        check = await choose_check(site.name, site.records.addresses, site.port, site.path, prober)
        return replace(site, service=check)

    return await _probe_each(sites, "choosing service checks", choose_for_site)


async def guess_health_paths(
    sites: Sequence[SurveyedName], ca_file: Path | None = None, trials: Trials | None = None
) -> list[SurveyedName]:
    """Guess a health path for each name that needs one, and return all names with their checks."""
    prober = WebProber({}, TrustStore(TlsFiles(ca_file)), trials)
    await prober.load_ca_certificates()

    async def guess_for_site(site: SurveyedName) -> SurveyedName:
        if not site.needs_health_path:
            return site
        if site.web is not None and not site.port:
            return replace(site, web=await prober.guess_path(site.name, site.web))
        addresses, check = site.records.addresses, site.service_check
        check = await guess_service_path(site.name, addresses, site.port, check, prober)
        return replace(site, service=check)

    return await _probe_each(sites, "guessing health paths", guess_for_site)


def link_aliases(surveys: Sequence[SurveyedName]) -> list[SurveyedName]:
    """Return the names, with each alias linked to the load balancer that it fails over with."""
    by_name = {survey.name: survey for survey in surveys}
    linked = []
    for survey in surveys:
        if follows := _followed_balancer(survey, by_name):
            # Even an alias from another zone then needs no load balancer of its own.
            linked.append(replace(survey, follows=follows, target=None))
        else:
            is_requested = survey.records.cname.lower() in by_name
            linked.append(replace(survey, is_target_requested=is_requested))
    return linked


def _followed_balancer(alias: SurveyedName, by_name: Mapping[str, SurveyedName]) -> str:
    """Return the load balancer at the end of a chain of aliases within ``by_name``, or ""."""
    end = alias
    for _ in by_name:  # A longer chain is a loop.
        if (target := by_name.get(end.records.cname.lower())) is None:
            is_covered = end is not alias and end.has_endpoints and not end.is_uncheckable
            return end.name if is_covered else ""
        end = target
    return ""
