"""Renders the configuration that ``dnslb init`` generates, with its findings as comments."""

from __future__ import annotations

import json
import sys
import textwrap
from collections.abc import Collection, Iterator, Sequence

from dnslb.api.text import join_limited
from dnslb.cli.init.findings import Finding, findings_of, shared_findings
from dnslb.cli.init.survey import SurveyedName
from dnslb.cli.init.zone_location import octodns_lines, provider_toml_lines
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.sanitize_text import printable
from dnslb.providers.octodns.class_loader import PACKAGED_CLASS_DIR

ACCEPTS = "dnslb-accept-writes"
HOW_CLASSES_WRITE = '"How classes write" in docs/providers/octodns.md'
COLUMNS = 100
USUAL_TTL = Policy().ttl


def render_config(sites: Sequence[SurveyedName], owner_id: str | None = None) -> str:
    """Return the TOML configuration for the surveyed DNS names in ``sites``.

    ``owner_id`` is the owner id that the operator chose, if any.
    """
    place = sites[0].place
    zones = list(dict.fromkeys(site.place.zone for site in sites))
    lines = ['election = "singleton"  # for a cluster, see docs/guides/high-availability.md']
    if place.keeper:
        lines += _comment(f"{join_limited(zones, 5)}: hosted by {place.keeper}")
    for note in dict.fromkeys(site.place.note for site in sites):
        lines += _comment(note)
    if place.service is not None and place.service.provider == "autodns":
        lines += _comment(
            "enter your user name below, and put the password in the environment variable:"
        )
    if place.missing:
        lines += _comment(place.missing)
    else:
        lines += provider_toml_lines([site.place for site in sites])
        lines += _owner_id_lines(sites, owner_id) if place.settings["provider"] != "file" else ()
    if place.service is not None and place.octodns:
        octodns = (
            f"--target {PACKAGED_CLASS_DIR} octodns"
            if PACKAGED_CLASS_DIR in sys.path
            else "'.[octodns]'"
        )
        install = f"pip install {octodns} {place.service.package}"
        lines += ["", *_comment(f"{install}, and set these variables:"), *octodns_lines(place)]
        if (kind := place.service.unsafe_write_behaviour) and ACCEPTS not in place.octodns:
            lines += _comment(
                "this provider updates records in a way that may be unsafe for live traffic. "
                f"Read {HOW_CLASSES_WRITE}, then uncomment the next line to accept the risk:"
            )
            lines.append(f'# {ACCEPTS} = "{kind}"')
    lines += ["", "[lb]"]
    if (ttl := max(site.standing.ttl for site in sites)) > USUAL_TTL:
        text = (
            f"resolvers may cache a failed address for up to {ttl} s (the TTL); set ttl to lower it"
        )
        lines += _comment(text)
    shared = shared_findings(sites)
    for finding, names in shared.items():
        lines += [*_comment(finding.labelled(names)), ""]
    # In TOML, the plain keys of [lb] must precede its tables.
    for site in sorted(sites, key=lambda site: bool(_keys(site))):
        lines += _loadbalancer_lines(site, shared)
    return "\n".join([*lines, ""])


def _owner_id_lines(sites: Sequence[SurveyedName], chosen: str | None) -> Iterator[str]:
    """Yield the lines that set ``owner-id``.

    Unless the operator chose one, reuse the id in the zone's marker, since a zone has only one
    owner.
    """
    known = None if chosen else next((site for site in sites if site.owner_id), None)
    if known is not None:
        yield from _comment(other_owner_warning(known))
    owner_id = known.owner_id if known else chosen or sites[0].place.zone[:63].strip("-_.")
    yield f"owner-id = {json.dumps(owner_id)}  # identifies this installation in the zone"


def other_owner_warning(site: SurveyedName) -> str:
    """Return the warning that this name's zone has the marker of a dnslb, running or not."""
    return (
        f"{site.place.zone} is or was managed by a dnslb with owner id {site.owner_id!r}. If that "
        "installation is still in use, add the names to its configuration instead of using this "
        "file. Addresses that are currently withdrawn from DNS are missing from this file"
    )


def _comment(text: str) -> Iterator[str]:
    # TOML forbids control characters in comments, and a server's response may contain them.
    shown = printable(text)
    yield from textwrap.wrap(
        shown, COLUMNS, initial_indent="# ", subsequent_indent="# ", break_long_words=False
    )


def _keys(site: SurveyedName) -> dict[str, object]:
    """Return the TOML keys of a load balancer, other than its endpoints."""
    # With this key, the name stays proxied even if both its records and dnslb's state are lost.
    return {**_check_keys(site), **({"proxied": True} if site.standing.is_proxied else {})}


def _check_keys(site: SurveyedName) -> dict[str, object]:
    """Return the TOML keys that a load balancer's health check needs, such as ``path``."""
    if site.target is not None:
        return {"record": "CNAME", **site.target.keys}
    if site.port:
        return site.service_check.keys
    keys: dict[str, object] = {"path": site.path} if site.path else {}
    return keys | (site.visit.keys if site.visit else {})


def _loadbalancer_lines(site: SurveyedName, shared: Collection[Finding]) -> list[str]:
    own = [one.labelled() for one in findings_of(site) if one not in shared]
    comment = [line for text in own for line in _comment(text)]
    if site.standing.alias and site.target is None:
        return comment
    name, keys = json.dumps(site.name), _keys(site)
    endpoints = json.dumps(_endpoints(site) or ["ADDRESS", "ADDRESS"])
    lines = [f"{name} = {endpoints}"]
    if keys:
        comment.insert(0, "")
        lines = [f"[lb.{name}]", f"endpoints = {endpoints}"]
        why_slow = site.service_check.why_slow if site.port else ""
        for key, value in keys.items():
            note = f"  # {why_slow}" if why_slow and key == "interval" else ""
            lines.append(f"{key} = {json.dumps(value)}{note}")
    is_complete = bool(site.standing.addresses) and site.service_check.is_usable
    if site.target is not None:
        is_complete = not site.target.failure
    return comment + (lines if is_complete else [f"# {line}" for line in lines])


def _endpoints(site: SurveyedName) -> Sequence[str]:
    if site.target is not None:
        return [site.target.url]
    addresses = site.standing.addresses
    if site.port:
        return [site.service_check.url(one, site.port) for one in addresses]
    return addresses
