"""Which provider has the plain names of a zone.

All that is stored is stored by name, so a name must never pass from one provider to another while
both may matter. A zone with one provider has plain names. Once it has several, the plain names stay
with the provider that had them, and at all others they are ``name@provider``, for good.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from dnslb.model.names import of_closest_zone, provider_in

PLACE_OF_ALL = ""
"""In `Checkpoint.places`: stands for all zones that are not named there."""


class Holder(NamedTuple):
    """``provider``: has the plain names of a zone; "": none has. ``is_final``: the zone has had
    several providers, so no other one will get them."""

    provider: str
    is_final: bool = False


Naming = Mapping[str, Holder]
"""By zone, with all below it; "" stands for all others. Empty without tables of providers."""


class Keeper(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def place(self) -> str: ...


def naming_for(
    keepers: Mapping[str, Sequence[Keeper]], before: Naming, places: Mapping[str, str]
) -> Naming:
    """Return the holder of each zone, given its configured providers and the stored state."""
    written = (zone for zone in places if not provider_in(zone))
    naming: dict[str, Holder] = {}
    for zone in sorted({*keepers, *before, *written}, key=lambda zone: (len(zone), zone)):
        place = places.get(zone) or places.get(PLACE_OF_ALL)
        holder = _holder(of_closest_zone(zone, before), of_closest_zone(zone, keepers) or (), place)
        if holder is not None and holder != of_closest_zone(zone, naming):
            naming[zone] = holder
    return naming


def _holder(before: Holder | None, keepers: Sequence[Keeper], place: str | None) -> Holder | None:
    if not keepers or (before is not None and before.is_final):
        return before
    if len(keepers) == 1:
        return Holder(keepers[0].name)
    if before is not None and any(one.name == before.provider for one in keepers):
        return Holder(before.provider, is_final=True)
    # Older releases, and a provider without a table, leave only the place where they wrote.
    return Holder(next((one.name for one in keepers if one.place == place), ""), is_final=True)
