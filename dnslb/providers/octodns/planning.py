"""Turns edits into an octoDNS plan that changes only the RRsets that dnslb manages.

Real writes and the readiness check share this code. Calls into the provider class may raise any
exception.
"""

import copy
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

lazy from octodns.provider.plan import Plan, UnsafePlan
lazy from octodns.record import Delete, Record
lazy from octodns.zone import Zone

from dnslb.errors import ProviderConflict, ProviderRefusal
from dnslb.model.cname import CNAME
from dnslb.model.dns.readiness import Blocker, WriteBlocked, blocker_of
from dnslb.model.dns.records import RRsetKey
from dnslb.providers.common.service_zone import RRsetEdit
from dnslb.providers.octodns.adapters.common.adapter import Adapter
from dnslb.providers.octodns.zone_conversion import absolute_name, normalized_values, relative_name

THRESHOLD_SETTINGS = ("update_pcent_threshold", "delete_pcent_threshold")
"""The octoDNS settings that limit the share of a zone's RRsets one plan may update or delete.

The default of 30% would block failovers that the withdrawal limit allows, so only explicit values
apply.
"""


class ZonePlanner:
    """Builds octoDNS plans for ``zone``, whose current records are in ``populated_zone``."""

    def __init__(
        self,
        adapter: Adapter,
        zone: str,
        populated_zone: Any,
        settings: Mapping[str, Any],
        *,
        ownership: bool,
    ) -> None:
        self._adapter = adapter
        self._provider = adapter.provider
        self._zone = zone
        self._populated_zone = populated_zone
        self._settings = settings
        self._uses_marker = ownership

    @property
    def blocker(self) -> Blocker | None:
        """The setting that blocks all writes to the zone, or None."""
        # Look for `apply_disabled` in our settings too: some provider classes do not pass it on to
        # octoDNS's base class.
        if self._settings.get("apply_disabled") or getattr(self._provider, "apply_disabled", False):
            return Blocker(
                "apply_disabled is set, so the octoDNS provider writes nothing",
                "remove apply_disabled from [octodns]",
            )
        if self._uses_marker and "TXT" not in self._provider.SUPPORTS:
            return Blocker(
                "the octoDNS provider cannot store the ownership marker, which is a TXT record",
                "set dnslb-ownership = false in [octodns]",
            )
        return None

    def plan(self, edits: Sequence[RRsetEdit], minimum_ttl: int) -> Any | None:
        """Return the octoDNS plan for ``edits``, or None if there is nothing to do.

        Raises `ProviderRefusal` or `ProviderConflict` if the class's plan does not match the edits.
        """
        if self.blocker is not None:
            raise WriteBlocked(self.blocker)
        changes_by_key = self._plan_changes(edits, minimum_ttl)
        for edit in edits:
            _check_change(changes_by_key.get(edit.key), edit)
        if not changes_by_key:
            return None
        # Some classes write all of the desired zone, so it must have the other records too.
        existing_zone = self._populated_zone.copy()
        if existing_zone.root_ns and not getattr(self._provider, "SUPPORTS_ROOT_NS", False):
            existing_zone.remove_record(existing_zone.root_ns)
        desired_zone = existing_zone.copy()
        desired_zone.apply(list(changes_by_key.values()))
        plan = self._checked_plan(existing_zone, desired_zone, changes_by_key.values())
        # Delete last: deleting first would briefly empty a name that moves between IPv4 and IPv6.
        plan.changes.sort(key=lambda change: change.new is None)
        return plan

    def forget(self, keys: Collection[RRsetKey]) -> None:
        """Drop RRsets from the zone as read, so that the next plan creates their records."""
        for record in self._records_at(keys).values():
            self._populated_zone.remove_record(record)

    def dry_run(self, edits: Sequence[RRsetEdit]) -> dict[RRsetKey, Blocker]:
        """Return the edits that `plan` would refuse."""
        changes_by_key = self._plan_changes(edits, 0)
        blockers_by_key = {}
        for edit in edits:
            try:
                _check_change(changes_by_key.get(edit.key), edit)
            except ProviderRefusal as refusal:
                blockers_by_key[edit.key] = blocker_of(refusal)
        self._check_mass_failures(changes_by_key)
        return blockers_by_key

    def _plan_changes(self, edits: Sequence[RRsetEdit], minimum_ttl: int) -> dict[RRsetKey, Any]:
        """Let the class plan ``edits``, from the records already read instead of a new listing."""
        edited_records = self._records_at({edit.key for edit in edits})

        def populate(zone: Any, *_: object, **__: object) -> bool:
            for record in edited_records.values():
                zone.add_record(record, lenient=True)
            return True

        original_populate = self._adapter.patch_method(self._provider, "populate", populate)
        try:
            full_plan = self._provider.plan(self._build_desired_zone(edits, minimum_ttl))
        finally:
            self._provider.populate = original_populate
        return self._select_our_changes(full_plan, edits)

    def _check_mass_failures(self, changes_by_key: Mapping[RRsetKey, Any]) -> None:
        """Raise if octoDNS's safety thresholds would block the failover after a mass failure.

        Two cases are tried: updating every RRset in ``changes_by_key``, and deleting the AAAA
        records of every dual-stack name.
        """
        aaaa_deletions = [
            Delete(change.existing)
            for key, change in changes_by_key.items()
            if key.rtype == "AAAA" and RRsetKey(key.name, "A") in changes_by_key
        ]
        for scenario_changes in (changes_by_key.values(), aaaa_deletions):
            self._checked_plan(self._populated_zone, self._populated_zone, scenario_changes)

    def _checked_plan(self, existing_zone: Any, desired_zone: Any, changes: Iterable[Any]) -> Any:
        thresholds = {key: self._settings.get(key, 1.0) for key in THRESHOLD_SETTINGS}
        # Pass exists=True whatever the provider class reported, so that it never tries to create
        # the zone.
        plan = Plan(existing_zone, desired_zone, list(changes), True, **thresholds)
        try:
            plan.raise_if_unsafe()
        except UnsafePlan as error:
            settings_text = " and ".join(key for key in THRESHOLD_SETTINGS if key in self._settings)
            cause = (
                "octoDNS rejects the update as unsafe because it changes too many records at once "
                f"({error})"
            )
            raise WriteBlocked(Blocker(cause, f"remove {settings_text} from [octodns]")) from error
        return plan

    def _rrset_key(self, record: Any) -> RRsetKey:
        return RRsetKey(absolute_name(record.name, self._zone), str(record._type))

    def _records_at(self, keys: Collection[RRsetKey]) -> dict[RRsetKey, Any]:
        records = self._populated_zone.records
        return {key: record for record in records if (key := self._rrset_key(record)) in keys}

    def _build_desired_zone(self, edits: Sequence[RRsetEdit], minimum_ttl: int) -> Any:
        """Build the desired octoDNS zone, containing only the edited RRsets.

        A provider class validates every desired record, so an unrelated record that it can read but
        not write would block the whole zone.
        """
        desired_zone = Zone(self._populated_zone.name, [])
        if self._populated_zone.root_ns and getattr(self._provider, "SUPPORTS_ROOT_NS", False):
            desired_zone.add_record(self._populated_zone.root_ns, lenient=True)
        old_records = self._records_at({edit.key for edit in edits})
        for edit in edits:
            if not edit.values:
                continue
            # Start from the existing data, which may include provider-specific settings.
            data = copy.deepcopy(old_records[edit.key].data) if edit.key in old_records else {}
            data.pop("value", None)
            data |= {"type": edit.key.rtype, "ttl": max(edit.ttl, minimum_ttl)}
            if edit.key.rtype == CNAME:
                (data["value"],) = edit.values
            else:
                data["values"] = list(edit.values)
            self._adapter.restore_attributes(edit)
            self._adapter.adjust_record_data(edit, data)
            name = relative_name(edit.key.name, self._zone)
            record = Record.new(desired_zone, name, data, source=self._provider, lenient=True)
            desired_zone.add_record(record, lenient=True)
        return desired_zone

    def _select_our_changes(
        self, full_plan: Any | None, edits: Sequence[RRsetEdit]
    ) -> dict[RRsetKey, Any]:
        """Pick the changes that correspond to ``edits`` out of the provider class's plan.

        The rest of that plan must be dropped, because the class was shown only the edited RRsets.
        """
        if full_plan is None:
            return {}
        edited_keys = {edit.key for edit in edits}
        our_changes_by_key: dict[RRsetKey, Any] = {}
        for change in full_plan.changes:
            key = self._rrset_key(change.record)
            if key in edited_keys and our_changes_by_key.setdefault(key, change) is not change:
                raise ProviderRefusal(
                    f"octoDNS planned two changes to {key} where dnslb expected only one, so "
                    "nothing was written"
                )
        return our_changes_by_key


def _check_change(change: Any | None, edit: RRsetEdit) -> None:
    """Raise unless the octoDNS ``change`` has the same old and new values as ``edit``."""
    old_values = tuple(sorted({record.value for record in edit.old_rrs}))
    if change is None:
        if edit.values and old_values == edit.values:
            return  # Only the TTL differs, which the provider is allowed to override.
        blocker = Blocker(
            f"octoDNS would skip the change to {edit.key}: the octoDNS provider does not "
            "support the record type, or the record is marked as ignored",
            "if the record is marked as ignored, remove the 'ignored' flag; otherwise "
            "remove the addresses of that record type from dnslb's configuration",
        )
        raise WriteBlocked(blocker)
    if _record_values(change.existing) != old_values:
        raise ProviderConflict(
            f"{edit.key} changed while its update was being planned, so nothing was written"
        )
    if (planned_values := _record_values(change.new)) != edit.values:
        blocker = Blocker(
            f"the octoDNS provider would write {', '.join(planned_values or ('nothing',))} for "
            f"{edit.key} instead of {', '.join(edit.values or ('nothing',))}",
            "check the settings in [octodns], or use another provider for this name",
        )
        raise WriteBlocked(blocker)


def _record_values(record: Any | None) -> tuple[str, ...]:
    return () if record is None else normalized_values(record)
