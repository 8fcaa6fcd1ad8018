"""Converts an `EarlierState` to today's `State`."""

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from msgspec import UNSET, convert, structs

from dnslb.api.alert_kinds import Kind
from dnslb.api.alert_titles import alert_label, display_subject, has_change_id
from dnslb.election.migration.earlier_state import EarlierState, Facts, Guard, Pair, Row
from dnslb.election.migration.override_copies import OverrideCopy, reconcile
from dnslb.election.migration.pseudo_sources import unpack_sources
from dnslb.model.balancers.endpoint_input_parsing import redact_selector
from dnslb.model.balancers.provider_suffix_rules import ZoneHolder
from dnslb.model.dns.records import RRsetKey
from dnslb.model.grouping import group_by
from dnslb.model.operator_commands import CommandRecord
from dnslb.model.override_records import (
    OverrideRecord,
    oldest_first,
    records_from_rows,
    records_to_rows,
)
from dnslb.model.state.decision_rows import (
    ConfigDigests,
    Flaps,
    GuardState,
    HeldWithdrawals,
    OwnedRRset,
    WithdrawalWindow,
)
from dnslb.model.state.notified_incidents import Incident
from dnslb.model.state.notifier_state import NotifierState
from dnslb.model.state.released_addresses import ReleasedAddress
from dnslb.model.state.stored_state import State, command_key
from dnslb.model.views.status import MORE, SEVERITIES

_HOLDER_PREFIX = "@"
_FINAL_SUFFIX = "+"
_NOTIFIER_TABLES = ("hold_downs", "ended_drains", "outage_waits")


class Upgrader:
    """Converts successive versions of one state, and only the parts of them that have changed."""

    def __init__(self) -> None:
        self._results: dict[object, tuple[tuple[object, ...], Any]] = {}
        self._rrsets: dict[Pair, tuple[Row, RRsetKey, OwnedRRset]] = {}

    def upgrade(self, earlier: EarlierState) -> State:
        """Return the state in today's layout."""
        facts = earlier.facts
        tables = {
            "pauses": earlier.pauses,
            "approvals": earlier.approvals,
            "rejections": earlier.dropped,
            "deletions": earlier.deletions,
            **{n: rows for n, rows in facts.items() if n not in ("overrides", *_NOTIFIER_TABLES)},
        }
        discovered, auto_checks = self._cached(unpack_sources, earlier.found)
        places = earlier.places
        return State(
            overrides=self._cached(_to_override_rows, earlier.copies, facts.get("overrides", {})),
            commands=self._cached(_to_command_rows, earlier.commands),
            owned=self._to_owned(earlier.owned),
            guard=self._cached(_to_guard, earlier.guard),
            zone_locations={z: text for z, text in places.items() if z[:1] != _HOLDER_PREFIX},
            zone_holders=_to_holders(places),
            released_addresses=_to_released_addresses(earlier.owned),
            active_config=ConfigDigests(earlier.precedent.digest, earlier.precedent.prints),
            auto_checks=auto_checks,
            discovered_endpoints=discovered.endpoints,
            declarations=discovered.declarations,
            claims=discovered.claims,
            tombstones=discovered.tombstones,
            incidents=self._cached(_to_incidents, earlier.incidents),
            **{n: self._cached(_to_table, n, rows, key=n) for n, rows in tables.items()},
        )

    def _cached[Result](
        self, function: Callable[..., Result], *inputs: object, key: str = ""
    ) -> Result:
        """Call ``function``, unless its last call with this ``key`` had equal inputs."""
        entry = self._results.get((function, key))
        if entry is None or entry[0] != inputs:
            entry = (inputs, function(*inputs))
            self._results[function, key] = entry
        result: Result = entry[1]
        return result

    def _to_owned(self, owned: Mapping[Pair, Row]) -> dict[RRsetKey, OwnedRRset]:
        old_entries = self._rrsets
        self._rrsets = {}
        for key, row in owned.items():
            entry = old_entries.get(key)
            if entry is None or entry[0] is not row:
                entry = (row, RRsetKey(*key), convert(row, OwnedRRset))
            self._rrsets[key] = entry
        return {key: rrset for _, key, rrset in self._rrsets.values()}


def upgrade(earlier: EarlierState) -> State:
    """Return a stored state in today's layout, for this release to continue from."""
    return with_migrated_digests(Upgrader().upgrade(earlier))


def with_migrated_digests(state: State) -> State:
    """Mark the active configuration as an earlier release's, whose checks may have other ids."""
    config = replace(state.active_config, migrated_names=frozenset(state.active_config.by_name))
    return structs.replace(state, active_config=config)


def upgrade_notifier_state(earlier: EarlierState) -> NotifierState:
    """Return what an instance's own file held; it had the layout of a state file."""
    tables: Facts = {name: earlier.facts.get(name, {}) for name in _NOTIFIER_TABLES}
    state = convert(tables, NotifierState)
    return structs.replace(state, incidents=_to_incidents(earlier.incidents))


def _to_table(name: str, rows: Mapping[str, Row]) -> Any:
    return convert({name: rows}, State).table(name)


def _to_override_rows(
    copy_rows: Mapping[Pair, Row], record_rows: Mapping[str, Row]
) -> dict[str, OverrideRecord]:
    rows = [{**row, "endpoint": subject} for (_, subject), row in copy_rows.items()]
    records = records_from_rows(convert(record_rows, dict[str, OverrideRecord]))
    records = reconcile(records, convert(rows, list[OverrideCopy]))
    return records_to_rows(oldest_first(map(_with_redacted_ids, records)))


def _with_redacted_ids(record: OverrideRecord) -> OverrideRecord:
    """Convert the endpoint ids, which had the whole query or command up to 0.12.0."""
    covered = tuple(
        replace(
            coverage,
            subject=redact_selector(coverage.subject),
            first_checks=tuple(map(redact_selector, coverage.first_checks)),
            check=redact_selector(coverage.check),
        )
        for coverage in record.covered
    )
    return replace(record, selector=redact_selector(record.selector), covered=covered)


def _to_command_rows(rows: tuple[Row, ...]) -> dict[str, CommandRecord]:
    return {command_key(record.revision): record for record in convert(rows, list[CommandRecord])}


def _to_guard(guard: Guard) -> GuardState:
    window = None
    if (old := guard.window) is not None:
        window = WithdrawalWindow(old.age_s, old.base, old.withdrawn)
    return GuardState(
        window=window,
        held={RRsetKey(*key): convert(row, HeldWithdrawals) for key, row in guard.held.items()},
        flaps={key: _to_flaps(convert(row, Flaps)) for key, row in guard.flaps.items()},
        episodes=guard.episodes,
        withdrawal_ages=guard.lost,
        kept_out=guard.kept_out,
    )


def _to_flaps(flaps: Flaps) -> Flaps:
    """A negative count stood for the number of failures."""
    return replace(flaps, count=max(flaps.count, 0), failures=max(-flaps.count, 0))


def _to_holders(places: Mapping[str, str]) -> dict[str, ZoneHolder]:
    return {
        key[1:]: ZoneHolder(text.removesuffix(_FINAL_SUFFIX), text.endswith(_FINAL_SUFFIX))
        for key, text in places.items()
        if key.startswith(_HOLDER_PREFIX) and text
    }


def _to_released_addresses(owned: Mapping[Pair, Row]) -> dict[str, tuple[ReleasedAddress, ...]]:
    """An arbitrary RRset stored those of all names."""
    rows = [address for rrset in owned.values() for address in rrset.get("released", ())]
    addresses = sorted(convert(rows, set[ReleasedAddress]))
    return {name: tuple(group) for name, group in group_by(addresses, lambda a: a.name).items()}


def _to_incidents(rows: tuple[Row, ...]) -> tuple[Incident, ...]:
    return tuple(map(_completed, convert(rows, list[Incident])))


def _completed(incident: Incident) -> Incident:
    """Return an incident with the fields that its release did not store."""
    has_outage = any(alert.kind == Kind.ALL_DOWN for alert in incident.problems)
    if has_outage and incident.affects_clients is not True:
        incident = replace(incident, affects_clients=incident.severity == "critical")
    critical_kinds = {alert.kind for alert in incident.problems if alert.severity == "critical"}
    if incident.has_named_hold is UNSET and Kind.HELD_WITHDRAWAL in critical_kinds:
        incident = replace(incident, has_named_hold=True)
    if incident.kind:
        return incident
    if not incident.problems:
        return replace(incident, title=incident.title or "an earlier alert")
    kind, subject, severity = min(incident.problems, key=lambda a: SEVERITIES.index(a.severity))
    # A held change is stored under its RRset, not its id.
    label = subject if has_change_id(kind) and subject != MORE else display_subject(kind, subject)
    title = incident.title or alert_label(kind, severity, label)
    other_count = len(incident.problems) - 1
    return replace(incident, title=title, kind=kind, subject=label, others=other_count)
