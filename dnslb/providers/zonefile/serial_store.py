"""Remembers the versions of zone files across restarts.

For each zone it stores the newest serial that secondaries may have, and the content that was last
reloaded. Losing this data costs only one extra reload, so it is saved lazily and without fsync.
"""

import json
import logging
import threading
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import NamedTuple

import trio

from dnslb.api.alert_kinds import Kind
from dnslb.model.dns.records import is_newer_serial
from dnslb.net.clock import Clock
from dnslb.net.system.atomic_files import replace_file
from dnslb.net.system.file_io_timeouts import read_file
from dnslb.ports import Alerts

type ZonesGetter = Callable[[], Collection[str]]
"""Returns the zones that this instance currently manages."""
BYTES_MAX = 64 * 1024 * 1024
SAVE_INTERVAL_S = 2.0

log = logging.getLogger("dnslb.providers.zonefile.versions")  # JSON logs show this name


class _ZoneVersion(NamedTuple):
    """The serials and content hashes that dnslb remembers about one zone file across restarts."""

    serial: int
    """The newest serial seen in the file."""
    digest: str
    """The hash of the content that first had ``serial``."""
    reload_digest: str = ""
    """Identifies the last successful reload; see `ZoneVersionStore.record_reload`."""
    first: int | None = None
    """The serial that the file had when dnslb first read it."""
    disabled_limits: Sequence[str] = ()
    """The default limits of `named` that the file has exceeded in the past, and that its name
    server therefore evidently does not enforce.
    """


class ZoneVersionStore:
    """The store of zone file versions, persisted at ``path`` or, if that is None, in memory only.

    No other process may use the file. All methods except `load` and `run` may be called from any
    thread.
    """

    def __init__(self, path: Path | None = None) -> None:
        self._path = path
        self._versions: dict[str, _ZoneVersion] = {}
        self._lock = threading.Lock()
        self._is_loaded = path is None
        self._is_saved = True

    def load(self) -> None:
        """Load the stored versions on the first call; later calls do nothing. This blocks."""
        with self._lock:
            if self._is_loaded or self._path is None:
                return
            try:
                document = json.loads(read_file(self._path, BYTES_MAX))
                self._versions = {zone: _ZoneVersion(*fields) for zone, fields in document.items()}
            except FileNotFoundError:
                pass
            except (OSError, ValueError, TypeError, AttributeError) as error:
                log.warning("cannot read %s; recreating it: %s", self._path, error)
            self._is_loaded = True

    def newest_serial(self, zone: str) -> int | None:
        version = self._versions.get(zone)
        return None if version is None else version.serial

    def serials(self, zone: str) -> tuple[int, int] | None:
        """Return the first and the newest serial seen in the zone's file, or None if unknown."""
        version = self._versions.get(zone)
        if version is None:
            return None
        return version.serial if version.first is None else version.first, version.serial

    def unproven_serial(self, zone: str, serial: int, digest: str) -> int:
        """Return a serial that a name server could be serving without having loaded this version of
        the file.

        Normally that is ``serial`` itself, because the server may have loaded other content with
        the same serial. If dnslb saw the serial increase together with exactly this content, it is
        the first serial seen in the file instead.
        """
        version = self._versions.get(zone)
        is_recorded = version is not None and (version.serial, version.digest) == (serial, digest)
        return version.first if version and is_recorded and version.first is not None else serial

    def record_version(self, zone: str, serial: int, digest: str) -> None:
        """Record the file's current version, if its serial is the newest seen so far."""
        version = self._versions.get(zone)
        if version is None:
            self._set_version(zone, _ZoneVersion(serial, digest, first=serial))
        elif is_newer_serial(serial, version.serial):
            self._set_version(zone, version._replace(serial=serial, digest=digest))

    def is_ignored_by_secondaries(self, zone: str, serial: int, digest: str) -> bool:
        """Return whether secondaries would ignore this version because its serial is not newer."""
        version = self._versions.get(zone)
        if version is None or is_newer_serial(serial, version.serial):
            return False
        return serial != version.serial or digest != version.digest

    def record_reload(self, zone: str, reload_digest: str) -> None:
        """Record a successful reload; ``reload_digest`` hashes the content and the command."""
        version = self._versions.get(zone)
        if version is not None and version.reload_digest != reload_digest:
            self._set_version(zone, version._replace(reload_digest=reload_digest))

    def was_reloaded(self, zone: str, reload_digest: str) -> bool:
        version = self._versions.get(zone)
        return version is not None and version.reload_digest == reload_digest

    def record_disabled_limits(self, zone: str, limits: Collection[str]) -> None:
        """Remember that the zone's name server does not enforce these BIND ``limits``, because its
        file exceeded them.

        That evidence would otherwise be lost if the file is regenerated without the records in
        question.
        """
        version = self._versions.get(zone)
        if version is not None and not set(limits) <= set(version.disabled_limits):
            all_limits = sorted({*version.disabled_limits, *limits})
            self._set_version(zone, version._replace(disabled_limits=all_limits))

    def disabled_limits(self, zone: str) -> frozenset[str]:
        version = self._versions.get(zone)
        return frozenset() if version is None else frozenset(version.disabled_limits)

    def _set_version(self, zone: str, version: _ZoneVersion) -> None:
        self._versions[zone] = version
        self._is_saved = False

    async def run(self) -> None:
        """Save changes periodically until cancelled."""
        while True:
            await trio.sleep(SAVE_INTERVAL_S)
            await self.save()

    async def save(self) -> None:
        if self._is_saved or self._path is None:
            return
        self._is_saved = True
        try:
            await trio.to_thread.run_sync(_write_versions_file, self._path, dict(self._versions))
        except OSError as error:
            log.warning("cannot write %s: %s", self._path, error.strerror)


ALERT_KIND = Kind.SERIAL_NOT_RAISED
POLL_INTERVAL_S = 5.0
ALERT_DELAY_S = 12.0
"""How long to wait before alerting that a zone file changed without a higher serial. dnslb's next
write raises the serial, and usually comes sooner.
"""


class StaleSerialMonitor:
    """A monitor that alerts if a zone file's content changed without a higher serial.

    dnslb normally raises the serial itself. The alert is for when it cannot: because of the `drift`
    setting or a pause, or because it manages no record in the zone.

    ``get_blocking_serial`` returns the serial that secondaries may have if they would ignore a
    zone's current file, and otherwise None. ``get_zone_path`` returns a zone's file.
    """

    def __init__(
        self,
        get_zones: ZonesGetter,
        get_blocking_serial: Callable[[str], int | None],
        get_zone_path: Callable[[str], Path],
        clock: Clock,
    ) -> None:
        self._get_zones = get_zones
        self._get_blocking_serial = get_blocking_serial
        self._get_zone_path = get_zone_path
        self._clock = clock
        self._stale_since_mono: dict[str, float] = {}

    async def run(self, alerts: Alerts) -> None:
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            now_mono = self._clock.now().mono
            serials = {zone: self._get_blocking_serial(zone) for zone in self._get_zones()}
            stale_serials = {zone: serial for zone, serial in serials.items() if serial is not None}
            for zone in self._stale_since_mono.keys() - stale_serials.keys():
                del self._stale_since_mono[zone]
                alerts.clear(ALERT_KIND, zone)
            for zone, serial in stale_serials.items():
                if now_mono - self._stale_since_mono.setdefault(zone, now_mono) >= ALERT_DELAY_S:
                    file = self._get_zone_path(zone)
                    alerts.put(
                        "warning",
                        ALERT_KIND,
                        zone,
                        f"{file} has changed, but its SOA serial was not increased above "
                        f"{serial}, so secondary servers keep serving the old zone",
                        f"set the SOA serial in {file} above {serial}, and reload the zone",
                    )


def _write_versions_file(path: Path, by_zone: dict[str, _ZoneVersion]) -> None:
    with replace_file(path, fsync=False) as file:
        file.write(json.dumps(by_zone).encode())
