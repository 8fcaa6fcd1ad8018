"""Recognizes the name of a server among a command's arguments. Only the daemon expands one."""

from dnslb.api.server_names import explain_unknown_server, first_label, may_be_server_name
from dnslbctl.client import Client, query


def is_server_name(client: Client, text: str) -> bool:
    """Return whether an argument is a named server, which comes before a part of a DNS name."""
    if not may_be_server_name(text):
        return False
    return any("server_name" in e for e in client.get("/endpoints" + query(called=text)).value)


def is_in_server_tables(client: Client, text: str) -> bool:
    """Return whether an argument is a group or a server, even one that no load balancer uses."""
    name = text.strip().lower()
    return any(name in (group, *servers) for group, servers in _fetch_groups(client, text).items())


def unknown_server_hint(client: Client, text: str) -> str:
    """Explain why an argument selects no server; "" if no servers are named, or it names none."""
    groups = _fetch_groups(client, first_label(text))
    return explain_unknown_server(text, groups) if groups else ""


def _fetch_groups(client: Client, text: str) -> dict[str, list[str]]:
    return client.get("/status").value.get("server_groups", {}) if may_be_server_name(text) else {}
