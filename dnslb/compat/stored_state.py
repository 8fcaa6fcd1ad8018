"""Encodes newer parts of a checkpoint in fields that older releases already have.

Those releases reject or drop unknown fields, but preserve these values and are not affected by
them. This allows clusters with mixed releases, and rollbacks.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from msgspec import UNSET, UnsetType

from dnslb.compat.replicated_facts import FactsUpdate
from dnslb.model.balancers.auto_checks import AutoCheck, StoredAutoCheck
from dnslb.model.balancers.merge_discovered_endpoints import Target
from dnslb.model.balancers.provider_suffix_rules import ZoneHolder
from dnslb.model.caches import clearable_cache
from dnslb.model.dns.records import RRsetKey
from dnslb.model.operator_commands import CommandRecord
from dnslb.model.state.facts import Facts
from dnslb.model.state.stored_state import (
    Flaps,
    GuardState,
    HeldWithdrawals,
    LbAddress,
    OwnedRRset,
    RecordDecisions,
    WithdrawalWindow,
)


@dataclass(frozen=True, slots=True)
class StoredFlaps:
    """The stored form of `Flaps`.

    A negative ``count`` encodes the number of failures; older releases read it as no flaps.
    """

    count: int
    returned_age_s: float | None
    changed_age_s: float


def encode_flaps(flaps: Flaps) -> StoredFlaps:
    return StoredFlaps(flaps.count or -flaps.failures, flaps.returned_age_s, flaps.changed_age_s)


def decode_flaps(record: StoredFlaps) -> Flaps:
    count = record.count
    return Flaps(max(count, 0), record.returned_age_s, record.changed_age_s, max(-count, 0))


_HOLDER_PREFIX = "@"
"""The key prefix under which a `ZoneHolder` is stored in a checkpoint's ``places`` mapping.

Older releases read such a key as a zone without managed records.
"""
_FINAL = "+"


def encode_destinations_and_holders(
    destinations: Mapping[str, str], holders_by_zone: Mapping[str, ZoneHolder | None]
) -> dict[str, str]:
    """Merge ``holders_by_zone`` into a copy of ``destinations``, to store both in one field.

    Each `ZoneHolder` in ``holders_by_zone`` is stored under its zone's name with a prefix. None,
    which removes a zone's entry, is stored as "".
    """
    encoded_holders = {
        _HOLDER_PREFIX + zone: "" if holder is None else holder.provider + _FINAL * holder.is_final
        for zone, holder in holders_by_zone.items()
    }
    return {**destinations, **encoded_holders}


def decode_places(fields: Mapping[str, str]) -> tuple[dict[str, str], dict[str, ZoneHolder | None]]:
    """Split the mapping that `encode_destinations_and_holders` merged back into its two parts.

    The first part has a digest of each zone's provider, server and owner id. The second has each
    zone's `ZoneHolder`.
    """
    destinations: dict[str, str] = {}
    holders_by_zone: dict[str, ZoneHolder | None] = {}
    for key, text in fields.items():
        if key.startswith(_HOLDER_PREFIX):
            holder = ZoneHolder(text.removesuffix(_FINAL), text.endswith(_FINAL)) if text else None
            holders_by_zone[key.removeprefix(_HOLDER_PREFIX)] = holder
        else:
            destinations[key] = text
    return destinations, holders_by_zone


@dataclass(frozen=True, slots=True)
class StoredGuard:
    """The form of `GuardState` in a Raft command."""

    window: WithdrawalWindow | None = None
    held: Mapping[RRsetKey, HeldWithdrawals] = field(default_factory=dict)
    flaps: Mapping[LbAddress, StoredFlaps] = field(default_factory=dict)
    episodes: int = 0
    lost: Mapping[LbAddress, float] = field(default_factory=dict)
    kept_out: frozenset[LbAddress] = frozenset()


@dataclass(frozen=True, slots=True)
class StoredDecisions:
    """The form of `RecordDecisions` in a Raft command."""

    owned: Mapping[RRsetKey, OwnedRRset | None]
    guard: StoredGuard
    places: Mapping[str, str] = field(default_factory=dict)


def encode_guard(guard: GuardState) -> StoredGuard:
    flaps = {member: encode_flaps(history) for member, history in guard.flaps.items()}
    return StoredGuard(guard.window, guard.held, flaps, guard.episodes, guard.lost, guard.kept_out)


def encode_decisions(decisions: RecordDecisions) -> StoredDecisions:
    encoded_places = encode_destinations_and_holders(decisions.places, decisions.naming)
    return StoredDecisions(decisions.owned, encode_guard(decisions.guard), encoded_places)


def decode_decisions(decisions: StoredDecisions) -> RecordDecisions:
    guard = decisions.guard
    flaps_by_member = {member: decode_flaps(history) for member, history in guard.flaps.items()}
    guard_memory = GuardState(
        guard.window, guard.held, flaps_by_member, guard.episodes, guard.lost, guard.kept_out
    )
    return RecordDecisions(decisions.owned, guard_memory, *decode_places(decisions.places))


@dataclass(frozen=True, slots=True)
class StoredSettlement:
    """The form of `RemoveSettledEntries`, `CommandRecord` and `FactsUpdate` in a Raft command.

    Older releases ignore ``command`` and ``facts``, and so read those as a removal of nothing.
    """

    held_ids: tuple[str, ...] = ()
    names: tuple[str, ...] = ()
    command: CommandRecord | UnsetType = UNSET
    facts: FactsUpdate | UnsetType = UNSET


@dataclass(frozen=True, slots=True)
class StoredConfigDigests:
    """The form of `ConfigDigests` in a state file, with `OperatorState.history` and `Facts`.

    Older releases ignore an unknown field here, but reject one at the top level of the file.
    """

    digest: str = ""
    prints: Mapping[str, bytes] = field(default_factory=dict)
    commands: tuple[CommandRecord, ...] | UnsetType = UNSET
    facts: Facts | UnsetType = UNSET


_AUTO_CHECK_PREFIX = "visit://"
"""The prefix of the pseudo discovery source under which an auto-detected check is stored.

Older releases can read it, and discard it like any source that they do not have.
"""
_TargetsBySource = Mapping[str, tuple[Target, ...] | None]


def encode_auto_checks(
    checks_by_name: Mapping[str, StoredAutoCheck | None],
) -> dict[str, tuple[Target, ...] | None]:
    """Encode auto-detected checks as if they were discovered endpoints, which older releases
    preserve.

    For each name, the first `Target` describes the check: its priority field holds the HTTP status
    code, and its address field the redirecting address. The remaining targets are the addresses
    that have passed the check.
    """
    return {
        _AUTO_CHECK_PREFIX + name: None if check is None else _to_targets(check)
        for name, check in checks_by_name.items()
    }


@clearable_cache(256)  # Each commit encodes all checks, and the names of a server have equal ones.
def _to_targets(stored_check: StoredAutoCheck) -> tuple[Target, ...]:
    check = stored_check.check
    header = Target(
        "",
        check.port,
        check.protocol,
        name=check.leads_to,
        address=stored_check.redirecting_address,
        priority=check.status,
    )
    return (header, *map(Target, stored_check.passed_addresses))


def decode_auto_checks(targets_by_source: _TargetsBySource) -> dict[str, StoredAutoCheck | None]:
    """Return the auto-detected checks that `encode_auto_checks` put among the
    discovered endpoints.
    """
    auto_checks_by_name: dict[str, StoredAutoCheck | None] = {}
    for source, targets in targets_by_source.items():
        if is_auto_check_source(source):
            auto_checks_by_name[source.removeprefix(_AUTO_CHECK_PREFIX)] = (
                _to_auto_check(*targets) if targets else None
            )
    return auto_checks_by_name


@clearable_cache(256)
def _to_auto_check(header: Target, *passed_targets: Target) -> StoredAutoCheck:
    check = AutoCheck(header.protocol or "https", header.port, header.priority, header.name)
    return StoredAutoCheck(check, tuple(target.host for target in passed_targets), header.address)


def is_auto_check_source(source: str) -> bool:
    """Return whether a stored "discovery source" entry really holds an auto-detected check.

    Auto-detected checks are stored among the discovery sources so that older releases preserve
    them.
    """
    return source.startswith(_AUTO_CHECK_PREFIX)
