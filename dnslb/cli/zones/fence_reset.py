"""``dnslb fence reset``: removes an ownership marker whose writer is permanently gone."""

from collections.abc import Mapping, Sequence
from functools import partial

from dnslb.api.text import plural
from dnslb.cli.framework.arguments import Arguments, parse_arguments
from dnslb.cli.framework.help_pages import FENCE_RESET_PAGE
from dnslb.cli.framework.options import ALL_FLAG, YES_FLAG
from dnslb.cli.framework.provider_access import (
    call_provider,
    load_command_config,
    prompt_operator,
    sole_provider_config_for,
)
from dnslb.cli.zones.markers import (
    TIMEOUT_S,
    apply_to_zones,
    describe_marker,
    format_zone_list,
    parse_zone_name,
    read_configured_markers,
    read_former_markers,
    read_zone_marker,
    remove_marker,
    wants_all_zones,
)
from dnslb.errors import DnslbError, InvalidValue
from dnslb.model.names import parse_qualified_name

USAGE = FENCE_RESET_PAGE.usage
AFTER_RESET_NOTE = (
    "Without a marker, {} claimed by the next instance that writes there, whatever its owner "
    "id. Make sure that only the intended installation is running."
)


def run(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> int:
    """Run ``dnslb fence reset``, and return 0 if the zone has no marker afterwards.

    Raises `DnslbError` if the operator does not confirm or the provider fails.
    """
    if argv[:1] != ["reset"]:
        raise DnslbError(f"unknown or missing subcommand of 'dnslb fence'\nusage: {USAGE}")
    arguments = parse_arguments(argv[1:], (YES_FLAG, ALL_FLAG), USAGE)
    if wants_all_zones(arguments, USAGE):
        return _reset_all(arguments, environ)
    zone = parse_zone_name(arguments.single_positional("zone", USAGE))
    config = sole_provider_config_for(load_command_config(arguments.daemon_flags, environ), zone)
    marker = call_provider(config, partial(read_zone_marker, config, zone), limit_s=TIMEOUT_S)
    if marker is None:
        print(f"{zone} has no ownership marker: there is nothing to reset.")
        return 0
    print(marker if isinstance(marker, str) else describe_marker(zone, marker))
    print(AFTER_RESET_NOTE.format(f"{zone} is"))
    if not arguments[YES_FLAG]:
        reply = prompt_operator("To remove the marker, type the name of the zone", "--yes")
        if not _matches_zone(reply, zone):
            raise DnslbError(
                f"not confirmed: you typed {reply!r} instead of {zone}; nothing was changed"
            )
    call_provider(config, lambda at, _: remove_marker(config, zone, marker, at), limit_s=TIMEOUT_S)
    print(f"Removed the ownership marker of {zone}.")
    return 0


def _reset_all(arguments: Arguments, environ: Mapping[str, str] | None) -> int:
    """Remove the markers with our owner id from all configured zones, or else the former ones.

    Returns 0 if all were removed, else 1. Raises `DnslbError` if the operator does not confirm.
    """
    config = load_command_config(arguments.daemon_flags, environ)
    read_markers = read_configured_markers if config.lbs_and_templates else read_former_markers
    markers = read_markers(config)
    if foreign_markers_by_zone := markers.filter_by_owner(lambda owner: owner != config.owner_id):
        zone_list = format_zone_list(foreign_markers_by_zone)
        count_text = plural(len(foreign_markers_by_zone), "zone")
        print(f"Skipping {count_text} with another owner id: {zone_list}.")
    ours = markers.filter_by_owner(lambda owner: owner == config.owner_id)
    if not ours:
        markers.require_complete()
        count_text = f"{plural(len(markers.held), 'zone')} checked"
        print(f"No zone has a marker with your owner id ({count_text}): there is nothing to reset.")
        return 0
    print(f"Found {plural(len(ours), 'zone')} with our ownership marker: {format_zone_list(ours)}.")
    print(AFTER_RESET_NOTE.format("a zone is"))
    if not arguments[YES_FLAG]:
        question = f"To remove the markers, type the number of zones ({len(ours)})"
        reply = prompt_operator(question, "--yes")
        if reply != str(len(ours)):
            raise DnslbError(
                f"not confirmed: you typed {reply!r} instead of {len(ours)}; nothing was changed"
            )
    removed_count = apply_to_zones(config, ours, remove_marker)
    print(f"Removed the ownership marker from {removed_count} of {plural(len(ours), 'zone')}.")
    return int(bool(markers.errors) or removed_count < len(ours))


def _matches_zone(reply: str, zone: str) -> bool:
    try:
        return parse_qualified_name(reply) == zone
    except InvalidValue:
        return False
