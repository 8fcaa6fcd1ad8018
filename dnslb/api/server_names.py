"""Groups addresses into servers and words them, for every view of the daemon and dnslbctl.

A server is a machine that ``[servers]`` names. Any other address or CNAME target is a server of its
own, because dnslb never guesses which addresses share a machine.
"""

from collections.abc import Iterable, Mapping, Sequence
from operator import countOf
from typing import Literal

from dnslb.api.text import join_limited

NO_SERVER_NAMES: Mapping[str, str] = frozendict()


def server_of(address: str, server_by_address: Mapping[str, str]) -> str:
    """Return what a command takes for an address's server: its name, or else the address."""
    return server_by_address.get(address) or address


def group_by_server(
    addresses: Iterable[str], server_by_address: Mapping[str, str]
) -> dict[str, list[str]]:
    """Return the distinct ``addresses`` of each server, IPv4 first.

    The servers keep the order of their first addresses. Each key is what a command takes: the
    server's name, or the address if it has none.
    """
    groups: dict[str, list[str]] = {}
    for address in dict.fromkeys(addresses):
        groups.setdefault(server_of(address, server_by_address), []).append(address)
    for group in groups.values():
        group.sort(key=lambda address: ":" in address)
    return groups


def server_labels(
    addresses: Iterable[str],
    server_by_address: Mapping[str, str],
    *,
    with_addresses: bool | Literal["if-partial"] = True,
) -> list[str]:
    """Return one label for each server, such as `web1 (192.0.2.1, 2001:db8::1)` or `192.0.2.9`.

    Keep ``with_addresses`` in events, because ``dnslbctl events`` searches their text for
    addresses. With "if-partial", a name stands alone if all of its addresses are meant.
    """
    labels = []
    for server, group in group_by_server(addresses, server_by_address).items():
        has_addresses = bool(with_addresses) and server not in group
        if has_addresses and with_addresses == "if-partial":
            has_addresses = len(group) < countOf(server_by_address.values(), server)
        if has_addresses:
            labels.append(f"{server} ({', '.join(group)})")
        else:
            labels.append(server.removesuffix("."))
    return labels


def server_list(
    addresses: Iterable[str], server_by_address: Mapping[str, str], most: int = 6
) -> str:
    """Join the shortest true `server_labels`, such as `web1, web2 (2001:db8::2) and 4 more`."""
    labels = server_labels(addresses, server_by_address, with_addresses="if-partial")
    return join_limited(labels, most)


def family_of(addresses: Iterable[str]) -> str:
    """Return "IPv4" or "IPv6" if all these addresses of named servers have it; otherwise ""."""
    families = {"IPv6" if ":" in address else "IPv4" for address in addresses}
    return families.pop() if len(families) == 1 else ""


def may_be_server_name(text: str) -> bool:
    """Return whether a command's argument is a single label, unlike an address, URL or site."""
    label = text.strip().removesuffix(".")
    return label[:1].isalpha() and label.replace("-", "").isalnum()


def first_label(text: str) -> str:
    """Return the server that an argument such as `web1.example.org` or `{web1}` may stand for."""
    return text.strip().strip("{}").partition(".")[0].lower()


def explain_unknown_server(
    text: str, servers_by_group: Mapping[str, Sequence[str]], file: str = "the configuration"
) -> str:
    """Explain why an argument selects no server in ``file``; "" if it cannot be meant as one."""
    name = first_label(text)
    servers = sorted(set[str]().union(*servers_by_group.values()))
    if not may_be_server_name(text):
        return f"for the whole server, give its name: {name}" if name in servers else ""
    if name in servers:
        return f"that server is in {file}, but no selected load balancer has its addresses"
    if name in servers_by_group:
        return (
            f"{name} is a group, so give one of its servers: {join_limited(servers_by_group[name])}"
        )
    if servers:
        return f"the servers in {file} are {join_limited(servers)}"
    return f"{file} has no [servers] table, so give an address from dnslbctl endpoints"
