"""``dnslb adopt``: takes over a zone whose ownership marker has another owner id."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from dnslb.cli.arguments import Arguments, split
from dnslb.cli.help_pages import ADOPT
from dnslb.cli.markers import (
    WORK_S_MAX,
    act_on,
    counted,
    describe,
    listed,
    look_at,
    means_all,
    read_zone,
    survey_markers,
    take,
)
from dnslb.cli.options import ALL, FROM_OWNER
from dnslb.cli.provider_access import ask, load, provider_of, with_provider
from dnslb.errors import DnslbError

USAGE = ADOPT.usage


def run(argv: Sequence[str], environ: Mapping[str, str] | None = None) -> int:
    """Run ``dnslb adopt``, and return 0 if the zone no longer belongs to another owner.

    Raises `DnslbError` if the marker is unreadable or the operator does not confirm.
    """
    wanted = split(argv, (FROM_OWNER, ALL), USAGE)
    if means_all(wanted, USAGE):
        return _adopt_all(wanted, environ)
    zone = read_zone(wanted.one_word("zone", USAGE))
    config = provider_of(load(wanted.flags, environ), zone)
    held = with_provider(config, partial(look_at, config, zone), limit_s=WORK_S_MAX)
    if held is None:
        print(
            f"{zone} has no ownership marker, so there is nothing to adopt: dnslb claims it "
            "automatically."
        )
        return 0
    if isinstance(held, str):
        raise DnslbError(held)
    print(describe(zone, held))
    if held.owner_id == config.owner_id:
        print(f"{zone} already has the owner id of this configuration: nothing to adopt.")
        return 0
    print(
        f"First stop all instances with owner id {held.owner_id!r}, or remove the names in "
        f"{zone} from their configuration. A provider with fencing rejects their next write; "
        "others may let one more write through."
    )
    typed = wanted[FROM_OWNER]
    if typed is None:
        typed = ask("To adopt the zone, type its current owner id", "--from OWNER")
    if typed != held.owner_id:
        raise DnslbError(f"{typed!r} is not the zone's current owner id; nothing was changed")
    with_provider(config, lambda at, _: take(config, zone, held, at), limit_s=WORK_S_MAX)
    print(f"{zone} now belongs to {config.owner_id!r}.")
    print("A running dnslb claims the zone at its next retry; run 'dnslbctl sync' to retry now.")
    return 0


def _adopt_all(wanted: Arguments, environ: Mapping[str, str] | None) -> int:
    """Adopt all configured zones of the owner id that the operator confirms.

    Returns 0 if no configured zone belongs to another owner afterwards, else 1. Raises
    `DnslbError`.
    """
    config = load(wanted.flags, environ)
    survey = survey_markers(config)
    foreign = survey.with_owner(lambda owner: owner != config.owner_id)
    if not foreign:
        survey.require_complete()
        print(f"No zone belongs to another owner id ({counted(survey.held)} checked).")
        return 0
    owners = sorted({held.owner_id for held in foreign.values()})
    for owner in owners:
        zones = survey.with_owner(owner.__eq__)
        print(f"Owner id {owner!r} holds {counted(zones)}: {listed(zones)}.")
    print(
        "First stop all instances with that owner id. A provider with fencing rejects their "
        "next write; others may let one more write through."
    )
    typed = wanted[FROM_OWNER]
    if typed is None:
        typed = ask("Type the owner id whose zones you want to adopt", "--from OWNER")
    if typed not in owners:
        raise DnslbError(f"{typed!r} owns none of these zones; nothing was changed")
    theirs = survey.with_owner(typed.__eq__)
    done = act_on(config, theirs, take)
    print(
        f"Adopted {done} of {counted(theirs)} from {typed!r}; the new owner id is "
        f"{config.owner_id!r}."
    )
    if left := len(foreign) - len(theirs):
        print(f"Zones left with other owner ids: {left}. Repeat the command for each owner id.")
    print("Run 'dnslbctl sync' to make a running dnslb claim them now.")
    return int(bool(survey.troubles or left) or done < len(theirs))
