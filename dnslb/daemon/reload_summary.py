"""Describes which servers and names a reload adds, changes or removes. No I/O."""

from collections.abc import Iterable
from dataclasses import replace

from dnslb.api.server_names import group_by_server, server_labels
from dnslb.api.text import join_limited
from dnslb.config.config import Config
from dnslb.model.balancers.loadbalancer import LoadBalancer
from dnslb.model.grouping import group_pairs
from dnslb.model.names import plain_name
from dnslb.model.operator_commands import Override


def describe_reload(old: Config, new: Config) -> list[str]:
    """Return a line for each kind of change to the servers, and then those about the names."""
    lines = [
        f"servers {verb}: {join_limited(labels)}"
        for verb, labels in _compare_servers(old, new).items()
        if labels
    ]
    changed = {verb: names for verb, names in _compare_names(old, new).items() if names}
    if counts := [f"{len(names)} {verb}" for verb, names in changed.items()]:
        lines.append(f"names: {', '.join(counts)}")
    # A change to one server changes all its names, so those are only counted.
    listed = (verb for verb in ("added", "removed") if verb in changed)
    lines += (f"names {verb}: {join_limited(sorted(changed[verb]))}" for verb in listed)
    return lines


def summarize_reload(old: Config, new: Config) -> str:
    """Return the changes in one phrase, such as "adds shop.example; removes the server web3"."""
    verbs = {"added": "adds", "named": "names", "changed": "changes", "removed": "removes"}
    phrases = [
        f"{verbs[kind]} {join_limited(sorted(names))}"
        for kind, names in _compare_names(old, new).items()
        if names
    ]
    phrases += (
        f"{verbs[kind]} the server{'s' if labels[1:] else ''} {join_limited(labels)}"
        for kind, labels in _compare_servers(old, new).items()
        if labels
    )
    if not phrases and old.digest != new.digest:
        return "changes settings, but no name or server"
    return "; ".join(phrases) or "changes no name or server"


def possible_rename_warnings(old: Config, new: Config, overrides: Iterable[Override]) -> list[str]:
    """Warn if a drained or forced-down server vanishes while a server with new addresses appears.

    Only the operator knows whether that is a replacement, or the same machine without its override.
    """
    old_owners = old.server_by_address
    new_owners = new.server_by_address
    old_names = set(old_owners.values())
    vanished = old_names.difference(new_owners.values())
    added = {
        server
        for address, server in new_owners.items()
        if server not in old_names and address not in old_owners
    }
    if not added:
        return []
    renamed = {
        old_owners[address]
        for address, server in new_owners.items()
        if server not in old_names and server not in added
    }
    removed = vanished - renamed
    orphans = {
        (old_owners[override.target], override.kind)
        for override in overrides
        if override.kind != "force-up" and old_owners.get(override.target) in removed
    }
    new_name = min(added) if len(added) == 1 else "SERVER"
    return [
        f"{server} was removed, and its {kind} does not cover the new addresses of "
        f"{join_limited(sorted(added))}; if you renamed {server}, run "
        f"dnslbctl {kind} {new_name} --reason TEXT to keep it out of DNS"
        for server, kind in sorted(orphans)
    ]


def _compare_servers(old: Config, new: Config) -> dict[str, list[str]]:
    """Return the labels of the servers for each kind of change.

    A server that only gets or loses a name is neither added nor removed.
    """
    old_servers = _addresses_by_server(old)
    new_servers = _addresses_by_server(new)
    old_addresses = set[str]().union(*old_servers.values())
    new_addresses = set[str]().union(*new_servers.values())
    old_lines = _lines_by_server(old)
    new_lines = _lines_by_server(new)
    labels: dict[str, list[str]] = {"added": [], "named": [], "changed": [], "removed": []}
    for server, addresses in new_servers.items():
        if server in old_servers:
            if old_lines.get(server) != new_lines.get(server):
                labels["changed"] += server_labels(addresses, new.server_by_address)
        elif not old_addresses.issuperset(addresses):
            labels["added"] += server_labels(addresses, new.server_by_address)
        elif server in new_lines:
            labels["named"] += server_labels(addresses, new.server_by_address)
    for server, addresses in old_servers.items():
        if server not in new_servers:
            gone = (address for address in addresses if address not in new_addresses)
            labels["removed"] += server_labels(gone, old.server_by_address)
    return labels


def _addresses_by_server(config: Config) -> dict[str, list[str]]:
    listed = (address for lb in config.loadbalancers for address in lb.addresses)
    return group_by_server((*config.server_by_address, *listed), config.server_by_address)


def _lines_by_server(config: Config) -> dict[str, list[tuple[str, object]]]:
    """Return each named server's groups, with its endpoints there."""
    return group_pairs(
        (server, (group, endpoints))
        for group, servers in sorted(config.server_groups.items())
        for server, endpoints in servers.items()
    )


def _compare_names(old: Config, new: Config) -> dict[str, set[str]]:
    old_names = _lbs_by_dns_name(old)
    new_names = _lbs_by_dns_name(new)
    kept_names = old_names.keys() & new_names.keys()
    return {
        "added": new_names.keys() - kept_names,
        "changed": {name for name in kept_names if _differ(old_names[name], new_names[name])},
        "removed": old_names.keys() - kept_names,
    }


def _lbs_by_dns_name(config: Config) -> dict[str, list[LoadBalancer]]:
    return group_pairs((plain_name(lb.name), lb) for lb in config.loadbalancers)


def _differ(old_lbs: list[LoadBalancer], new_lbs: list[LoadBalancer]) -> bool:
    """Compare load balancers without their servers' names, which change no record or check."""

    def without_names(lbs: list[LoadBalancer]) -> list[LoadBalancer]:
        return [replace(lb, server_names=()) for lb in lbs]

    return old_lbs != new_lbs and without_names(old_lbs) != without_names(new_lbs)
