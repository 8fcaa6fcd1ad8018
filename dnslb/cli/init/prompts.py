"""Interactive prompts for what ``dnslb init`` cannot detect. The answers go into the configuration.

Without a terminal there are no prompts, and comments in the configuration list the open questions.
"""

import sys
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from dnslb.api.text import join_limited
from dnslb.cli.framework.async_runner import run_async
from dnslb.cli.init.dns_queries import ExistingRecords
from dnslb.cli.init.findings import describe_findings
from dnslb.cli.init.named_servers import resolve_servers
from dnslb.cli.init.survey import SurveyedName
from dnslb.errors import DnslbError, InvalidValue
from dnslb.model.balancers.endpoint_input_parsing import parse_address


def _prompt(question: str) -> str:
    """Prompt on standard error, since the configuration goes to standard output, and return the
    reply.
    """
    print(f"{question} ", end="", file=sys.stderr, flush=True)
    if not (line := sys.stdin.readline()):
        raise DnslbError("aborted; no configuration was written")
    return line.strip()


def _confirm(question: str) -> bool:
    return _prompt(f"{question} [y/N]").lower() in ("y", "yes")


def is_interactive() -> bool:
    return sys.stdin.isatty() and sys.stderr.isatty()


def prompt_for_addresses(site: SurveyedName) -> SurveyedName:
    """Prompt for the addresses of a name that is not in DNS yet, and return ``site`` with those
    addresses.
    """
    if site.records.addresses or site.records.cname:
        return site
    while True:
        reply = _prompt(f"{describe_findings(site)} (or press Enter to skip):")
        try:
            addresses = tuple(map(parse_address, reply.replace(",", " ").split()))
            return replace(site, records=ExistingRecords(addresses))
        except InvalidValue as error:
            print(error, file=sys.stderr)


def prompt_for_servers(sites: Sequence[SurveyedName]) -> dict[str, str]:
    """Offer to name the machines, and return the server's name for each of their addresses."""
    addresses = sorted({address for site in sites for address in site.records.addresses})
    if len(addresses) < 2:
        return {}
    question = (
        f"Which machines have {join_limited(addresses, 4)}? To drain them by name, enter their "
        "host names, such as web1.example.org web2.example.org (or press Enter to skip):"
    )
    while True:
        hosts = _prompt(question).replace(",", " ").split()
        try:
            return run_async(partial(resolve_servers, hosts))
        except DnslbError as error:
            print(error, file=sys.stderr)


def confirm_probe_findings(site: SurveyedName) -> SurveyedName:
    """Ask the operator to confirm a guessed port, or to drop servers that seem not to serve the
    site.
    """
    if site.port_source == "open" and site.port:
        question = f"{site.name} serves no website. Port that its clients use [{site.port}]:"
        while (text := _prompt(question)) and not is_port(text):
            print("expected a number from 1 to 65535", file=sys.stderr)
        return replace(site, port=int(text or site.port), port_source="given")
    if site.web is not None and (stale_ips := site.web.lost):
        kept_ips = tuple(address for address in site.records.addresses if address not in stale_ips)
        question = (
            f"{site.name} may no longer be hosted on {join_limited(stale_ips, 5)}: requests for an "
            "unrelated host name get the same response. Withdraw from DNS?"
        )
        if kept_ips and _confirm(question):
            records = replace(site.records, addresses=kept_ips)
            return replace(site, records=records, web=site.web.without_servers(stale_ips))
    return site


def confirm_guessing(names: Sequence[str]) -> bool:
    """Ask whether to guess health paths for these names."""
    return _confirm(
        f"The web server itself answers / for {join_limited(names, 5)}, so a check of / cannot "
        "detect a failed application. Try common health paths, such as /health? To avoid a ban, "
        "dnslb stops at each server's first refusal, such as a 404."
    )


def is_port(text: str) -> bool:
    return text.isascii() and text.isdecimal() and 0 < int(text[:6]) < 65536
