"""Gathers facts for ``dnslb init``: each name's zone and addresses, and which servers respond."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple

import trio

from dnslb.cli.init.dns_queries import Standing, ZoneQuestions
from dnslb.cli.init.hosted_services import Service
from dnslb.cli.init.local_servers import Machine
from dnslb.cli.init.provider_read import read_names
from dnslb.cli.init.web_probe import Visit, Visitor
from dnslb.cli.init.zone_location import Chosen, Place, find_place
from dnslb.errors import DnslbError

FIND_S_MAX = 60.0
SMTP = 25


class Wanted(NamedTuple):
    """A name given on the command line, and the port that its clients use (0 for a website)."""

    name: str
    port: int = 0


@dataclass(frozen=True, slots=True)
class Site:
    """A DNS name, and everything that ``dnslb init`` has found out about it."""

    name: str
    place: Place
    standing: Standing
    port: int = 0
    """The TCP port to check; 0 for a website."""
    port_is: Literal["given", "mail", "open"] = "given"
    """How the port was determined: given by the operator, implied by an MX record, or found open.
    """
    owner_id: str | None = None
    """The owner id of another dnslb that already manages the zone."""
    receives_mail: bool = False
    visit: Visit | None = None
    """The result of probing the web servers; None if they were not probed."""

    @property
    def is_odd(self) -> bool:
        """Whether the name needs the operator's attention for a reason that ``dnslb plan`` will not
        show.
        """
        is_lost = self.visit is not None and bool(self.visit.lost)
        return is_lost or bool(self.standing.wildcard) or not self.standing.addresses


async def find_sites(
    wanted: Sequence[Wanted], machine: Machine, chosen: Chosen | None
) -> list[Site]:
    """Find the zone and records of each name, from the provider or the name servers.

    Raises `DnslbError` if that fails, or if the names need different providers.
    """
    places: dict[str, Place] = {}

    async def look(name: str) -> None:
        places[name] = await find_place(name, machine, chosen)

    with trio.move_on_after(FIND_S_MAX):
        async with trio.open_nursery() as nursery:
            for one in wanted:
                nursery.start_soon(look, one.name)
        _check_one_writer([places[one.name] for one in wanted])
        groups: dict[object, list[str]] = {}
        for name, place in places.items():
            groups.setdefault((place.zone, place.file), []).append(name)
        found: dict[str, Site] = {}
        for names in groups.values():
            found |= await _read(places[names[0]], names)
        return [replace(found[one.name], port=one.port) for one in wanted]
    raise DnslbError(f"looking up the zones and records timed out after {FIND_S_MAX:g} s")


def _check_one_writer(places: Sequence[Place]) -> None:
    first = places[0]
    for other in places:
        if other.writer != first.writer:
            another = " with another key" * (other.keeper == first.keeper)
            raise DnslbError(
                f"{first.zone} is hosted by {first.keeper}, and {other.zone} by "
                f"{other.keeper}{another}: run dnslb init once for each, and merge the files "
                "(see Several providers in docs/reference/configuration.md)"
            )


async def _read(place: Place, names: Sequence[str]) -> dict[str, Site]:
    """Read the records of names in one zone from the provider, or else by DNS queries."""
    sites: dict[str, Site] = {}
    if place.config is not None:
        try:
            for name, read in (await read_names(place.config, names)).items():
                there = replace(place, zone=read.zone)
                sites[name] = Site(name, there, read.standing, owner_id=read.owner_id)
        except DnslbError:
            # A hosted service may reject the credentials in the environment. `dnslb plan` reports
            # that later.
            if place.service is None:
                raise
    for name in names:
        questions = ZoneQuestions(sites[name].place.zone if sites else place.zone, place.servers)
        site = sites.get(name) or Site(name, place, await _ask(questions, name, place.service))
        sites[name] = replace(site, receives_mail=await questions.receives_mail(name))
    return sites


async def _ask(questions: ZoneQuestions, name: str, service: Service | None) -> Standing:
    standing = await questions.find(name)
    if service is not None and any(map(service.is_proxy, standing.addresses)):
        return Standing(proxy=service.title)
    return standing


async def visit_sites(sites: Sequence[Site]) -> list[Site]:
    """Probe the servers of all sites, and return the sites with the results."""
    published: dict[str, list[str]] = {}
    for site in sites:
        for address in site.standing.addresses:
            published.setdefault(address, []).append(site.name)
    visitor = Visitor(published)
    await visitor.prepare()
    visited: dict[str, Site] = {}

    async def visit(site: Site) -> None:
        visited[site.name] = await _visit(site, visitor)

    async with trio.open_nursery() as nursery:
        for site in sites:
            nursery.start_soon(visit, site)
    return [visited[site.name] for site in sites]


async def _visit(site: Site, visitor: Visitor) -> Site:
    addresses = site.standing.addresses
    if site.port or not addresses:
        return site
    visit = await visitor.visit(site.name, addresses)
    # On a mail server, port 80 does not prove a website: an ACME client may be listening there
    # briefly.
    if site.receives_mail and not (visit.way and visit.way.protocol == "https"):
        return replace(site, port=SMTP, port_is="mail")
    # Do not look for other ports on a likely website, whose web server may only be down for now.
    is_web = site.name.startswith("www.") or site.name == site.place.zone
    if visit.way is None and not is_web and (port := await visitor.find_port(addresses)):
        return replace(site, port=port, port_is="open")
    return replace(site, visit=visit)
