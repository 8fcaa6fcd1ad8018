"""``dnslb adopt``: takes over a zone whose ownership marker has another owner id."""

from collections.abc import Mapping, Sequence
from functools import partial

from dnslb.api.text import plural
from dnslb.cli.framework.arguments import Arguments, parse_arguments
from dnslb.cli.framework.help_pages import ADOPT_PAGE
from dnslb.cli.framework.options import ALL_FLAG, FROM_OWNER_FLAG
from dnslb.cli.framework.provider_access import (
    call_provider,
    load_command_config,
    prompt_operator,
    sole_provider_config_for,
)
from dnslb.cli.zones.markers import (
    TIMEOUT_S,
    adopt_marker,
    apply_to_zones,
    describe_marker,
    format_zone_list,
    parse_zone_name,
    read_configured_markers,
    read_zone_marker,
    wants_all_zones,
)
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import DnslbError
from dnslb.net.clock import Clock

USAGE = ADOPT_PAGE.usage


def run(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> int:
    """Run ``dnslb adopt``, and return 0 if the zone no longer belongs to another owner.

    Raises `DnslbError` if the marker is unreadable or the operator does not confirm.
    """
    arguments = parse_arguments(argv, (FROM_OWNER_FLAG, ALL_FLAG), USAGE)
    if wants_all_zones(arguments, USAGE):
        return _adopt_all(arguments, environ)
    zone = parse_zone_name(arguments.single_positional("zone", USAGE))
    config = sole_provider_config_for(load_command_config(arguments.daemon_flags, environ), zone)
    marker = call_provider(config, partial(read_zone_marker, config, zone), limit_s=TIMEOUT_S)
    if marker is None:
        print(
            f"{zone} has no ownership marker, so there is nothing to adopt: dnslb claims it "
            "automatically."
        )
        return 0
    if isinstance(marker, str):
        raise DnslbError(marker)
    print(describe_marker(zone, marker))
    if marker.owner_id == config.owner_id:
        print(
            f"{zone} already belongs to this configuration's owner id, so there is nothing to "
            "adopt."
        )
        return 0
    from_owner = arguments[FROM_OWNER_FLAG]
    if from_owner in (None, marker.owner_id):
        if call_provider(config, _provider_has_fencing, limit_s=TIMEOUT_S):
            risk_note = "The DNS provider rejects their writes once the zone is adopted"
        else:
            risk_note = "Otherwise they may write to the zone once more"
        print(
            f"First stop all instances with owner id {marker.owner_id!r}, or remove the names in "
            f"{zone} from their configuration. {risk_note}."
        )
    if from_owner is None:
        from_owner = prompt_operator("To adopt the zone, type its current owner id", "--from OWNER")
    if from_owner != marker.owner_id:
        raise DnslbError(f"{from_owner!r} is not the zone's current owner id; nothing was changed")
    call_provider(config, lambda at, _: adopt_marker(config, zone, marker, at), limit_s=TIMEOUT_S)
    print(f"{zone} now belongs to owner id {config.owner_id!r}.")
    print(
        "A running dnslb starts updating the zone at its next retry; run 'dnslbctl sync' to retry "
        "now."
    )
    return 0


async def _provider_has_fencing(bundle: ProviderBundle, clock: Clock) -> bool:
    return bundle.provider.capabilities.fenced


def _adopt_all(arguments: Arguments, environ: Mapping[str, str] | None) -> int:
    """Adopt all configured zones of the owner id that the operator confirms.

    Returns 0 if no configured zone belongs to another owner afterwards, else 1. Raises
    `DnslbError`.
    """
    config = load_command_config(arguments.daemon_flags, environ)
    markers = read_configured_markers(config)
    foreign_markers_by_zone = markers.filter_by_owner(lambda owner: owner != config.owner_id)
    if not foreign_markers_by_zone:
        markers.require_complete()
        print(f"No zone belongs to another owner id ({plural(len(markers.held), 'zone')} checked).")
        return 0
    owner_ids = sorted({marker.owner_id for marker in foreign_markers_by_zone.values()})
    for owner in owner_ids:
        zones = markers.filter_by_owner(owner.__eq__)
        print(f"Owner id {owner!r} holds {plural(len(zones), 'zone')}: {format_zone_list(zones)}.")
    print(
        "First stop all instances with that owner id. Otherwise, with some providers, they may "
        "write to each zone once more."
    )
    reply = arguments[FROM_OWNER_FLAG]
    if reply is None:
        reply = prompt_operator("Type the owner id whose zones you want to adopt", "--from OWNER")
    if reply not in owner_ids:
        raise DnslbError(f"{reply!r} owns none of these zones; nothing was changed")
    owner_zones = markers.filter_by_owner(reply.__eq__)
    done = apply_to_zones(config, owner_zones, adopt_marker)
    count_text = f"{done} of {plural(len(owner_zones), 'zone')}"
    print(f"Adopted {count_text} from {reply!r}; the new owner id is {config.owner_id!r}.")
    if n_skipped := len(foreign_markers_by_zone) - len(owner_zones):
        print(
            f"Zones that still belong to other owner ids: {n_skipped}. Repeat the command for each "
            "owner id."
        )
    print("Run 'dnslbctl sync' to make a running dnslb start updating the adopted zones now.")
    return int(bool(markers.errors or n_skipped) or done < len(owner_zones))
