"""Renders the configuration that ``dnslb init`` generates, with its findings as comments."""

import sys
import textwrap
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path

from dnslb.api.text import join_limited
from dnslb.cli.init.findings import Finding, findings_of, nameless_warning, names_by_shared_finding
from dnslb.cli.init.hosted_services import HostedDnsService
from dnslb.cli.init.named_servers import Members, group_endpoints
from dnslb.cli.init.notify_table import ReceiverEntry
from dnslb.cli.init.survey import SurveyedName
from dnslb.cli.init.zone_location import octodns_lines, provider_toml_lines
from dnslb.config.syntax.toml_values import toml_value
from dnslb.model.balancers.loadbalancer import Policy
from dnslb.model.sanitize_text import to_printable
from dnslb.providers.octodns.installation import PACKAGED_CLASS_DIR, PACKAGED_PIP

LINE_WIDTH = 100
DEFAULT_TTL = Policy().ttl
_EXAMPLE_RECEIVER = "mailtos://USER:PASSWORD@example.org?smtp=mail.example.org&to=ops@example.org"
_EXAMPLE_HEARTBEAT = (
    '# heartbeat = "https://hc-ping.com/UUID"  # without it, nobody is notified if this host fails'
)


def render_config(
    sites: Sequence[SurveyedName],
    owner_id: str | None = None,
    receivers: Sequence[ReceiverEntry] = (),
    server_by_address: Mapping[str, str] = {},
    ca_file: Path | None = None,
) -> str:
    """Return the TOML configuration for the surveyed DNS names in ``sites``.

    ``owner_id`` is the owner id that the operator chose, if any. ``receivers`` are the entries of
    ``to`` in ``[notify]``. ``server_by_address`` has the servers that the operator has named.
    ``ca_file`` is the CA for all names, if any.
    """
    locations = [site.location for site in sites]
    location = locations[0]
    zones = list(dict.fromkeys(site.location.zone for site in sites))
    lines = ['election = "singleton"  # for a cluster, see docs/guides/high-availability.md']
    if location.host_label:
        lines += _comment(f"{join_limited(zones, 5)}: hosted by {location.host_label}")
    for note in dict.fromkeys(site.location.note for site in sites):
        lines += _comment(note)
    if location.service is not None and location.service.provider == "autodns":
        lines += _comment(
            "enter your user name below, and put the password in the environment variable:"
        )
    if location.advice:
        lines += _comment(location.advice)
    else:
        lines += provider_toml_lines(locations)
        lines += _owner_id_lines(sites, owner_id) if location.settings["provider"] != "file" else ()
    if ca_file is not None:
        lines.append(f"ca = {toml_value(str(ca_file))}  # verifies the servers of all names")
    if location.service is not None and location.octodns:
        install = "pip install '.[octodns]'"
        if PACKAGED_CLASS_DIR in sys.path:
            install = f"{PACKAGED_PIP} install --target {PACKAGED_CLASS_DIR} octodns"
        command = f"{install} {location.service.requirement}"
        lines += ["", *_comment(f"{command}, and set these variables:"), *octodns_lines(locations)]
    groups = group_endpoints(sites, server_by_address)
    lines += ["", *_notify_lines(receivers), "", *_server_lines(groups.members_by_group), "[lb]"]
    if (ttl := max(site.records.ttl for site in sites)) > DEFAULT_TTL:
        lines += _comment(_ttl_note(ttl, location.service))
    names_by_finding = names_by_shared_finding(sites)
    for finding, names in names_by_finding.items():
        lines += [*_comment(finding.labelled_text(names)), ""]
    # In TOML, the plain keys of [lb] must precede its tables.
    for site in sorted(sites, key=lambda site: bool(_lb_settings(site))):
        endpoints = groups.endpoints_by_name.get(site.name) or _endpoints(site)
        lines += _loadbalancer_lines(site, endpoints, names_by_finding)
    return "\n".join([*lines, ""])


def _server_lines(members_by_group: Mapping[str, Members]) -> Iterator[str]:
    """Yield the ``[servers]`` tables, or without any an example in comments."""
    if not members_by_group:
        yield '# [servers.web]  # then list "web" as an endpoint; see docs/guides/servers.md'
        yield '# web1 = ["IPV4-ADDRESS", "IPV6-ADDRESS"]'
        yield ""
    for group, members in members_by_group.items():
        yield f"[servers.{group}]"
        yield from (f"{server} = {toml_value(endpoints)}" for server, endpoints in members)
        yield ""


def _notify_lines(receivers: Sequence[ReceiverEntry]) -> list[str]:
    """Return the table ``[notify]``, or without ``receivers`` an example of it in comments."""
    entries = receivers or [ReceiverEntry(_EXAMPLE_RECEIVER)]
    lines = [
        "[notify]  # for mail, chat and pagers, see docs/operations/alerting.md",
        f"to = [{', '.join(entry.as_toml() for entry in entries)}]",
        "failovers = true  # also report each server that leaves DNS or returns to it",
    ]
    if not receivers:
        lines = [f"# {line}" for line in lines]
    return [*lines, _EXAMPLE_HEARTBEAT]


def _ttl_note(ttl: int, service: HostedDnsService | None) -> str:
    """Return how far dnslb will lower a long TTL at this service."""
    ttl_min = 0 if service is None else service.ttl_min
    note = f"resolvers may cache a failed address for up to {ttl} s (the TTL)"
    if ttl > ttl_min:
        note = f"dnslb lowers the TTL of existing records to {max(DEFAULT_TTL, ttl_min)} s"
    if service is None or ttl_min <= DEFAULT_TTL:
        return note
    note += "; the provider allows no lower TTL"
    return f"{note}, except with a paid plan" if service.sells_lower_ttls else note


def _owner_id_lines(sites: Sequence[SurveyedName], explicit_id: str | None) -> Iterator[str]:
    """Yield the lines that set ``owner-id``.

    Unless the operator chose one, reuse the id in the zone's marker, since a zone has only one
    owner.
    """
    owner = None if explicit_id else next((site for site in sites if site.owner_id), None)
    if owner is not None:
        yield from _comment(other_owner_warning(owner))
    owner_id = owner.owner_id if owner else explicit_id or sites[0].location.zone[:63].strip("-_.")
    yield f"owner-id = {toml_value(owner_id)}  # identifies this installation in the zone"


def other_owner_warning(site: SurveyedName) -> str:
    """Return the warning that this name's zone has the marker of a dnslb, running or not."""
    return (
        f"{site.location.zone} is or was managed by a dnslb with owner id {site.owner_id!r}. If "
        "that installation is still in use, add the names to its configuration instead of using "
        "this file. Addresses that are currently withdrawn from DNS are missing from this file"
    )


def _comment(text: str) -> Iterator[str]:
    # TOML forbids control characters in comments, and a server's response may contain them.
    safe_text = to_printable(text)
    yield from textwrap.wrap(
        safe_text, LINE_WIDTH, initial_indent="# ", subsequent_indent="# ", break_long_words=False
    )


def _lb_settings(site: SurveyedName) -> dict[str, object]:
    """Return the TOML keys of a load balancer, other than its endpoints."""
    # With this key, the name stays proxied even if both its records and dnslb's state are lost.
    return {**_check_settings(site), **({"proxied": True} if site.records.is_proxied else {})}


def _check_settings(site: SurveyedName) -> dict[str, object]:
    """Return the TOML keys that a load balancer's health check needs, such as ``path``."""
    if site.target is not None:
        return {"record": "CNAME", **site.target.settings}
    if site.port:
        return site.service_check.settings
    settings: dict[str, object] = {"path": site.path} if site.path else {}
    return settings | (site.web.settings if site.web else {})


def _loadbalancer_lines(
    site: SurveyedName, endpoints: Sequence[str], shared: Collection[Finding]
) -> list[str]:
    findings = [finding.labelled_text() for finding in findings_of(site) if finding not in shared]
    if nameless_warning(site) in shared:
        findings[0] = f"warning: see above for {site.name}"
    comment_lines = [line for text in findings for line in _comment(text)]
    if site.records.cname and site.target is None:
        return comment_lines
    name = toml_value(site.name)
    settings = _lb_settings(site)
    endpoints_toml = toml_value(endpoints or ["ADDRESS", "ADDRESS"])
    lines = [f"{name} = {endpoints_toml}"]
    if settings:
        comment_lines.insert(0, "")
        lines = [f"[lb.{name}]", f"endpoints = {endpoints_toml}"]
        slow_reason = site.service_check.slow_reason if site.port else ""
        for key, value in settings.items():
            note = f"  # {slow_reason}" if slow_reason and key == "interval" else ""
            lines.append(f"{key} = {toml_value(value)}{note}")
    is_complete = bool(site.records.addresses) and site.service_check.is_usable
    if site.target is not None:
        is_complete = not site.target.failure
    return comment_lines + (lines if is_complete else [f"# {line}" for line in lines])


def _endpoints(site: SurveyedName) -> Sequence[str]:
    if site.target is not None:
        return [site.target.url]
    return [site.endpoint_for(address) for address in site.records.addresses]
