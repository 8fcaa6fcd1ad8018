"""Shows what a configuration means for each name: its check, active servers and standbys."""

from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from dnslb.api.server_names import server_list
from dnslb.api.text import join_limited
from dnslb.model.balancers.auto_checks.kinds import website_host
from dnslb.model.balancers.default_host import has_web_port, is_front_page
from dnslb.model.balancers.host_names import SRV
from dnslb.model.balancers.loadbalancer import EndpointSource, EndpointSpec, LoadBalancer
from dnslb.model.checks.exec_check import EXEC
from dnslb.model.checks.monitor import DEFAULT_PATH, HTTP_PROTOCOLS, Monitor
from dnslb.model.grouping import group_by
from dnslb.model.names import plain_name
from dnslb.model.path_tokens import abbreviate_path

ITEMS_SHOWN_MAX = 10
_ANY_SERVER = "SERVER"


class _Member(NamedTuple):
    """An address or a discovery source of a name, with one of its checks."""

    label: str
    priority: int
    check: str


def describe_names(lbs: Iterable[LoadBalancer], server_by_address: Mapping[str, str]) -> list[str]:
    """Return one line for each set of names that have the same checks and servers."""
    addresses_by_server = group_by(server_by_address, server_by_address.__getitem__)
    names_by_meaning: dict[str, list[str]] = {}
    for lb in lbs:
        # A label takes a pass over all addresses, so give each name only those of its own servers.
        addresses = (*lb.addresses, *lb.policy.fallback)
        servers = {server_by_address[a] for a in addresses if a in server_by_address}
        own_names = {a: server for server in servers for a in addresses_by_server[server]}
        names_by_meaning.setdefault(_describe(lb, own_names), []).append(lb.name)
    return [
        f"{join_limited(names, ITEMS_SHOWN_MAX)}: {meaning}"
        for meaning, names in names_by_meaning.items()
    ]


def _describe(lb: LoadBalancer, server_by_address: Mapping[str, str]) -> str:
    members = sorted(_members_of(lb), key=lambda member: member.priority)
    active, *standbys = (
        _list_servers(tier, server_by_address)
        for tier in group_by(members, lambda member: member.priority).values()
    )
    if lb.standby_pool:
        standbys.append(f"the endpoints of {lb.standby_pool}")
    parts = [
        f"check {' and '.join(_describe_checks(members, server_by_address))}",
        f"active {active}",
        f"standby {', then '.join(standbys)}" if standbys else "no standby",
    ]
    if lb.policy.when_all_down == "fallback":
        fallback = (*lb.policy.fallback, *lb.policy.fallback_names)
        parts.append(f"fallback {server_list(fallback, server_by_address, ITEMS_SHOWN_MAX)}")
    return "; ".join(parts)


def _list_servers(members: Iterable[_Member], server_by_address: Mapping[str, str]) -> str:
    labels = dict.fromkeys(member.label for member in members)
    return server_list(labels, server_by_address, ITEMS_SHOWN_MAX)


def _describe_checks(members: list[_Member], server_by_address: Mapping[str, str]) -> Iterator[str]:
    """Yield each distinct check, with the servers that have it unless all do."""
    all_roles = {(member.label, member.priority) for member in members}
    has_several_roles = len(all_roles) > len({member.label for member in members})
    members_by_check = group_by(members, lambda member: member.check)
    for check, users in list(members_by_check.items())[:ITEMS_SHOWN_MAX]:
        if {(user.label, user.priority) for user in users} == all_roles:
            yield check
            continue
        is_for_standbys = has_several_roles and users[0].priority > members[0].priority
        role = " as standby" if is_for_standbys else ""
        yield f"{check} for {_list_servers(users, server_by_address)}{role}"
    if (omitted_count := len(members_by_check) - ITEMS_SHOWN_MAX) > 0:
        yield f"{omitted_count} more"


def _members_of(lb: LoadBalancer) -> Iterator[_Member]:
    host = website_host(plain_name(lb.name))
    bare_servers = frozenset(lb.auto_checks.servers)
    for endpoint in lb.written_endpoints:
        if endpoint in bare_servers:
            check = _describe_auto_check(endpoint.monitor, host)
        else:
            check = _describe_url_check(endpoint, host)
        yield _Member(endpoint.address, endpoint.priority, check)
    for source in lb.sources:
        yield _source_member(source, host)


def _source_member(source: EndpointSource, host: str) -> _Member:
    template, *other_templates = source.patterns
    if "/" not in source.place:  # A host name.
        return _Member(source.place, template.priority, _describe_url_check(template, host))
    monitor = template.monitor
    check = f"{monitor.scheme} {_shown_path(monitor)}".strip() + _describe_options(monitor, host)
    if other_templates:
        check = "as in the file (which may also set priorities)"
    elif source.place.startswith(SRV):
        check += " (with the records' ports and priorities)"
    return _Member(f"those from {source.place}", template.priority, check)


def _describe_auto_check(monitor: Monitor, host: str) -> str:
    website = "the name" if monitor.host_header == host else monitor.host_header
    notes = ["https or http, auto-detected", *_criteria(monitor)]
    return f"{_shown_path(monitor)} of {website} ({', '.join(notes)})"


def _describe_url_check(endpoint: EndpointSpec, host: str) -> str:
    monitor = endpoint.monitor
    target = monitor.host_port
    if monitor.host == endpoint.address:
        target = f"{_ANY_SERVER}:{monitor.port}" if monitor.port else _ANY_SERVER
    return f"{monitor.scheme}://{target}{_shown_path(monitor)}{_describe_options(monitor, host)}"


def _shown_path(monitor: Monitor) -> str:
    """Return a check's path or program. Its tokens, query and arguments may be secret."""
    if monitor.protocol == EXEC:
        return monitor.argv[0]
    if monitor.protocol in HTTP_PROTOCOLS:
        return abbreviate_path(monitor.path or DEFAULT_PATH)
    return monitor.path


def _describe_options(monitor: Monitor, host: str) -> str:
    notes = list(_criteria(monitor))
    if monitor.protocol in HTTP_PROTOCOLS:
        header = "the name" if monitor.host_header == host else monitor.host_header
        note = f"Host: {header}" if header else "no host name"
        if monitor.other_host and has_web_port(monitor):
            note = "also with the name as Host, on servers that pass with it"
        elif monitor.other_host and is_front_page(monitor):
            note = "also with the name as Host, if that gets a different page"
        elif monitor.other_host:
            note += ", unless the port requires the name"
        notes.insert(0, note)
    return f" ({', '.join(notes)})" if notes else ""


def _criteria(monitor: Monitor) -> Iterator[str]:
    """Yield what a check requires of the response, besides its status."""
    if monitor.http is not None and monitor.http.body:
        yield f"body {monitor.http.body!r}"
    if monitor.http is not None and monitor.http.ca is not None:
        yield f"CA {monitor.http.ca.source}"
    if monitor.expect_text:
        yield f"text {monitor.expect_text!r}"
    if monitor.role:
        yield f"role {monitor.role}"
