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
        print(f"{zone} has no marker, so it is nobody's: any instance takes it by itself.")
        return 0
    if isinstance(held, str):
        raise DnslbError(held)
    print(describe(zone, held))
    if held.owner_id == config.owner_id:
        print(f"That is the owner id of this configuration: nothing in {zone} is to be adopted.")
        return 0
    print(
        f"Is an instance of {held.owner_id!r} still running? Stop it first, or take the names of "
        f"{zone} out of its configuration. Where writes are fenced its next one is refused; "
        "elsewhere it may write once more."
    )
    typed = wanted[FROM_OWNER]
    if typed is None:
        typed = ask("To take the zone over, type the owner id in its marker", "--from OWNER")
    if typed != held.owner_id:
        raise DnslbError(f"{typed!r} is not the owner id in the marker; nothing was changed")
    with_provider(config, lambda at, _: take(config, zone, held, at), limit_s=WORK_S_MAX)
    print(f"{zone} belongs to {config.owner_id!r} now.")
    print(
        "A running instance of ours takes it when it tries again; 'dnslbctl sync' makes it try "
        "at once."
    )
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
        print(f"None of {counted(survey.held)} belongs to another owner id.")
        return 0
    owners = sorted({held.owner_id for held in foreign.values()})
    for owner in owners:
        zones = survey.with_owner(owner.__eq__)
        print(f"{owner!r} is the owner id in the marker of {counted(zones)}: {listed(zones)}.")
    print(
        "Is an instance with that owner id still running? Stop it first. Where writes are fenced "
        "its next one is refused; elsewhere it may write once more."
    )
    typed = wanted[FROM_OWNER]
    if typed is None:
        typed = ask("To take its zones over, type the owner id", "--from OWNER")
    if typed not in owners:
        raise DnslbError(f"{typed!r} is not the owner id in any of them; nothing was changed")
    theirs = survey.with_owner(typed.__eq__)
    done = act_on(config, theirs, take)
    print(f"{done} of {counted(theirs)} of {typed!r}: {config.owner_id!r} is the owner id now.")
    if left := len(foreign) - len(theirs):
        print(f"{left} more belong to others: say it once for each owner id.")
    print("'dnslbctl sync' makes a running instance of ours take them at once.")
    return int(bool(survey.troubles or left) or done < len(theirs))
