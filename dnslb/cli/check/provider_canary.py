"""The ``--canary`` test: rehearses a failover with a test record.

It publishes two addresses, withdraws one and deletes the record. After each step, it reads the
record back and queries the name servers.

Each step is timed. The test is safe to run beside the daemon: it reuses the zone's ownership
marker, and creates one only if there is none. It writes only to a name without records, and removes
only what it wrote, even when interrupted. Anything that it cannot remove is reported.
"""

import secrets
import signal
from typing import Any

import trio

from dnslb.cli.check.canary_servers import POLL_BACKOFF, CanaryVerifier, format_ms
from dnslb.cli.check.provider_readonly import Level, ProviderFinding, ReportFinding
from dnslb.config.config import Config
from dnslb.daemon.publish.provider_bundle import ProviderBundle
from dnslb.daemon.publish.verification import OtherCopies, make_dns_clients
from dnslb.errors import (
    DnslbError,
    FenceLost,
    NameServersUnknown,
    ProviderConflict,
    ProviderError,
    ProviderRefusal,
    ProviderTemporary,
)
from dnslb.model.dns.records import PartlyWritten, Plan, RRset, RRsetChange, RRsetKey
from dnslb.model.election.lease import UNOWNED_EPOCH, FencingToken
from dnslb.model.names import MARKER_LABEL, plain_name
from dnslb.net.backoff import Backoff
from dnslb.net.clock import Clock
from dnslb.providers import features
from dnslb.verify.servers import ZoneServers

ADDRESS = "192.0.2.1"
FENCING_IP = "192.0.2.2"
REMOVED_IP = "192.0.2.3"
"""Documentation addresses (RFC 5737), which reach no host.

The test publishes `ADDRESS` and `REMOVED_IP`. `FENCING_IP` is only written with a wrong fencing
token, and so should never appear in DNS.
"""
_CANARY_ADDRESSES = frozenset({ADDRESS, FENCING_IP, REMOVED_IP})
TRIAL_TTLS_S = (1, 60, 300)
"""The TTLs to try in turn, because a provider may have a minimum that dnslb does not know."""
READ_BACK_TIMEOUT_S = 60.0
CLEANUP_S_MAX = 90.0
CLOSE_TIMEOUT_S = 1.0
WRITE_SETTLE_S = 1.0
"""The minimum time to wait for a write with an unknown outcome to take effect."""
_RETRY_BACKOFF = Backoff(initial_s=0.5, max_s=10.0, jitter=0.0)


class CanaryTest:
    """One test write of a temporary record (the canary) to one DNS provider.

    `run` obtains a fencing token, performs the three steps, and always cleans up. After any write
    the record is assumed to exist until it is known to be gone, so cleanup also covers writes with
    an unknown outcome.
    """

    def __init__(
        self,
        config: Config,
        provider_bundle: ProviderBundle,
        clock: Clock,
        name: str,
        report_finding: ReportFinding,
        get_other_copies: OtherCopies,
    ) -> None:
        self._config = config
        self._get_other_copies = get_other_copies
        self._provider_bundle = provider_bundle
        self._provider = provider_bundle.provider
        self._condition_probe = None
        if isinstance(provider_bundle.raw_provider, features.SupportsConditionalWrites):
            self._condition_probe = provider_bundle.raw_provider.condition_probe
        self._clock = clock
        self._name = name
        self._key = RRsetKey(name, "A")
        self._zone = ""
        self._ttl_min = self._provider.capabilities.ttl_min
        self._report_finding = report_finding
        self._token = FencingToken(config.owner_id or "", UNOWNED_EPOCH, 0, secrets.token_hex(8))
        # The ownership marker that this test created and must remove, if any.
        self._created_marker: FencingToken | None = None
        # Whether the test record may exist.
        self._record_may_exist = False
        # Whether the outcome of the last write is unknown.
        self._is_write_outcome_unknown = False
        # Whether the TXT record of the condition probe may exist.
        self._txt_may_exist = False
        # The addresses that the test record had when it was last read.
        self._last_ips: tuple[str, ...] = ()
        # The name servers that were last seen returning a removed address.
        self._stale_servers: tuple[str, ...] = ()
        # The provider's notices that were reported; creating and deleting can yield the same one.
        self._reported_notices: set[str] = set()
        self._cleanup_error = "it was interrupted"
        self._work_scope = trio.CancelScope()
        self._cleanup_scope = trio.CancelScope(shield=True)
        # The results for the JSON output; times are in seconds.
        self.measurements: dict[str, Any] = {"name": name, "left": None}

    async def run(self) -> None:
        """Run the test, and clean up. Raises `DnslbError` if the name cannot be used as a canary.

        Once writing has begun, failures are reported as findings instead.
        """
        self._zone = await self._find_zone()
        async with trio.open_nursery() as nursery:
            await nursery.start(self._cancel_on_signals)
            try:
                with self._work_scope:
                    await self._acquire_fencing_token()
                    await self._run_write_tests(await self._find_name_servers())
            except DnslbError as error:
                self._report("error", str(error))
            finally:
                self._cleanup_scope.deadline = self._now_mono() + CLEANUP_S_MAX
                with self._cleanup_scope:
                    await self._clean_up()
                self._report_cleanup()
            nursery.cancel_scope.cancel()
        if self._work_scope.cancelled_caught:
            self._report("error", "the canary test was interrupted before it finished")

    async def _cancel_on_signals(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """Handle SIGINT and SIGTERM.

        The first signal cancels the test and starts the cleanup, and a second cancels the cleanup.
        """
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            task_status.started()
            async for _ in signals:
                scope = self._cleanup_scope if self._work_scope.cancel_called else self._work_scope
                scope.cancel()

    # ------------------------------------------------------------------------------ beforehand

    async def _find_zone(self) -> str:
        name = self._name
        config = self._config
        if config.dry_run:
            raise DnslbError(
                "--canary writes a test record, so it cannot be combined with --dry-run"
            )
        if name in {plain_name(lb.name) for lb in config.loadbalancers}:
            raise DnslbError(
                f"--canary: {name} is a configured or declared name; choose an unused name"
            )
        if name.startswith(("*.", f"{MARKER_LABEL}.")):
            raise DnslbError(
                f"--canary: {name} is a wildcard or reserved for the ownership marker; choose "
                "another name"
            )
        zone = await self._provider.find_zone(name)
        if zone is None:
            raise DnslbError(f"--canary: the provider has no zone for {name}")
        if name == zone:
            raise DnslbError(f"--canary: {name} is a zone apex; choose a name inside the zone")
        reading = await self._provider.read(zone, frozenset({name}))
        if reading.rrsets or reading.cnames:
            hint = ""
            if any(_CANARY_ADDRESSES.issuperset(rrset.values) for rrset in reading.rrsets.values()):
                hint = " (it may be left over from a killed canary test; remove it manually)"
            raise DnslbError(f"--canary: {name} already exists; choose an unused name{hint}")
        self.measurements["zone"] = zone
        self._ttl_min = max(self._ttl_min, reading.ttl_min)
        return zone

    async def _acquire_fencing_token(self) -> None:
        """Obtain the fencing token for the test write.

        If the zone has an ownership marker, reuse its token, so that a running daemon is not fenced
        out. Otherwise create a marker.
        """
        fence = self._provider_bundle.fence
        if fence is None:
            return
        marker = await fence.read(self._zone)
        if marker is None:
            self._created_marker = self._token
            await fence.take(self._zone, self._token)
        elif marker.owner_id != self._config.owner_id:
            raise DnslbError(
                f"--canary: {self._zone} belongs to owner id {marker.owner_id!r} (another "
                "installation), so the test record was not written"
            )
        else:
            self._token = marker

    # ------------------------------------------------------------------------------- measuring

    async def _find_name_servers(self) -> CanaryVerifier:
        """Return the name servers that dnslb verifies, which may be none."""
        client, server_finder = make_dns_clients(
            self._config, self._provider_bundle, self._get_other_copies
        )
        zone_servers = ZoneServers(())
        if not self._config.verify.enabled:
            self._report("ok", "name servers were not queried, since verify-servers is off")
        else:
            try:
                zone_servers = await server_finder.find(self._zone)
            except NameServersUnknown as error:
                message = f"cannot check whether the name servers return the test record: {error}"
                self._report("warning", message)
        for skip_reason in zone_servers.skip_reasons:
            self._report("warning", f"skipped a name server: {skip_reason}")
        return CanaryVerifier(
            client=client,
            servers=zone_servers.servers,
            zone=self._zone,
            key=self._key,
            timeout_s=self._config.verify.timeout_s,
            is_transferred=self._provider_bundle.is_transferred(self._zone),
            clock=self._clock,
            report=self._report,
        )

    async def _run_write_tests(self, servers: CanaryVerifier) -> None:
        await self._test_publish(servers)
        await self._test_withdrawal(servers)
        await self._test_fencing()
        await self._test_conditional_write()
        await servers.record_serials()
        took_s = await self._delete_canary()
        start_mono = self._now_mono()
        self._record_result("delete_seconds", took_s, f"test record deleted in {format_ms(took_s)}")
        self.measurements["deleted"] = await servers.verify_removed(ADDRESS, None, start_mono)
        self._stale_servers = tuple(map(str, servers.stale_servers))

    async def _test_publish(self, servers: CanaryVerifier) -> None:
        await servers.record_serials()
        took_s = await self._create_canary()
        start_mono = self._now_mono()
        self._record_result("write_seconds", took_s, f"test record written in {format_ms(took_s)}")
        rrset = await self._wait_read_back(ADDRESS, REMOVED_IP)
        assert rrset is not None
        took_s = self._now_mono() - start_mono
        message = f"test record read back after {format_ms(took_s)}"
        self._record_result("readable_seconds", took_s, message)
        requested_ttl = self.measurements["ttl_asked"]
        message = f"requested a TTL of {requested_ttl} s; the provider stored {rrset.ttl} s"
        level: Level = "ok" if rrset.ttl == requested_ttl else "warning"
        self._record_result("ttl_stands", rrset.ttl, message, level)
        self.measurements["served"] = await servers.verify_published(rrset, start_mono)

    async def _test_withdrawal(self, servers: CanaryVerifier) -> None:
        await servers.record_serials()
        try:
            took_s = await self._write(self._canary_rrset(self.measurements["ttl_asked"], ADDRESS))
            start_mono = self._now_mono()
            rrset = await self._wait_read_back(ADDRESS)
        except ProviderError as error:
            raise DnslbError(
                f"withdrawing {REMOVED_IP} from the test record failed, and a failover makes the "
                f"same kind of change: {error}"
            ) from error
        message = f"{REMOVED_IP} withdrawn from the test record in {format_ms(took_s)}"
        self._record_result("withdraw_seconds", took_s, message)
        if rrset is not None and rrset.ttl != self.measurements["ttl_stands"]:
            self._report("warning", f"the withdrawal changed the stored TTL to {rrset.ttl} s")
        self.measurements["withdrawn"] = await servers.verify_removed(REMOVED_IP, rrset, start_mono)

    async def _create_canary(self) -> float:
        ttls = sorted({max(ttl, self._ttl_min) for ttl in TRIAL_TTLS_S})
        failure_text = ""
        for ttl in ttls:
            try:
                elapsed_s = await self._write(self._canary_rrset(ttl, ADDRESS, REMOVED_IP))
                break
            except (ProviderRefusal, PartlyWritten) as error:  # A failed script raises the latter.
                if ttl == ttls[-1] or await self._read_canary() is not None:
                    raise
                outcome = "was refused" if isinstance(error, ProviderRefusal) else "failed"
                failure_text = f"a TTL of {ttl} s {outcome}: {error}"
        if failure_text:
            message = f"the provider accepted the test record only with a TTL of {ttl} s"
            self._report("warning", f"{message}; {failure_text}")
        return elapsed_s

    async def _wait_read_back(self, *addresses: str) -> RRset | None:
        """Return the test record once it has exactly these addresses; None once it is gone."""
        attempt = 0
        with trio.move_on_after(READ_BACK_TIMEOUT_S):
            while True:
                rrset = await self._read_canary()
                if set(self._last_ips) == set(addresses):
                    return rrset
                attempt += 1
                await trio.sleep(POLL_BACKOFF.delay_s(attempt, 0.0))
        raise ProviderTemporary(
            f"{READ_BACK_TIMEOUT_S:g} s after the write, the provider returns "
            f"{', '.join(self._last_ips) or 'no test record'} instead of "
            f"{', '.join(addresses) or 'no test record'}"
        )

    async def _test_fencing(self) -> None:
        """Write with a token that no instance holds, and report whether the write was rejected."""
        if not self._provider.capabilities.marked:
            message = (
                "no ownership marker is used, so nothing stops a former leader from "
                "overwriting the new leader's changes"
            )
            self._record_result("fence", "none", message, "warning")
            return
        token = self._token._replace(nonce=secrets.token_hex(8))
        try:
            await self._write(self._canary_rrset(self.measurements["ttl_asked"], FENCING_IP), token)
        except FenceLost:
            self._report_refused_write()
        except ProviderError as error:
            message = f"cannot tell whether fencing works: {error}"
            self._record_result("fence", "unknown", message, "error")
        else:
            message = (
                "fencing does not work: a test write that imitated a former leader was "
                "accepted, so a former leader could overwrite DNS changes"
            )
            self._record_result("fence", "broken", message, "error")

    def _report_refused_write(self) -> None:
        """Report that the imitated former leader was refused, and how much that guarantees."""
        write_text = "a test write that imitated a former leader"
        if self._provider.capabilities.fenced:
            self._record_result("fence", "holds", f"fencing works: {write_text} was refused")
            return
        message = f"dnslb checked the ownership marker and refused {write_text}"
        if self._condition_probe is not None:
            # The next test shows whether the service closes the gap between check and write.
            self._record_result("fence", "compared", message)
            return
        message = (
            f"unfenced: {message}, but a former leader that stalls between that check and its "
            "write could still write once"
        )
        self._record_result("fence", "compared", message, "warning")

    async def _test_conditional_write(self) -> None:
        """Report whether the service itself would refuse the write of a former leader."""
        probe = self._condition_probe
        if probe is None:
            return
        self._txt_may_exist = True
        try:
            outcome, message = await probe.run(self._zone, self._name)
        except ProviderError as error:
            message = f"cannot tell whether the service refuses a former leader's write: {error}"
            self._record_result("condition", "unknown", message, "error")
        else:
            level: Level = "ok" if outcome == "holds" else "warning"
            self._record_result("condition", outcome, message, level)

    # ------------------------------------------------------------------------ reads and writes

    def _canary_rrset(self, ttl: int, *addresses: str) -> RRset:
        self.measurements["ttl_asked"] = ttl
        return RRset(self._key, ttl, addresses)

    async def _read_canary(self) -> RRset | None:
        zone_reading = await self._provider.read(self._zone, frozenset({self._name}))
        rrset = zone_reading.rrsets.get(self._key)
        self._last_ips = rrset.values if rrset else ()
        return rrset

    async def _delete_canary(self) -> float:
        elapsed_s = await self._write(None)
        await self._wait_read_back()
        self._record_may_exist = self._is_write_outcome_unknown = False
        return elapsed_s

    async def _write(self, new_rrset: RRset | None, token: FencingToken | None = None) -> float:
        """Create, replace or delete (None) the test record, and return how many seconds the write
        took.

        Raises `ProviderConflict` if another writer has changed the record.
        """
        token = token or self._token
        zone_reading = await self._provider.read(self._zone, frozenset({self._name}))
        old_rrset = zone_reading.rrsets.get(self._key)
        if old_rrset is not None and not _CANARY_ADDRESSES.issuperset(old_rrset.values):
            raise ProviderConflict(f"another writer changed {self._key}")
        if old_rrset is None and new_rrset is None:
            raise ProviderConflict(f"another writer removed {self._key}")
        msg = "the canary is over" if new_rrset is None else None
        change = RRsetChange(
            self._key, old_rrset, new_rrset, "a canary", "operator", msg, proxied=False
        )
        plan = Plan(self._zone, (change,), token.term, zone_reading.basis)
        start_mono = self._now_mono()
        prepared_write = await self._provider.prepare(plan, token)
        try:
            # From now on the record may exist, so cleanup must look for it.
            self._record_may_exist = self._is_write_outcome_unknown = True
            receipt = await prepared_write.send()
            self._is_write_outcome_unknown = False
        except ProviderRefusal:
            self._is_write_outcome_unknown = False
            raise
        finally:
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await prepared_write.aclose()
        for notice in receipt.notices:
            if notice in self._reported_notices:
                continue
            self._reported_notices.add(notice)
            # A notice is normally a warning. With zone files it is an error, because it means that
            # the reload command failed.
            self._report("warning" if self._config.file is None else "error", notice)
        return self._now_mono() - start_mono

    # -------------------------------------------------------------------------------- cleaning

    async def _clean_up(self) -> None:
        """Remove the test record and any marker that the test created, retrying until done or
        cancelled.
        """
        attempt = 0
        while self._record_may_exist or self._txt_may_exist or self._created_marker is not None:
            try:
                if self._record_may_exist:
                    await self._clean_up_canary()
                await self._remove_txt_record()
                await self._remove_own_marker()
            except ProviderError as error:
                self._cleanup_error = str(error)
                attempt += 1
                await trio.sleep(_RETRY_BACKOFF.delay_s(attempt, 0.0))

    async def _clean_up_canary(self) -> None:
        if (rrset := await self._read_canary()) is None and self._is_write_outcome_unknown:
            # Wait before cleaning up, because an interrupted write may still take effect.
            await trio.sleep(max(WRITE_SETTLE_S, self._provider.capabilities.write_s_max))
            rrset = await self._read_canary()
        if rrset is None:
            self._record_may_exist = False
            return
        if self._provider_bundle.fence is not None:
            # Reread the ownership marker and use its token, because a daemon with our owner id may
            # have taken over the zone during the test.
            marker = await self._provider_bundle.fence.read(self._zone)
            if marker is not None and marker.owner_id == self._config.owner_id:
                self._token = marker
        await self._delete_canary()

    async def _remove_txt_record(self) -> None:
        probe = self._condition_probe
        if probe is not None and self._txt_may_exist:
            await probe.clean(self._zone, self._name)
            self._txt_may_exist = False

    async def _remove_own_marker(self) -> None:
        fence = self._provider_bundle.fence
        if fence is None or self._created_marker is None:
            return
        try:
            await fence.reset(self._zone, only=self._created_marker)
        except ProviderConflict:
            # A daemon has claimed the marker in the meantime, so it must stay.
            self._report(
                "ok",
                f"the ownership marker of {self._zone} was not removed, because a running "
                "dnslb has claimed the zone during the test",
            )
        self._created_marker = None

    def _report_cleanup(self) -> None:
        if self._record_may_exist:
            self.measurements["left"] = self._name
            self._report(
                "error",
                f"the test record could not be removed ({self._cleanup_error}), so {self._key} "
                f"{', '.join(self._last_ips) or ADDRESS} may be left in {self._zone}; remove it "
                "manually",
            )
        if self._txt_may_exist:
            self.measurements["left"] = self._name
            self._report(
                "error",
                f"the cleanup failed ({self._cleanup_error}), so a TXT record that starts with "
                f"'dnslb canary' may be left at {self._name}; remove it manually",
            )
        if self._created_marker is not None:
            self._report(
                "error",
                f"the canary's ownership marker (epoch {UNOWNED_EPOCH}) may be left in "
                f"{self._zone}. A running dnslb replaces it automatically. To remove it "
                f"yourself, run 'dnslb fence reset {self._zone} --config FILE'",
            )
        if not self._record_may_exist and not self._txt_may_exist and self._created_marker is None:
            caveat = ""
            if self._stale_servers:
                stale_servers = ", ".join(self._stale_servers)
                caveat = f" at the provider, but {stale_servers} may still return the test record"
            self._report("ok", f"the canary test left nothing behind{caveat}")

    # -------------------------------------------------------------------------------- telling

    def _record_result(self, field: str, value: object, message: str, level: Level = "ok") -> None:
        self.measurements[field] = value
        self._report(level, message)

    def _report(self, level: Level, message: str) -> None:
        self._report_finding(ProviderFinding(level, self._name, message))

    def _now_mono(self) -> float:
        return self._clock.now().mono
