"""Checks, before and after its write, a change that could make a name server reject the zone."""

from dnslb.errors import ProviderRefusal
from dnslb.model.dns.records import Plan, Rollback
from dnslb.net.clock import Clock
from dnslb.providers.zonefile import disk
from dnslb.providers.zonefile.checkzone import NewZoneFileChecker
from dnslb.providers.zonefile.edit import CHECK_NAMES, serial_of, unenforced_bind_limits
from dnslb.providers.zonefile.parser import ZoneText
from dnslb.providers.zonefile.reload_verification import (
    QuerySerials,
    RiskyChange,
    RollbackAlertTracker,
    ZoneLoadChecker,
    build_rollback,
    risky_changes,
)
from dnslb.providers.zonefile.serial_store import ZoneVersionStore
from dnslb.providers.zonefile.writer import PreparedZoneFile


class RiskyChangeReviewer:
    """Validates each `RiskyChange`, and requests its rollback if no name server loads it."""

    def __init__(
        self,
        locator: disk.ZoneFileLocator,
        version_store: ZoneVersionStore,
        query_serials: QuerySerials | None,
        clock: Clock,
    ) -> None:
        self._files = locator
        self._version_store = version_store
        self._syntax_check = NewZoneFileChecker()
        self._load_check = None if query_serials is None else ZoneLoadChecker(query_serials, clock)
        self.alerts = RollbackAlertTracker(clock)
        # For each zone, the risky changes (new or deleted RRsets, new TTLs) that a name server has
        # loaded since the last external edit, and is thus known to accept.
        self._proven_changes: dict[str, frozenset[RiskyChange]] = {}
        # For each zone, the risky write that has just been reloaded and awaits `review`.
        self.pending_writes_by_zone: dict[str, PreparedZoneFile] = {}

    def forget_accepted(self, zone: str) -> None:
        self._proven_changes.pop(zone, None)

    async def validate(self, write: PreparedZoneFile, old_text: ZoneText, *, reloads: bool) -> None:
        """Raise `ProviderRefusal` if the change would make name servers reject the whole zone.

        Failovers skip this check, because changing the addresses of an existing RRset cannot cause
        that. ``old_text`` is the current text; ``reloads`` is whether a reload command will run.
        """
        zone = write.plan.zone
        write.risks = risky_changes(write.plan) - self._proven_changes.get(zone, frozenset())
        if not write.risks:
            return
        assert write.temp_file is not None
        old_file = write.cached_file.snapshot.realpath
        directory = write.cached_file.directory
        disabled_limits = unenforced_bind_limits(old_text.text, write.plan.changes)
        disabled_limits |= self._version_store.disabled_limits(zone)
        error_text = await self._syntax_check.find_new_error(
            zone, write.temp_file, old_file, directory, any_name=CHECK_NAMES in disabled_limits
        )
        if error_text is not None:
            raise ProviderRefusal(
                f"named-checkzone rejects {self._files.path(zone)} with this change, so it was not "
                f"written: {error_text}"
            )
        serial = serial_of(old_text)
        if serial is not None and self._load_check is not None and reloads:
            write.serials_before = await self._load_check.up_to_date_local_servers(zone, serial)

    async def review(self, plan: Plan) -> Rollback | None:
        """Verify that a name server loaded ``plan`` after its write; if not, return a rollback."""
        zone = plan.zone
        new_file = self.pending_writes_by_zone.pop(zone, None)
        if new_file is None:
            return None
        serial = serial_of(new_file.cached_file.text)
        if new_file.serials_before and self._load_check is not None and serial is not None:
            reason = await self._load_check.wait_until_loaded(
                zone, serial, len(new_file.data), new_file.serials_before
            )
            if reason is not None:
                names_text = ", ".join(sorted({key.name for key, _ in new_file.risks})[:3])
                message = (
                    f"the name server did not load {self._files.path(zone)} after the change to "
                    f"{names_text}, so dnslb is rolling back that change: {reason}"
                )
                self.alerts.put(zone, new_file.risks, message)
                return build_rollback(plan, message)
            self.alerts.clear(zone, new_file.risks)
        self._proven_changes[zone] = self._proven_changes.get(zone, frozenset()) | new_file.risks
        return None
