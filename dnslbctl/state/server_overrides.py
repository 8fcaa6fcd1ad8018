"""Merges the entries that one override command has for each address and name. No I/O."""

from collections.abc import Hashable, Mapping, Sequence

from dnslb.api.server_names import server_list
from dnslbctl.text.display_terms import no_effect_note, override_target
from dnslbctl.text.output import count
lazy from dnslb.api import messages


def overrides_by_server(
    entries: Sequence[messages.StandingOrder], server_by_address: Mapping[str, str]
) -> list[messages.StandingOrder]:
    """Return one entry for each server and command, if the installation has named servers.

    The result is only for display, because ``lb`` may be a text such as "30 names".
    """
    if not server_by_address:
        return list(entries)
    groups: dict[Hashable, list[messages.StandingOrder]] = {}
    for entry in entries:
        command = entry["kind"], entry["by"], entry["reason"], entry["created_at"]
        server = entry.get("server_name") or override_target(entry)
        key = server, command, entry["expires_at"], no_effect_note(entry), entry["lb"] is None
        groups.setdefault(key, []).append(entry)
    return [_merge(group, server_by_address) for group in groups.values()]


def _merge(
    group: Sequence[messages.StandingOrder], server_by_address: Mapping[str, str]
) -> messages.StandingOrder:
    merged = group[0].copy()
    if "server_name" in merged:
        merged["label"] = server_list((entry["address"] for entry in group), server_by_address)
    if len(names := {entry["lb"] for entry in group}) > 1:
        merged["lb"] = count(len(names), "name")
    return merged
