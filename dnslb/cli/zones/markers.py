"""Reads, replaces and removes zones' ownership markers for ``dnslb adopt`` and
``dnslb fence reset``.

Both commands first show the marker's owner, and change nothing until the operator confirms. They
then replace or remove exactly the marker that was shown, and no other record.
"""

import secrets
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from functools import partial

from dnslb.api.text import plural
from dnslb.cli.framework.arguments import Arguments
from dnslb.cli.framework.options import ALL_FLAG
from dnslb.cli.framework.provider_access import call_provider, require_providers
from dnslb.config.config import Config
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.errors import DnslbError, InvalidValue, ProviderConflict, ProviderError, ProviderRefusal
from dnslb.journal.files import DIRECTORY
from dnslb.journal.queries import JournalArchive
from dnslb.journal.reader import translate_read_errors
from dnslb.model.election.lease import UNOWNED_EPOCH, FencingToken, Takeover
from dnslb.model.names import marker_name, parse_qualified_name, plain_name, qualify_name
from dnslb.net.clock import Clock
from dnslb.ports import Fence

type MarkerReadResult = FencingToken | str | None
"""The result of reading a marker: its token, an error message if the record is malformed, or None
if there is no marker.
"""


def require_fence(config: Config, bundle: ProviderBundle) -> Fence:
    """Return the provider's `Fence`.

    Raises `DnslbError` if the provider uses no ownership markers.
    """
    if bundle.fence is None:
        marker_off_setting = config.section.marker_off_setting if config.section else ""
        setting_note = f" with {marker_off_setting}" if marker_off_setting else ""
        raise DnslbError(
            f"provider {config.provider_text} uses no ownership marker{setting_note}, so there is "
            "no marker to adopt or reset"
        )
    return bundle.fence


async def read_marker(fence: Fence, zone: str) -> MarkerReadResult:
    """Read a zone's ownership marker.

    Return the error message if the provider rejects it.
    """
    try:
        return await fence.read(zone)
    except ProviderRefusal as refusal:
        return str(refusal)


async def adopt_marker(
    config: Config, zone: str, marker: MarkerReadResult, bundle: ProviderBundle
) -> None:
    """Replace the zone's current ownership ``marker`` with one that any instance with our
    owner id can claim.
    """
    assert isinstance(marker, FencingToken)
    token = FencingToken(config.owner_id or "", UNOWNED_EPOCH, 0, secrets.token_hex(8))
    await require_fence(config, bundle).take(zone, token, Takeover(marker.owner_id))


async def remove_marker(
    config: Config, zone: str, marker: MarkerReadResult, bundle: ProviderBundle
) -> None:
    """Remove a zone's marker, unless it has changed since the operator saw ``marker``."""
    fence = require_fence(config, bundle)
    if isinstance(marker, FencingToken):
        await fence.reset(zone, only=marker)
    elif await read_marker(fence, zone) == marker:
        await fence.reset(zone)
    else:
        raise ProviderConflict(
            f"the ownership marker changed while this command was running, so {zone} was not "
            "modified; run the command again"
        )


# With --all, one confirmation covers exactly the zones that were listed. If one zone fails, the
# others are still processed, and the exit code reports the failure.

BASE_TIMEOUT_S = 60.0
PER_ZONE_TIMEOUT_S = 15.0
"""Time allowed per zone.

AutoDNS needs about four API calls per zone, and commands are limited to one call every two seconds.
"""
_ZONES_SHOWN_MAX = 20
_NO_ZONES_TEXT = (
    "--all finds no zones: run the command once for each zone, with its name in place of --all"
)
type MarkerAction = Callable[[Config, str, FencingToken, ProviderBundle], Awaitable[None]]


class ZoneMarkers:
    """The ownership markers of the configured zones."""

    def __init__(self) -> None:
        # The marker of each zone that could be read; None if it has none.
        self.held: dict[str, FencingToken | None] = {}
        # Error messages for the zones and names that could not be read.
        self.errors: list[str] = []

    def filter_by_owner(self, is_wanted: Callable[[str], bool]) -> dict[str, FencingToken]:
        """Return the markers whose owner id satisfies ``is_wanted``, by zone."""
        zone_markers = sorted(self.held.items())
        return {zone: m for zone, m in zone_markers if m is not None and is_wanted(m.owner_id)}

    def require_complete(self) -> None:
        """Raise `DnslbError` if any marker was unreadable, so that an error is not mistaken for "no
        marker".
        """
        if self.errors:
            raise DnslbError("not all markers could be read, so nothing was changed")


def read_configured_markers(config: Config) -> ZoneMarkers:
    """Read the markers of all zones that contain a configured name, and print any read errors."""
    if not config.lbs_and_templates:
        raise DnslbError(f"no load balancer is configured, so {_NO_ZONES_TEXT}")
    return _read_markers(config, lambda provider: [lb.name for lb in provider.lbs_and_templates])


def read_former_markers(config: Config) -> ZoneMarkers:
    """Read the markers of the zones in this host's journal, and print any read errors.

    This is for a configuration without names. Not every provider can list its zones.
    """
    directory = config.state_dir / DIRECTORY
    with translate_read_errors():
        zones = sorted({plain_name(zone) for zone in JournalArchive(directory).managed_zones()})
    zones = [zone for zone in zones if config.providers_for(zone)]
    if not zones:
        raise DnslbError(
            f"no load balancer is configured, and no journal in {directory} names a zone of the "
            f"configured providers, so {_NO_ZONES_TEXT}"
        )
    print(f"No load balancer is configured; using the journal's zones: {format_zone_list(zones)}.")

    def zones_of(provider: Config) -> list[str]:
        suffixed = partial(qualify_name, provider=provider.provider_name)
        served = (zone for zone in zones if config.is_served_by(zone, provider))
        return [suffixed(zone) if len(config.providers_for(zone)) > 1 else zone for zone in served]

    return _read_markers(config, zones_of)


def _read_markers(config: Config, names_of: Callable[[Config], Sequence[str]]) -> ZoneMarkers:
    """Read the markers of the zones that contain each provider's names, and print any errors."""
    markers = ZoneMarkers()
    for provider_config in require_providers(config):
        if names := names_of(provider_config):
            collect_into_markers = partial(collect_markers, provider_config, names, markers)
            call_provider(provider_config, collect_into_markers, limit_s=_timeout_s(names))
    for problem in markers.errors:
        print(problem)
    return markers


async def collect_markers(
    config: Config, names: Sequence[str], markers: ZoneMarkers, bundle: ProviderBundle, clock: Clock
) -> None:
    """Add the markers of the zones that contain ``names`` to ``markers``.

    Raises `DnslbError` if this is the only provider and it uses no markers.
    """
    if config.provider_name and bundle.fence is None:
        return  # Skip a provider that uses no markers; another configured provider may use them.
    fence = require_fence(config, bundle)
    seen_zones: set[str] = set()
    for name in names:
        error_prefix = name
        try:
            zone = await bundle.provider.find_zone(name)
            if zone is None:
                markers.errors.append(f"{name}: the provider has no zone that contains this name")
            elif zone not in seen_zones:
                seen_zones.add(error_prefix := zone)
                markers.held[zone] = await fence.read(zone)
        except ProviderError as error:
            markers.errors.append(f"{error_prefix}: {error}")


def apply_to_zones(config: Config, zones: Mapping[str, FencingToken], action: MarkerAction) -> int:
    """Apply ``action`` to each zone, print any failures, and return the number of successes."""

    async def apply(batch: Mapping[str, FencingToken], bundle: ProviderBundle, clock: Clock) -> int:
        success_count = 0
        for zone, marker in batch.items():
            try:
                await action(config, zone, marker, bundle)
                success_count += 1
            except ProviderError as error:
                print(f"{zone}: {error}")
        return success_count

    total_successes = 0
    for cfg in require_providers(config):
        if own := {zone: token for zone, token in zones.items() if config.is_served_by(zone, cfg)}:
            total_successes += call_provider(cfg, partial(apply, own), limit_s=_timeout_s(own))
    return total_successes


def _timeout_s(zones: Collection[str]) -> float:
    return BASE_TIMEOUT_S + PER_ZONE_TIMEOUT_S * len(zones)


def format_zone_list(zones: Collection[str]) -> str:
    shown_zones = sorted(zones)[:_ZONES_SHOWN_MAX]
    n_omitted = len(zones) - len(shown_zones)
    return ", ".join(shown_zones) + (f" and {plural(n_omitted, 'more zone')}" if n_omitted else "")


TIMEOUT_S = 60.0


async def read_zone_marker(
    config: Config, zone: str, bundle: ProviderBundle, clock: Clock
) -> MarkerReadResult:
    """Read the marker of one zone. Raises `DnslbError` if the provider has no such zone."""
    fence = require_fence(config, bundle)
    containing_zone = await bundle.provider.find_zone(zone)
    if containing_zone != zone:
        hint = f" (that name is part of the zone {containing_zone})" if containing_zone else ""
        raise DnslbError(f"the provider has no zone {zone}{hint}; nothing was changed")
    return await read_marker(fence, zone)


def wants_all_zones(arguments: Arguments, usage: str) -> bool:
    """Return whether ``--all`` was given. Raises `DnslbError` if a zone was given as well."""
    if arguments[ALL_FLAG] and arguments.args:
        raise DnslbError(f"give either a zone or --all, not both\nusage: {usage}")
    return arguments[ALL_FLAG]


def parse_zone_name(text: str) -> str:
    try:
        return parse_qualified_name(text)
    except InvalidValue as error:
        raise DnslbError(str(error)) from error


def describe_marker(zone: str, marker: FencingToken) -> str:
    return (
        f"The ownership marker of {zone} (TXT {marker_name(plain_name(zone))}) has owner id "
        f"{marker.owner_id!r}, epoch {marker.epoch}, term {marker.term}."
    )
