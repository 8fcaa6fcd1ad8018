"""Interactive prompts for what ``dnslb init`` cannot detect. The answers go into the configuration.

Without a terminal there are no prompts, and comments in the configuration list the open questions.
"""

from __future__ import annotations

import sys
from dataclasses import replace

from dnslb.cli.init.dns_queries import Standing
from dnslb.cli.init.render import ACCEPTS, remark
from dnslb.cli.init.survey import Site
from dnslb.cli.init.zone_location import Place
from dnslb.decide.phrases import listed
from dnslb.errors import DnslbError, InvalidValue
from dnslb.model.normalize import read_address
from dnslb.providers.octodns.write_behaviour import DANGER


def _ask(question: str) -> str:
    """Prompt on standard error, since the configuration goes to standard output, and return the
    reply.
    """
    print(f"{question} ", end="", file=sys.stderr, flush=True)
    if not (line := sys.stdin.readline()):
        raise DnslbError("aborted; no configuration was written")
    return line.strip()


def _confirms(question: str) -> bool:
    return _ask(f"{question} [y/N]").lower() in ("y", "yes")


def is_anybody_there() -> bool:
    return sys.stdin.isatty() and sys.stderr.isatty()


def with_addresses(site: Site) -> Site:
    """Prompt for the addresses of a name that is not in DNS yet, and return the updated site."""
    if site.standing.addresses or site.standing.alias:
        return site
    while True:
        given = _ask(f"{remark(site)} (or Enter):")
        try:
            addresses = tuple(map(read_address, given.replace(",", " ").split()))
            return replace(site, standing=Standing(addresses))
        except InvalidValue as error:
            print(error, file=sys.stderr)


def with_answers(site: Site) -> Site:
    """Ask the operator to confirm a guessed port, or to drop servers that seem not to serve the
    site.
    """
    if site.port_is == "open" and site.port:
        question = f"{site.name} serves no website. Port that its clients use [{site.port}]:"
        while (text := _ask(question)) and not is_port(text):
            print("expected a number from 1 to 65535", file=sys.stderr)
        return replace(site, port=int(text or site.port), port_is="given")
    if site.visit is not None and (lost := site.visit.lost):
        left = tuple(one for one in site.standing.addresses if one not in lost)
        question = (
            f"The same page is served for any host name by {listed(lost, 5)}, so {site.name} "
            "may no longer be hosted there. Withdraw from DNS?"
        )
        if left and _confirms(question):
            standing = replace(site.standing, addresses=left)
            return replace(site, standing=standing, visit=site.visit.without(lost))
    return site


def with_acceptance(place: Place) -> Place:
    """Ask the operator to accept a DNS service's unsafe write behaviour, if it has one.

    Some services briefly leave a name without addresses during each change.
    """
    if place.service is None or not (kind := place.service.wants_acceptance):
        return place
    if not _confirms(f"{place.service.title}: {DANGER[kind]}. Accept that?"):
        return place
    return replace(place, octodns={**place.octodns, ACCEPTS: kind})


def is_port(text: str) -> bool:
    return text.isascii() and text.isdecimal() and 0 < int(text[:6]) < 65536
